package restore

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"tenure.dev/tests/harness"
)

// meddler sees each message of a call, and returns the one to be sent or an error that ends the
// call. The method of a response has " response" at its end.
type meddler func(method string, message []byte) ([]byte, error)

// through returns a tenurectl whose calls pass a meddler. A call's requests are sent before its
// responses are read, which is enough for the admin API.
func (o *operator) through(meddle meddler) *operator {
	o.t.Helper()
	member, err := grpc.NewClient("unix:"+o.sockets[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	harness.Must(o.t, err)
	pass := func(method string, receive, send func(any) error) error {
		for {
			message := &emptypb.Empty{}
			if err := receive(message); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			changed, err := meddle(method, message.ProtoReflect().GetUnknown())
			if err != nil {
				return err
			}
			message.ProtoReflect().SetUnknown(changed)
			if err := send(message); err != nil {
				return err
			}
		}
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, client grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(client)
		call, err := member.NewStream(client.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
		if err != nil {
			return err
		}
		if err := pass(path.Base(method), client.RecvMsg, call.SendMsg); err != nil {
			return err
		}
		_ = call.CloseSend()
		return pass(path.Base(method)+" response", call.RecvMsg, client.SendMsg)
	}))
	socket := filepath.Join(o.t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	harness.Must(o.t, err)
	go func() { _ = server.Serve(listener) }()
	o.t.Cleanup(func() { server.Stop(); _ = member.Close() })
	return &operator{t: o.t, dir: o.dir, sockets: []string{socket}}
}

// at returns a meddler that calls `do` at the first message of a method. It passes over a
// RestoreFromBackup that names no restore, because that one only looks for the tenant.
func at(wanted string, do func() error) meddler {
	var done atomic.Bool
	return func(method string, message []byte) ([]byte, error) {
		const restoreID = 4
		if method == "RestoreFromBackup" && fieldsOf(message)[restoreID] == nil {
			return message, nil
		}
		if method == wanted && !done.Swap(true) {
			return message, do()
		}
		return message, nil
	}
}

// refusal is an error after which tenurectl does not repeat a call.
func refusal() error { return status.Error(codes.FailedPrecondition, "refused by the test") }

// leaveRestore leaves a restore that has begun, as a command does that is killed.
func (o *operator) leaveRestore(name, file string) {
	_ = o.through(at("FinishRestore", refusal)).command("tenant", "restore", name, "--from", file).Run()
}

// names returns the names of all tenants.
func (o *operator) names() string {
	var names []string
	for _, row := range strings.Split(strings.TrimSpace(o.run("tenant", "list")), "\n")[1:] {
		names = append(names, strings.Fields(row)[1])
	}
	return strings.Join(names, " ")
}

// stderr returns the standard error of a command that must succeed.
func (o *operator) stderr(args ...string) string {
	o.t.Helper()
	var said bytes.Buffer
	cmd := o.command(args...)
	cmd.Stderr = &said
	if err := cmd.Run(); err != nil {
		o.t.Errorf("tenurectl %s: %v\n%s", strings.Join(args, " "), err, &said)
	}
	return said.String()
}

func (o *operator) awaitFirstCopies() {
	harness.Await(o.t, "the first copies", func() bool {
		said, _ := o.command("backup", "status", "-o", "json").Output()
		return strings.Contains(string(said), `"uncopied_tenants": 0`)
	})
}

// put closes its connection, because a client that dials again can complete an interrupted move.
func put(t testing.TB, of account, key, value string) {
	t.Helper()
	client := of.client(t)
	defer client.Close()
	_, err := client.Put(harness.Context(t), key, value)
	harness.Must(t, err)
}

// get returns the value of a key that must exist.
func get(t testing.TB, of account, key string) string {
	t.Helper()
	client := of.client(t)
	defer client.Close()
	got, err := client.Get(harness.Context(t), key)
	harness.Must(t, err)
	if len(got.Kvs) == 0 {
		t.Fatalf("there is no key %q", key)
	}
	return string(got.Kvs[0].Value)
}

// has reports each part that a text lacks.
func has(t testing.TB, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in\n%.2000s", part, text)
		}
	}
}

