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
	"sync/atomic"
	"syscall"
	"testing"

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
	buckets := t.TempDir()
	harness.Must(t, os.Mkdir(filepath.Join(buckets, "backups"), 0o700))
	address := harness.FreeAddress(t)
	server := exec.Command(harness.Tool(t, "versitygw"), "--access", "tenure", "--secret", "secret", "--port", address, "posix", buckets)
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	harness.Must(t, server.Start())
	t.Cleanup(func() { _ = server.Process.Kill(); _ = server.Wait() })
	target, err := url.Parse("http://" + address)
	harness.Must(t, err)
	harness.Await(t, "the S3 server", func() bool {
		response, err := http.Get(target.String())
		if err == nil {
			_ = response.Body.Close()
		}
		return err == nil
	})

	store := &objectStore{url: "s3://backups/cells"}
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
	store.credentials = []string{
		"AWS_ACCESS_KEY_ID=tenure", "AWS_SECRET_ACCESS_KEY=secret", "AWS_REGION=us-east-1",
		"AWS_ENDPOINT=" + front.URL, "AWS_ALLOW_HTTP=true", "AWS_TIMEOUT=3s",
	}
	return store
}

// directory returns the URL of a directory.
func directory(path string) string { return fmt.Sprintf("file://%s", path) }
