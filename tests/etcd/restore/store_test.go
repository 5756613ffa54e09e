package restore

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// backupKey is the key of all backups here.
const backupKey = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

// keyFile returns a file with a key for backups.
func keyFile(t testing.TB, key string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "backup.key")
	harness.Must(t, os.WriteFile(file, []byte(key+"\n"), 0o600))
	return file
}

// backupFlags name a place and its key, for tenured and for tenurectl.
func backupFlags(t testing.TB, place string) []string {
	return []string{"--backup", place, "--backup-key-file", keyFile(t, backupKey)}
}

// mood is what an object store does with requests.
type mood int32

const (
	willing mood = iota
	// refusing answers each request with an error.
	refusing
	// torn loses the connection, in half of the cases after it has done what was asked.
	torn
	// silent does not answer.
	silent
)

// objectStore is a real S3 server behind a proxy, which has a mood.
type objectStore struct {
	url string
	// credentials are the variables with which a process reaches the store.
	credentials []string
	mood        atomic.Int32
}

func (s *objectStore) is(m mood) { s.mood.Store(int32(m)) }

// startStore starts an S3 server with one bucket.
func startStore(t testing.TB) *objectStore {
	t.Helper()
	server := harness.StartS3(t, "")
	target, err := url.Parse(server.URL)
	harness.Must(t, err)
	store := &objectStore{url: harness.S3Place}
	var requests atomic.Int64
	// The signature of a request has the host that the client knows.
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target); r.Out.Host = r.In.Host }}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch mood(store.mood.Load()) {
		case refusing:
			http.Error(w, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
		case torn:
			if requests.Add(1)%2 == 0 {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
			}
			panic(http.ErrAbortHandler)
		case silent:
			<-r.Context().Done()
		default:
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(front.CloseClientConnections)
	store.credentials = append(server.Variables(), "AWS_ENDPOINT="+front.URL, "AWS_TIMEOUT=3s")
	return store
}

// directory returns the URL of a directory.
func directory(path string) string { return fmt.Sprintf("file://%s", path) }

// startOn starts a member with the tenant acme, and returns when the backup has a key of acme.
func startOn(t *testing.T, variables, backup []string) *operator {
	t.Helper()
	member := harness.StartWithVariables(t, variables, 1, []string{"acme"}, backup...).Members[0]
	put(t, account{url: member.Endpoints["acme"]}, "key", "value")
	o := newOperator(t, member.Server)
	o.moment()
	return o
}

// comesBack restores the cell of startOn in a new one.
func comesBack(t *testing.T, variables, backup []string) {
	t.Helper()
	c := startCell(t)
	c.variables = variables
	c.run(append([]string{"cell", "restore"}, backup...)...)
	harness.Equal(t, "the restored value", get(t, c.account("acme"), "key"), "value")
}

// TestSelfSignedStore reaches a store whose certificate is its own CA. Each variable ends with a
// newline, as in a Secret that was made with echo.
func TestSelfSignedStore(t *testing.T) {
	t.Parallel()
	selfSigned := func() string {
		name := filepath.Join(t.TempDir(), "store")
		harness.Output(t, exec.Command("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=store",
			"-addext", "subjectAltName=IP:127.0.0.1", "-keyout", name+".key", "-out", name+".crt"))
		return name
	}
	own := selfSigned()
	store, backup := harness.StartS3(t, own), backupFlags(t, harness.S3Place)
	trusting := func(certificate string) (variables []string) {
		for _, variable := range append(store.Variables(), "AWS_CA_BUNDLE="+certificate+".crt") {
			variables = append(variables, variable+"\n")
		}
		return variables
	}
	distrustful := harness.StartWithVariables(t, trusting(selfSigned()), 1, nil, backup...).Members[0]

	startOn(t, trusting(own), backup)
	comesBack(t, append(store.Variables(), "SSL_CERT_FILE="+own+".crt"), backup)
	harness.Await(t, "the refusal of another certificate", func() bool {
		said, _ := newOperator(t, distrustful.Server).command("backup", "status").CombinedOutput()
		return strings.Contains(string(said), "invalid peer certificate")
	})
}

// TestStoreWithAPrivateCA reaches a store without its CA, and with each variable that names one.
func TestStoreWithAPrivateCA(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "pki")
	newOperator(t).run("cell", "init", "--out", dir, "--member", "store=127.0.0.1")
	store, ca := harness.StartS3(t, filepath.Join(dir, "store", "server")), filepath.Join(dir, "ca.crt")
	backup := backupFlags(t, harness.S3Place)
	distrustful := harness.StartWithVariables(t, store.Variables(), 1, nil, backup...).Members[0]

	startOn(t, append(store.Variables(), "AWS_CA_BUNDLE="+ca), backup)
	comesBack(t, append(store.Variables(), "SSL_CERT_FILE="+ca), backup)

	harness.Await(t, "a status that names the cause", func() bool {
		said, err := newOperator(t, distrustful.Server).command("backup", "status").CombinedOutput()
		if err == nil {
			t.Fatalf("the status is green:\n%s", said)
		}
		return strings.Contains(string(said), "invalid peer certificate: UnknownIssuer")
	})
	has(t, harness.Metrics(t, distrustful.Endpoint()), "\ntenure_backup_healthy 0\n")
}

// TestLockedBucket keeps a backup in a bucket that has versions, and lets nobody delete one for a
// day. Shredding must say that it has not reached them.
func TestLockedBucket(t *testing.T) {
	t.Parallel()
	store, backup := harness.StartS3(t, ""), backupFlags(t, "s3://locked/cells")
	store.Put("/locked", "", "x-amz-bucket-object-lock-enabled:true")
	store.Put("/locked?object-lock=", `<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>
		<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>`)
	o := startOn(t, store.Variables(), backup)
	comesBack(t, store.Variables(), backup)

	at := o.moment()
	o.run("tenant", "delete", "acme", "--yes")
	versioned := func() string {
		said, err := o.command("backup", "shred", "acme", "--yes").CombinedOutput()
		salt := regexp.MustCompile(`delete all versions of (cells/\S+/keys/\w+)`).FindSubmatch(said)
		if err == nil || salt == nil {
			t.Fatalf("shredding names no versions: %v\n%s", err, said)
		}
		return string(salt[1])
	}
	// This is what a command leaves that is interrupted before it has deleted the salt.
	store.Put("/locked/"+versioned(), "shredded")
	versioned()
	versioned()
	o.refusedWith(shredded, "tenant", "restore", "acme", "--at", at)
	o.moment()
	o.run("backup", "status")
}

// TestEmptiedStore removes all objects under a tenant that rests. The leader must count that for
// the alert, and write again what a restore needs.
func TestEmptiedStore(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "store")
	backup := backupFlags(t, directory(dir))
	member := harness.StartTenured(t, []string{"acme"}, backup...)
	o := newOperator(t, member)
	put(t, account{url: member.Endpoints["acme"]}, "key", "value")
	at := o.moment()
	const noLoss = "\ntenure_backup_losses_total 0\n"
	has(t, harness.Metrics(t, member.Endpoint()), noLoss, "\ntenure_backup_healthy 1\n")

	harness.Must(t, os.Rename(dir, dir+"-removed"))
	harness.Await(t, "a loss", func() bool {
		// The leader lists the store for this.
		o.backedUp()
		return !strings.Contains(harness.Metrics(t, member.Endpoint()), noLoss)
	})
	o.awaitBackup(time.Now())
	o.run("backup", "status")
	comesBack(t, nil, backup)
	o.refusedWith("the backup has no ", "tenant", "restore", "acme", "--at", at)
}