// TestCleanUps lets other tenants and restores take the names that a command uses. The command may
// delete what it made, and nothing else.
func TestCleanUps(t *testing.T) {
	t.Parallel()
	backup := backupFlags(t, directory(t.TempDir()))
	c := startCell(t, backup...)
	long := strings.Repeat("x", 62)
	for _, name := range []string{"acme", "acme-verify", long + "a", long + "b"} {
		c.run("tenant", "create", name)
	}
	put(t, c.account("acme"), "key", "value")
	file := c.account("acme").snapshot(t)
	const first, second = "acme-tenure-verify-1", "acme-tenure-verify-2"
	c.run("tenant", "create", first)
	before := c.names()
	c.awaitBackup(time.Now())
	c.awaitFirstCopies()
	c.awaitBackup(time.Now())
	unchanged := func(after string, restores int) {
		t.Helper()
		harness.Equal(t, "tenants after "+after, c.names(), before)
		harness.Equal(t, "restores after "+after, len(c.arriving()), restores)
	}

	c.leaveRestore(second, file)
	said := c.stderr("backup", "verify", "acme")
	harness.Equal(t, "a copy that is in the way is named, and no tenant", !strings.Contains(said, first) && strings.Contains(said, second+" --cancel"), true)
	harness.Equal(t, "a tenant with the name of a copy is verified", strings.Contains(c.run("backup", "verify"), first), true)
	unchanged("names that are taken", 1)
	c.run("tenant", "restore", second, "--cancel")

	for _, moment := range []string{"RestoreFromBackup", "HashTenant"} {
		for _, names := range [][2]string{{"acme", "acme"}, {long + "a", long + "b"}} {
			c.through(at(moment, func() error { c.stderr("backup", "verify", names[1]); return nil })).run("backup", "verify", names[0])
		}
	}
	unchanged("two verifications at once", 0)

	lost := func() error { return status.Error(codes.Unavailable, "the response is lost") }
	c.through(at("BeginRestore response", lost)).run("backup", "verify", "acme")
	for _, moment := range []string{"RestoreFromBackup", "FinishRestore", "FinishRestore response", "HashTenant"} {
		c.through(at(moment, refusal)).refusedWith("refused by the test", "backup", "verify", "acme")
		unchanged("a failure at "+moment, 0)
	}
	// With these flags tenurectl reads the store and writes the history.
	c.through(at("WriteHistory", refusal)).refusedWith("refused by the test", append([]string{"backup", "verify", "acme"}, backup...)...)
	unchanged("a failure at WriteHistory", 0)

	c.through(at("DeleteTenant", func() error {
		if copied := c.run("tenant", "list", "--label", "tenure.dev/verifies=acme"); !strings.Contains(copied, second) {
			t.Errorf("want the copy by its label, got\n%s", copied)
		}
		c.stderr("tenant", "delete", second, "--yes")
		c.stderr("tenant", "create", second)
		return nil
	})).run("backup", "verify", "acme")
	c.run("tenant", "get", second)

	printed, failure := c.through(at("GetBackup response", func() error {
		c.stderr("tenant", "delete", first, "--yes")
		c.stderr("tenant", "create", first)
		return nil
	})).command("backup", "verify", first).CombinedOutput()
	harness.Equal(t, "the verification of a former tenant fails", failure != nil, true)
	has(t, string(printed), "the backup is older than the tenant", "repeat this")

	// The restore is cancelled, and another one has its name when it fails.
	c.through(at("RestoreFromBackup", func() error {
		c.stderr("tenant", "restore", "globex", "--cancel")
		c.leaveRestore("globex", file)
		return refusal()
	})).refusedWith("refused by the test", "tenant", "restore", "acme", "--at-revision", "2", "--as", "globex")
	harness.Equal(t, "restores of others", len(c.arriving()), 1)

	// An import fails while another one of the same etcd has written nothing yet.
	importing := []string{"tenant", "import", "initech", "--from", harness.StartEtcd(t).Endpoint()}
	c.through(at("BeginRestore response", refusal)).refused(importing...)
	c.refusedWith("--spool", append(importing, "--spool", filepath.Join(c.dir, "missing"))...)
	harness.Equal(t, "restores and imports of others", len(c.arriving()), 2)
}

// TestOnlyCertificatesAreHandedOn has a CA's key beside its certificate: in a file, and in the
// responses of a cell, as members of an earlier release send them.
func TestOnlyCertificatesAreHandedOn(t *testing.T) {
	t.Parallel()
	west, east := startCell(t), startCell(t)
	read := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join(west.dir, name))
		harness.Must(t, err)
		return content
	}
	west.run("cell", "init", "--out", "own", "--member", "m=127.0.0.1")
	key := read("own/ca.key")
	check := func(what string, text []byte) {
		if bytes.Contains(text, key[30:90]) {
			t.Errorf("%s has the CA's key", what)
		}
	}
	leak := func(method string, message []byte) ([]byte, error) {
		check(method, message)
		if strings.HasSuffix(method, "Credentials response") || method == "PrepareMove response" {
			// Of two values of a field the last one counts.
			const caPEM = 2
			both := string(fieldsOf(message)[caPEM][0].([]byte)) + string(key)
			message = protowire.AppendString(protowire.AppendTag(message, caPEM, protowire.BytesType), both)
		}
		return message, nil
	}
	from, to := west.through(leak), east.through(leak)
	from.run("tenant", "create", "acme")
	from.run("tenant", "credentials", "acme", "--out", "acme")
	from.run("cell", "admin-credentials", "--out", "viewer", "--read-only")
	check("a tenant's ca.crt", read("acme/ca.crt"))
	check("an administrator's ca.crt", read("viewer/ca.crt"))
	check("the Secret", []byte(from.run("tenant", "credentials", "acme", "--format", "kubernetes")))

	harness.Must(t, os.WriteFile(filepath.Join(west.dir, "own/ca.crt"), append(read("own/ca.key"), read("own/ca.crt")...), 0o600))
	from.run("cell", "init", "--out", "own", "--add-members", "--member", "n=127.0.0.2")
	from.run("tenant", "create", "globex")
	from.run("tenant", "trusted-ca", "globex", "--file", "own/ca.crt")
	from.refusedWith("PRIVATE KEY", "tenant", "trusted-ca", "globex", "--file", "own/ca.key")

	newFleet(t, map[string]*cell{"west": {operator: from}, "east": {operator: to}}).must("tenant", "move", "acme", "--to-cell", "east")
	harness.Equal(t, "served_by names the new cell", strings.Contains(west.run("tenant", "get", "acme", "-o", "json"), east.url), true)
}

