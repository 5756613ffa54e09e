package harness

import (
	"io"
	"net"
	"testing"
)

// Pass copies one direction of a connection until it ends.
type Pass func(to io.Writer, from io.Reader)

// Unchanged is the Pass that only copies.
func Unchanged(to io.Writer, from io.Reader) { _, _ = io.Copy(to, from) }

// Relay joins each connection of a listener to an address, until the test ends. It returns the
// listener's address.
func Relay(t testing.TB, listener net.Listener, address string, there, back Pass) string {
	t.Cleanup(func() { _ = listener.Close() })

	join := func(near net.Conn) {
		defer near.Close()
		far, err := net.Dial(listener.Addr().Network(), address)
		if err != nil {
			return
		}

		go func() {
			defer far.Close()
			there(far, near)
		}()
		back(near, far)
	}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			go join(near)
		}
	}()
	return listener.Addr().String()
}
