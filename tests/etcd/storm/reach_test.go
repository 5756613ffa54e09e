package storm

// This file has the oracle of the storm itself: a run that never met some upkeep says nothing of
// it.

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// upkeep is a kind of work that a long run must reach.
type upkeep string

const (
	raftSnapshots upkeep = "raft snapshots"
	blobRewrites  upkeep = "rewrites of blob files"
	sweeps        upkeep = "sweeps"
	packs         upkeep = "packs"
	// moments are those that were restored, because a fault may explain why one is lacking.
	moments upkeep = "restores of a moment"
)

// levelsMin counts level 0.
const levelsMin = 3

// reach counts the upkeep since the cells have got their age.
type reach struct {
	mu     sync.Mutex
	counts map[upkeep]int
	// seen has the lines and the objects that are counted already.
	seen map[string]bool
	// levels is the most levels in which the versions of one member have had tables at once.
	levels int
}

// begin forgets all that has happened so far.
func (r *reach) begin(s *storm) {
	r.look(s)
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.counts)
}

func (r *reach) add(kind upkeep, number int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counts == nil {
		r.counts = map[upkeep]int{}
	}
	r.counts[kind] += number
}

// addOnce counts some work, unless its evidence was seen before.
func (r *reach) addOnce(kind upkeep, evidence string) {
	r.mu.Lock()
	isNew := !r.seen[evidence]
	if r.seen == nil {
		r.seen = map[string]bool{}
	}
	r.seen[strings.Clone(evidence)] = true
	r.mu.Unlock()

	if isNew {
		r.add(kind, 1)
	}
}

func (r *reach) look(s *storm) {
	for _, m := range s.members() {
		r.readEngineLogs(m)
	}

	paths, _ := filepath.Glob(s.path("buckets/backups/cells/*/changes/packs/*"))
	for _, path := range paths {
		if packsSeveral(filepath.Base(path)) {
			r.addOnce(packs, path)
		}
	}
}

// packsSeveral reads a name of docs/reference/backup-format.md. A downgrade or a step of the clock
// writes a pack of one object, which shows nothing.
func packsSeveral(name string) bool {
	var number, previous uint64
	_, err := fmt.Sscanf(name, "%x-%x-", &number, &previous)
	return err == nil && number > previous+2 && uint32(number) > 4
}

var (
	// levelSummary has the numbers of tables in each level, after a flush or an engine compaction.
	levelSummary = regexp.MustCompile(`\[kv\] .*files\[([\d ]+)\]`)
	// blobTraffic has the MB of blob files that an engine compaction has read and written.
	blobTraffic = regexp.MustCompile(`\[kv\] compacted to: .* MB in\([^)]* \+([\d.]+) blob\) .*out\([^)]* \+([\d.]+) blob\)`)
)

// engineEvent is a line of RocksDB's log of events.
type engineEvent struct {
	Job    int
	Event  string
	Family string `json:"cf_name"`
	Table  struct {
		RangeDeletions int `json:"num_range_deletions"`
	} `json:"table_properties"`
}

func (r *reach) readEngineLogs(m *member) {
	// A raft snapshot moves the database into a directory of its own.
	first, _ := filepath.Glob(filepath.Join(m.DataDir, "state", "LOG*"))
	later, _ := filepath.Glob(filepath.Join(m.DataDir, "state", "*", "LOG*"))
	for _, path := range slices.Concat(first, later) {
		text, _ := os.ReadFile(path)
		r.readEngineLog(string(text))
	}
}

// readEngineLog takes a flush for a sweep if it has a range tombstone among the versions, and none
// in the list of changes. The only other range tombstones are of deleted tenants, in all families.
func (r *reach) readEngineLog(text string) {
	isFlush, clearsTenant, clearsVersions := map[int]bool{}, map[int]bool{}, map[int]string{}
	for line := range strings.Lines(text) {
		_, encoded, isEvent := strings.Cut(line, "EVENT_LOG_v1 ")
		if !isEvent {
			r.readSummary(line)
			continue
		}

		var e engineEvent
		_ = json.Unmarshal([]byte(encoded), &e)
		switch {
		case e.Event == "flush_finished":
			isFlush[e.Job] = true
		case e.Table.RangeDeletions > 0 && e.Family == "kv":
			clearsVersions[e.Job] = line[:len(line)-len(encoded)]
		case e.Table.RangeDeletions > 0 && e.Family == "rev":
			clearsTenant[e.Job] = true
		}
	}

	for job, evidence := range clearsVersions {
		if isFlush[job] && !clearsTenant[job] {
			r.addOnce(sweeps, evidence)
		}
	}
}

func (r *reach) readSummary(line string) {
	if !strings.Contains(line, "[kv] ") {
		return
	}
	if found := blobTraffic.FindStringSubmatch(line); found != nil {
		read, _ := strconv.ParseFloat(found[1], 64)
		written, _ := strconv.ParseFloat(found[2], 64)
		if read > 0 && written > 0 {
			r.addOnce(blobRewrites, line[:strings.Index(line, "[kv]")])
		}
	}

	if found := levelSummary.FindStringSubmatch(line); found != nil {
		used := slices.DeleteFunc(strings.Fields(found[1]), func(count string) bool { return count == "0" })
		r.mu.Lock()
		defer r.mu.Unlock()
		r.levels = max(r.levels, len(used))
	}
}

// judge demands several levels of every run, and all upkeep of a long one.
func (r *reach) judge(s *storm) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.diary.count("levels: at once", r.levels)

	var missed []string
	if r.levels < levelsMin {
		missed = append(missed, fmt.Sprint(levelsMin, " levels"))
	}
	for _, kind := range []upkeep{raftSnapshots, blobRewrites, sweeps, packs, moments} {
		s.diary.count("reached: "+string(kind), r.counts[kind])
		isPossible := s.site.HasBackup || (kind != packs && kind != moments)
		if s.isLong() && isPossible && r.counts[kind] == 0 {
			missed = append(missed, string(kind))
		}
	}
	if len(missed) > 0 {
		return fmt.Errorf("the run proves too little, because it has not reached %s", strings.Join(missed, ", "))
	}
	return nil
}
