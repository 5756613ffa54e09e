package restore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tenure.dev/tests/harness"
)

// TestRefusals restores from files that no tenant can be made of, and onto a full disk. One line
// must say why and what to do. Nothing may be left of a file that is of no use.
func TestRefusals(t *testing.T) {
	t.Parallel()
	source := account{url: harness.StartEtcd(t).Endpoint()}
	fill(t, source.client(t), 30)
	snapshot := source.snapshot(t)
	whole, err := os.ReadFile(snapshot)
	harness.Must(t, err)
	member := harness.StartOnFaults(t, 1, nil).Members[0]
	o := newOperator(t, member.Server)

	const hashBytes = 32
	changed, database := slices.Clone(whole), slices.Clone(whole[:len(whole)-hashBytes])
	changed[len(changed)/2] ^= 1
	// The database of an etcd has no hash. This one is found to be damaged when a part has arrived.
	const pageBytes, headerBytes = 4096, 16
	for at := len(database) / pageBytes / 4 * pageBytes; at < len(database)/2; at += pageBytes {
		if page := database[at : at+pageBytes]; bytes.Contains(page, []byte("fill/")) {
			clear(page[:headerBytes])
		}
	}
	for _, of := range []struct {
		name    string
		content []byte
		says    string
	}{
		{"empty", nil, "is empty"},
		{"cut", whole[:len(whole)/3], "is cut short"},
		{"without-its-end", whole[:len(whole)-1], "is cut short"},
		{"changed", changed, "has changed since it was saved"},
		{"damaged", database, "is damaged"},
		{"text", []byte(strings.Repeat("not a database\n", 1000)), "is text"},
		{"zeros", make([]byte, 1<<20), "not a database of etcd"},
	} {
		file := filepath.Join(o.dir, of.name)
		harness.Must(t, os.WriteFile(file, of.content, 0o600))
		o.refusedWith(of.says, "tenant", "restore", "acme", "--from", file)
	}
	o.refusedWith("not a database of etcd", "tenant", "restore", "acme", "--from", harness.Tool(t, "etcd"))
	o.refusedWith("no such file", "tenant", "restore", "acme", "--from", filepath.Join(o.dir, "missing"))
	o.refusedWith("is a directory", "tenant", "restore", "acme", "--from", o.dir)
	// Every write needs a revision, and the members of the cell would stop without one.
	o.refusedWith("smaller --bump-revision", "tenant", "restore", "acme", "--from", snapshot, "--bump-revision", "9223372036854775000", "--mark-compacted")
	harness.Equal(t, "restores after bad files", len(o.arriving()), 0)

	member.Faults.FreeBytes(0)
	client := account{url: member.Endpoint()}.client(t)
	harness.Await(t, "the member to find its disk full", func() bool {
		_, err := client.Put(harness.Context(t), "any", "")
		return errors.Is(err, rpctypes.ErrNoSpace)
	})
	restore := []string{"tenant", "restore", "acme", "--from", snapshot}
	o.refusedWith("disk is full", restore...)
	if list := o.run("tenant", "list"); strings.Contains(list, "acme") {
		t.Errorf("a tenant without its data is listed:\n%s", list)
	}
	member.Faults.AllBytes()
	harness.Await(t, "a restore after the disk has space again", func() bool { return o.command(restore...).Run() == nil })
}

// refusedWith runs a command that must end with exit status 1 and one line with this text.
func (o *operator) refusedWith(text string, args ...string) {
	o.t.Helper()
	if said := o.refused(args...); !strings.Contains(said, text) {
		o.t.Errorf("tenurectl %s: want a line with %q, got\n%s", strings.Join(args, " "), text, said)
	}
}
