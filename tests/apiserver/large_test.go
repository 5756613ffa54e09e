package apiserver

import (
	"fmt"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"tenure.dev/tests/harness"
)

// A kube-apiserver is not ready until it has read all Secrets, in pages of up to 10,000.
func TestStartWithMoreSecretsThanOneResponseHolds(t *testing.T) {
	harness.FullOnly(t, "the tests of little memory read such pages too")
	const secrets, secretBytes, memoryBytes = 100, 900 << 10, 512 << 20
	t.Parallel()
	server := harness.StartTenured(t, []string{"acme"})
	server.Launcher = []string{"prlimit", fmt.Sprintf("--data=%d:", memoryBytes)}
	server.Restart()
	cp := startControlPlane(t, "large", "acme", server.Endpoints["acme"])
	for n := range secrets {
		secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("s", n)}, Data: map[string][]byte{"a": make([]byte, secretBytes)}}
		_, err := cp.core.CoreV1().Secrets("default").Create(t.Context(), secret, metav1.CreateOptions{})
		harness.Must(t, err)
	}
	_, err := cp.etcd.Get(t.Context(), "/registry/secrets/", clientv3.WithPrefix())
	harness.Equal(t, "a refusal of the list without a limit", err != nil, true)
	harness.Await(t, "a warning", func() bool { return server.Says("a range without a limit is near the largest response") })

	cp.stop(syscall.SIGKILL)
	cp.start(t)
	list, err := cp.core.CoreV1().Secrets("default").List(t.Context(), metav1.ListOptions{})
	harness.Must(t, err)
	harness.Equal(t, "the Secrets", len(list.Items), secrets)
}
