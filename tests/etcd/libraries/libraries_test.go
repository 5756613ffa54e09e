// Package libraries runs clients that others have written against cells of three members: gRPC in
// five languages, and Patroni. `make test-clients` installs them (tests/clients).
package libraries

import (
	"bufio"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// Each client gets three endpoints. It writes, reads and watches while each member in turn is dead.
func TestLibraries(t *testing.T) {
	dir := harness.Tool(t, "clients")
	for name, command := range map[string][]string{
		"Python": {dir + "/python/bin/python", dir + "/client.py"},
		"C++":    {dir + "/client-cc"},
		"Java":   {"java", "-cp", dir + "/jars/*", dir + "/Main.java"},
		"Node":   {"node", dir + "/client.mjs"},
		"Go":     {dir + "/client-go"},
	} {
		for _, kind := range []harness.Kind{harness.Etcd, harness.Tenured} {
			t.Run(name+"/"+string(kind), func(t *testing.T) {
				cluster := harness.StartCluster(t, kind, 3, nil)
				addresses := strings.ReplaceAll(strings.Join(cluster.Endpoints("default"), ","), "http://", "")
				client := exec.CommandContext(harness.Context(t), command[0], append(command[1:], addresses)...)
				values, err := client.StdinPipe()
				harness.Must(t, err)
				output, err := client.StdoutPipe()
				harness.Must(t, err)
				harness.Must(t, client.Start())
				defer func() { _, _ = client.Process.Kill(), client.Wait() }()
				lines := bufio.NewScanner(output)
				round := func(value string) string {
					fmt.Fprintln(values, value)
					if !lines.Scan() {
						t.Fatal("the client has ended")
					}
					return lines.Text()
				}
				if got := round("first"); got != "first first" {
					t.Fatalf("with all members: %s", got)
				}
				for _, member := range cluster.Members {
					member.Kill()
					// Calls may fail until the client has noticed, and there is a leader.
					harness.Await(t, "a round without "+member.Name, func() bool { return round(member.Name) == member.Name+" "+member.Name })
					member.Start()
				}
			})
		}
	}
}
