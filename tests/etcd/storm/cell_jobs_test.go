package storm

// This file has the jobs that change a cell's members or its cluster version.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"tenure.dev/tests/harness"
)

func (s *storm) cellJobs(c *cell) []jobKind {
	changeVersion := func(*rand.Rand) *job { return s.changeVersion(c) }
	return []jobKind{
		func(*rand.Rand) *job { return s.roll(c) },
		func(random *rand.Rand) *job { return s.replace(c, draw(random, c.members)) },
		func(random *rand.Rand) *job { return s.defragment(c, random.IntN(len(c.members))) },
		func(*rand.Rand) *job { return s.fillDisks(c) },
		changeVersion,
		changeVersion,
	}
}

// roll restarts one member after the other, with the programs under test.
func (s *storm) roll(c *cell) *job {
	j := &job{kind: "roll", target: c.name}
	if c.runsRelease {
		j.kind, c.runsRelease = "upgrade", false
	}
	for i, m := range c.members {
		isBack := func(ctx context.Context) error { return serves(ctx, c.perMember[i]) }
		j.steps = append(j.steps, do(m.restart), s.repeating(isBack))
	}
	return j
}

func (m *member) restart() {
	m.process.Lock()
	defer m.process.Unlock()

	finish := m.terminate()
	err := until(m.s.ctx, harness.Hang, func(context.Context) error {
		if !m.HasEnded() {
			return fmt.Errorf("%s does not stop after SIGTERM", m.Name)
		}
		return nil
	})
	if err != nil && m.s.ctx.Err() == nil {
		m.s.violate("endings", err)
	}
	finish()

	m.Upgrade()
	m.launch()
}

// repeating returns a step that an administrator repeats until it succeeds, as the manual says.
func (s *storm) repeating(once step) step {
	return func(ctx context.Context) error { return until(ctx, s.patience(), within(20*time.Second, once)) }
}

// replace follows docs/operations/members.md for a dead member. The new one has the same addresses.
func (s *storm) replace(c *cell, m *member) *job {
	if len(c.members) == 1 {
		return nil
	}

	var dead uint64
	identify := func(ctx context.Context) error {
		listed, err := c.listed(ctx, m)
		dead = listed.GetID()
		return err
	}
	kill := func() {
		c.replaced = m
		m.process.Lock()
		m.kill()
	}
	remove := func(ctx context.Context) error {
		listed, err := c.listed(ctx, m)
		if err == nil && listed != nil {
			_, err = c.admin.MemberRemove(ctx, dead)
		}
		return err
	}
	wipe := func(context.Context) error { return os.RemoveAll(m.DataDir) }
	add := func(ctx context.Context) error {
		listed, err := c.listed(ctx, m)
		if err == nil && listed == nil {
			_, err = c.admin.MemberAddAsLearner(ctx, []string{m.PeerURL})
		}
		return err
	}
	join := func() {
		m.LaunchJoining()
		m.process.Unlock()
	}
	promote := func(ctx context.Context) error {
		listed, err := c.listed(ctx, m)
		if err == nil && listed.GetIsLearner() {
			_, err = c.admin.MemberPromote(ctx, listed.ID)
		}
		return err
	}

	steps := []step{s.repeating(identify), do(kill), s.repeating(remove), wipe, s.repeating(add), do(join), s.repeating(promote)}
	return &job{kind: "replace a member", target: m.Name, steps: append(steps, do(func() { c.replaced = nil }))}
}

// listed returns the entry for a member's address in the cell's list, or nil if there is none.
func (c *cell) listed(ctx context.Context, m *member) (*etcdserverpb.Member, error) {
	list, err := c.admin.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	for _, listed := range list.Members {
		if slices.Contains(listed.PeerURLs, m.PeerURL) {
			return listed, nil
		}
	}
	return nil, nil
}

func (s *storm) changeVersion(c *cell) *job {
	// Version 9 has no blob files and another format of the backup, so it takes the most work.
	command := []string{"cell", "downgrade", c.name, "--to", "9"}
	if c.isLowered {
		command = []string{"cell", "finalize", c.name}
	}
	c.isLowered = !c.isLowered

	// A downgrade rewrites all large values, and says to repeat it while that goes on.
	change := func(ctx context.Context) (err error) {
		for range harness.Attempts(s.patience()) {
			if _, err = s.ctl.run(ctx, command...); !says(err, "is still rewriting") {
				break
			}
		}
		return err
	}
	return &job{kind: command[1], target: c.name, steps: []step{change}}
}

func (s *storm) defragment(c *cell, number int) *job {
	client := c.perMember[number]
	return &job{kind: "defragment", target: c.members[number].Name, steps: []step{func(ctx context.Context) error {
		_, err := client.Defragment(ctx, client.Endpoints()[0])
		return err
	}}}
}
