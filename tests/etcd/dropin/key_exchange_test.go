package dropin

import (
	"crypto/tls"
	"os/exec"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// agreesOnEachGroup connects as Go does by default, and as clients without the hybrid group do.
func agreesOnEachGroup(t *testing.T, port, url string, client *identity) {
	t.Helper()
	for name, of := range map[string]struct {
		version uint16
		offered []tls.CurveID
		want    tls.CurveID
	}{
		"Go's default":   {want: tls.X25519MLKEM768},
		"only X25519":    {offered: []tls.CurveID{tls.X25519}, want: tls.X25519},
		"only P-256":     {offered: []tls.CurveID{tls.CurveP256}, want: tls.CurveP256},
		"only TLS 1.2":   {version: tls.VersionTLS12, want: tls.X25519},
		"only the group": {offered: []tls.CurveID{tls.X25519MLKEM768}, want: tls.X25519MLKEM768},
	} {
		config := client.config()
		config.MaxVersion, config.CurvePreferences = of.version, of.offered
		conn, err := tls.Dial("tcp", strings.TrimPrefix(url, "https://"), config)
		if err != nil {
			t.Errorf("%s, %s: %v", port, name, err)
			continue
		}
		harness.Equal(t, port+", "+name, conn.ConnectionState().CurveID, of.want)
		_ = conn.Close()
	}
}

func TestKeyExchangeOfServers(t *testing.T) {
	ca := sign(nil, "ca", p256(), isCA)
	shown := sign(ca, "m", p256())
	onBoth(t, func(t *testing.T, program string) {
		peer, admin := "https://"+harness.FreeAddress(t), "https://"+harness.FreeAddress(t)
		flags := append(shown.flags(t, "--", ca), shown.flags(t, "--peer-", ca)...)
		flags = append(flags, "--name=m", "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster=m="+peer)
		ports := map[string]string{"peers": peer}
		if program == tenured(t) {
			flags, ports["administrators"] = append(flags, "--listen-admin-urls", admin), admin
		}

		ports["clients"] = start(t, program, "https", flags...).url
		for port, url := range ports {
			client := shown
			if url == admin {
				client = sign(ca, "admin", p256(), named("tenure://admin"))
			}
			agreesOnEachGroup(t, port, url, client)
		}
	})
}

// groupOfDialer returns the group of the first whole handshake with a server in Go. dial starts a
// program that calls that server.
func groupOfDialer(t *testing.T, shown *identity, accepted []tls.CurveID, dial func(url string)) (group tls.CurveID) {
	t.Helper()
	listener := must(tls.Listen("tcp", harness.FreeAddress(t), &tls.Config{
		Certificates: []tls.Certificate{{Certificate: shown.chain, PrivateKey: shown.key}},
		NextProtos:   []string{"h2"}, CurvePreferences: accepted,
	}))
	defer listener.Close()
	groups := make(chan tls.CurveID, 1)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			secured := conn.(*tls.Conn)
			err = secured.Handshake()
			_ = conn.Close()
			if err == nil {
				groups <- secured.ConnectionState().CurveID
				return
			}
		}
	}()

	dial("https://" + listener.Addr().String())
	select {
	case group = <-groups:
	case <-harness.Context(t).Done():
		t.Fatal("no handshake has succeeded")
	}
	return group
}

// A server with only X25519 stands for a member of 0.4.0.
func TestKeyExchangeOfDialers(t *testing.T) {
	t.Parallel()
	ca := sign(nil, "ca", p256(), isCA)
	shown := sign(ca, "m", p256())
	cert, key, trusted := shown.certFile(t), shown.keyFile(t), ca.certFile(t)
	inBackground := func(args ...string) {
		cmd := exec.CommandContext(t.Context(), harness.Built(t, "tenurectl"), args...)
		cmd.Env = []string{"HOME=" + t.TempDir()}
		harness.Must(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() })
	}

	for name, dial := range map[string]func(url string){
		"a member": func(url string) {
			own := "https://" + harness.FreeAddress(t)
			prepare(t, tenured(t), "http", append(shown.flags(t, "--peer-", ca), "--name=m0", "--listen-peer-urls", own,
				"--initial-advertise-peer-urls", own, "--initial-cluster=m0="+own+",m1="+url)...).Launch()
		},
		"an administrator": func(url string) {
			inBackground("tenant", "list", "--endpoint", url, "--cacert", trusted, "--cert", cert, "--key", key)
		},
		"a mirror": func(url string) {
			inBackground("tenant", "mirror", "acme", "--seed", t.TempDir()+"/seed.db", "--from", url, "--from-cacert", trusted)
		},
	} {
		harness.Equal(t, name, groupOfDialer(t, shown, nil, dial), tls.X25519MLKEM768)
		harness.Equal(t, name+" at an older server", groupOfDialer(t, shown, []tls.CurveID{tls.X25519}, dial), tls.X25519)
	}
}
