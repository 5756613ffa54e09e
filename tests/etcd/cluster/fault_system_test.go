package cluster

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// slowDisk slows the disks of the members down, one after the other: first like a bad disk, then by
// more than an election timeout. The leader must keep its office meanwhile, because the others do
// not have its entries.
func slowDisk(f *faulty) {
	for _, delay := range []time.Duration{100 * time.Millisecond, 3 * time.Second} {
		leader, others := f.leader()
		for _, m := range []*harness.Member{leader, others[f.random.IntN(len(others))]} {
			m.Faults.SlowSync(delay)
			f.some()
			m.Faults.Clear()
		}
	}
	for _, m := range f.Members {
		m.Faults.SlowSync(50 * time.Millisecond)
	}
	f.some()
	for _, m := range f.Members {
		m.Faults.Clear()
	}
}

// clockJumps moves the wall clocks of members apart by more than leases live, and restarts members
// at the wrong time.
func clockJumps(f *faulty) {
	const hours = time.Hour
	for _, offsets := range [][]time.Duration{{10 * hours, 0, 0}, {-10 * hours, hours, -hours}, {0, -2 * hours, 5 * hours}} {
		for i, m := range f.Members {
			m.Faults.ShiftClock(offsets[i%len(offsets)])
		}
		f.some()
		leader, _ := f.leader()
		leader.Kill()
		f.some()
		leader.Start()
	}
	for _, m := range f.Members {
		m.Faults.Clear()
	}
	f.some()
}

// fullDisk fills the disk of a follower, of the leader, and of all. It then fills one without a
// warning while the member writes.
func fullDisk(f *faulty) {
	// little is below the reserve. next is also below the quarter of it under which a member
	// accepts nothing from the leader either.
	const little, next = 200 << 20, 1 << 20
	m := f.follower()
	m.Faults.FreeBytes(little)
	f.awaitHealth(m, "DISK FULL")
	f.refuses(m)
	f.some()
	m.Faults.FreeBytes(next)
	f.writes(100)
	m.Faults.AllBytes()
	f.awaitHealth(m, "")
	f.some()

	leader, others := f.leader()
	leader.Faults.FreeBytes(little)
	harness.Await(f.t, "another leader", func() bool {
		status, err := statusOf(f.t, others[0])
		return err == nil && status.Leader != 0 && status.Leader != idOf(f.t, leader)
	})
	f.some()

	for _, m := range f.Members {
		m.Faults.FreeBytes(little)
	}
	for _, m := range f.Members {
		f.awaitHealth(m, "DISK FULL")
	}
	for _, m := range f.Members {
		f.refuses(m)
	}
	// Deletes still work, and need no part of the free space.
	f.writes(10)
	for _, m := range f.Members {
		m.Faults.AllBytes()
	}
	for _, m := range f.Members {
		f.awaitHealth(m, "")
	}
	f.some()

	leader, _ = f.leader()
	leader.Faults.NoRoom(true)
	leader.AwaitEnd()
	f.some()
	leader.Faults.NoRoom(false)
	leader.Start()
	f.some()
}

// awaitHealth waits until a member reports this reason on /health, or, if the reason is empty, that
// it is healthy.
func (f *faulty) awaitHealth(m *harness.Member, reason string) {
	f.t.Helper()
	harness.Await(f.t, fmt.Sprintf("%s to say %q", m.Name, reason), func() bool {
		code, health := harness.Page(m.Endpoint() + "/health")
		if reason == "" {
			return code == http.StatusOK
		}
		return code == http.StatusServiceUnavailable && strings.Contains(health, reason)
	})
}

// refuses checks that a full member refuses a put with the reason, and still accepts reads and
// deletes.
func (f *faulty) refuses(m *harness.Member) {
	f.t.Helper()
	client := newClient(f.t, m.Endpoint())
	defer client.Close()
	ctx := harness.Context(f.t)
	refusedAtLast(f.t, m.Name+" is full and is asked for a put", rpctypes.ErrNoSpace.Error(), func(ctx context.Context) error {
		_, err := client.Put(ctx, "/elsewhere", "value")
		return err
	})
	get(f.t, client, "/elsewhere")
	answered(f.t, m.Name+" is full and is asked for a delete", func(ctx context.Context) (*clientv3.DeleteResponse, error) {
		return client.Delete(ctx, "/elsewhere")
	})
	alarms, err := client.AlarmList(ctx)
	if err != nil || len(alarms.Alarms) != 0 {
		f.t.Errorf("a full disk is no alarm of a tenant: %v, %v", alarms, err)
	}
}
