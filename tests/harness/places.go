package harness

import (
	"net"
	"testing"
)

// Place is what a member keeps from one test to the next. A cell stores its members' addresses, so
// those belong to its data.
type Place struct {
	Name, DataDir string
	// The test must have claimed both addresses, with FreeAddress or ClaimAddress.
	ClientAddress, PeerAddress string
}

// PrepareAt returns a cluster like that of StartOnFaults, whose members are at these places and do
// not run yet. Launch founds the cluster if the members have no data.
func PrepareAt(t testing.TB, places []Place, flags ...string) *Cluster {
	t.Helper()
	c := newCluster(t, Tenured, nil, flags)
	c.onFaults = true
	for _, place := range places {
		listener, err := net.Listen("tcp", place.PeerAddress)
		Must(t, err)

		m := c.addMember(place.Name)
		m.DataDir = place.DataDir
		m.Endpoints["default"] = m.scheme + "://" + place.ClientAddress
		m.PeerURL = m.peerScheme() + "://" + place.PeerAddress
		c.network.reach(m, c.network.serve(listener))
	}

	for _, m := range c.Members {
		m.found("new")
	}
	return c
}
