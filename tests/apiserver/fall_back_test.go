package apiserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"tenure.dev/tests/harness"
)

// badDay is a state of a tenant and its cell that a page for incidents names.
type badDay struct {
	name    string
	members int
	// strike brings the state about. The etcd has the key "mirrored" by then.
	strike func(p *pilot)
	// says is a part of what the fall-back says.
	says string
	// restarts tells whether the etcd needs a restart.
	restarts bool
	// leavesWrites tells that the etcd has writes that the tenant's snapshot lacks.
	leavesWrites bool
	// keys are those of the test that the etcd has in the end, beside "mirrored".
	keys []string
	// repair makes the cell serve again.
	repair func(p *pilot)
	// isGone tells that the tenant must be created again.
	isGone bool
	// inSmallTier rows stand for the others there. They end with a kube-apiserver on the tenant.
	inSmallTier bool
}

const (
	fromTenant = "has all that the tenant has"
	inPlace    = "has taken over, with all writes"
	fromEtcd   = "no cell answers for it"
	unreadable = "the cell cannot read the tenant"
	outdated   = "the etcd lacks all writes between"
	leftBehind = "may lack writes that the etcd has"
)

var badDays = []badDay{
	{name: "healthy", strike: func(p *pilot) { p.putUnmirrored("last") }, says: inPlace, keys: []string{"last"}},
	{name: "suspended", strike: func(p *pilot) { p.run("tenurectl tenant suspend acme") }, says: inPlace},
	{name: "read-only", strike: func(p *pilot) { p.run("tenurectl tenant read-only acme") }, says: inPlace},
	{name: "out-of-space", strike: (*pilot).fillTenant, says: inPlace, repair: func(p *pilot) {
		p.run("tenurectl tenant limits acme --stored-bytes 1GiB")
	}},
	{name: "disk-full", strike: (*pilot).fillDisk, says: inPlace, repair: func(p *pilot) { p.restartWith() }},
	{name: "member-down", members: 3, strike: func(p *pilot) { p.cell.Members[0].Kill() }, says: inPlace},
	{name: "stopped", strike: (*pilot).stopTenant, says: inPlace, inSmallTier: true},
	{name: "stopped-beside-a-lagging-mirror", says: fromTenant, restarts: true, keys: []string{"last"}, strike: func(p *pilot) {
		p.putUnmirrored("last")
		p.stopTenant()
	}},
	{name: "stopped-and-resumed", says: fromTenant, restarts: true, strike: func(p *pilot) {
		p.stopTenant()
		p.run("tenurectl tenant resume acme")
	}},
	{name: "writes-are-missing", strike: (*pilot).skipInReplay, says: "revisions that the cell has skipped", restarts: true, keys: []string{"skipped"}},
	{name: "undecodable-counters", says: unreadable, restarts: true, strike: func(p *pilot) { p.spoil(harness.CountersRow) }},
	{
		name: "undecodable-settings", says: inPlace, isGone: true,
		strike: func(p *pilot) { p.spoil(harness.SettingsRow) },
		repair: func(p *pilot) { p.run("tenurectl tenant delete acme --yes") },
	},
	{name: "restored", strike: (*pilot).undoAWrite, says: fromTenant, restarts: true, leavesWrites: true},
	{name: "unwritable-directory", says: fromTenant, restarts: true, leavesWrites: true, strike: func(p *pilot) {
		p.undoAWrite()
		command := strings.Replace(p.fromPage("--fall-back"), "--credentials acme", "", 1)
		_, said, _ := p.try("(mkdir gone; cd gone; rmdir ../gone; " + command + ")")
		harness.Equal(p.t, said, strings.Contains(said, "in a directory where it can write"), true)
	}},
	{name: "stopped-long-after-a-rehearsal", says: outdated, strike: func(p *pilot) {
		p.undoAWrite()
		p.fallBack(badDay{says: fromTenant, restarts: true, leavesWrites: true})
		p.run("tenurectl tenant resume acme --end-fall-back")
		p.put("later")
		p.stopTenant()
	}},
	{name: "forced", members: 3, strike: (*pilot).force, says: fromTenant, restarts: true},
	{name: "forced-behind-the-etcd", members: 3, says: fromTenant, restarts: true, leavesWrites: true, strike: func(p *pilot) {
		p.cell.Members[0].Stop()
		p.putMirrored("only-in-the-etcd")
		p.force()
	}},
	{name: "deleted", says: fromEtcd, restarts: true, isGone: true, strike: func(p *pilot) { p.run("tenurectl tenant delete acme --yes") }},
	{name: "deleted-beside-a-lost-cell", says: fromEtcd, restarts: true, isGone: true, strike: func(p *pilot) {
		p.run("tenurectl tenant delete acme --yes")
		east := harness.StartCluster(p.t, harness.Tenured, 1, nil, harness.CellFlags(p.t)...)
		p.run("tenurectl cell add east --endpoint unix:" + east.Members[0].DataDir + "/admin.sock")
		east.Lose()

		// The lost cell may have the tenant, so a denied read proves nothing.
		_, said, err := p.try(p.fromPage("--fall-back"))
		harness.Equal(p.t, said, err != nil && strings.Contains(said, "not to these credentials"), true)
		p.run("tenurectl cell remove east")
	}},
	{name: "cell-waits", strike: (*pilot).blockCell, says: fromEtcd, restarts: true, repair: (*pilot).skipCommand},
	{
		name: "majority-lost", members: 3, says: fromEtcd, restarts: true,
		strike: func(p *pilot) { p.cell.Members[1].Kill(); p.cell.Members[2].Kill() },
		repair: func(p *pilot) { harness.StartAll(p.cell.Members[1:]) },
	},
	{
		name: "cell-lost", says: "all writes after revision", restarts: true, isGone: true, inSmallTier: true,
		strike: func(p *pilot) { p.putUnmirrored("lost"); p.cell.Lose() },
		repair: func(p *pilot) { p.run("tenurectl cell remove west"); p.startCell(1) },
	},
}

