package apiserver

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"tenure.dev/tests/harness"
)

// regionNet takes the place of the page's 10.0.0.0/16. No other test has these addresses.
const regionNet = "127.99."

// region is the cells west and east of the page "Disaster recovery", and their administrator.
type region struct {
	*testing.T
	*operator
	store *harness.S3
	// The blocks of the page.
	list, init, add, restore, check string
}

func newRegion(t *testing.T) *region {
	text, err := os.ReadFile("../../docs/operations/disaster-recovery.md")
	harness.Must(t, err)
	steps, _, _ := strings.Cut(string(text), "## A lost CA")
	steps = strings.NewReplacer("10.0.", regionNet, "s3://acme-backups/cells", harness.S3Place).Replace(steps)
	blocks := harness.ShellBlocks(steps)
	if len(blocks) != 5 {
		t.Fatalf("the page has %d blocks for a region, and this test knows 5", len(blocks))
	}
	return &region{
		T: t, operator: &operator{dir: t.TempDir()}, store: harness.StartS3(t, ""),
		list: blocks[0], init: blocks[1], add: blocks[2], restore: blocks[3], check: blocks[4],
	}
}

// sh runs commands with the store's variables.
func (r *region) sh(commands string) string {
	r.Helper()
	return r.run(r.T, "export "+strings.Join(r.store.Variables(), " ")+"\n"+commands)
}

// startMembers runs the commands that `cell init` has printed, each on an empty machine.
func (r *region) startMembers(printed string) (members []*harness.Server) {
	for command := range strings.Lines(printed) {
		backup := fmt.Sprintf("--backup %s --backup-key-file %s/backup.key", harness.S3Place, r.dir)
		member := harness.Prepare(r, "/bin/sh", "-c", "cd "+r.TempDir()+" && exec "+strings.TrimSpace(command)+" "+backup)
		member.AddVariables(append(r.store.Variables(), "PATH="+harness.Built(r, "."))...)
		member.Launch()
		members = append(members, member)
	}
	for _, member := range members {
		member.AwaitReady()
	}
	return members
}

// awaitBackups returns once the store has all that was written so far.
func (r *region) awaitBackups() {
	r.Helper()
	r.sh(`now=$(date +%s)
		for cell in west east; do
			until status=$(tenurectl backup status --cell $cell -o json) &&
				[ $(date +%s --date "$(echo "$status" | sed -n 's/^ *"until": "\(.*\)".*/\1/p')") -gt $now ]
			do sleep 0.2; done
		done`)
}

// TestLostRegion loses two cells of three with the administrator's files, and follows the page
// "Disaster recovery". Each cell proxies a tenant that has moved to the other. The kube-apiserver
// knows only its tenant's first cell, and is not restarted.
func TestLostRegion(t *testing.T) {
	harness.FullOnly(t, "TestPages runs the same page, and TestRegionInBothOrders loses two cells")
	t.Parallel()
	r := newRegion(t)
	r.sh("openssl rand -hex 32 > backup.key")
	members := r.startMembers(r.sh(strings.ReplaceAll(r.init, "--existing-ca ", "")))
	r.sh(r.add)
	// The credentials are on the clients' machines, which are not lost.
	acme, globex := t.TempDir(), t.TempDir()
	r.sh(`tenurectl tenant create acme --cell west; tenurectl tenant credentials acme --out ` + acme + `
		tenurectl tenant create globex --cell east; tenurectl tenant credentials globex --out ` + globex)
	flags, err := os.ReadFile(acme + "/apiserver-flags")
	harness.Must(t, err)
	ofGlobex := certifiedClient(t, globex, "https://"+regionNet+"3.1:2379")
	ofAcme := certifiedClient(t, acme, "https://"+regionNet+"0.1:2379")
	cp := startControlPlaneWith(t, "acme", "acme", strings.Fields(string(flags)), ofAcme)
	started, objects := startTime(t, cp), map[string]string{}
	create := func(name string) {
		t.Helper()
		// A request fails while the kube-apiserver connects again, and may have had its effect.
		eventually(t, "the ConfigMap "+name, func(ctx context.Context) error {
			all := cp.core.CoreV1().ConfigMaps("default")
			_, failure := all.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
			created, err := all.Get(ctx, name, metav1.GetOptions{})
			if err != nil {
				return fmt.Errorf("%v, and then %w", failure, err)
			}
			objects[name] = string(created.UID)
			return nil
		})
	}
	// The version "0" is answered by the watch cache, and no version by the store's revision.
	agrees := func() {
		t.Helper()
		for _, version := range []string{"", "0"} {
			eventually(t, fmt.Sprintf("the list at the version %q", version), func(ctx context.Context) error {
				list, err := cp.core.CoreV1().ConfigMaps("default").List(ctx, metav1.ListOptions{ResourceVersion: version})
				if err != nil {
					return err
				}
				listed := map[string]string{}
				for _, object := range list.Items {
					listed[object.Name] = string(object.UID)
				}
				return difference(objects, listed)
			})
		}
	}

	create("before-the-move")
	r.awaitBackups()
	r.sh("tenurectl tenant move acme --to-cell east; tenurectl tenant move globex --to-cell west")
	create("after-the-move")
	_, err = ofGlobex.Put(harness.Context(t), "key", "after the move")
	harness.Must(t, err)
	// A kube-apiserver panics if this key is gone once it has written it.
	eventually(t, "the first compaction", func(ctx context.Context) error {
		got, err := ofAcme.Get(ctx, "compact_rev_key")
		if err == nil && len(got.Kvs) == 0 {
			return os.ErrNotExist
		}
		return err
	})
	r.awaitBackups()
	// The store goes first, so the watch cache has an object that the backup lacks.
	r.store.Kill()
	create("unsaved")
	agrees()
	delete(objects, "unsaved")
	for _, member := range members {
		member.Kill()
	}
	r.store.Start()
	lost := r.dir
	r.dir = t.TempDir()
	r.sh(`for file in backup.key west/ca.crt west/ca.key east/ca.crt east/ca.key; do install -D -m 600 ` + lost + `/$file $file; done`)
	harness.Must(t, os.RemoveAll(lost))

	listed := r.sh(r.list)
	for _, member := range []string{"m1=" + regionNet + "0.1", "e3=" + regionNet + "3.3"} {
		if !strings.Contains(listed, member) {
			t.Errorf("the list of cells lacks %s:\n%s", member, listed)
		}
	}
	r.startMembers(r.sh(r.init))
	// The reader's shell still has the variables of the first block.
	t.Log(r.sh(r.list + r.add + r.restore))
	eventually(t, "a check that passes", func(context.Context) error {
		if said := r.sh("(" + r.check + ") 2>&1 && echo passed || true"); !strings.HasSuffix(said, "passed\n") {
			return fmt.Errorf("%s", said)
		}
		return nil
	})

	agrees()
	create("after-the-restore")
	agrees()
	cp.waitReady(t)
	harness.Equal(t, "the start of the kube-apiserver", startTime(t, cp), started)
	got, err := ofGlobex.Get(harness.Context(t), "key")
	harness.Must(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "after the move" {
		t.Errorf("globex has %v", got.Kvs)
	}
}
