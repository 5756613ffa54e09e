package cluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// A tenant is filled through every member, before each step of an upgrade and after the last. The
// members must have the same data and alarms, and etcd's rule holds until all know the new one.
func TestFullTenantInAnUpgrade(t *testing.T) {
	harness.FullOnly(t, "it needs the released programs")
	c := harness.StartReleased(t, 3, []string{"acme"}, "--quota-backend-bytes", "300000")
	clients, value := each(t, c, "acme"), strings.Repeat("x", 2000)
	const lease = "/registry/leases/kube-system/scheduler"
	put(t, clients[0], lease, value)
	// fill returns whether the full tenant still renews its lease. It leaves the tenant empty.
	fill := func() bool {
		for number, refusals := 0, 0; refusals < 2*len(clients); number++ {
			_, err := clients[number%len(clients)].Put(harness.Context(t), fmt.Sprint("/registry/secrets/a/", number), value)
			if errors.Is(err, rpctypes.ErrNoSpace) {
				refusals++
			}
		}
		_, refusal := clients[0].Put(harness.Context(t), lease, value)
		var states []string
		for i, client := range clients {
			alarms, err := client.AlarmList(harness.Context(t))
			harness.Must(t, err)
			hash, err := client.HashKV(harness.Context(t), c.Endpoints("acme")[i], 0)
			harness.Must(t, err)
			states = append(states, fmt.Sprint(hash.Header.Revision, hash.Hash, alarms.Alarms))
			harness.Equal(t, "the state of "+c.Members[i].Name, states[i], states[0])
			harness.Equal(t, "an alarm", len(alarms.Alarms) > 0, refusal != nil)
		}
		deleted, err := clients[0].Delete(harness.Context(t), "/registry/secrets/", clientv3.WithPrefix())
		harness.Must(t, err)
		_, err = clients[0].Compact(harness.Context(t), deleted.Header.Revision, clientv3.WithCompactPhysical())
		harness.Must(t, err)
		_, err = clients[0].AlarmDisarm(harness.Context(t), &clientv3.AlarmMember{})
		harness.Must(t, err)
		return refusal == nil
	}
	// Of the releases that the tests begin with, only 0.1.0 lacks the new rule.
	hasRule := filepath.Base(filepath.Dir(harness.Released(t, "tenured"))) != "99702b7"
	if hasRule {
		harness.Await(t, "the release's own rule", fill)
	}
	for _, m := range c.Members {
		harness.Equal(t, "a renewal before the upgrade of "+m.Name, fill(), hasRule)
		m.Stop()
		m.Upgrade()
		m.Start()
		leaderAmong(t, c.Members)
	}
	harness.Await(t, "the new rule", fill)
}