// TestFallBack follows docs/start/way-back.md on each bad day. A kube-apiserver then writes to the
// etcd, and the control plane comes in again.
func TestFallBack(t *testing.T) {
	snapshot := snapshotOfAControlPlane(t)
	for _, day := range badDays {
		t.Run(day.name, func(t *testing.T) {
			if !day.inSmallTier {
				harness.FullOnly(t, "TestMirrorStops falls back with etcd's client")
			}
			t.Parallel()
			p := startPilot(t, max(day.members, 1), snapshot)
			day.strike(p)

			p.fallBack(day)
			writeConfigMap(t, []string{"--etcd-servers=" + p.etcdURL}, "on-etcd", "before")
			harness.Equal(t, "the keys in the etcd", p.keysInEtcd(), fmt.Sprint(slices.Sorted(slices.Values(append(day.keys, "mirrored")))))
			if day.restarts {
				harness.Equal(t, "a revision that a client may know", revision(t, etcdClient(t, p.etcdURL)) > p.known+1_000_000_000, true)
			}

			if day.repair != nil {
				day.repair(p)
			}
			p.comeInAgain(day)
			if day.inSmallTier {
				writeConfigMap(t, strings.Fields(p.read("acme/apiserver-flags")), "back", "before", "on-etcd")
			}
			p.client = certifiedClient(t, p.path("acme"), p.cell.Endpoints("default")...)
			p.put("back")
			got, err := p.client.Get(harness.Context(t), "/registry/configmaps/default/on-etcd")
			harness.Must(t, err)
			harness.Equal(t, "ConfigMaps from the etcd", got.Count, 1)

			// The etcd of the first fall-back must not pass for the mirror of a second one.
			_, said, err := p.try(p.fromPage("--fall-back"))
			harness.Equal(t, said, err != nil && strings.Contains(said, "nothing is changed"), true)
		})
	}
}

