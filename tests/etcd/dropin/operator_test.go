package dropin

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"tenure.dev/tests/harness"
)

// startIssuing starts a cell with the tenant acme, whose CA is one like kubeadm's.
func startIssuing(t *testing.T, flags ...string) *server {
	ca := sign(nil, "ca", rsaKey(2048), isCA)
	flags = append(flags, "--issuer-cert-file", ca.certFile(t), "--issuer-key-file", ca.keyFile(t))
	s := start(t, tenured(t), "https", append(flags, sign(ca, "server", p256()).flags(t, "--", ca)...)...)
	s.ctl(0, "tenant", "create", "acme")
	return s
}

func TestOperatorFreesATenantWithUsers(t *testing.T) {
	acme := "http://" + harness.FreeAddress(t)
	s := start(t, tenured(t), "http", "--tenant-listen=acme="+acme, "--quota-backend-bytes=1000000")
	s.ctl(0, "tenant", "labels", "acme", "tenure.dev/when-full=alarm")
	client := connect(t, acme, nil)
	enableUsers(t, client)
	ctx := withToken(t, must(client.Authenticate(harness.Context(t), "root", "secret")).Token)
	put := func() error {
		_, err := client.Put(ctx, "k", strings.Repeat("v", 100_000))
		return err
	}
	harness.Await(t, "the quota", func() bool { return put() != nil })
	has(t, s.ctl(0, "tenant", "compact", "acme"), "NOSPACE")
	s.ctl(2, "tenant", "compact", "acme", "--revision=1000")
	s.ctl(0, "tenant", "disarm", "acme")
	harness.Must(t, put())
}

func TestCertificatesAreListed(t *testing.T) {
	s, dir := startIssuing(t), t.TempDir()
	s.ctl(0, "tenant", "credentials", "acme", "--out", dir, "--days=9", "--user=old")
	old := must(tls.LoadX509KeyPair(dir+"/client.crt", dir+"/client.key"))
	s.ctl(0, "tenant", "rotate", "acme", "--out", dir, "--days=2", "--user=new", "--revoke-old")
	s.ctl(0, "cell", "admin-credentials", "--out", dir, "--read-only")
	s.judges("revoked", &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{old}}, "revoked certificate")
	s.ctl(0, "tenant", "restore", "acme", "--at-revision=1")
	s.Restart()
	listed := func() (rows string) {
		var all []map[string]string
		harness.Must(t, json.Unmarshal([]byte(s.ctl(0, "cell", "certificates", "-o", "json")), &all))
		for _, one := range all {
			rows += fmt.Sprintf("%s %s %s %s; ", one["tenant"], one["role"], one["user"], one["state"])
		}
		return rows
	}
	harness.Equal(t, "all", listed(), "acme client new valid; acme client old revoked; default read-only-admin admin valid; ")
	has(t, s.ctl(0, "cell", "certificates", "--tenant=acme"), fmt.Sprintf("%x  %s", old.Leaf.SerialNumber, old.Leaf.NotAfter.Format(time.RFC3339)))
	s.ctl(0, "tenant", "delete", "acme", "--yes")
	s.ctl(0, "tenant", "create", "acme")
	harness.Equal(t, "after the deletion", listed(), "default read-only-admin admin valid; ")
}

func TestStableAddress(t *testing.T) {
	s, dir := startIssuing(t), filepath.Join(t.TempDir(), "my files")
	flags := func() string {
		s.ctl(0, "tenant", "credentials", "acme", "--force", "--out", dir)
		words, _ := run(t, "xargs", "--arg-file", dir+"/apiserver-flags", "printf", "%s|")
		return words
	}
	s.ctl(0, "cell", "access", "--allow-lockout", "--address=Etcd.Example,fd00::1,https://other.example:443/")
	s.Restart()
	has(t, flags(), "=https://etcd.example:2379,https://[fd00::1]:2379,https://other.example:443|--etcd-cafile="+dir+"/ca.crt|")
	for _, wrong := range []string{"0.0.0.0", "http://a", "a b", "a:99999", "a/b", ""} {
		s.ctl(2, "cell", "access", "--allow-lockout", "--address", wrong)
	}
	s.ctl(0, "cell", "access", "--no-address")
	has(t, flags(), "="+s.url+"|")
}

func TestReadOnlyAdministrator(t *testing.T) {
	admin, dir := "https://"+harness.FreeAddress(t), t.TempDir()
	s := startIssuing(t, "--listen-admin-urls", admin)
	s.ctl(0, "cell", "admin-credentials", "--out", dir, "--read-only")
	as := []string{"--endpoint", admin, "--cacert", dir + "/ca.crt", "--cert", dir + "/admin.crt", "--key", dir + "/admin.key"}
	for command, want := range map[string]int{
		"tenant list": 0, "tenant limits acme": 0, "tenant usage acme": 0, "cell status": 0, "cell limits": 0, "cell access": 0,
		"cell certificates": 0, "top --once --interval=0.1": 0, "tenant suspend acme": 5, "cell admin-credentials --out=a": 5,
	} {
		tenurectl(t, want, append(strings.Fields(command), as...)...)
	}
	found := tenurectl(t, 1, append(as, "check", "-o", "json")...)
	has(t, found, "no-backup")
	harness.Equal(t, "a call of the check has failed", strings.Contains(found, "unreachable"), false)
	pair := must(tls.LoadX509KeyPair(dir+"/admin.crt", dir+"/admin.key"))
	connection := connect(t, admin, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}}).ActiveConnection()
	api := string(must(os.ReadFile("../../../admin/api/proto/tenure/admin/v1/admin.proto")))
	for _, call := range regexp.MustCompile(`rpc ((Get|List|Top)?\w*)\(`).FindAllStringSubmatch(api, -1) {
		// Both messages have no fields.
		err := connection.Invoke(harness.Context(t), "/tenure.admin.v1.Admin/"+call[1], &pb.StatusRequest{}, &pb.StatusRequest{})
		harness.Equal(t, call[1]+" is denied", status.Code(err).String() == "PermissionDenied", call[2] == "")
	}
	s.ctl(0, "tenant", "revoke", "default", "--serial", pair.Leaf.SerialNumber.Text(16))
	has(t, tenurectl(t, 5, append(as, "tenant", "list")...), "CertificateRevoked")
}

func TestOneCellHasOneName(t *testing.T) {
	config := "--config=" + t.TempDir() + "/cells.json"
	s := start(t, tenured(t), "http")
	s.ctl(0, "cell", "add", "east", config)
	has(t, tenurectl(t, 2, "cell", "add", "again", config, "--endpoint=unix://"+s.dir+"/./admin.sock"), `known as "east"`)
	// This one has the same id and the same URLs.
	start(t, tenured(t), "http", "--advertise-client-urls", s.url).ctl(0, "cell", "add", "west", config)
}

func TestExitStatusByKind(t *testing.T) {
	s, dir := startIssuing(t), t.TempDir()
	s.ctl(2, "tenant", "create", "Not a name")
	s.ctl(4, "tenant", "get", "nobody")
	s.ctl(0, "tenant", "credentials", "acme", "--out", dir)
	s.ctl(6, "tenant", "credentials", "acme", "--out", dir)
	s.Kill()
	s.ctl(3, "tenant", "list")
}
