package apiserver

import (
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// TestMovedControlPlane moves the tenant of a kube-apiserver to and fro between two cells of three
// members. The kube-apiserver knows the first cell alone, and is not restarted. Its clients write
// all the time, and none of their requests fails.
func TestMovedControlPlane(t *testing.T) {
	harness.FullOnly(t, "TestMoveOfTenant moves a tenant under a checked load")
	o := &operator{dir: t.TempDir()}
	first := firstCell(t, "cell")
	o.run(t, first)
	acme := o.host(t, "acme")
	second := strings.NewReplacer(
		"127.0.0.1", "127.0.0.2", "--out cell", "--out second", "cell/", "second/", "cell add first", "cell add second",
		"m1=", "n1=", "m2=", "n2=", "m3=", "n3=", "members", "others",
	)
	o.run(t, second.Replace(first))

	w := startWriter(t, acme.controlPlane)
	for range 5 {
		for _, cell := range []string{"second", "first"} {
			w.waitForMore(t, 50)
			t.Log(o.run(t, "tenurectl tenant move acme --to-cell "+cell+" 2>&1"))
		}
	}
	w.waitForMore(t, 50)
	w.verify(t)
	for _, failed := range w.failed {
		t.Errorf("a write failed after %v, others were %d: %v", failed.took, len(w.acked), failed.err)
	}
	o.run(t, "tenurectl cell drain first --to-cell second")
	if list := o.run(t, "tenurectl tenant list --cell first"); !strings.Contains(list, "moved") {
		t.Errorf("first is not empty:\n%s", list)
	}
	acme.waitReady(t)
}
