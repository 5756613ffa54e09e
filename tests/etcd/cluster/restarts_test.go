package cluster

import (
	"context"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

const (
	rollingRestarts = 10
	loginPeriod     = time.Second
	// loginTimeout is the time that Patroni waits for one of three members. A leader of PostgreSQL
	// that cannot log in steps down.
	loginTimeout = 1600 * time.Millisecond

	userName, userPassword = "root", "secret"
)

// A client can log in while an operator restarts all members, one after the other, and other
// programs keep all processors busy. The members of an etcd are restarted in turn with those of a
// tenured. If etcd's clients wait too long, the machine is too slow for this test.
func TestMemberRestartsBesideBusyPrograms(t *testing.T) {
	harness.FullOnly(t, "it needs the machine to itself, and the page upgrade.md restarts members too")
	var cells []*loginCell
	for _, kind := range chosen(harness.Etcd, harness.Tenured) {
		cells = append(cells, startLoginCell(t, kind))
	}
	for range runtime.NumCPU() + 1 {
		startBusyLoop(t)
	}
	for range rollingRestarts {
		for _, cell := range cells {
			cell.restartMembers(t)
		}
	}
	timeouts := map[harness.Kind]int{}
	for _, cell := range cells {
		timeouts[cell.kind] = cell.report(t)
	}
	if timeouts[harness.Tenured] > timeouts[harness.Etcd] {
		t.Errorf("%d logins to tenured timed out, and %d to etcd", timeouts[harness.Tenured], timeouts[harness.Etcd])
	}
}

// loginCell is a cluster with users, and the durations of the logins.
type loginCell struct {
	*harness.Cluster
	kind   harness.Kind
	client *clientv3.Client
	took   []time.Duration
}

func startLoginCell(t *testing.T, kind harness.Kind) *loginCell {
	t.Helper()
	c := harness.StartCluster(t, kind, 3, nil)
	client := newClient(t, c.Endpoints("default")...)
	ctx := harness.Context(t)
	_, err := client.UserAdd(ctx, userName, userPassword)
	harness.Must(t, err)
	_, err = client.UserGrantRole(ctx, userName, "root")
	harness.Must(t, err)
	_, err = client.AuthEnable(ctx)
	harness.Must(t, err)
	return &loginCell{Cluster: c, kind: kind, client: client}
}

// restartMembers stops and starts each member as an operator does. The next one follows when the
// one before is ready.
func (c *loginCell) restartMembers(t *testing.T) {
	restarted := make(chan struct{})
	var logins sync.WaitGroup
	logins.Go(func() { c.logIn(restarted) })
	defer logins.Wait()
	defer close(restarted)
	for _, m := range c.Members {
		m.Stop()
		m.Start()
	}
}

// logIn logs in once a period until done is closed.
func (c *loginCell) logIn(done <-chan struct{}) {
	period := time.NewTicker(loginPeriod)
	defer period.Stop()
	for {
		c.took = append(c.took, c.timeLogin())
		select {
		case <-done:
			return
		case <-period.C:
		}
	}
}

// timeLogin logs in, at another member if one leaves meanwhile. It returns the duration, or
// loginTimeout if the login failed.
func (c *loginCell) timeLogin() time.Duration {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), loginTimeout)
	defer cancel()
	for ctx.Err() == nil {
		if _, err := c.client.Authenticate(ctx, userName, userPassword); err == nil {
			return min(time.Since(began), loginTimeout)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return loginTimeout
}

// report logs the durations of the logins and returns how many timed out.
func (c *loginCell) report(t *testing.T) int {
	slices.Sort(c.took)
	count := len(c.took)
	timeouts := count - slices.Index(append(c.took, loginTimeout), loginTimeout)
	t.Logf("%s: %d logins, median %v, 9 of 10 within %v, longest %v, %d timed out",
		c.kind, count, c.took[count/2], c.took[count*9/10], c.took[count-1], timeouts)
	return timeouts
}

// startBusyLoop starts a process that keeps one processor busy until the end of the test.
func startBusyLoop(t *testing.T) {
	t.Helper()
	loop := exec.Command("sh", "-c", "while :; do :; done")
	loop.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	harness.Must(t, loop.Start())
	t.Cleanup(func() {
		_ = loop.Process.Kill()
		_ = loop.Wait()
	})
}
