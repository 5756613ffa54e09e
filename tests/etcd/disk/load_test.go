package disk

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// load lets all tenants write at once, in rounds of one batch each. So their values lie side by
// side in every file, and their shares are equal.
type load struct {
	t       *testing.T
	tenants []*tenant
	// acceptedBytes counts the bytes of acknowledged values.
	acceptedBytes atomic.Int64
	// wasRefused ends overwrites and compactions. Otherwise a full disk would always have something
	// to free.
	wasRefused atomic.Bool

	isStopping atomic.Bool
	rounds     sync.WaitGroup
}

func newLoad(t *testing.T, tenants []*tenant) *load {
	l := &load{t: t, tenants: tenants}
	t.Cleanup(l.stop)
	return l
}

// start hands the tenants to the load until stop.
func (l *load) start() {
	l.isStopping.Store(false)
	l.rounds.Go(func() {
		for !l.isStopping.Load() && !l.t.Failed() {
			before := l.acceptedBytes.Load()
			l.round(l.t.Context())
			// Refused rounds without a pause would take the processors from the members.
			if l.acceptedBytes.Load() == before {
				time.Sleep(500 * time.Millisecond)
			}
		}
	})
}

// stop returns when every batch is acknowledged or refused.
func (l *load) stop() {
	l.isStopping.Store(true)
	l.rounds.Wait()
}

func (l *load) round(ctx context.Context) {
	var writers sync.WaitGroup
	for _, n := range l.tenants {
		writers.Go(func() {
			if err := l.step(ctx, n); err != nil && ctx.Err() == nil {
				l.t.Errorf("%s: %v", n.name, err)
			}
		})
	}
	writers.Wait()
}

func (l *load) step(ctx context.Context, n *tenant) error {
	churns := !l.wasRefused.Load()
	accepted, err := n.write(ctx, n.drawBatch(churns))
	if err != nil {
		return err
	}
	l.acceptedBytes.Add(accepted)
	if accepted == 0 {
		l.wasRefused.Store(true)
	} else if churns && n.random.IntN(batchesPerCompaction) == 0 {
		return n.compact(ctx)
	}
	return nil
}
