package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Kind is the program that the members of a cluster run.
type Kind string

const (
	Etcd    Kind = "etcd"
	Tenured Kind = "tenured"
)

// Path returns the path of the program.
func (k Kind) Path(t testing.TB) string {
	t.Helper()
	if k == Etcd {
		return Tool(t, "etcd")
	}
	return tenuredPath(t)
}

// Cluster is several members of one cluster. Messages between members go through the network, which
// a test can cut, hold up or slow down.
type Cluster struct {
	// Members that belong to the cluster, in the order they came.
	Members []*Member

	t    testing.TB
	kind Kind
	// path is the program of new members, and env has further variables for them.
	path    string
	env     []string
	tenants []string
	flags   []string
	named   int
	network *network
	// onFaults tells whether every member gets Faults.
	onFaults bool
	// certificates of the members for each other; nil if they have none.
	certificates *certificates
}

// Member is one member: a Server with a name and an address for its peers.
type Member struct {
	*Server
	Name string
	// PeerURL is the URL that the member advertises to its peers. The address belongs to the
	// network, not to the member.
	PeerURL string
	// Faults of the member's system; nil if the cluster was started without them.
	Faults *Faults

	cluster *Cluster
	listen  string
	pid     atomic.Int64
	run     atomic.Int64
}

// StartCluster starts a new cluster of n members and returns when all are ready. Every member of a
// tenured has a listener for the tenant default and one for each of tenants. The only listener of
// an etcd is called default here. The members are killed at the end of the test.
func StartCluster(t testing.TB, kind Kind, n int, tenants []string, flags ...string) *Cluster {
	t.Helper()
	return newCluster(t, kind, tenants, flags).start(n)
}

// StartOnFaults is StartCluster for members of tenured whose disks and clocks fail as the test
// wants.
func StartOnFaults(t testing.TB, n int, tenants []string, flags ...string) *Cluster {
	t.Helper()
	c := newCluster(t, Tenured, tenants, flags)
	c.onFaults = true
	return c.start(n)
}

// StartWithCertificates is StartCluster for members that show each other certificates. Each member
// has a host of its own, and one more for each further peer URL. Its certificate names all of them.
func StartWithCertificates(t testing.TB, kind Kind, n int, flags ...string) *Cluster {
	t.Helper()
	c := newCluster(t, kind, nil, flags)
	c.certificates = newCertificates(t)
	return c.start(n)
}

// StartReleased is StartCluster for members that run the released tenured until their Upgrade.
func StartReleased(t testing.TB, n int, tenants []string, flags ...string) *Cluster {
	t.Helper()
	c := newCluster(t, Tenured, tenants, flags)
	c.path = Released(t, "tenured")
	return c.start(n)
}

// StartWithVariables is StartCluster for members of tenured with further variables.
func StartWithVariables(t testing.TB, env []string, n int, tenants []string, flags ...string) *Cluster {
	t.Helper()
	c := newCluster(t, Tenured, tenants, flags)
	c.env = env
	return c.start(n)
}

func newCluster(t testing.TB, kind Kind, tenants, flags []string) *Cluster {
	c := &Cluster{t: t, kind: kind, path: kind.Path(t), flags: flags, network: newNetwork(t)}
	if kind == Tenured {
		c.tenants = tenants
	}
	return c
}

func (c *Cluster) start(n int) *Cluster {
	c.t.Helper()
	for range n {
		c.NewMember()
	}
	c.Found()
	return c
}

// Found makes a new cluster of the members, which must have no data, and returns when all are
// ready.
func (c *Cluster) Found() {
	c.t.Helper()
	for _, m := range c.Members {
		m.found("new")
	}
	StartAll(c.Members)
}

// StartAll runs members that need each other for a majority, and returns when all are ready.
func StartAll(members []*Member) {
	for _, m := range members {
		m.Launch()
	}
	for _, m := range members {
		m.AwaitReady()
	}
}

// Lose kills all members and removes their data.
func (c *Cluster) Lose() {
	c.t.Helper()
	for _, m := range c.Members {
		m.Kill()
		Must(c.t, os.RemoveAll(m.DataDir))
	}
}

