package restore

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/harness"
)

// A compaction that outlasts a call is repeated, but only for the tenant that it began with.
func TestCompactionOutlastsCall(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	create := func() {
		c.run("tenant", "create", "acme")
		put(t, c.account("acme"), "key", "old")
		put(t, c.account("acme"), "key", "new")
	}
	readOld := func() error {
		_, err := c.account("acme").client(t).Get(harness.Context(t), "key", clientv3.WithRev(2))
		return err
	}
	failing := func(message string, meanwhile func()) *operator {
		return c.through(at("CompactTenant", func() error { meanwhile(); return status.Error(codes.Canceled, message) }))
	}
	create()

	hungUp := failing("operation was canceled", func() {})
	has(t, hungUp.refused("tenant", "compact", "acme"), "operation was canceled")
	harness.Must(t, readOld())

	replaced := failing("Timeout expired", func() { c.run("tenant", "delete", "acme", "--yes"); create() })
	has(t, replaced.refused("tenant", "compact", "acme"), "replaced or moved")
	harness.Must(t, readOld())

	has(t, failing("Timeout expired", func() {}).stderr("tenant", "compact", "acme"), "still releasing")
	harness.Equal(t, "the old revision is compacted", readOld() != nil, true)
}
