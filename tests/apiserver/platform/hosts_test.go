package platform

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

// setUpPlane does what Kamaji does at each look at a TenantControlPlane. It takes prefix and user
// from the status, or else from the spec, or else from the UID. It returns the prefix.
func (c *cluster) setUpPlane(store, name string) (string, error) {
	chosen := func(inStatus, inSpec string) string {
		const script = "kubectl get tenantcontrolplane %s -o jsonpath='{.status.storage.setup.%s} {.spec.%s} {.metadata.uid}'"
		return strings.Fields(c.sh(script, name, inStatus, inSpec))[0]
	}
	prefix, user := chosen("schema", "dataStoreSchema"), chosen("user", "dataStoreUsername")
	c.setUsers(store, `"default/`+name+`"`)
	if err := c.setUpUser(store, user, prefix); err != nil {
		return prefix, err
	}
	c.sh(`kubectl patch tenantcontrolplane %s --type=merge -p '{"status": {"storage": {"setup": {"schema": "%s", "user": "%s"}}}}'`, name, prefix, user)
	return prefix, nil
}

// setUpUser gives a plane's user its role, and fails as Kamaji does if the role is another user's.
// Each attempt reads the DataStore anew, because the operator replaces Kamaji's certificate when it
// shuts the plane out.
func (c *cluster) setUpUser(store, user, role string) (refusal error) {
	mayHaveAddedRole := false
	c.eventually(func() error {
		root := c.dataStore(store).root
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		defer cancel()
		_, err := root.UserAddWithOptions(ctx, user, "unused", &clientv3.UserAddOptions{NoPassword: true})
		if err != nil && err != rpctypes.ErrUserAlreadyExist {
			return err
		}
		if found, err := root.UserGet(ctx, user); err != nil || slices.Contains(found.Roles, role) {
			return err
		}
		if _, err = root.RoleAdd(ctx, role); err == rpctypes.ErrRoleAlreadyExist && !mayHaveAddedRole {
			refusal = err
			return nil
		}
		mayHaveAddedRole = true
		return errorOf(root.UserGrantRole(ctx, user, role))
	})
	return refusal
}

