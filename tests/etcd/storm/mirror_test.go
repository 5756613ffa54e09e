package storm

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// mirror is a stock etcd that follows a watched tenant. Each run seeds it anew.
type mirror struct {
	tenant   *tenant
	follower *harness.Mirror
	etcd     *harness.Server
	client   *clientv3.Client

	followerSlot, etcdSlot sync.Mutex
}

func startMirror(s *storm, n *tenant) *mirror {
	url := "http://" + harness.FreeAddress(s.t)
	command := []string{
		"tenant", "mirror", n.name, "--to", url, "--from", strings.Join(n.home.urls(), ","),
		"--from-cacert", n.files() + "/ca.crt", "--from-cert", n.files() + "/client.crt", "--from-key", n.files() + "/client.key",
	}
	seed := filepath.Join(s.diary.dir, "mirror-seed.db")
	var printed string
	s.mustDo(func(ctx context.Context) (err error) {
		printed, err = s.ctl.run(ctx, append(command, "--seed", seed)...)
		return err
	})

	m := &mirror{tenant: n, etcd: harness.StartPrintedEtcd(s.t, printed, url), client: load.Dial(s.t, []string{url})}
	m.follower = harness.PrepareMirror(s.t, append(command, "--compare-every", "3")...)
	s.diary.keepLog("mirror", m.follower.Server)
	m.follower.Launch()
	return m
}

// copied returns the revision that the etcd has, or a lower one. A compaction beyond that revision
// would rightly end the mirror.
func (m *mirror) copied() int64 { return m.follower.Metric("revision") - 1 }

// killFollower first looks for trouble, because the next process would not know of it.
func (m *mirror) killFollower() {
	if err := m.trouble(); err != nil {
		m.tenant.s.violate("mirror", err)
	}
	m.follower.Kill()
}

func (m *mirror) trouble() error {
	switch {
	case m.follower.HasEnded():
		return errors.New("the mirror has ended by itself")
	case m.follower.Metric("differs") == 1:
		return errors.New("the mirror has found a difference")
	case m.follower.Metric("stopped") == 1:
		return errors.New("the mirror has stopped")
	}
	return nil
}

// judge demands that the mirror's own comparison agrees, and that the etcd equals the history. The
// tenant's load must have ended.
func (m *mirror) judge(patience time.Duration) error {
	ctx := m.tenant.s.ctx
	awaitMetric := func(name string, goal int64) error {
		err := until(ctx, patience, func(context.Context) error {
			if got := m.follower.Metric(name); got < goal && m.trouble() == nil {
				return fmt.Errorf("the mirror's %s is %d, and should reach %d", name, got, goal)
			}
			return nil
		})
		return errors.Join(err, m.trouble())
	}

	if err := awaitMetric("revision", m.tenant.ledger.last()); err != nil {
		return err
	}
	if err := awaitMetric("agreements_total", m.follower.Metric("agreements_total")+1); err != nil {
		return err
	}
	m.tenant.s.diary.count("copies judged: mirror", 1)
	return m.tenant.equalsLedger(ctx, m.client)
}

func (m *mirror) stop() {
	m.follower.Kill()
	m.etcd.Kill()
}