// NewMember returns a member that has addresses but does not run yet: see Join.
func (c *Cluster) NewMember() *Member {
	c.t.Helper()
	c.named++
	m := c.addMember(fmt.Sprintf("m%d", c.named))
	m.PeerURL = m.AnotherPeerURL()
	for _, tenant := range c.Tenants() {
		m.endpoint(tenant)
	}
	return m
}

// addMember returns a member without a peer URL and without endpoints.
func (c *Cluster) addMember(name string) *Member {
	c.t.Helper()
	m := &Member{cluster: c, Name: name, listen: FreeAddress(c.t)}
	m.Server = newServer(c.t, m.Name, c.path)
	m.relaunch, m.env = m.Launch, c.env
	if slices.Contains(c.flags, "--auto-tls") || slices.Contains(c.flags, "--cert-file") {
		m.scheme = "https"
	}
	if c.onFaults {
		m.Faults = newFaults(c.t, filepath.Dir(m.DataDir))
		m.env = m.Faults.env()
	}
	c.Members = append(c.Members, m)
	return m
}

// Kind returns which server the members are.
func (c *Cluster) Kind() Kind { return c.kind }

// Tenants returns the names that Endpoints understands.
func (c *Cluster) Tenants() []string { return append([]string{"default"}, c.tenants...) }

// Endpoints returns the client URLs of all members for one tenant.
func (c *Cluster) Endpoints(tenant string) []string {
	var urls []string
	for _, m := range c.Members {
		urls = append(urls, m.Endpoints[tenant])
	}
	return urls
}

// Forget drops a member from Members, after it was removed from the cluster. Its process may still
// run.
func (c *Cluster) Forget(m *Member) {
	c.Members = slices.DeleteFunc(c.Members, func(other *Member) bool { return other == m })
}

// AnotherPeerURL returns one more URL at which the peers reach the member.
func (m *Member) AnotherPeerURL() string {
	m.t.Helper()
	url := m.NextPeerURL()
	m.cluster.network.reach(m, m.addressOf(url))
	return url
}

// NextPeerURL returns a URL at which the peers reach the member after MoveTo. The member's
// certificate, if it has one, already names its host.
func (m *Member) NextPeerURL() string {
	m.t.Helper()
	host := loopback
	if c := m.cluster.certificates; c != nil {
		host = c.anotherHost(m.Name)
	}
	return m.peerScheme() + "://" + m.cluster.network.front(host)
}

// MoveTo makes a peer URL the only one at which the peers reach the member. The URL is one of
// NextPeerURL, or one that another member has left. The member must not run. Its flags have the URL
// from now on.
func (m *Member) MoveTo(url string) {
	m.t.Helper()
	m.PeerURL = url
	m.cluster.network.leave(m)
	m.cluster.network.reach(m, m.addressOf(url))
	m.setFlag("--initial-advertise-peer-urls", url)
}

// addressOf returns the host and the port of a peer URL.
func (m *Member) addressOf(url string) string { return strings.TrimPrefix(url, m.peerScheme()+"://") }

// MoveData copies the data directory of a member that does not run to another place, where the
// member goes on.
func (m *Member) MoveData() {
	m.t.Helper()
	m.MoveDataTo(m.DataDir + "-copy")
}

// MoveDataTo is MoveData to a path that does not exist yet.
func (m *Member) MoveDataTo(dir string) {
	m.t.Helper()
	Output(m.t, exec.Command("cp", "-a", m.DataDir, dir))
	Must(m.t, os.RemoveAll(m.DataDir))
	m.DataDir = dir
	m.setFlag("--data-dir", dir)
}

// setFlag changes the value of a flag that found has set.
func (m *Member) setFlag(name, value string) { m.args[slices.Index(m.args, name)+1] = value }

func (m *Member) peerScheme() string {
	if m.cluster.certificates != nil || slices.Contains(m.cluster.flags, "--peer-auto-tls") {
		return "https"
	}
	return "http"
}

