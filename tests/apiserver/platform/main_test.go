// Package platform tests the operator and the chart in a real Kubernetes: a kube-apiserver whose
// state is in a tenured, a kube-controller-manager, kubectl and helm. A small kubelet runs the pods
// as processes.
//
// The tests run in a user and mount namespace, where /etc/hosts stands in for the cluster's DNS.
// Each test has a cluster of its own, and namespaces whose names no other test uses.
package platform

import (
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"

	"tenure.dev/tests/harness"
)

const withOwnHosts = `etc=$(mktemp -d)
trap 'rm -r "$etc"' EXIT
echo '127.0.0.1 localhost' > "$etc/hosts"
echo 'hosts: files' > "$etc/nsswitch.conf"
for file in hosts nsswitch.conf; do mount --bind "$etc/$file" /etc/$file; done
TENURE_HOSTS=$etc/hosts "$@"`

func TestMain(m *testing.M) {
	if os.Getenv("TENURE_HOSTS") != "" {
		harness.Main(m)
	}
	unshare, err := exec.LookPath("unshare")
	if err == nil {
		err = syscall.Exec(unshare, append([]string{"unshare", "-rm", "sh", "-ec", withOwnHosts, "sh"}, os.Args...), os.Environ())
	}
	panic(err)
}

var (
	addressesLock sync.Mutex
	addresses     = map[string]string{}
)

// addressOf gives a host name a loopback address, the same one each time.
func addressOf(host string) string {
	addressesLock.Lock()
	defer addressesLock.Unlock()
	if addresses[host] == "" {
		addresses[host] = fmt.Sprintf("127.77.%d.%d", (os.Getpid()+len(addresses)/250)%250, 1+len(addresses)%250)
		hosts := must(os.OpenFile(os.Getenv("TENURE_HOSTS"), os.O_APPEND|os.O_WRONLY, 0))
		defer hosts.Close()
		must(fmt.Fprintln(hosts, addresses[host], host))
	}
	return addresses[host]
}

// must is for calls that fail only if the test or its machine is broken.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