// pilot is a control plane in a cell, with a mirror.
type pilot struct {
	t        *testing.T
	operator *operator
	cell     *harness.Cluster
	// client is one of the tenant.
	client  *clientv3.Client
	mirror  *harness.Mirror
	etcd    *harness.Server
	etcdURL string
	// known is the last revision that a client of the tenant has seen.
	known int64
}

func startPilot(t *testing.T, members int, snapshot string) *pilot {
	p := &pilot{t: t, operator: &operator{dir: t.TempDir()}, etcdURL: "http://" + harness.FreeAddress(t)}
	p.startCell(members)
	p.createTenant()
	p.run("tenurectl tenant restore acme --replace --keep-revisions --watch 0 --from " + snapshot)
	p.client = certifiedClient(t, p.path("acme"), p.cell.Endpoints("default")...)

	p.startEtcd(p.run(p.fromPage("--seed acme.db")))
	command := strings.Replace(p.fromPage("--listen-metrics 127.0.0.1:2383"), "--listen-metrics 127.0.0.1:2383", "--compare-every 500ms", 1)
	command = strings.Replace(command, "--credentials acme", "--credentials "+p.path("acme"), 1)
	p.mirror = harness.PrepareMirror(t, strings.Fields(command)[1:]...)
	p.mirror.Launch()
	p.putMirrored("mirrored")
	return p
}

func (p *pilot) path(name string) string { return filepath.Join(p.operator.dir, name) }

func (p *pilot) run(script string) string {
	p.t.Helper()
	return p.operator.run(p.t, script)
}

// try returns both outputs of a command that may fail.
func (p *pilot) try(script string) (printed, said string, err error) {
	p.t.Helper()
	if status := p.run(script + " > printed 2> said || echo exit status $?"); status != "" {
		err = errors.New(status)
	}
	return p.read("printed"), p.read("said"), err
}

func (p *pilot) read(name string) string {
	p.t.Helper()
	content, err := os.ReadFile(p.path(name))
	harness.Must(p.t, err)
	return string(content)
}

// fromPage returns the page's command that ends with these words, with the address of this etcd.
func (p *pilot) fromPage(end string) string {
	p.t.Helper()
	text, err := os.ReadFile("../../docs/start/way-back.md")
	harness.Must(p.t, err)
	for line := range strings.Lines(strings.Join(harness.ShellBlocks(string(text)), "")) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "tenurectl ") && strings.HasSuffix(line, end) {
			return strings.ReplaceAll(line, "http://127.0.0.1:2379", p.etcdURL)
		}
	}
	p.t.Fatalf("way-back.md has no command that ends with %q", end)
	return ""
}

func (p *pilot) startCell(members int) {
	p.cell = harness.StartCluster(p.t, harness.Tenured, members, nil, harness.CellFlags(p.t)...)
	var sockets []string
	for _, member := range p.cell.Members {
		sockets = append(sockets, "unix:"+member.DataDir+"/admin.sock")
	}
	p.run("tenurectl cell add west --endpoint " + strings.Join(sockets, ","))
}

func (p *pilot) createTenant() {
	p.run("tenurectl tenant create acme; tenurectl tenant credentials acme --out acme --force")
}

// startEtcd runs printed commands, whose files are in the operator's directory.
func (p *pilot) startEtcd(printed string) {
	p.etcd = harness.StartPrintedEtcd(p.t, strings.ReplaceAll(printed, " acme", " "+p.path("acme")), p.etcdURL)
}

func (p *pilot) put(key string) {
	p.t.Helper()
	eventually(p.t, "a put", func(ctx context.Context) error {
		put, err := p.client.Put(ctx, "/test/"+key, "")
		if err == nil {
			p.known = put.Header.Revision
		}
		return err
	})
}

func (p *pilot) putMirrored(key string) {
	p.put(key)
	p.mirror.Agrees(p.known)
}

