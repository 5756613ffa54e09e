package harness

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// certificates are those that the members of a cluster show each other. They are made as operators
// make them.
type certificates struct {
	t   testing.TB
	dir string
	// hosts that the certificate of a member names, by the member's name.
	hosts map[string][]string
	// taken counts the hosts of all members.
	taken int
}

func newCertificates(t testing.TB) *certificates {
	return &certificates{t: t, dir: filepath.Join(t.TempDir(), "certificates"), hosts: map[string][]string{}}
}

// anotherHost gives a member a loopback host of its own, and a certificate that names it too.
func (c *certificates) anotherHost(member string) string {
	c.t.Helper()
	const before = 10
	host := fmt.Sprintf("127.0.0.%d", before+c.taken)
	c.hosts[member] = append(c.hosts[member], host)
	init := []string{"cell", "init", "--out", c.dir, "--member", member + "=" + strings.Join(c.hosts[member], ",")}
	if c.taken > 0 {
		init = append(init, "--add-members")
	}
	c.taken++
	Output(c.t, exec.Command(Built(c.t, "tenurectl"), init...))
	return host
}

// flags make a member show its certificate and demand one.
func (c *certificates) flags(member string) []string {
	return []string{
		"--peer-cert-file", filepath.Join(c.dir, member, "peer.crt"),
		"--peer-key-file", filepath.Join(c.dir, member, "peer.key"),
		"--peer-trusted-ca-file", filepath.Join(c.dir, "ca.crt"), "--peer-client-cert-auth",
	}
}

// CellFlags make members on 127.0.0.1 know their clients by certificates, and issue them. They have
// a new CA, so they are those of one cell.
func CellFlags(t testing.TB) []string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "cell")
	Output(t, exec.Command(Built(t, "tenurectl"), "cell", "init", "--out", dir, "--member", "m1=127.0.0.1"))
	return CellFlagsIn(dir)
}

// CellFlagsIn is CellFlags for a directory that tenurectl cell init has written for a member m1.
func CellFlagsIn(dir string) []string {
	server, ca := filepath.Join(dir, "m1", "server"), filepath.Join(dir, "ca")
	return []string{
		"--cert-file", server + ".crt", "--key-file", server + ".key", "--trusted-ca-file", ca + ".crt",
		"--issuer-cert-file", ca + ".crt", "--issuer-key-file", ca + ".key", "--shared-cell",
	}
}
