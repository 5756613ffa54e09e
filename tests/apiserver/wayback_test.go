package apiserver

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"tenure.dev/tests/harness"
)

// TestWayBack rolls a cell of the last release forward and back, as docs/operations/upgrade.md
// says.
func TestWayBack(t *testing.T) {
	harness.FullOnly(t, "it needs the released programs")
	t.Run("Held", func(t *testing.T) {
		c := startReleasedCell(t)
		c.underControlPlane(func() {
			// The variable stays for the released program.
			for _, m := range c.cell.Members {
				m.AddVariables("ETCD_HOLD_CLUSTER_VERSION=true")
			}
			c.roll((*harness.Member).Upgrade)
			c.isHeld()
			c.roll((*harness.Member).Downgrade)
		})
	})
	t.Run("Lowered", func(t *testing.T) {
		c := startReleasedCell(t)
		c.underControlPlane(func() {
			c.roll((*harness.Member).Upgrade)
			c.lower()
			c.isHeld()
			c.roll((*harness.Member).Downgrade)
		})
	})
	// A member that is killed replays its log, and a new one gets the leader's snapshot and log.
	t.Run("KilledAndReplaced", func(t *testing.T) {
		c := startReleasedCell(t)
		c.roll((*harness.Member).Upgrade)
		c.lower()
		for _, m := range c.cell.Members {
			m.Kill()
		}
		c.cell.Members[0].Downgrade()
		c.cell.Members[1].Downgrade()
		harness.StartAll(c.cell.Members)
		harness.Output(t, c.tenurectl("cell", "downgrade"))
		harness.Equal(t, "the cluster version after a repeated downgrade", c.version(), c.released)
		said, _ := c.tenurectl("cell", "finalize").CombinedOutput()
		harness.Equal(t, string(said), strings.Contains(string(said), "runs an older release"), true)
		said, _ = c.tenurectl("check").Output()
		harness.Equal(t, string(said), strings.Contains(string(said), "is held"), true)
		// Only members of 0.3.0, with cluster version 8, cannot list their clients.
		namesUpgraded := strings.Contains(string(said), "or older, except "+strconv.Quote(c.cell.Members[2].Name)+".")
		harness.Equal(t, string(said), namesUpgraded, c.released == 8)

		etcd, added := etcdClient(t, c.cell.Members[0].Endpoint()), c.cell.NewMember()
		eventually(t, "a further member", func(ctx context.Context) error {
			_, err := etcd.MemberAdd(ctx, []string{added.PeerURL})
			return err
		})
		added.Join()
		c.roll((*harness.Member).Upgrade)
		_, err := etcdClient(t, leader(t, c.cell, etcd).Endpoint()).MoveLeader(harness.Context(t), idOf(t, added))
		harness.Must(t, err)
		c.isHeld()
		harness.Output(t, c.tenurectl("cell", "finalize"))
		c.awaitRaised()
	})
}

// releasedCell is a cell of three with a backup, which began with the released programs.
type releasedCell struct {
	recovery
	// released is their cluster version.
	released int
}

func startReleasedCell(t *testing.T) *releasedCell {
	c := &releasedCell{recovery: recovery{t: t, dir: t.TempDir()}}
	c.cell = harness.StartReleased(t, 3, []string{"acme"},
		"--backup", "file://"+t.TempDir(), "--backup-key-file", harness.File(t, strings.Repeat("5a", 32)))
	harness.Await(t, "a cluster version", func() bool { return c.version() > 1 })
	if c.released = c.version(); c.released < 8 {
		t.Skip("the way back begins with 0.3.0")
	}
	return c
}

func idOf(t *testing.T, m *harness.Member) uint64 {
	status, err := etcdClient(t, m.Endpoint()).Status(harness.Context(t), m.Endpoint())
	harness.Must(t, err)
	return status.Header.MemberId
}

var rulesMetric = regexp.MustCompile(`(?m)^tenure_cell_rules (\d+)`)

func (c *releasedCell) version() int {
	number, err := strconv.Atoi(rulesMetric.FindStringSubmatch(harness.Metrics(c.t, c.cell.Members[0].Endpoint()))[1])
	harness.Must(c.t, err)
	return number
}

