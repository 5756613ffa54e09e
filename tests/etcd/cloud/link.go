package cloud

import (
	"fmt"
	"log"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"tenure.dev/tests/harness"
)

const (
	roundTrip = 1500 * time.Microsecond
	// linkBytesPerSecond is what a zone can send to both others together.
	linkBytesPerSecond = 125_000_000
	// linkBacklogMax is the buffer of a link. Further packets are dropped, as by a switch.
	linkBacklogMax = 20 * time.Millisecond
	packetBytesMax = 9000
	// flyingPacketsMax bounds the memory of a link. Beyond it, the sender's device drops packets.
	flyingPacketsMax = 4096
)

const (
	// linkDevice leads from a zone to the other zones.
	linkDevice     = "zones"
	clientsAddress = "10.0.0.100"
)

var zoneAddresses = [zoneCount]netip.Addr{
	netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.3"),
}

// A link carries what one zone sends.
type link struct{ bottleneck }

// send returns when a packet arrives, unless it is dropped.
func (l *link) send(now time.Time, bytes int) (arrival time.Time, arrives bool) {
	if l.backlog(now) > linkBacklogMax {
		return time.Time{}, false
	}
	return l.queue(now, transferTime(bytes, linkBytesPerSecond)).Add(roundTrip / 2), true
}

// destination returns the zone that an IP packet is for.
func destination(packet []byte) (zone int, exists bool) {
	const headerBytes, addressAt = 20, 16
	if len(packet) < headerBytes || packet[0]>>4 != 4 {
		return 0, false
	}
	zone = slices.Index(zoneAddresses[:], netip.AddrFrom4([4]byte(packet[addressAt:])))
	return zone, zone >= 0
}

type packet struct {
	buffer      [packetBytesMax]byte
	bytes, zone int
	arrival     time.Time
}

var sparePackets = sync.Pool{New: func() any { return new(packet) }}

// relay passes the packets of one zone's device on to the devices of the others, for ever.
func relay(from int, devices []int) {
	flying := make(chan *packet, flyingPacketsMax)
	go func() {
		for p := range flying {
			sleepUntil(p.arrival)
			// A packet that the receiver has no room for is lost.
			_, _ = unix.Write(devices[p.zone], p.buffer[:p.bytes])
			sparePackets.Put(p)
		}
	}()

	var l link
	for p := new(packet); ; {
		var err error
		if p.bytes, err = unix.Read(from, p.buffer[:]); err == unix.EINTR {
			continue
		} else if err != nil {
			// The tests then fail, and this process must live to clean up after them.
			log.Print("a link between the zones has failed: ", err)
			return
		}

		var arrives bool
		if p.zone, arrives = destination(p.buffer[:p.bytes]); !arrives {
			continue
		}
		if p.arrival, arrives = l.send(time.Now(), p.bytes); arrives {
			flying <- p
			p = sparePackets.Get().(*packet)
		}
	}
}

// connect gives each zone a network namespace. All of them end with this process.
func connect(zones []Zone) error {
	if err := ip(nil, "link set lo up", "address add "+clientsAddress+" dev lo"); err != nil {
		return err
	}

	var devices []int
	for i := range zones {
		zone, toZone := &zones[i], fmt.Sprint("zone", i+1)
		thread, device, err := newNamespace()
		if err != nil {
			return fmt.Errorf("make the network of a zone: %w", err)
		}
		zone.Address, zone.Thread = zoneAddresses[i].String(), fmt.Sprintf("/proc/%d/task/%d", os.Getpid(), thread)
		devices = append(devices, device)

		err = ip(nil,
			fmt.Sprintf("link add %s up type veth peer name clients netns %d", toZone, thread),
			fmt.Sprintf("route add %s dev %s src %s", zone.Address, toZone, clientsAddress))
		if err != nil {
			return err
		}
		err = ip(zone.Launcher(), "link set lo up", "link set clients up",
			fmt.Sprintf("link set %s mtu %d up", linkDevice, packetBytesMax),
			fmt.Sprintf("address add %s/24 dev %s", zone.Address, linkDevice),
			fmt.Sprintf("route add %s dev clients", clientsAddress))
		if err != nil {
			return err
		}
	}

	for _, device := range devices {
		go relay(device, devices)
	}
	return nil
}

// newNamespace parks a thread in a new network namespace, and opens the link's device there.
func newNamespace() (thread, device int, err error) {
	made := make(chan error)
	go func() {
		runtime.LockOSThread()
		thread = unix.Gettid()
		err := unix.Unshare(unix.CLONE_NEWNET)
		if err == nil {
			device, err = openLinkDevice()
		}
		made <- err
		select {}
	}()
	err = <-made
	return thread, device, err
}

func openLinkDevice() (int, error) {
	request, err := unix.NewIfreq(linkDevice)
	if err != nil {
		return 0, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	device, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	return device, unix.IoctlIfreq(device, unix.TUNSETIFF, request)
}

func ip(launcher []string, commands ...string) error {
	for _, command := range commands {
		words := slices.Concat(launcher, []string{"ip"}, strings.Fields(command))
		if err := run(words[0], words[1:]...); err != nil {
			return err
		}
	}
	return nil
}

// Launcher returns a command that becomes the command after it, in the zone's network.
func (z Zone) Launcher() []string { return []string{"nsenter", "--net=" + z.Thread + "/ns/net"} }

// ReceivedBytes counts the IP packets that have come from the other zones, with their headers.
func (z Zone) ReceivedBytes(t testing.TB) float64 {
	t.Helper()
	devices, err := os.ReadFile(z.Thread + "/net/dev")
	harness.Must(t, err)
	_, counters, _ := strings.Cut(string(devices), linkDevice+":")
	received, _, _ := strings.Cut(strings.TrimSpace(counters), " ")
	bytes, err := strconv.ParseFloat(received, 64)
	harness.Must(t, err)
	return bytes
}
