package harness

import (
	"errors"
	"maps"
	"net"
	"sync"
	"testing"
	"time"
)

// network stands between the members. Each member advertises an address of the network, which
// passes connections on to the member's own. So a test can disturb the messages from one member to
// another.
//
// Rules hold for a direction of bytes, whichever side opened the connection. A member of etcd sends
// messages over connections that its peers opened.
type network struct {
	t testing.TB
	// processes is held while a member's process starts, so that no connection is seen before the
	// pid of its process is known.
	processes sync.RWMutex

	mu      sync.Mutex
	members map[*Member]bool
	// at has the member behind each address.
	at    map[string]*Member
	rules map[direction]rule
	links map[*link]bool
	// changed is closed and replaced when a rule changes.
	changed chan struct{}
	closed  bool
}

type direction struct{ from, to *Member }

// rule says what happens to bytes of one direction. The zero rule passes them on.
type rule struct {
	cut, hold bool
	delay     time.Duration
}

// link is one connection through the network.
type link struct {
	dialer, member *Member
	// ends are the connection from the dialer and the one to the member.
	ends [2]net.Conn
	done chan struct{}
	once sync.Once
}

func newNetwork(t testing.TB) *network {
	n := &network{
		t:       t,
		members: map[*Member]bool{},
		at:      map[string]*Member{},
		rules:   map[direction]rule{},
		links:   map[*link]bool{},
		changed: make(chan struct{}),
	}
	t.Cleanup(n.close)
	return n
}

// front opens a new address on a host and returns it. No member is behind it yet.
func (n *network) front(host string) string {
	n.t.Helper()
	return n.serve(listen(n.t, host))
}

// serve passes on the connections of a listener, and returns its address.
func (n *network) serve(listener net.Listener) string {
	n.t.Cleanup(func() { _ = listener.Close() })
	address := listener.Addr().String()
	go func() {
		for {
			conn, err := listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				go n.open(conn.(*net.TCPConn), n.memberAt(address))
			}
		}
	}()
	return address
}

func (n *network) memberAt(address string) *Member {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.at[address]
}

// reach puts a member behind an address, in addition to its others.
func (n *network) reach(m *Member, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.members[m] = true
	n.at[address] = m
}

// leave leaves all addresses of a member without a member.
func (n *network) leave(m *Member) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.at, func(_ string, at *Member) bool { return at == m })
}

// open links a connection to a member, and resets it if there is no member behind the address. It
// refuses a connection without a known owner, whose process is gone or is no member's.
func (n *network) open(conn *net.TCPConn, m *Member) {
	if m == nil {
		reset(conn)
		return
	}
	onward, err := net.Dial("tcp", m.listen)
	if err != nil {
		reset(conn)
		return
	}
	dialer := n.owner(conn)
	l := &link{dialer: dialer, member: m, ends: [2]net.Conn{conn, onward}, done: make(chan struct{})}
	n.mu.Lock()
	refused := dialer == nil || n.closed || n.rules[direction{dialer, m}].cut
	if !refused {
		n.links[l] = true
	}
	n.mu.Unlock()
	if refused {
		l.close(reset)
		return
	}
	go n.pump(l, direction{dialer, m}, conn, onward)
	n.pump(l, direction{m, dialer}, onward, conn)
	n.mu.Lock()
	delete(n.links, l)
	n.mu.Unlock()
}

// packet is the result of one read.
type packet struct {
	bytes []byte
	came  time.Time
}

// inFlight is the number of packets that a direction accepts before it passes them on. The sender
// then waits, as with a full window.
const inFlight = 256

// pump passes bytes on by the rule of their direction, until either connection closes.
func (n *network) pump(l *link, d direction, from, to net.Conn) {
	// The last bytes must still arrive, so this side closes in good order.
	defer l.close(func(conn net.Conn) { _ = conn.Close() })
	packets := make(chan packet, inFlight)
	go func() {
		defer close(packets)
		buffer := make([]byte, 16<<10)
		for {
			size, err := from.Read(buffer)
			if size > 0 {
				select {
				case packets <- packet{append([]byte(nil), buffer[:size]...), time.Now()}:
				case <-l.done:
					return
				}
			}
			if err != nil {
				return
			}
		}
	}()
	for packet := range packets {
		if !n.admit(l, d, packet.came) {
			return
		}
		if _, err := to.Write(packet.bytes); err != nil {
			return
		}
	}
}

// admit waits until a packet of this age may go on. It returns false if the link closes meanwhile.
func (n *network) admit(l *link, d direction, came time.Time) bool {
	for {
		n.mu.Lock()
		rule, changed := n.rules[d], n.changed
		n.mu.Unlock()
		var due <-chan time.Time
		if !rule.hold {
			left := rule.delay - time.Since(came)
			if left <= 0 {
				return true
			}
			due = time.After(left)
		}
		select {
		case <-due:
		case <-changed:
		case <-l.done:
			return false
		}
	}
}

func (n *network) set(from, to *Member, r rule) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rules[direction{from, to}] = r
	if r.cut {
		for l := range n.links {
			if (l.dialer == from && l.member == to) || (l.dialer == to && l.member == from) {
				l.close(reset)
			}
		}
	}
	close(n.changed)
	n.changed = make(chan struct{})
}

func (n *network) heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.rules)
	close(n.changed)
	n.changed = make(chan struct{})
}

func (n *network) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	for l := range n.links {
		l.close(reset)
	}
}

// close ends both connections of a link. Further calls do nothing.
func (l *link) close(end func(net.Conn)) {
	l.once.Do(func() {
		close(l.done)
		for _, conn := range l.ends {
			end(conn)
		}
	})
}

// reset closes a connection without leaving its port in TIME_WAIT, because members dial a dead peer
// many times a second.
func reset(conn net.Conn) {
	_ = conn.(*net.TCPConn).SetLinger(0)
	_ = conn.Close()
}