// TestARestoredTenantKeepsItsCA restores a cell that would not give a tenant the CA which it had.
// Without that CA, the cell's would open the tenant.
func TestARestoredTenantKeepsItsCA(t *testing.T) {
	t.Parallel()
	backup := []string{"--backup", directory(t.TempDir()), "--backup-key-file", keyFile(t, backupKey)}
	lost := startCell(t, backup...)
	lost.run("cell", "init", "--out", "own", "--member", "m=127.0.0.1")
	ca := filepath.Join(lost.dir, "own", "ca")
	lost.run("tenant", "create", "acme")
	lost.run("tenant", "trusted-ca", "acme", "--file", ca+".crt")
	lost.awaitBackup(time.Now())
	lost.awaitFirstCopies()
	lost.awaitBackup(time.Now().Add(time.Second))
	lost.Kill()

	c := startCell(t, "--issuer-cert-file", ca+".crt", "--issuer-key-file", ca+".key")
	said := c.stderr(append([]string{"cell", "restore"}, backup...)...)
	harness.Equal(t, "the command warns: "+said, strings.Contains(said, "is a CA of the cell"), true)
	c.refusedWith("trusts a CA of its own", "tenant", "credentials", "acme", "--out", "acme")
}

// TestValuesBoundToTheirKeys strips a prefix from keys whose values kube-apiserver has encrypted.
func TestValuesBoundToTheirKeys(t *testing.T) {
	t.Parallel()
	etcd, c := account{url: harness.StartEtcd(t).Endpoint()}, startCell(t)
	isBound := map[string]bool{"aesgcm:v1": true, "kms:v1": true, "kms:v2": true, "future:v1": true, "aescbc:v1": false, "secretbox:v1": false}
	for provider := range isBound {
		// Only the history has the encrypted value.
		put(t, etcd, "/"+provider+"/secret", "k8s:enc:"+provider+":name:bytes")
		put(t, etcd, "/"+provider+"/secret", "plain")
	}
	const allow = "--allow-unreadable-values"
	c.run("tenant", "create", "acme")
	put(t, c.account("acme"), "key", "value")
	for _, command := range [][]string{
		{"tenant", "restore", "acme", "--replace", "--from", etcd.snapshot(t)},
		{"tenant", "import", "acme", "--replace", "--from", etcd.url, "--cut-over", "--silence", "0"},
	} {
		with := func(prefix string, more ...string) []string {
			return append(append(command, "--prefix", prefix), more...)
		}
		for provider, isBound := range isBound {
			if stripping := with("/"+provider+"/", "--strip-prefix"); isBound {
				before := c.run("tenant", "get", "acme")
				c.refusedWith(`encrypted "/`+provider+`/secret"`, stripping...)
				harness.Equal(t, "the tenant after a refusal", c.run("tenant", "get", "acme"), before)
				harness.Equal(t, "restores after a refusal", len(c.arriving()), 0)
			} else {
				c.run(stripping...)
			}
		}
		c.run(with("/kms:v2/", "--strip-prefix", allow)...)
		// These leave the keys as they are.
		c.run(with("/kms:v2/")...)
		c.run(with("/", "--strip-prefix")...)
	}

	put(t, etcd, "/late/key", "plain")
	importing := []string{"tenant", "import", "late", "--from", etcd.url, "--prefix", "/late/", "--strip-prefix"}
	following := c.follow(importing...)
	following.await("has caught up")
	put(t, etcd, "/late/secret", "k8s:enc:aesgcm:v1:name:bytes")
	following.await(allow)
	harness.Equal(t, "the import fails", following.cmd.Wait() != nil, true)
	importing = append(importing, "--cut-over", "--silence", "0")
	c.refusedWith(allow, importing...)
	c.run(append(importing, allow)...)
	got, err := c.account("late").client(t).Get(harness.Context(t), "/secret")
	harness.Must(t, err)
	harness.Equal(t, "values that were allowed", got.Count, 1)
}

// TestFileWithoutHash restores a snapshot with its hash, and the same without.
func TestFileWithoutHash(t *testing.T) {
	t.Parallel()
	c := startCell(t)
	file := c.account("default").snapshot(t)
	harness.Equal(t, "warning with a hash", c.stderr("tenant", "restore", "acme", "--from", file), "")
	info, err := os.Stat(file)
	harness.Must(t, err)
	harness.Must(t, os.Truncate(file, info.Size()-32))
	if said := c.stderr("tenant", "restore", "globex", "--from", file); !strings.Contains(said, "has no hash, so it was not checked") {
		t.Errorf("want a warning, got %q", said)
	}
}
