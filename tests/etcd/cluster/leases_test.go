package cluster

import (
	"context"
	"errors"
	"fmt"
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
	// keptTTL, in seconds, is longer than a client that asks all members can be without a response,
	// unless the cluster has no leader. That holds on a machine that halts for some seconds now and
	// then.
	keptTTL = 15
	// forgottenTTL, in seconds, is the shortest that etcd grants.
	forgottenTTL = 2
	keptLeases   = 3
)

// startLeases grants leases that are kept alive, and others that are not.
func (l *load) startLeases() {
	for i := range keptLeases {
		lease := &lease{key: fmt.Sprintf("/registry/leases/%d", i)}
		lease.id = l.grant(keptTTL)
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
func (l *load) grant(ttl int64) clientv3.LeaseID {
	for i := 0; ; i++ {
		ctx, cancel := context.WithTimeout(context.Background(), l.patience)
		call := l.Now()
		resp, err := l.perMember[i%len(l.perMember)].Grant(ctx, ttl)
		cancel()
		if err == nil {
			l.Promise(int64(resp.ID), history.Promise{Call: call, Return: l.Now(), TTL: time.Duration(resp.TTL) * time.Second})
			return resp.ID
		}
		if l.ctx.Err() != nil {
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
func (l *load) keep(lease *lease) {
	for i := 0; rest(l.watchers[0].ctx, 4*pace); i++ {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		call := l.Now()
		resp, err := l.perMember[i%len(l.perMember)].KeepAliveOnce(ctx, lease.id)
		cancel()
		switch {
		case err == nil:
			l.Promise(int64(lease.id), history.Promise{Call: call, Return: l.Now(), TTL: time.Duration(resp.TTL) * time.Second})
		case errors.Is(err, rpctypes.ErrLeaseNotFound):
			if l.losesLeases {
				return
			}
			l.t.Errorf("lease %x of tenant %s, which was kept alive, is gone at %v", lease.id, l.tenant, l.Now())
			return
		}
	}
}

// forget puts keys with leases that no client keeps alive. All keys of a lease must go at one
// revision.
func (l *load) forget() {
	for i := 0; l.ctx.Err() == nil; i++ {
		lease := &lease{id: l.grant(forgottenTTL)}
		if lease.id == 0 {
			return
		}
		for j := range 2 {
			keys := []string{fmt.Sprintf("/registry/forgotten/%d/%d", i, j), fmt.Sprintf("%s9%d", pods, j)}
			l.through(i, lease.put(fmt.Sprintf("%s-forgotten-%d-%d", l.tenant, i, j), keys...))
		}
		if i%3 == 0 {
			l.revoke(lease, i)
		}
		rest(l.ctx, 20*pace)
	}
}

func (l *load) revoke(lease *lease, member int) {
	ctx, cancel := context.WithTimeout(context.Background(), l.patience)
	defer cancel()
	l.Revoked(int64(lease.id))
	_, _ = l.perMember[member%len(l.perMember)].Revoke(ctx, lease.id)
}

// endLeases checks that the kept leases live. It is called before the watches end, because renewals
// end with them.
func (l *load) endLeases() {
	for _, lease := range l.leases {
		if l.losesLeases {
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

// through sends a write through one member.
func (l *load) through(member int, op *history.Op) {
	client := l.perMember[member%len(l.perMember)]
	// The history has the outcome.
	_ = l.record(op, func(ctx context.Context) (*etcdserverpb.ResponseHeader, error) { return l.send(ctx, client, op) })
}
