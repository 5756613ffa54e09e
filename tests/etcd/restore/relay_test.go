package restore

import (
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"tenure.dev/tests/harness"
)

// relay passes connections on to a cell. What clients send waits while the gate is locked.
func relay(t testing.TB, url string, gate *sync.Mutex) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)

	passOn(t, listener, strings.TrimPrefix(url, "https://"), func() {
		gate.Lock()
		defer gate.Unlock()
	})
	return "https://" + listener.Addr().String()
}

// ration has a token for each further write of up to 32 KiB. A closed one holds nothing back.
type ration chan struct{}

// newRation returns an empty ration, which can hold 1 MiB.
func newRation() ration { return make(ration, 32) }

func (r ration) refill() {
	for range cap(r) - len(r) {
		r <- struct{}{}
	}
}

// rationed returns a tenurectl that sends only what the ration allows, to all members together.
func (o *operator) rationed(r ration) *operator {
	limited := &operator{t: o.t, dir: o.dir}
	for _, member := range o.sockets {
		socket := filepath.Join(o.t.TempDir(), "s")
		listener, err := net.Listen("unix", socket)
		harness.Must(o.t, err)

		passOn(o.t, listener, member, func() { <-r })
		limited.sockets = append(limited.sockets, socket)
	}
	return limited
}

// passOn joins each connection of a listener to an address. It calls wait before each write there.
func passOn(t testing.TB, listener net.Listener, address string, wait func()) {
	there := func(to io.Writer, from io.Reader) { harness.Unchanged(gated{to, wait}, from) }
	harness.Relay(t, listener, address, there, harness.Unchanged)
}

type gated struct {
	io.Writer
	wait func()
}

func (g gated) Write(bytes []byte) (int, error) {
	g.wait()
	return g.Writer.Write(bytes)
}