func (p *pilot) putUnmirrored(key string) {
	p.mirror.Kill()
	p.put(key)
}

func (p *pilot) keysInEtcd() string {
	got, err := etcdClient(p.t, p.etcdURL).Get(harness.Context(p.t), "/test/", clientv3.WithPrefix())
	harness.Must(p.t, err)
	var keys []string
	for _, kv := range got.Kvs {
		keys = append(keys, strings.TrimPrefix(string(kv.Key), "/test/"))
	}
	return fmt.Sprint(keys)
}

// awaitCheck restarts the members that end, until check says this. It returns the last group.
func (p *pilot) awaitCheck(pattern string) string {
	p.t.Helper()
	var found []string
	harness.Await(p.t, pattern, func() bool {
		for _, member := range p.cell.Members {
			member.RestartIfEnded()
		}
		printed, said, _ := p.try("tenurectl check")
		found = regexp.MustCompile(pattern).FindStringSubmatch(printed + said)
		return found != nil
	})
	return found[len(found)-1]
}

func (p *pilot) restartWith(flags ...string) {
	member := p.cell.Members[0]
	member.Stop()
	member.Flags = flags
	member.Start()
}

func (p *pilot) awaitNoSpace() {
	p.t.Helper()
	eventually(p.t, "a refused put", func(ctx context.Context) error {
		_, err := p.client.Put(ctx, "/filler", strings.Repeat("v", 100_000))
		if err != nil && strings.Contains(err.Error(), "space exceeded") {
			return nil
		}
		return errors.Join(errors.New("it is not refused for space"), err)
	})
}

func (p *pilot) fillTenant() {
	p.run("tenurectl tenant limits acme --stored-bytes 64KiB")
	p.awaitNoSpace()
}

func (p *pilot) fillDisk() {
	p.restartWith("--disk-reserve-bytes=1000TiB")
	p.awaitNoSpace()
}

func (p *pilot) stopTenant() {
	// The restart makes the state durable, so that no replay is needed.
	p.restartWith()
	p.cell.Members[0].PlantBug()
	revision(p.t, p.client)
	go func() { _, _ = p.client.Put(harness.Context(p.t), "culprit", "planted-panic") }()
	p.awaitCheck("is stopped")
}

func (p *pilot) undoAWrite() {
	before := revision(p.t, p.client)
	p.putMirrored("undone")
	p.run(fmt.Sprint("tenurectl tenant restore acme --watch 0 --at-revision ", before))
}

func (p *pilot) spoil(row int) {
	shown := p.run("tenurectl tenant get acme -o json")
	id, err := strconv.Atoi(regexp.MustCompile(`"id": (\d+)`).FindStringSubmatch(shown)[1])
	harness.Must(p.t, err)
	p.cell.Members[0].SpoilRow(id, row)
	p.awaitCheck("cannot be decoded")
}

// skipInReplay has a command that is harmless at first, and fatal when the member replays it.
func (p *pilot) skipInReplay() {
	p.restartWith()
	eventually(p.t, "the command", func(ctx context.Context) error {
		_, err := p.client.Delete(ctx, "planted-panic")
		return err
	})
	p.putMirrored("skipped")
	p.cell.Members[0].Kill()
	p.cell.Members[0].LaunchWithBug()
	p.awaitCheck("writes are missing")
}

func (p *pilot) blockCell() {
	p.restartWith()
	p.cell.Members[0].PlantBug()
	_, _, _ = p.try("tenurectl tenant labels acme note=planted-panic")
	p.awaitCheck(`cell skip .*--entry \d+`)
}

func (p *pilot) skipCommand() {
	p.run("tenurectl cell skip west --accept-loss --entry " + p.awaitCheck(`cell skip [^\n]*?--entry (\d+)`))
}

