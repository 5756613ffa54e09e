package fleet

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// relay passes the connections to a new address on to this one. pass copies each direction.
func relay(t *testing.T, address string, pass harness.Pass) string {
	return harness.Relay(t, must(net.Listen("tcp", harness.FreeAddress(t))), address, pass, pass)
}

// meter counts the requests to the S3 server and to the admin API, and their bytes.
type meter struct {
	bytes, storeRequests atomic.Int64
	// rounds counts the objects of changes that the backup has written.
	rounds atomic.Int64
	// logs has the files with the members' audit logs.
	logs []string
}

// Write counts bytes.
func (m *meter) Write(bytes []byte) (int, error) {
	m.bytes.Add(int64(len(bytes)))
	return len(bytes), nil
}

func (m *meter) pass(to io.Writer, from io.Reader) { _, _ = io.Copy(io.MultiWriter(m, to), from) }

// beforeStore returns the URL at which an S3 server is metered.
func (m *meter) beforeStore(t *testing.T, store string) string {
	counted := relay(t, must(url.Parse(store)).Host, m.pass)
	proxy := &httputil.ReverseProxy{
		// The header Host stays, because it is signed.
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", counted },
		Transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if r.Context().Err() != context.Canceled {
				http.Error(w, err.Error(), http.StatusBadGateway)
			}
		},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.storeRequests.Add(1)
		proxy.ServeHTTP(w, r)
		if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/changes/") {
			m.rounds.Add(1)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// beforeAdmin returns the address at which the admin API of a member is metered.
func (m *meter) beforeAdmin(t *testing.T, member *harness.Server, address string) string {
	log := filepath.Join(t.TempDir(), "log")
	m.logs, member.Flags = append(m.logs, log), append(member.Flags, "--log-outputs", "stderr,"+log)
	return relay(t, address, m.pass)
}

// calls returns how many calls of the admin API the members have answered.
func (m *meter) calls() (calls int) {
	for _, log := range m.logs {
		calls += strings.Count(read(log), `"msg":"administration"`)
	}
	return calls
}

// awaitRound makes a change, and returns when the backup has written an object of changes since.
func (m *meter) awaitRound(t *testing.T, change func()) {
	t.Helper()
	before := m.rounds.Load()
	change()
	harness.Await(t, "a round of the backup", func() bool { return m.rounds.Load() > before })
}

// distance is how long a round trip between members takes, and a sync of a member's disk.
type distance struct {
	roundTrip atomic.Int64
	disks     []*harness.Faults
}

func (d *distance) set(took time.Duration) {
	d.roundTrip.Store(int64(took))
	for _, disk := range d.disks {
		disk.SlowSync(took)
	}
}

// beforeMember returns the address at which the other members reach this one.
func (d *distance) beforeMember(t *testing.T, address string) string {
	type packet struct {
		bytes []byte
		due   time.Time
	}
	return relay(t, address, func(to io.Writer, from io.Reader) {
		packets := make(chan packet, 4096)
		go func() {
			defer close(packets)
			buffer := make([]byte, 64<<10)
			for length, err := from.Read(buffer); err == nil; length, err = from.Read(buffer) {
				packets <- packet{slices.Clone(buffer[:length]), time.Now().Add(time.Duration(d.roundTrip.Load() / 2))}
			}
		}()
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.bytes)
		}
	})
}
