package platform

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// blocks returns the code of a page that is marked with this language.
func blocks(page, language string) (code []string) {
	text := string(must(os.ReadFile("../../../docs/" + page)))
	for _, found := range regexp.MustCompile("(?ms)^ *```"+language+"\n(.*?)^ *```$").FindAllStringSubmatch(text, -1) {
		code = append(code, found[1])
	}
	return code
}

// TestPage gives the commands of docs/start/platform.md. `make test-packages` gives those for the
// image.
func TestPage(t *testing.T) {
	harness.FullOnly(t, "TestTenants hosts control planes too")
	c := startCluster(t).startKubelet()
	for _, block := range blocks("start/platform.md", "sh") {
		t.Log(c.sh("REGISTRY=registry.example VERSION=1\n%s", block))
	}
	harness.Equal(t, "ready tenants", strings.Count(c.field("tenants -A", "..reason"), "Active"), 10)

	token, _, _ := strings.Cut(must(c.secret("customer-1", "keys"))["tokens.csv"], ",")
	address := addressOf(c.field("-n customer-1 pods", ".items[0].metadata.name") + ".customer-1")
	hosted := "kubectl --insecure-skip-tls-verify --token=" + token + " --server=https://" + address + ":6443"
	c.sh("%s create configmap kept", hosted)
	volumes := c.field("-n tenure pvc", "..uid")

	// Pods keep their addresses here, so clients need no time to find them.
	c.sh(`helm upgrade tenure deploy/helm/tenure -n tenure --reuse-values --set cell.managed.minReadySeconds=2`)
	c.sh("VERSION=2\n%s", blocks("start/platform.md", "sh upgrade")[0])
	images := c.field("-n tenure pods -l tenure.dev/cell=main", "..containers[0].image")
	harness.Equal(t, "upgraded members", strings.Count(images, "registry.example/tenure:2"), 3)

	c.sh(`helm uninstall tenure -n tenure`)
	harness.Equal(t, "deletion of the cell", c.field("cell/main", ".metadata.deletionTimestamp"), "")
	harness.Equal(t, "volumes", c.field("-n tenure pvc", "..uid"), volumes)
	c.sh("%s delete configmap kept", hosted)
}
