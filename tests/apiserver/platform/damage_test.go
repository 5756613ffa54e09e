package platform

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"tenure.dev/tests/harness"
)

// provideVolumes runs Kubernetes' own binder, and a provisioner whose volumes are directories. As
// most do, it deletes a volume with its claim.
func (k *kubelet) provideVolumes() *kubelet {
	k.hasVolumes.Store(true)
	k.start(harness.Tool(k.t, "kube-controller-manager"), "--kubeconfig="+k.dir+"/.kube/config", "--leader-elect=false",
		"--secure-port=0", "--flex-volume-plugin-dir="+k.t.TempDir(), "--controllers=persistentvolume-binder,pv-protection")
	volumes := k.core.CoreV1().PersistentVolumes()
	provide := func(ctx context.Context) {
		claims, _ := k.core.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
		for _, claim := range claims.Items {
			if name := "pvc-" + string(claim.UID); claim.Spec.VolumeName == "" {
				_, _ = volumes.Create(ctx, &corev1.PersistentVolume{
					ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"pv.kubernetes.io/provisioned-by": "test"}},
					Spec: corev1.PersistentVolumeSpec{
						PersistentVolumeSource:        corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: "test", VolumeHandle: name}},
						ClaimRef:                      &corev1.ObjectReference{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID},
						AccessModes:                   claim.Spec.AccessModes,
						Capacity:                      claim.Spec.Resources.Requests,
						StorageClassName:              *claim.Spec.StorageClassName,
						PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
					},
				}, metav1.CreateOptions{})
			}
		}
		all, _ := volumes.List(ctx, metav1.ListOptions{})
		for _, volume := range all.Items {
			if volume.Status.Phase == corev1.VolumeReleased && volume.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
				_ = os.RemoveAll(filepath.Join(k.dir, volume.Name))
				_ = volumes.Delete(ctx, volume.Name, metav1.DeleteOptions{})
			}
		}
	}
	var provisioner sync.WaitGroup
	provisioner.Go(func() { wait.UntilWithContext(k.t.Context(), provide, kubeletPeriod) })
	k.t.Cleanup(provisioner.Wait)
	return k
}

// rot stops a member, changes bytes in each of its table files, and returns its volume's name.
func (m managed) rot(pod string) string {
	m.held.Store(pod, true)
	defer m.held.Delete(pod)
	member := m.container(pod)
	member.stop(syscall.SIGTERM)
	tables := strings.Fields(m.sh("find %s/data/state -name '*.sst'", member.volume))
	harness.Equal(m.t, pod+" has table files", len(tables) > 0, true)
	for _, table := range tables {
		content := must(os.ReadFile(table))
		// A file may have two names, so a flipped bit could be flipped back.
		copy(content[10:], "rot")
		harness.Must(m.t, os.WriteFile(table, content, 0o600))
	}
	return filepath.Base(member.volume)
}

func (m managed) awaitCondition(condition, reason, words string) {
	m.t.Helper()
	m.awaitField("cell/main", `.status.conditions[?(@.type=="`+condition+`")]['reason','message']`, "^"+reason+" .*"+words)
}

// TestDamagedMember also gives the commands of docs/operations/operator-recovery.md. Their
// namespace is replaced, because another test has it.
func TestDamagedMember(t *testing.T) {
	harness.FullOnly(t, "the plan's model test replaces damaged members")
	m := startManaged(startCluster(t).startKubelet().provideVolumes(), "damaged", 3)
	page := func(block, volume string) string {
		commands := strings.NewReplacer("--namespace tenure", "--namespace damaged", `"tenure"`, `"damaged"`)
		return m.sh("VOLUME=%s\n%s", volume, commands.Replace(blocks("operations/operator-recovery.md", "sh "+block)[0]))
	}
	m.awaitSettled(3)
	m.put(m.etcd("load"), "a")

	// With the role of 0.2.0 the volume cannot be kept, so the member stays.
	const pod = "tenure-main-1"
	m.sh(`kubectl get clusterrole tenure-operator -o json | grep -v resourceVersion > ~/role.json
		sed 's/"persistentvolumes"/"none"/' ~/role.json | kubectl replace -f -`)
	id, volume := m.memberID(pod), m.rot(pod)
	m.awaitCondition("Damaged", "MemberDamaged", pod+": .*checksum mismatch")
	m.awaitCondition("Stalled", "MemberDamaged", "apply the roles")
	harness.Equal(t, "the member", m.memberID(pod), id)

	// The operator is killed after each step.
	m.underLoad("replace", []*clientv3.Client{m.etcd("load")}, func() {
		m.replaced(pod, func() {
			m.sh("kubectl replace -f ~/role.json")
			for _, step := range []string{"KeepingVolume", "RemovingMember", "DeletingClaim", "AddingMember"} {
				m.awaitField("events -A --field-selector reason="+step, ".items[*].message", pod)
				m.container(m.leader("damaged")).stop(syscall.SIGKILL)
			}
		})
	})
	m.awaitCondition("VolumesKept", "VolumeKept", volume)
	harness.Equal(t, "the condition Damaged", m.field("cell/main", `.status.conditions[?(@.type=="Damaged")].reason`), "")
	harness.Equal(t, "the member is on the damaged volume", filepath.Base(m.container(pod).volume) == volume, false)
	harness.Equal(t, "keys", m.keys(m.etcd("load"), "a"), "a")
	listed := strings.Join(strings.Fields(page("kept", "")), " ")
	harness.Equal(t, listed, strings.HasPrefix(listed, fmt.Sprintf("VOLUME PHASE CAUSE %s Released %s: ", volume, pod)), true)

	page("look", volume)
	m.sh("grep 'member 0*%s' %s/data/IDENTITY", id, m.container("damaged").volume)
	page("discard", volume)
	m.awaitField("-A persistentvolumes", ".items[*].metadata.name", `^\S+ \S+ \S+$`)
	m.awaitField("cell/main", `.status.conditions[?(@.type=="VolumesKept")].reason`, "^$")

	// A cell of one has no other copy. Its volume is kept, and nothing else changes.
	m.set(`"members": 1`)
	m.awaitSettled(1)
	claims := m.field("-n damaged pvc", "..uid")
	volume = m.rot("tenure-main-0")
	m.awaitProblem("cell/main", "MajorityLost", "found the cell again from its backup")
	m.awaitCondition("VolumesKept", "VolumeKept", volume)
	m.awaitLooks("damaged", "Cell", 2)
	harness.Equal(t, "claims", m.field("-n damaged pvc", "..uid"), claims)
}
