package platform

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
)

const kubeletPeriod = 400 * time.Millisecond

// mountPeriod is the time after which a pod has a changed Secret.
const mountPeriod = 2 * time.Second

// kubelet binds every pod to itself, runs its container, restarts it, updates its Secrets, and
// reports its status. It proxies the Service for a cell's clients, too.
// It enforces no resources, users, affinities or network policies. The tag "missing" has no image.
type kubelet struct {
	*cluster
	// held has the names of pods that must not start.
	held sync.Map
	// containers has the latest *container of each pod, by name.
	containers sync.Map
	// services has the host names that are proxied.
	services sync.Map
	// hasVolumes tells that Kubernetes binds the claims: see provideVolumes. Otherwise they count
	// as bound without a volume.
	hasVolumes atomic.Bool
}

func (c *cluster) startKubelet() *kubelet {
	k := &kubelet{cluster: c}
	var pods sync.WaitGroup
	known := map[types.UID]bool{}
	pods.Go(func() {
		wait.UntilWithContext(c.t.Context(), func(ctx context.Context) {
			list, err := c.core.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName="})
			if err != nil {
				return
			}
			for _, pod := range list.Items {
				binding := &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: pod.Name, UID: pod.UID}, Target: corev1.ObjectReference{Name: "node"}}
				if !known[pod.UID] && k.bindClaims(&pod) && c.core.CoreV1().Pods(pod.Namespace).Bind(ctx, binding, metav1.CreateOptions{}) == nil {
					known[pod.UID] = true
					pods.Go(func() { k.run(ctx, &pod) })
				}
			}
		}, kubeletPeriod)
	})
	c.t.Cleanup(pods.Wait)
	return k
}

// bindClaims returns whether the pod has its volumes.
func (k *kubelet) bindClaims(pod *corev1.Pod) bool {
	claims := k.core.CoreV1().PersistentVolumeClaims(pod.Namespace)
	for _, volume := range pod.Spec.Volumes {
		if source := volume.PersistentVolumeClaim; source != nil {
			patch := `{"status":{"phase":"Bound"}}`
			if k.hasVolumes.Load() {
				patch = "{}"
			}
			claim, err := claims.Patch(k.t.Context(), source.ClaimName, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, "status")
			if err != nil || claim.DeletionTimestamp != nil || claim.Status.Phase != corev1.ClaimBound {
				return false
			}
		}
	}
	return true
}

// run looks after one pod until it is deleted.
func (k *kubelet) run(ctx context.Context, first *corev1.Pod) {
	pods, spec := k.core.CoreV1().Pods(first.Namespace), first.Spec.Containers[0]
	status := corev1.ContainerStatus{Name: spec.Name, Image: spec.Image}
	var running *container
	var since metav1.Time
	var mounted time.Time
	k.serveClients(first)
	defer func() { running.stop(syscall.SIGKILL) }()
	for tick := time.Tick(kubeletPeriod); ctx.Err() == nil; <-tick {
		pod, err := pods.Get(ctx, first.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && pod.UID != first.UID {
			return
		} else if err != nil {
			continue
		}
		if pod.DeletionTimestamp != nil {
			if running != nil {
				grace := time.AfterFunc(time.Until(pod.DeletionTimestamp.Time), func() { _ = running.cmd.Process.Kill() })
				running.stop(syscall.SIGTERM)
				grace.Stop()
			}
			_ = pods.Delete(ctx, pod.Name, *metav1.NewDeleteOptions(0))
			return
		}
		_, isHeld := k.held.Load(pod.Name)
		switch {
		case running != nil && running.hasEnded() && running.cmd.ProcessState.Success() && pod.Spec.RestartPolicy != corev1.RestartPolicyAlways:
			if pod.Status.Phase != corev1.PodSucceeded {
				pod.Status.Phase = corev1.PodSucceeded
				_, _ = pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{})
			}
			continue
		case running != nil && running.hasEnded():
			end := &corev1.ContainerStateTerminated{ExitCode: int32(running.cmd.ProcessState.ExitCode()), FinishedAt: metav1.Now()}
			if spec.TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError {
				end.Message = lastWords(running.log)
			}
			running, status.LastTerminationState.Terminated = nil, end
			status.State = waiting("CrashLoopBackOff")
			status.RestartCount++
		case running != nil:
			if time.Since(mounted) > mountPeriod {
				_, mounted = k.writeVolumes(pod), time.Now()
			}
		case isHeld || strings.HasSuffix(spec.Image, ":missing"):
			status.State = waiting("ImagePullBackOff")
		case status.RestartCount == 0 || time.Since(status.LastTerminationState.Terminated.FinishedAt.Time) > 3*time.Second:
			if running, err = k.startContainer(pod); err != nil {
				status.State = waiting(err.Error())
			} else {
				status.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
				k.containers.Store(pod.Name, running)
			}
		}
		if isReady := running != nil && probe(pod); isReady != status.Ready {
			status.Ready, since = isReady, metav1.Now()
		}
		if old := pod.Status.ContainerStatuses; old == nil || old[0].Ready != status.Ready || !reflect.DeepEqual(old[0].State, status.State) {
			ready := map[bool]corev1.ConditionStatus{true: "True", false: "False"}[status.Ready]
			pod.Status.Phase, pod.Status.ContainerStatuses = corev1.PodRunning, []corev1.ContainerStatus{status}
			pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: ready, LastTransitionTime: since}}
			_, _ = pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{})
		}
	}
	if latest := k.container(first.Name); latest != nil && k.t.Failed() {
		k.t.Logf("last words of %s:\n%s", first.Name, lastWords(latest.log))
	}
}

