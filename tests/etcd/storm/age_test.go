package storm

// This file gives new cells their tenants and their data.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"time"
)

const oldTenants = 30

// age fills the cells, with the released programs if the run has them.
func (s *storm) age() {
	began := time.Now()
	ctl := s.ctl
	if s.released != "" {
		ctl.program = filepath.Join(s.released, "tenurectl")
	}
	create := func(name string, role role, c *cell) *tenant {
		n := s.newTenant(name, role, c)
		s.mustDo(n.creation(ctl)...)
		s.tenants.add(n)
		return n
	}

	west, east := s.cells[0], s.cells[1]
	create("acme", watched, west)
	create(mirroredTenant, watched, east)
	create(planeTenant, kubernetes, west)
	for i, share := range shares(oldTenants) {
		n := create(fmt.Sprintf("old-%02d", i), old, []*cell{west, west, east}[i%3])
		n.shape = shapeOf(int64(share * float64(s.site.StoredBytes)))
	}

	s.must("filling the cells", s.fillOldTenants())
	s.t.Logf("the cells have got %d MiB in %v", s.site.StoredBytes/mib, time.Since(began).Round(time.Second))
}

// shares returns parts of a whole, of which the first is six times the last.
func shares(count int) []float64 {
	var parts []float64
	var sum float64
	for i := range count {
		parts = append(parts, 1/float64(i+count/5))
		sum += parts[i]
	}
	for i := range parts {
		parts[i] /= sum
	}
	return parts
}

// fillOldTenants lets the tenants take turns, so that they share their files as they do in years.
func (s *storm) fillOldTenants() error {
	const writesAtOnce = 4
	turns := make(chan struct{}, writesAtOnce)
	all := s.tenants.with(old)
	failures := make([]error, len(all))

	var filling sync.WaitGroup
	for i, n := range all {
		filling.Go(func() { failures[i] = n.fill(s.ctx, s.random(n.name), turns) })
	}
	filling.Wait()
	return errors.Join(failures...)
}

// fill writes each key of the tenant's shape once. Nobody else writes yet.
func (n *tenant) fill(ctx context.Context, random *rand.Rand, turns chan struct{}) error {
	for filled := (shape{}); filled != n.shape; {
		w := n.newWrite()
		for !w.isFull() && filled != n.shape {
			if filled.Pods*n.shape.Secrets <= filled.Secrets*n.shape.Pods && filled.Pods < n.shape.Pods {
				w.put(random, pods, filled.Pods)
				filled.Pods++
			} else {
				w.put(random, secrets, filled.Secrets)
				filled.Secrets++
			}
		}

		n.pending = w
		turns <- struct{}{}
		err := n.awaitSettled(ctx, n.s.patience())
		<-turns
		if err != nil {
			return err
		}
	}
	return nil
}
