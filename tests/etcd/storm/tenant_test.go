package storm

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"tenure.dev/tests/etcd/history"
	"tenure.dev/tests/etcd/load"
	"tenure.dev/tests/harness"
)

// role says who writes a tenant.
type role int

const (
	// watched tenants have the clients of package load.
	watched role = iota
	// old tenants hold the cells' data. They have one writer, as the young ones do.
	old
	// young tenants are created and deleted by jobs.
	young
	// kubernetes is the tenant of the kube-apiserver. Its ledger is right only between two runs.
	kubernetes
)

const mirroredTenant, planeTenant = "mirrored", "plane"

type tenant struct {
	s    *storm
	name string
	role role
	// job is held by the job that uses the tenant, until that job has succeeded.
	job sync.Mutex
	// cell serves the tenant, and home is the cell whose addresses its clients have.
	cell, home *cell

	// writer guards the fields below. Whoever holds it keeps the tenant's one writer waiting. A job
	// that holds the tenant may read the fields that only jobs change: client, ledger and home.
	writer sync.Mutex
	client *clientv3.Client
	ledger *ledger
	shape  shape
	// pending is the write whose outcome is not known yet.
	pending   *write
	compacted int64

	// load has the clients of a watched tenant in the present round.
	load *load.Load

	// keepsHistory suspends the compactions of the tenant's one writer.
	keepsHistory atomic.Bool
}

func (s *storm) newTenant(name string, role role, c *cell) *tenant {
	return &tenant{s: s, name: name, role: role, cell: c, home: c, ledger: newLedger(history.State{Revision: 1})}
}

// creation returns the steps after which the tenant exists, and has a client.
func (n *tenant) creation(ctl tenurectl) []step {
	return []step{
		ctl.step("tenant", "create", n.name, "--cell", n.cell.name),
		ctl.step("tenant", "credentials", n.name, "--cell", n.cell.name, "--out", n.files(), "--force"),
		func(context.Context) error { return n.dial() },
	}
}

// files returns the directory of the tenant's credentials.
func (n *tenant) files() string { return n.s.path("credentials", n.name) }

// dial replaces the tenant's client by one of its home.
func (n *tenant) dial() error {
	option, err := showing(n.files())
	if err != nil {
		return err
	}
	n.hangUp()
	n.client = load.Dial(n.s.t, n.home.urls(), option)
	return nil
}

func (n *tenant) hangUp() {
	if n.client != nil {
		_ = n.client.Close()
	}
}

// showing makes a client show the credentials in a directory. It reads its certificate again for
// each connection, as a kube-apiserver does.
func showing(dir string) (grpc.DialOption, error) {
	config, err := transport.TLSInfo{
		TrustedCAFile: filepath.Join(dir, "ca.crt"), CertFile: filepath.Join(dir, "client.crt"), KeyFile: filepath.Join(dir, "client.key"),
	}.ClientConfig()
	if err != nil {
		return nil, err
	}
	return grpc.WithTransportCredentials(credentials.NewTLS(config)), nil
}

func (n *tenant) hasOneWriter() bool { return n.role == old || n.role == young }

// known returns a revision that the tenant has surely reached.
func (n *tenant) known() int64 {
	if n.role == watched {
		return n.load.BroughtByAll()
	}
	return n.ledger.last()
}

// equalsLedger compares all that a client reads with the ledger's last revision.
func (n *tenant) equalsLedger(ctx context.Context, client *clientv3.Client) error {
	got, err := readAll(ctx, client)
	if err != nil {
		return fmt.Errorf("read %s: %w", n.name, err)
	}
	want := n.ledger.state()
	if got.Revision != want.Revision {
		return fmt.Errorf("%s is at revision %d, and its clients have left it at %d", n.name, got.Revision, want.Revision)
	}
	if err := keysOf(got.KVs).equal(keysOf(want.KVs)); err != nil {
		return fmt.Errorf("%s differs from what its clients have seen: %w", n.name, err)
	}
	return nil
}

// readAll reads a tenant in pages, at one revision.
func readAll(ctx context.Context, client *clientv3.Client) (history.State, error) {
	const pageKeys = 300
	var state history.State
	for from := "\x00"; ; {
		var page *clientv3.GetResponse
		err := until(ctx, harness.Hang, within(time.Minute, func(ctx context.Context) (err error) {
			page, err = client.Get(ctx, from, clientv3.WithFromKey(), clientv3.WithLimit(pageKeys), clientv3.WithRev(state.Revision))
			return err
		}))
		if err != nil {
			return state, err
		}

		if state.Revision == 0 {
			state.Revision = page.Header.Revision
		}
		for _, kv := range page.Kvs {
			state.KVs = append(state.KVs, load.KV(kv))
			from = string(kv.Key) + "\x00"
		}
		if !page.More {
			return state, nil
		}
	}
}

// tenants has all that should exist, besides the copies that jobs are making.
type tenants struct {
	mu   sync.Mutex
	list []*tenant
}

func (t *tenants) add(n *tenant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.list = append(t.list, n)
}

func (t *tenants) remove(n *tenant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.list = slices.DeleteFunc(t.list, func(other *tenant) bool { return other == n })
}

func (t *tenants) all() []*tenant { return t.with(watched, old, young, kubernetes) }

func (t *tenants) with(roles ...role) []*tenant {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.list), func(n *tenant) bool { return !slices.Contains(roles, n.role) })
}

func (t *tenants) named(name string) *tenant {
	all := t.all()
	return all[slices.IndexFunc(all, func(n *tenant) bool { return n.name == name })]
}