// serveClients leads each connection to the client Service of a member's cell to a ready pod.
func (k *kubelet) serveClients(member *corev1.Pod) {
	cell := member.Labels["tenure.dev/cell"]
	host := "tenure-" + cell + "-client." + member.Namespace + ".svc"
	if _, isServed := k.services.LoadOrStore(host, true); isServed || cell == "" {
		return
	}
	listener := must(net.Listen("tcp", addressOf(host)+":2379"))
	context.AfterFunc(k.t.Context(), func() { _ = listener.Close() })
	proxy := func(near net.Conn) {
		defer near.Close()
		service, err := k.core.CoreV1().Services(member.Namespace).Get(k.t.Context(), "tenure-"+cell+"-client", metav1.GetOptions{})
		if err != nil {
			return
		}
		pods, _ := k.core.CoreV1().Pods(member.Namespace).List(k.t.Context(), metav1.ListOptions{LabelSelector: labels.FormatLabels(service.Spec.Selector)})
		for _, at := range rand.Perm(len(pods.Items)) {
			pod := &pods.Items[at]
			if pod.DeletionTimestamp != nil || len(pod.Status.ContainerStatuses) == 0 || !pod.Status.ContainerStatuses[0].Ready {
				continue
			}
			if far, err := net.Dial("tcp", podAddress(pod)+":2379"); err == nil {
				go func() {
					_, _ = io.Copy(far, near)
					_ = far.Close()
				}()
				_, _ = io.Copy(near, far)
				return
			}
		}
	}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			go proxy(near)
		}
	}()
}

func (k *kubelet) container(pod string) *container {
	found, _ := k.containers.Load(pod)
	latest, _ := found.(*container)
	return latest
}

func waiting(reason string) corev1.ContainerState {
	return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
}

func podAddress(pod *corev1.Pod) string {
	if pod.Spec.Subdomain == "" {
		return addressOf(pod.Name + "." + pod.Namespace)
	}
	return addressOf(pod.Spec.Hostname + "." + pod.Spec.Subdomain + "." + pod.Namespace + ".svc")
}

func probe(pod *corev1.Pod) (isReady bool) {
	if pod.Spec.Containers[0].ReadinessProbe == nil {
		return true
	}
	get := pod.Spec.Containers[0].ReadinessProbe.HTTPGet
	for _, port := range pod.Spec.Containers[0].Ports {
		if port.Name == get.Port.StrVal {
			_, isReady = fetch(fmt.Sprintf("%s://%s:%d%s", get.Scheme, podAddress(pod), port.ContainerPort, get.Path))
		}
	}
	return isReady
}
