package platform

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestWayBack upgrades the chart of the last release as the manual says, and has Helm roll it back.
// After a second upgrade the Cell's field releases the hold.
func TestWayBack(t *testing.T) {
	commit := filepath.Base(os.Getenv("TENURE_RELEASED"))
	if commit == "." || commit == "99702b7" {
		t.Skip("only with the last release in TENURE_RELEASED, which `make test-upgrade` sets")
	}
	m := managed{startCluster(t).startKubelet(), "returned"}
	m.sh(`git archive %s deploy | tar -x -C ~
		helm install tenure ~/deploy/helm/tenure -n returned --create-namespace --wait --timeout 10m \
		  --set image.tag=released,operator.resyncSeconds=2,cell.managed.minReadySeconds=2,cell.managed.storage.size=7Gi`, commit)
	m.awaitSettled(3)
	m.addMain("returned")
	m.tenant("plain", "cell: main", "Active")
	follow := func(block, tag string) {
		m.sh("VERSION=next\n%s", strings.ReplaceAll(blocks("start/platform.md", block)[0], "--namespace tenure", "--namespace returned"))
		m.awaitSettled(3)
		images := m.field("-n returned pods -l tenure.dev/cell=main", "..containers[0].image")
		harness.Equal(t, "members of "+tag, strings.Count(images, tag), 3)
	}
	m.underLoad("back", []*clientv3.Client{m.etcd("plain")}, func() {
		follow("sh upgrade", ":next")
		m.sh("(tenurectl check || true) | grep 'cell finalize'")
		follow("sh rollback", ":released")
	})
	m.underLoad("forth", []*clientv3.Client{m.etcd("plain")}, func() {
		follow("sh upgrade", ":next")
		held := m.clusterVersion()
		m.sh("helm upgrade tenure deploy/helm/tenure -n returned --reuse-values --set cell.managed.holdClusterVersion=false")
		m.awaitSettled(3)
		harness.Await(t, "a higher cluster version", func() bool { return m.clusterVersion() > held })
	})
	harness.Equal(t, "check reminds of the hold", strings.Contains(m.sh("tenurectl check || true"), "is held"), false)
}

func (m managed) clusterVersion() int {
	metrics, isRead := fetch("http://tenure-main-0.tenure-main-members." + m.namespace + ".svc:2381/metrics")
	harness.Equal(m.t, "the metrics are read", isRead, true)
	return total(metrics, "tenure_cell_rules")
}
