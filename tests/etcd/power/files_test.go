package power

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// TestTenurectlFiles cuts the power when a command that writes files has ended with 0.
func TestTenurectlFiles(t *testing.T) {
	onEachFilesystem(t, func(t *testing.T, fs filesystem) {
		d, ctl := newDisk(t, fs), newTenurectl(t)
		m := newMember(t, newDisk(t, fs), "https", harness.CellFlags(t)...)
		m.Start()
		ctl.run("cell", "add", "one", "--endpoint", m.socket())
		ctl.run("tenant", "create", "acme")
		for _, command := range []string{
			"cell init --out DISK/new/cell --member m1=127.0.0.1",
			"cell init --out DISK/new/cell --member m2=127.0.0.2 --add-members",
			"cell add one --endpoint " + m.socket() + " --config DISK/config/cells.json",
			"cell remove one --config DISK/config/cells.json",
			"cell admin-credentials --out DISK/boss",
			"tenant credentials acme --out DISK/acme",
			"tenant rotate acme --out DISK/acme",
			"tenant rotate acme --out DISK/acme --revoke-old",
			"report --out DISK/report.html",
		} {
			before := d.files()
			ctl.run(strings.Fields(strings.ReplaceAll(command, "DISK", d.dir))...)
			written := d.files()
			harness.Equal(t, command+" writes files", written != before, true)
			d.cut(allUnsynced)
			harness.Equal(t, "files after "+command, d.files(), written)
		}
	})
}

// TestBackupDirectory cuts the power of a backup's disk when it has a tenant, and when that tenant
// is shredded.
func TestBackupDirectory(t *testing.T) {
	onEachFilesystem(t, func(t *testing.T, fs filesystem) {
		d, ctl := newDisk(t, fs), newTenurectl(t)
		harness.Must(t, os.WriteFile(ctl.dir+"/key", []byte(strings.Repeat("5a", 32)), 0o600))
		backup := []string{"--backup", "file://" + d.dir + "/new/backup", "--backup-key-file", ctl.dir + "/key"}
		m := newMember(t, newDisk(t, fs), "http", backup...)
		m.Start()
		ctl.run("cell", "add", "one", "--endpoint", m.socket())
		ctl.run("tenant", "create", "acme")
		cutAfter := func(args ...string) {
			t.Helper()
			harness.Await(t, fmt.Sprint(args), func() bool { return ctl.command(args...).Run() == nil })
			m.Kill()
			salts := filepath.Join(d.dir, "new/backup/*/keys/*[0-9a-f]")
			before, _ := filepath.Glob(salts)
			d.cut(allUnsynced)
			after, _ := filepath.Glob(salts)
			harness.Equal(t, "the backup has salts", len(before) > 0, true)
			harness.Equal(t, fmt.Sprint("salts after ", args), fmt.Sprint(after), fmt.Sprint(before))
		}
		cutAfter("backup", "verify", "acme")
		harness.Equal(t, "the backup has the tenant", strings.Contains(ctl.run(append([]string{"backup", "list"}, backup...)...), "acme"), true)

		m.Start()
		ctl.run("tenant", "delete", "acme", "--yes")
		cutAfter("backup", "shred", "acme", "--yes")
	})
}

// files returns a line for each file of the disk, with a hash of its content.
func (d *disk) files() string {
	d.t.Helper()
	var lines strings.Builder
	harness.Must(d.t, fs.WalkDir(os.DirFS(d.dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(d.dir, path))
		fmt.Fprintf(&lines, "\n%s %.4x", path, sha256.Sum256(content))
		return err
	}))
	return lines.String()
}
