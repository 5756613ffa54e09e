package load

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/harness"
)

// lease is kept alive until the end of the load. It has a key.
type lease struct {
	id  clientv3.LeaseID
	key string
}

const (
	// KeptTTL, in seconds, is longer than a client that asks all members can be without a response,
	// unless the cluster has no leader. That holds on a machine that halts for some seconds now and
	// then.
	KeptTTL = 15
	// forgottenTTL, in seconds, is the shortest that etcd grants.
	forgottenTTL = 2
	keptLeases   = 3
)

// startLeases grants leases that are kept alive, and others that are not.
func (l *Load) startLeases() {
	for i := range keptLeases {
		lease := &lease{key: fmt.Sprintf("/registry/leases/%d", i)}
		lease.id = l.grant(KeptTTL)
		l.leases = append(l.leases, lease)
		l.watching.Go(func() { l.keep(lease) })

		attempt := 0
		harness.Await(l.t, "the key of a kept lease", func() bool {
			op := lease.put(fmt.Sprintf("%s-lease-%d-%d", l.tenant, i, attempt), lease.key)
			l.through(i+attempt, op)
			attempt++
			return op.Outcome == history.OK
		})
	}
	l.running.Go(l.forget)
}

// grant asks one member after the other until one grants a lease.
func (l *Load) grant(ttl int64) clientv3.LeaseID {
	for i := 0; ; i++ {
		ctx, cancel := context.WithTimeout(context.Background(), l.Patience)
		call := l.Now()
		resp, err := l.perMember[i%len(l.perMember)].Grant(ctx, ttl)
		cancel()
		if err == nil {
			l.Promise(int64(resp.ID), history.Promise{Call: call, Return: l.Now(), TTL: time.Duration(resp.TTL) * time.Second})
			return resp.ID
		}
		if !Rest(l.ctx, Pace) {
			return 0
		}
	}
}

// put returns a write that puts keys with the lease.
func (lease *lease) put(value string, keys ...string) *history.Op {
	op := &history.Op{Client: "lessee", Kind: history.Write}
	for i, key := range keys {
		op.Changes = append(op.Changes, history.Change{Key: key, Value: fmt.Sprintf("%s-%d", value, i), Lease: int64(lease.id)})
	}
	return op
}

// keep renews a lease through one member after the other, so that it lives as long as any member
// can renew it.
func (l *Load) keep(lease *lease) {
	for i := 0; Rest(l.watchers[0].ctx, 4*l.pace()); i++ {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		call := l.Now()
		resp, err := l.perMember[i%len(l.perMember)].KeepAliveOnce(ctx, lease.id)
		cancel()
		switch {
		case err == nil:
			l.Promise(int64(lease.id), history.Promise{Call: call, Return: l.Now(), TTL: time.Duration(resp.TTL) * time.Second})
		case errors.Is(err, rpctypes.ErrLeaseNotFound):
			if l.LosesLeases || l.Starves {
				return
			}
			l.t.Errorf("lease %x of tenant %s, which was kept alive, is gone at %v", lease.id, l.tenant, l.Now())
			return
		}
	}
}

// forget puts keys with leases that no client keeps alive. All keys of a lease must go at one
// revision.
func (l *Load) forget() {
	for i := 0; l.ctx.Err() == nil; i++ {
		lease := &lease{id: l.grant(forgottenTTL)}
		if lease.id == 0 {
			return
		}
		for j := range 2 {
			keys := []string{fmt.Sprintf("/registry/forgotten/%d/%d", i, j), fmt.Sprintf("%s9%d", Pods, j)}
			l.through(i, lease.put(fmt.Sprintf("%s-forgotten-%d-%d", l.tenant, i, j), keys...))
		}
		if i%3 == 0 {
			l.revoke(lease, i)
		}
		Rest(l.ctx, 20*l.pace())
	}
}

func (l *Load) revoke(lease *lease, member int) {
	ctx, cancel := context.WithTimeout(context.Background(), l.Patience)
	defer cancel()
	l.Revoked(int64(lease.id))
	_, _ = l.perMember[member%len(l.perMember)].Revoke(ctx, lease.id)
}

// endLeases checks that the kept leases live. It is called before the watches end, because renewals
// end with them.
func (l *Load) endLeases() {
	for _, lease := range l.leases {
		if l.LosesLeases || l.Starves {
			return
		}
		resp := answered(l.t, "time to live", func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
			return l.perMember[0].TimeToLive(ctx, lease.id, clientv3.WithAttachedKeys())
		})
		if resp.TTL <= 0 || len(resp.Keys) != 1 || string(resp.Keys[0]) != lease.key {
			l.t.Errorf("lease %x of tenant %s, which was kept alive: TTL %d, keys %q", lease.id, l.tenant, resp.TTL, resp.Keys)
		}
	}
}

// RevokeAll ends the clients and then all leases, so that the tenant stays as End leaves it.
func (l *Load) RevokeAll() {
	l.t.Helper()
	l.finish()
	RevokeLeases(l.t, l.shared[0], l.Revoked)
}

// RevokeLeases revokes all leases of a tenant, and tells of each before it does so.
func RevokeLeases(t testing.TB, client *clientv3.Client, tell func(id int64)) {
	t.Helper()
	for _, lease := range answered(t, "the list of leases", client.Leases).Leases {
		tell(int64(lease.ID))
		answered(t, "the revoke of a lease", func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) {
			revoked, err := client.Revoke(ctx, lease.ID)
			if errors.Is(err, rpctypes.ErrLeaseNotFound) {
				return nil, nil
			}
			return revoked, err
		})
	}
}

// through sends a write through one member.
func (l *Load) through(member int, op *history.Op) {
	client := l.perMember[member%len(l.perMember)]
	// The history has the outcome.
	_ = l.record(op, func(ctx context.Context) (*etcdserverpb.ResponseHeader, error) { return l.send(ctx, client, op) })
}