// planeComesBack creates a plane of Kamaji again, with another UID, and obeys the Tenant.
func planeComesBack(c *cluster) {
	harness.FullOnly(c.t, "the operator's own tests judge such planes")
	c.defineKamaji()
	create := func(name, spec string) {
		c.sh("%s", applying(fmt.Sprintf("{apiVersion: kamaji.clastix.io/v1alpha1, kind: TenantControlPlane, metadata: {name: %s}, spec: {%s}}", name, spec)))
	}
	// The imitation's kind has no subresource.
	obey := func(tenant string) {
		command := c.awaitAdvice("tenant/"+tenant, "Ready", "kubectl .*")
		c.sh("%s", strings.Replace(command, "--subresource=status", "", 1))
	}
	c.tenant("shop", "kamaji: {dataStoreName: shop}", "Active")
	create("shop", "dataStore: shop")
	first := must(c.setUpPlane("shop", "shop"))
	c.put(c.dialAs(c.dataStore("shop"), first), "/"+first+"/namespaces/default")
	c.awaitField("tenant/shop", ".status.kamaji['dataStoreSchema','dataStoreUsername']", "^"+first+" "+first+"$")

	c.sh("kubectl delete tenantcontrolplane shop")
	c.setUsers("shop", "")
	c.sh("kubectl delete tenant shop")
	c.tenant("shop", "kamaji: {dataStoreName: shop}", "Active")
	harness.Equal(c.t, "the kept prefix", c.field("tenant/shop", ".status.kamaji.dataStoreSchema"), first)
	create("shop", "dataStore: shop")
	second := must(c.setUpPlane("shop", "shop"))
	c.awaitProblem("tenant/shop", "PlaneMissesData", "would begin empty")
	plane := c.dialAs(c.dataStore("shop"), second)
	harness.Equal(c.t, "an empty plane gets in", c.reads(plane), false)
	c.sh("kubectl run stale --image=none --labels=kamaji.clastix.io/name=shop --overrides='{\"spec\": {\"nodeName\": \"none\"}}' -- --etcd-prefix=/%s", second)
	obey("shop")
	harness.Equal(c.t, "prefix", must(c.setUpPlane("shop", "shop")), first)
	c.awaitProblem("tenant/shop", "PlaneMissesData", "pod stale has the old prefix")
	c.sh("kubectl delete pod stale --force")
	c.awaitReason("tenant/shop", "Ready", "Active")
	harness.Equal(c.t, "keys", c.keys(plane, "/"), "/"+first+"/namespaces/default")

	c.tenant("shop-copy", "source: {tenant: shop}, kamaji: {dataStoreName: shop-copy}", "Active")
	create("copy", "dataStore: shop-copy, dataStoreSchema: "+c.field("tenant/shop-copy", ".status.kamaji.dataStoreSchema"))
	_, err := c.setUpPlane("shop-copy", "copy")
	harness.Equal(c.t, "a plane with another user is stuck", errors.Is(err, rpctypes.ErrRoleAlreadyExist), true)
	c.awaitProblem("tenant/shop-copy", "PlaneMissesData", "lacks the role")
	obey("shop-copy")
	harness.Equal(c.t, "the copy's prefix", must(c.setUpPlane("shop-copy", "copy")), first)
	c.awaitReason("tenant/shop-copy", "Ready", "Active")

	// A namesake replaces the plane, and the DataStore's list of planes stays the same.
	replaced := c.dialAs(c.dataStore("shop-copy"), first)
	c.put(replaced, "/"+first+"/a")
	c.sh("kubectl delete tenantcontrolplane copy")
	create("copy", "dataStore: shop-copy, dataStoreSchema: "+first+", dataStoreUsername: "+first)
	harness.Await(c.t, "the end of the replaced plane's access", func() bool { return !c.reads(replaced) })
}

// forms asks for Secrets in other shapes, and changes the life of their certificate.
func forms(c *cluster) {
	const secrets = "secrets: [{name: capi, form: ClusterAPI}, {name: shift, form: HyperShift}, {name: own, keys: {url: address}}]"
	c.tenant("capi", "", "Active")
	c.tenant("capi", "credentials: {"+secrets+"}", "InvalidSpec")
	c.tenant("capi", "credentials: {secretName: capi-tenure, "+secrets+"}", "Active")
	ca, shift := must(c.secret("default", "capi-etcd")), must(c.secret("default", "shift"))
	harness.Equal(c.t, "keys of the CA's Secret", fmt.Sprint(slices.Sorted(maps.Keys(ca))), "[tls.crt]")
	harness.Equal(c.t, "address", must(c.secret("default", "own"))["url"], "https://tenure-main-client.tenants.svc:2379")
	c.put(c.dial([]string{shift["endpoint"]}, shift["etcd-client-ca.crt"], shift["etcd-client.crt"], shift["etcd-client.key"]), "a")

	c.tenant("capi", "credentials: {secretName: capi-tenure, expirationSeconds: 31536000, "+secrets+"}", "Active")
	client := must(c.secret("default", "capi-apiserver-etcd-client"))
	life := func(leaf *x509.Certificate) time.Duration { return leaf.NotAfter.Sub(leaf.NotBefore) }
	harness.Equal(c.t, "life", life(tlsOf("", client["tls.crt"], client["tls.key"]).Certificates[0].Leaf), 365*24*time.Hour)
	harness.Equal(c.t, "keys", c.keys(c.dial([]string{shift["endpoint"]}, ca["tls.crt"], client["tls.crt"], client["tls.key"]), ""), "a")
	c.sh("kubectl delete tenant capi")
}
