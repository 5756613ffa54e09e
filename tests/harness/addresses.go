package harness

import (
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
)

// nextPort counts the ports that were tried. No port is tried twice before all were tried.
var nextPort atomic.Uint32

func freeURL(t testing.TB) string {
	t.Helper()
	return "http://" + FreeAddress(t)
}

// FreeAddress returns a loopback address, host and port, that nothing listens on. No other test
// gets it until the end of this one.
func FreeAddress(t testing.TB) string {
	t.Helper()
	listener := listen(t, loopback)
	defer listener.Close()
	return listener.Addr().String()
}

// ClaimAddress is FreeAddress for an address that an earlier run has had. It waits while another
// test has the address.
func ClaimAddress(t testing.TB, address string) {
	t.Helper()
	_, port, err := net.SplitHostPort(address)
	Must(t, err)
	Await(t, "the address "+address, func() bool {
		claim, err := net.Listen("tcp", "127.0.0.2:"+port)
		if err == nil {
			t.Cleanup(func() { _ = claim.Close() })
		}
		return err == nil
	})
}

// loopback is the host of every address that needs no host of its own.
const loopback = "127.0.0.1"

// listen takes a port of a loopback host, below the ports that the system gives to outgoing
// connections. An outgoing connection could take the port while nothing listens on it. The same
// port of 127.0.0.2 is held until the test's end, so that other tests find the port taken. Those in
// Rust do so too, see tests/src/cluster.rs. Test programs that run side by side begin at different
// ports.
func listen(t testing.TB, host string) net.Listener {
	t.Helper()
	const lowest, ports = 10_000, 20_000
	for range ports {
		port := lowest + (uint32(os.Getpid())*1499+nextPort.Add(1))%ports
		claim, err := net.Listen("tcp", fmt.Sprintf("127.0.0.2:%d", port))
		if err != nil {
			continue
		}
		listener, err := net.Listen("tcp", fmt.Sprintf("%s:%d", host, port))
		if err != nil {
			_ = claim.Close()
			continue
		}
		t.Cleanup(func() { _ = claim.Close() })
		return listener
	}
	t.Fatal("no free port")
	return nil
}