// found sets the flags of a member that does not run yet, for a new cluster or an existing one.
func (m *Member) found(state string) {
	var initial []string
	for _, other := range m.cluster.Members {
		initial = append(initial, other.Name+"="+other.PeerURL)
	}
	m.args = []string{
		"--name", m.Name, "--data-dir", m.DataDir,
		"--listen-client-urls", m.Endpoint(), "--advertise-client-urls", m.Endpoint(),
		"--listen-peer-urls", m.peerScheme() + "://" + m.listen, "--initial-advertise-peer-urls", m.PeerURL,
		"--initial-cluster", strings.Join(initial, ","), "--initial-cluster-token", "harness", "--initial-cluster-state", state,
	}
	for _, tenant := range m.cluster.tenants {
		m.args = append(m.args, "--tenant-listen", tenant+"="+m.Endpoints[tenant])
	}
	if c := m.cluster.certificates; c != nil {
		m.args = append(m.args, c.flags(m.Name)...)
	}
	m.args = append(m.args, m.cluster.flags...)
}

// Join starts a member of NewMember and returns when it is ready. The cluster must have added it.
func (m *Member) Join() {
	m.t.Helper()
	m.LaunchJoining()
	m.AwaitReady()
}

// LaunchJoining is Join without the wait.
func (m *Member) LaunchJoining() {
	m.t.Helper()
	m.found("existing")
	m.Launch()
}

// Launch runs the member and returns at once.
func (m *Member) Launch() {
	m.t.Helper()
	// The network must know the process before it looks for the owner of a new connection.
	m.cluster.network.processes.Lock()
	defer m.cluster.network.processes.Unlock()
	m.Server.Launch()
	m.run.Add(1)
	m.pid.Store(int64(m.Pid()))
}

// Upgrade makes the member run the tenured under test from its next start on.
func (m *Member) Upgrade() { m.path = tenuredPath(m.t) }

// Downgrade makes the member run the released tenured from its next start on.
func (m *Member) Downgrade() { m.path = Released(m.t, "tenured") }

// UseProgram makes the member run this tenured from its next start on.
func (m *Member) UseProgram(path string) { m.path = existing(m.t, path) }

// Running tells whether the member's process runs.
func (m *Member) Running() bool { return m.pid.Load() != 0 }

// Run counts the starts of the member. Guarantees about its own reads end with its process.
func (m *Member) Run() int64 { return m.run.Load() }

// Kill ends the member with SIGKILL and waits until it is gone.
func (m *Member) Kill() {
	m.pid.Store(0)
	m.Server.Kill()
}

// Stop sends SIGTERM and waits until the member is gone.
func (m *Member) Stop() {
	m.t.Helper()
	m.Terminate()
	m.pid.Store(0)
}

// AwaitEnd waits until the member ends by itself.
func (m *Member) AwaitEnd() {
	m.t.Helper()
	watchdog := time.AfterFunc(startTimeout, func() { _ = m.cmd.Process.Kill() })
	_ = m.cmd.Wait()
	if !watchdog.Stop() {
		m.t.Errorf("%s did not end by itself", m.Name)
	}
	m.pid.Store(0)
}

// Cut closes the connections between two members and lets them open no others.
func (c *Cluster) Cut(a, b *Member) {
	c.network.set(a, b, rule{cut: true})
	c.network.set(b, a, rule{cut: true})
}

// Hold lets nothing through from one member to another, while connections stay open and can be
// opened. A network that loses packets does the same. The other direction is not affected.
func (c *Cluster) Hold(from, to *Member) { c.network.set(from, to, rule{hold: true}) }

// Delay makes messages from one member to another arrive later by this time.
func (c *Cluster) Delay(from, to *Member, delay time.Duration) {
	c.network.set(from, to, rule{delay: delay})
}

// Isolate cuts the connections between a member and all others.
func (c *Cluster) Isolate(m *Member) {
	for _, other := range c.Members {
		if other != m {
			c.Cut(m, other)
		}
	}
}

// Mend ends the disturbances between two members, in both directions.
func (c *Cluster) Mend(a, b *Member) {
	c.network.set(a, b, rule{})
	c.network.set(b, a, rule{})
}

// Heal ends all disturbances of the network.
func (c *Cluster) Heal() { c.network.heal() }
