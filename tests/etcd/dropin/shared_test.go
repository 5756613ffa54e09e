package dropin

import (
	"io"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/harness"
)

// Whom a certificate without a tenant reaches: before the cell is shared, at the switch, and after.
func TestIsolationOfNamelessCertificates(t *testing.T) {
	ca, ofAcme := sign(nil, "ca", p256(), isCA), sign(nil, "of-acme", p256(), isCA)
	nameless, ctx := sign(ca, "kube-apiserver-etcd-client", p256()), harness.Context(t)
	admin, own := &server{t: t, url: "https://" + harness.FreeAddress(t)}, &server{t: t, url: "https://" + harness.FreeAddress(t)}
	s := start(t, tenured(t), "https", append(nameless.flags(t, "--", ca),
		"--cell-domain=cell.example", "--listen-admin-urls", admin.url, "--tenant-listen=default="+own.url)...)
	always := func() {
		byName := nameless.config()
		byName.ServerName = "acme.cell.example"
		s.judges("another tenant by its server name", byName, "access denied")
		admin.judges("the admin API", nameless.config(), "access denied")
		own.judges("the listener of default", nameless.config(), served)
		s.judges("a nameless one of a tenant's CA", sign(ofAcme, "c", p256()).config(), "unknown certificate authority")
		s.judges("the CA of a tenant", ofAcme.config(), "unknown certificate authority")
		for _, uri := range []string{"tenure://admin", "tenure://admin/read-only", "tenure://tenants/acme"} {
			s.judges(uri, sign(ca, "c", p256(), named(uri)).config(), "access denied")
		}
	}
	// shutsOut checks that a command ends the watch of a nameless client, but only with a flag.
	shutsOut := func(command ...string) {
		watch := must(pb.NewWatchClient(connect(t, s.url, nameless.config()).ActiveConnection()).Watch(ctx))
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
		harness.Must(t, watch.Send(&pb.WatchRequest{RequestUnion: create}))
		must(watch.Recv())
		has(t, s.ctl(6, command...), "this would shut out connected clients")
		s.judges("after the refusal", nameless.config(), served)
		has(t, s.ctl(0, append(command, "--allow-lockout")...), "certificates that name no tenant, such as kubeadm's, are refused")
		_, err := watch.Recv()
		harness.Equal(t, "the watch", status.Code(err).String(), "Unavailable")
		s.judges("a new connection", nameless.config(), "access denied")
	}
	s.judges("before the cell is shared", nameless.config(), served)
	if t.Failed() {
		return
	}
	always()
	must(connect(t, s.url, nameless.config()).Put(ctx, "k", "v"))
	operator := connect(t, s.url, sign(ca, "c", p256(), named("tenure://tenant/default")).config())
	harness.Equal(t, "keys of default", must(operator.Get(ctx, "k")).Count, 1)

	// Neither a restore of default nor a check of the backup shuts the control plane out.
	s.ctl(0, "tenant", "restore", "default", "--replace", "--from", file(t, must(io.ReadAll(must(operator.SnapshotWithVersion(ctx)).Snapshot))))
	has(t, s.ctl(1, "backup", "verify"), "would make this cell a shared one")

	shutsOut("tenant", "create", "acme")
	s.ctl(0, "tenant", "trusted-ca", "acme", "--file", ofAcme.certFile(t))
	always()
	s.ctl(6, "cell", "access", "--shared=false")
	s.ctl(0, "tenant", "delete", "acme", "--yes")
	s.Restart()
	s.judges("after the last tenant has gone", nameless.config(), "access denied")
	s.ctl(0, "cell", "access", "--shared=false")
	shutsOut("cell", "access", "--shared")
}

func TestOneMembersFlagSharesTheCell(t *testing.T) {
	pair := launchPair(t, tenured(t), securePeers(t), [2][]string{{"--peer-auto-tls", "--shared-cell"}, {"--peer-auto-tls"}})
	replicates(t, pair)
	harness.Await(t, "the other member", func() bool { return strings.Contains(pair[1].ctl(0, "cell", "access"), " true") })
	has(t, pair[0].ctl(6, "cell", "access", "--shared=false"), "without --shared-cell")
}