// roll restarts each member with another program. The backup gets an object in each mixed state.
func (c *releasedCell) roll(install func(*harness.Member)) {
	for _, m := range c.cell.Members {
		m.Stop()
		install(m)
		m.Start()
		c.moment()
	}
}

func (c *releasedCell) awaitRaised() {
	harness.Await(c.t, "a newer cluster version", func() bool { return c.version() > c.released })
}

// lower waits until the backup has a second of the newer cluster version, and lowers that.
func (c *releasedCell) lower() {
	c.awaitRaised()
	c.moment()
	c.t.Log(harness.Output(c.t, c.tenurectl("cell", "downgrade")))
}

// isHeld checks the cluster version after the leader has had time to raise it.
func (c *releasedCell) isHeld() {
	c.moment()
	harness.Equal(c.t, "the cluster version", c.version(), c.released)
	said, _ := c.tenurectl("check").Output()
	harness.Equal(c.t, string(said), strings.Contains(string(said), "tenurectl cell finalize"), true)
}

// creation is an object that the kube-apiserver has acknowledged.
type creation struct {
	name         string
	begun, acked time.Time
	revision     int64
}

// underControlPlane creates objects during a change. None may fail or be lost, and the released
// programs must then restore each second of that time.
func (c *releasedCell) underControlPlane(change func()) {
	t, urls := c.t, c.cell.Endpoints("acme")
	// Without compactions each second can be compared with the tenant's own history.
	flags := []string{"--etcd-servers=" + strings.Join(urls, ","), "--etcd-compaction-interval=0"}
	c.cp = startControlPlaneWith(t, "acme", "acme", flags, etcdClient(t, urls...))
	eventually(t, "the first copy", func(context.Context) error { return c.tenurectl("backup", "verify", "acme").Run() })
	first, err := time.Parse(time.RFC3339, c.moment())
	harness.Must(t, err)
	created := c.createDuring(change)
	last := time.Now()
	c.moment()

	listed := listInPages(t, c.cp, configMaps, metav1.ListOptions{Limit: 500})
	for _, object := range created {
		harness.Equal(t, "listings of "+object.name, listed[object.name], 1)
	}
	for at := first; at.Before(last); at = at.Add(time.Second) {
		revision := c.restoredRevision(at)
		for _, object := range created {
			// A tenant is looked at within half a second.
			isLate := object.begun.After(at.Add(time.Second / 2))
			if has := object.revision <= revision; has && isLate || !has && object.acked.Before(at) {
				t.Fatalf("%v has revision %d, against %v", at, revision, object)
			}
		}
	}
	t.Logf("%d writes, and each second of %v restored", len(created), last.Sub(first).Round(time.Second))
}

func (c *releasedCell) createDuring(change func()) (created []creation) {
	create := func() {
		begun, wanted := time.Now(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("at-", time.Now().UnixNano())}}
		// From cluster version 10 on, such an object lies in a blob file.
		wanted.Data = map[string]string{"large": strings.Repeat(wanted.Name, 400)}
		object, err := c.cp.core.CoreV1().ConfigMaps("default").Create(c.t.Context(), wanted, metav1.CreateOptions{})
		if err != nil {
			c.t.Errorf("a write failed: %v", err)
			return
		}
		revision, _ := strconv.ParseInt(object.ResourceVersion, 10, 64)
		created = append(created, creation{object.Name, begun, time.Now(), revision})
	}
	var writing sync.WaitGroup
	stop := make(chan struct{})
	writing.Go(func() { wait.Until(create, 20*time.Millisecond, stop) })
	defer writing.Wait()
	defer close(stop)
	change()
	return
}

// restoredRevision has the released tenurectl restore a second, and compare it with the tenant.
func (c *releasedCell) restoredRevision(at time.Time) int64 {
	verify := c.tenurectl("backup", "verify", "acme", "--at", at.Format(time.RFC3339), "-o", "json")
	verify.Path = harness.Released(c.t, "tenurectl")
	var verified struct {
		Tenants []struct {
			Revision int64
			Result   string
		}
	}
	harness.Must(c.t, json.Unmarshal([]byte(harness.Output(c.t, verify)), &verified))
	harness.Equal(c.t, at.String(), verified.Tenants[0].Result, "equal to the tenant")
	return verified.Tenants[0].Revision
}
