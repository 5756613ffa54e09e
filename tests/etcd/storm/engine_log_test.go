package storm

import (
	"fmt"
	"testing"

	"tenure.dev/tests/harness"
)

// The lines are those of RocksDB 11.8, without the parts that no pattern reads.
func TestUpkeepIsReadFromTheEnginesLog(t *testing.T) {
	compaction := func(at int, readMB, writtenMB string) string {
		return fmt.Sprintf("20:14:%d [kv] compacted to: base level 2 files[1 0 0 0 10 0 23] max score 0.45, level 6, "+
			"files in(1, 1) filtered(0, 0) out(1 +1 blob) MB in(0.1, 0.4 +%s blob) filtered(0.0, 0.0) out(0.4 +%s blob), OK\n",
			at, readMB, writtenMB)
	}
	flush := func(job int, clearedFamilies ...string) (lines string) {
		for _, family := range clearedFamilies {
			lines += fmt.Sprintf(`20:15:%d EVENT_LOG_v1 {"cf_name": %q, "job": %[1]d, "event": "table_file_creation", `+
				`"table_properties": {"num_range_deletions": 1}}`+"\n", job, family)
		}
		return lines + fmt.Sprintf(`20:15:%d EVENT_LOG_v1 {"job": %[1]d, "event": "flush_finished"}`+"\n", job)
	}

	rewrite, finalize, downgrade := compaction(10, "1.7", "1.7"), compaction(11, "0.0", "1.7"), compaction(12, "1.7", "0.0")
	sweep, deletion := flush(20, "kv"), flush(21, "kv", "rev")
	var r reach
	for range 2 {
		r.readEngineLog(rewrite + finalize + downgrade + sweep + deletion)
	}

	harness.Equal(t, "rewrites of blob files", r.counts[blobRewrites], 1)
	harness.Equal(t, "sweeps", r.counts[sweeps], 1)
	harness.Equal(t, "levels", r.levels, 3)
}
