package cluster

import (
	"crypto/tls"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"tenure.dev/tests/harness"
)

// With automatic TLS members make their own certificates, for clients and for each other. No client
// can check them. So each member serves a client that checks no certificate, also after a restart,
// and serves neither a client that does nor one without TLS.
func TestAutoTLS(t *testing.T) {
	onBoth(t, func(t *testing.T, kind harness.Kind) {
		c := harness.StartCluster(t, kind, 3, nil, append([]string{"--auto-tls", "--peer-auto-tls"}, calm...)...)
		trusting := &tls.Config{InsecureSkipVerify: true}
		clients := each(t, c, "default", grpc.WithTransportCredentials(credentials.NewTLS(trusting)))
		put(t, clients[0], "key", "value")
		c.Members[1].Kill()
		c.Members[1].Start()
		for i, m := range c.Members {
			resp := get(t, clients[i], "key")
			harness.Equal(t, "value at "+m.Name, string(resp.Kvs[0].Value), "value")
		}

		address := strings.TrimPrefix(c.Members[2].Endpoint(), "https://")
		if conn, err := tls.Dial("tcp", address, &tls.Config{ServerName: "localhost"}); err == nil {
			_ = conn.Close()
			t.Error("the certificate passes a check")
		}
		conn, err := tls.Dial("tcp", address, trusting)
		harness.Must(t, err)
		defer conn.Close()
		leaf := conn.ConnectionState().PeerCertificates[0]
		harness.Must(t, leaf.VerifyHostname("127.0.0.1"))
		if now := time.Now(); now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
			t.Errorf("the certificate is good from %v to %v", leaf.NotBefore, leaf.NotAfter)
		}
		if resp, err := http.Get("http://" + address + "/health"); err == nil {
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				t.Error("a client without TLS is served")
			}
		}
	})
}