func (p *pilot) force() {
	p.cell.Members[1].Kill()
	p.cell.Members[2].Kill()
	p.cell.Members[0].Kill()
	p.cell.Members[0].AddVariables("ETCD_FORCE_NEW_CLUSTER=true", "ETCD_FORCE_NEW_CLUSTER_BUMP_REVISION=true")
	p.cell.Members[0].Start()
	p.known = revision(p.t, p.client)
}

// fallBack runs the page's one command, and the step that it leaves.
func (p *pilot) fallBack(day badDay) {
	t := p.t
	printed, said, err := p.try(p.fromPage("--fall-back"))
	t.Log(said, printed)
	isStepLeft := err != nil && strings.Contains(said, "one step is left")
	if !strings.Contains(said, day.says) || isStepLeft != day.restarts {
		t.Fatalf("want %q, and a step that is left only if the etcd restarts (%v)", day.says, day.restarts)
	}
	harness.Equal(t, "a warning of writes that only the etcd has", strings.Contains(said, leftBehind), day.leavesWrites)
	if !day.restarts {
		harness.Must(t, err)
		return
	}

	p.mirror.Kill()
	p.etcd.Kill()
	p.startEtcd(printed)
	_, said, err = p.try(p.fromPage("--fall-back"))
	harness.Equal(t, said, err == nil && !strings.Contains(said, outdated), true)
}

func (p *pilot) comeInAgain(day badDay) {
	t := p.t
	if day.isGone {
		p.createTenant()
	} else {
		// A cell that was away learns of the fall-back only now.
		eventually(t, "the record", func(context.Context) error {
			printed, said, _ := p.try(p.fromPage("--fall-back"))
			if !strings.Contains(printed, "suspended") {
				return errors.New(said)
			}
			return nil
		})
		_, said, err := p.try("tenurectl tenant resume acme --accept-loss --cell west")
		harness.Equal(t, said, err != nil && strings.Contains(said, "has fallen back"), true)
	}

	_, said, err := p.try(p.fromPage("--cut-over") + " --silence 1")
	t.Log(said)
	harness.Must(t, err)
	resume := regexp.MustCompile(`tenurectl tenant resume [^.]*`).FindString(said)
	harness.Equal(t, "it says that the tenant is open", strings.Contains(said, "is open"), resume == "")
	harness.Equal(t, "it gives the etcd up", strings.Contains(resume, "--end-fall-back"), false)
	if resume != "" {
		p.run(resume)
	}
}

// snapshotOfAControlPlane returns a file with the ConfigMap "before". It has no lease, so that the
// rows decide which writes there are.
func snapshotOfAControlPlane(t *testing.T) string {
	etcd := harness.StartEtcd(t)
	writeConfigMap(t, []string{"--etcd-servers=" + etcd.Endpoint()}, "before")

	client := etcdClient(t, etcd.Endpoint())
	all, err := client.Leases(harness.Context(t))
	harness.Must(t, err)
	for _, lease := range all.Leases {
		_, _ = client.Revoke(harness.Context(t), lease.ID)
	}

	snapshot := filepath.Join(t.TempDir(), "plane.db")
	harness.Output(t, exec.Command(harness.Tool(t, "etcdctl"), "--endpoints", etcd.Endpoint(), "snapshot", "save", snapshot))
	etcd.Kill()
	return snapshot
}

// writeConfigMap runs a kube-apiserver with these flags, until it has created one ConfigMap and
// read others.
func writeConfigMap(t *testing.T, flags []string, created string, wanted ...string) {
	t.Helper()
	plane := startControlPlaneWith(t, created, "acme", flags, nil)
	defer plane.stop(syscall.SIGKILL)

	objects := plane.core.CoreV1().ConfigMaps("default")
	eventually(t, "the ConfigMap "+created, func(ctx context.Context) error {
		_, err := objects.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: created}}, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			return nil
		}
		return err
	})
	for _, name := range wanted {
		_, err := objects.Get(harness.Context(t), name, metav1.GetOptions{})
		harness.Must(t, err)
	}
}
