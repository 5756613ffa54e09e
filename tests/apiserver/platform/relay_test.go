package platform

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"

	"tenure.dev/tests/harness"
)

// relay stands between the kube-apiserver and its clients, and can hold up one request.
type relay struct {
	hook atomic.Pointer[requestHook]
}

type requestHook struct {
	pathSuffix string
	do         func()
}

// startRelay leads all programs that start from now on through a relay.
func (c *cluster) startRelay() *relay {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: c.address})
	proxy.Transport = prober.Transport
	proxy.ErrorLog = log.New(io.Discard, "", 0)

	r := &relay{}
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		hook := r.hook.Load()
		if hook != nil && strings.HasSuffix(request.URL.Path, hook.pathSuffix) && r.hook.CompareAndSwap(hook, nil) {
			hook.do()
		}
		proxy.ServeHTTP(w, request)
	}))
	// The server's own Close would wait for the watches.
	c.t.Cleanup(func() { _ = server.Config.Close() })

	c.sh("cp ~/.kube/{config,direct}; kubectl config set-cluster test --server=%s --insecure-skip-tls-verify=true", server.URL)
	// The report of a failed test asks the cluster after the relay has ended.
	c.t.Cleanup(func() { c.sh("mv ~/.kube/{direct,config}") })
	return r
}

// duringSurvey runs a script in the middle of the operator's next look at a Tenant without a cell.
// The operator reads the Tenant's Secret after it has asked the cells, and before it asks the
// backups.
func (r *relay) duringSurvey(c *cluster, tenant, script string) {
	c.t.Helper()
	var hasRun atomic.Bool
	r.hook.Store(&requestHook{pathSuffix: "/secrets/" + tenant + "-etcd", do: func() {
		defer hasRun.Store(true)
		if said, err := c.try("%s", script); err != nil {
			c.t.Errorf("%s: %v\n%s", script, err, said)
		}
	}})
	harness.Await(c.t, "a look at the Tenant", hasRun.Load)
}
