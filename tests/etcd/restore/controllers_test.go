package restore

import (
	"regexp"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// TestDeletedAgain plays a garbage collector that runs through a restore.
func TestDeletedAgain(t *testing.T) {
	r := newRegion(t)
	west := r.found("west")
	acme := west.host("acme", "value")
	const key, object = "/registry/configmaps/kube-system/owned", `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"uid":"1"}}`
	put(t, acme, "/registry/namespaces/kube-system", `{"apiVersion":"v1","kind":"Namespace"}`)
	put(t, acme, "/registry/events/kube-system/passing", "event")
	put(t, acme, key, object)
	west.saved()
	restore := []string{"tenant", "restore", "acme", "--at", west.moment(), "--watch", "1ms"}
	put(t, acme, "compact_rev_key", "1")
	has(t, r.says(append(restore, "--dry-run")...), "stop the kube-controller-manager")
	has(t, r.says(restore...), "restart the kube-apiservers", "no restored object was deleted")

	collect := sync.OnceValue(func() error {
		_, err := acme.client(t).Delete(harness.Context(t), key, clientv3.WithRange("/registry/f"))
		return err
	})
	said := newFleet(t, map[string]*cell{"west": {operator: west.through(at("ReadChanges", collect))}}).fails(restore...)
	has(t, said, "configmaps/owned in kube-system was deleted again")
	hasNot(t, said, "passing")
	r.follow(regexp.MustCompile(`tenurectl tenant undo .*`).FindString(said) + " --yes")
	harness.Equal(t, "the object", get(t, acme, key), object)
}
