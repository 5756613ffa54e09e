package restore

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// kubectl stands in for a cluster. tests/cluster has the real program. The file `pods` lists the
// members, and each pod is a link to a socket.
const kubectl = `#!/bin/sh
echo "$*" >> calls
for word; do case $word in pod/*) pod=${word#pod/} ;; esac; done
case "$KUBECONFIG $*" in
  *" config current-context") echo 'ada@east, #1' ;;
  *" get cells.tenure.dev "*) ;;
  *" get pods "*) while read -r line; do echo "$line"; done < pods ;;
  *"/a&b --context=ada@east, #1 --namespace=tenure exec "*) exec %q cell relay --endpoint "unix:$pod" ;;
  *) echo 'pods "tenure-main-0" is forbidden' >&2; exit 1 ;;
esac
`

// laptop is an administrator whose kubectl is that script.
type laptop struct{ *operator }

func newLaptop(t *testing.T) laptop {
	l := laptop{&operator{t: t, dir: t.TempDir()}}
	harness.Must(t, os.WriteFile(l.dir+"/kubectl", fmt.Appendf(nil, kubectl, harness.Built(t, "tenurectl")), 0o700))
	l.variables = []string{"PATH=" + l.dir, "TENURECTL_ENDPOINT=", "TENURECTL_CACERT=", "KUBECONFIG=a&b"}
	return l
}

// sees gives the cluster these Cells. Each has three pods, which lead to one member.
func (l laptop) sees(cells map[string]*cell) {
	var lines []byte
	for name, c := range cells {
		for number := range 3 {
			pod := fmt.Sprintf("tenure-%s-%d", name, number)
			lines = fmt.Appendln(lines, name, pod)
			_ = os.Remove(l.dir + "/" + pod)
			harness.Must(l.t, os.Symlink(c.sockets[0], l.dir+"/"+pod))
		}
	}
	harness.Must(l.t, os.WriteFile(l.dir+"/pods", lines, 0o600))
}

// calls returns how often a command runs kubectl with each of these words.
func (l laptop) calls(command []string, words ...string) (counts []int) {
	harness.Must(l.t, os.Remove(l.dir+"/calls"))
	_ = l.command(command...).Run()
	calls, err := os.ReadFile(l.dir + "/calls")
	harness.Must(l.t, err)
	for _, word := range words {
		counts = append(counts, strings.Count(string(calls), word))
	}
	return counts
}

func TestFleetFollowsItsCluster(t *testing.T) {
	t.Parallel()
	main, later, foreign, l := startCell(t), startCell(t), startCell(t), newLaptop(t)
	later.run("tenant", "create", "acme")
	foreign.run("tenant", "create", "acme")
	l.sees(map[string]*cell{"main": main})
	l.run("cell", "discover", "--prefix", "eu-")
	harness.Equal(t, "logins and connections", fmt.Sprint(l.calls([]string{"check"}, " get pods ", " exec ")), "[1 1]")

	// The kubeconfig leads to another cluster, which has a Cell more.
	l.sees(map[string]*cell{"main": foreign, "other": later})
	has(t, l.refused("tenant", "delete", "acme", "--cell", "eu-main", "--yes"), "another cell answers")
	has(t, l.fails("cell", "discover", "--prefix", "eu-"), "another cell answers")
	has(t, l.fails("tenant", "list"), "the Cell other in tenure of ada@east, #1 is left out: no known cell answers")
	foreign.run("tenant", "get", "acme")

	l.sees(map[string]*cell{"main": main, "later": later})
	has(t, l.run("tenant", "snapshot", "--all", "--out", "all"), "all/acme.db")
	has(t, l.run("cell", "list"), "eu-later")

	l.run("cell", "remove", "eu-later")
	l.run("tenant", "get", "default")
	has(t, l.fails("tenant", "list"), "this is not the whole fleet: the Cell later")
}

func TestThroughKubectl(t *testing.T) {
	c := startCell(t)
	c.run("tenant", "create", "acme", "--label", "tenure.dev/namespace=shop", "--label", "tenure.dev/name=store")
	laptop := newLaptop(t)
	laptop.sees(map[string]*cell{"main": c})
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
