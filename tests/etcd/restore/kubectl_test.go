package restore

import (
	"fmt"
	"os"
	"testing"

	"tenure.dev/tests/harness"
)

// kubectl stands in for a cluster with one member. tests/cluster has the real program.
const kubectl = `#!/bin/sh
case "$KUBECONFIG $*" in
  *" config current-context") echo 'ada@east, #1' ;;
  *" get pods "*) echo main tenure-main-0 ;;
  *"/a&b --context=ada@east, #1 --namespace=tenure exec "*) exec %q cell relay --endpoint unix:%q ;;
  *) echo 'pods "tenure-main-0" is forbidden' >&2; exit 1 ;;
esac
`

func TestThroughKubectl(t *testing.T) {
	c := startCell(t)
	c.run("tenant", "create", "acme", "--label", "tenure.dev/namespace=shop", "--label", "tenure.dev/name=store")
	laptop := &operator{t: t, dir: t.TempDir()}
	script := fmt.Sprintf(kubectl, harness.Built(t, "tenurectl"), c.sockets[0])
	harness.Must(t, os.WriteFile(laptop.dir+"/kubectl", []byte(script), 0o700))
	laptop.variables = []string{"PATH=" + laptop.dir, "TENURECTL_ENDPOINT=", "KUBECONFIG=a&b"}
	for range 2 {
		has(t, laptop.run("cell", "discover"), "pods in tenure of ada@east, #1")
	}
	has(t, laptop.refused("cell", "discover", "--prefix", "again-"), `known as "main"`)

	// The cell stays bound to its cluster.
	laptop.variables = append(laptop.variables, "KUBECONFIG=other")
	has(t, laptop.refused("cell", "discover"), "--prefix")
	has(t, laptop.run("tenant", "get", "shop/store"), "acme")
	has(t, laptop.run("report", "shop/store", "--out", "-"), "</html>")
	has(t, laptop.refused("tenant", "get", "other/store"), "no cell has a tenant")
	has(t, laptop.refused("tenant", "list", "--endpoint", "kubectl:tenure/tenure-main-0?context=guest"), "create pods/exec")

	c.run("tenant", "create", "twin", "--label", "tenure.dev/namespace=shop", "--label", "tenure.dev/name=store")
	has(t, laptop.refused("tenant", "delete", "shop/store", "--yes"), "acme, twin")
}
