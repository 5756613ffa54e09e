package fleet

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// balancerSettings has the probe that docs/operations/tenants.md advises. HAProxy tries no other
// member when one refuses a connection, so that it hides no closed port.
const balancerSettings = `global
  nbthread 1
defaults
  mode tcp
  retries 0
  timeout connect 1m
  timeout check 1m
  timeout client 1h
  timeout server 1h
listen cell
  bind %s
  balance leastconn
  option httpchk GET /readyz
  default-server check inter 1s fall 2 rise 1
`

// startBalancer puts an HAProxy before the members, which serve /readyz at these addresses. Its
// address is the only endpoint from then on.
func (s *store) startBalancer(probed []string) {
	path, err := exec.LookPath("haproxy")
	if err != nil {
		// Only root has this directory on its PATH.
		path = "/usr/sbin/haproxy"
	}
	address := harness.FreeAddress(s.t)
	settings := fmt.Sprintf(balancerSettings, address)
	for i, url := range s.endpoints {
		host, port, _ := strings.Cut(probed[i], ":")
		settings += fmt.Sprintf("  server m%d %s addr %s port %s\n", i, strings.TrimPrefix(url, "https://"), host, port)
	}
	// The processes share the port. With 20,000 open files, one carries fewer than 10,000 clients.
	for range sized(1, 5) {
		harness.Prepare(s.t, path, "-db", "-f", harness.File(s.t, settings)).Launch()
	}
	s.direct, s.endpoints = s.endpoints, []string{"https://" + address}
	if s.hosting == tenants {
		s.ctl("cell", "access", "--address", address, "--allow-lockout")
	}
}

// A stopping member fails its probes and still serves new clients, until a second signal.
func TestUnreadyBeforeThePortCloses(t *testing.T) {
	member := harness.StartCluster(t, harness.Tenured, 2, nil, "--shutdown-delay=1h").Members[0]
	harness.Must(t, syscall.Kill(member.Pid(), syscall.SIGTERM))
	harness.Await(t, "a failing probe", func() bool {
		status, text := harness.Page(member.Endpoint() + "/readyz")
		return status == http.StatusServiceUnavailable && strings.Contains(text, "the member is stopping")
	})
	status, _ := harness.Page(member.Endpoint() + "/livez")
	harness.Equal(t, "/livez", status, http.StatusOK)
	client := must(clientv3.NewFromURL(member.Endpoint()))
	defer client.Close()
	insist(client, "key")
	harness.Equal(t, "exit status", member.Terminate().ExitCode(), 0)
}
