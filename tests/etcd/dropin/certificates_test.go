package dropin

import (
	"crypto"
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"tenure.dev/tests/harness"
)

// ofAutoTLS returns a certificate that etcd's own code makes for --auto-tls.
func ofAutoTLS(t *testing.T) *identity {
	made := must(transport.SelfCert(zap.NewNop(), t.TempDir(), []string{"127.0.0.1:0"}, 1, x509.ExtKeyUsageClientAuth))
	pair := must(tls.LoadX509KeyPair(made.CertFile, made.KeyFile))
	return &identity{pair.Leaf, pair.PrivateKey.(crypto.Signer), pair.Certificate}
}

// Each unusual form is accepted, and excuses nothing else that is wrong with a certificate.
func TestClientCertificates(t *testing.T) {
	ca, stranger, impostor := sign(nil, "ca", rsaKey(2048), isCA), sign(nil, "other", p256(), isCA), sign(nil, "ca", rsaKey(2048), isCA)
	old, between := sign(nil, "old", p256(), isCA, expired), sign(stranger, "between", p256(), isCA)
	ofP521, ofRSA1024 := sign(nil, "p521", ecKey(elliptic.P521()), isCA), sign(nil, "short", rsaKey(1024), isCA)
	own, plain, auto := sign(nil, "own", p256(), isCA), sign(nil, "plain", p256()), ofAutoTLS(t)
	type form = func(by *identity, changes ...change) *identity
	with := func(key crypto.Signer, always ...change) form {
		return func(by *identity, changes ...change) *identity {
			return sign(by, "c", key, slices.Concat(always, changes)...)
		}
	}
	forms := map[string]form{
		"of kubeadm": with(rsaKey(2048), usage(x509.ExtKeyUsageClientAuth)),
		"CA:TRUE":    with(p256(), isCA),
		"P-521":      with(ecKey(elliptic.P521())),
		"RSA 1024":   with(rsaKey(1024)),
		"Ed25519":    with(edKey()),
		"any usage":  with(p256(), usage(x509.ExtKeyUsageAny)),
		"version 1":  func(by *identity, changes ...change) *identity { return sign(by, "c", p256(), changes...).version1(by) },
	}
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "https", sign(ca, "server", p256()).flags(t, "--", ca, old, between, ofP521, ofRSA1024, own, plain, auto)...)
		for name, of := range forms {
			s.judges(name, of(ca).config(), served)
			s.judges(name+" through another CA", of(sign(ca, "middle", p256(), isCA)).config(), served)
			s.judges(name+" of a trusted CA that is no root", of(between).config(), served)
			s.judges(name+" expired", of(ca, expired).config(), "expired certificate")
			s.judges(name+" of a stranger", of(stranger).config(), "unknown certificate authority")
			s.judges(name+" of an expired CA", of(old).config(), "remote error")
			s.judges(name+" of a CA with the same name", of(impostor).config(), "remote error")
			s.judges(name+" of a client", of(sign(ca, "client", p256())).config(), "remote error")
			s.judges(name+" of a client of version 1", of(sign(ca, "client", p256()).version1(ca)).config(), "remote error")
			if name != "version 1" {
				s.judges(name+" for servers", of(ca, usage(x509.ExtKeyUsageServerAuth)).config(), "unsupported certificate")
				s.judges(name+" with SHA-1", of(ca, func(c *x509.Certificate) { c.SignatureAlgorithm = x509.SHA1WithRSA }).config(), "remote error")
				narrow := sign(ca, "narrow", p256(), isCA, func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"test"} })
				s.judges(name+" beyond its CA's names", of(narrow).config(), "remote error")
			}
			for _, key := range []crypto.Signer{p256(), ofP521.key, ofRSA1024.key} {
				stolen := of(ca)
				stolen.key = key
				s.judges(name+" without its key", stolen.config(), "remote error")
			}
		}
		for name, client := range map[string]*identity{
			"its own CA": own, "its own CA without CA:TRUE": plain, "of --auto-tls": auto,
			"of a CA with P-521": sign(ofP521, "c", p256()), "of a CA with RSA 1024": sign(ofRSA1024, "c", p256()),
			"with its CA's name": sign(ca, "ca", p256()), "of version 1 with its CA's name": sign(ca, "ca", p256()).version1(ca),
		} {
			s.judges(name, client.config(), served)
		}
		s.judges("signed by itself in the CA's name", impostor.version1(impostor).config(), "remote error")
		s.judges("none", &tls.Config{InsecureSkipVerify: true}, "remote error")
	})
}

func securePeers(t *testing.T) [2]string {
	return [2]string{"https://" + harness.FreeAddress(t), "https://" + harness.FreeAddress(t)}
}

func TestCertificatesOfServersAndMembers(t *testing.T) {
	ca, own, auto := sign(nil, "ca", p256(), isCA), sign(nil, "own", rsaKey(2048), isCA), ofAutoTLS(t)
	onBoth(t, func(t *testing.T, program string) {
		for name, shown := range map[string]*identity{
			"its own CA": own, "of --auto-tls": auto, "RSA 1024": sign(ca, "m", rsaKey(1024)),
			"P-521 for any usage": sign(ca, "m", ecKey(elliptic.P521()), usage(x509.ExtKeyUsageAny)),
			"version 1":           sign(ca, "m", p256()).version1(ca),
		} {
			s := start(t, program, "https", shown.flags(t, "--", ca, own, auto)...)
			s.judges(name, shown.config(), served)
			// Version 1 has no address that the other end could check.
			if name != "version 1" {
				flags := shown.flags(t, "--peer-", ca, own, auto)
				replicates(t, launchPair(t, program, securePeers(t), [2][]string{flags, flags}))
				start(t, tenured(t), "http").ctl(0, "tenant", "import", "copy", "--from", s.url, "--cut-over", "--silence=1",
					"--from-cert", flags[1], "--from-key", flags[3], "--from-cacert", flags[5])
			}
		}
	})
}

func TestRevokedAndAllowedClients(t *testing.T) {
	ca := sign(nil, "ca", p256(), isCA)
	first, second, between := sign(ca, "a", p256()), sign(ca, "b", p256()), sign(ca, "between", p256(), isCA)
	onBoth(t, func(t *testing.T, program string) {
		list := file(t, ca.revoking(first, between))
		s := start(t, program, "https", append(sign(ca, "a", p256()).flags(t, "--", ca),
			"--client-crl-file", list, "--client-cert-allowed-hostname=a.example,b.example")...)
		s.judges("revoked", first.config(), "revoked certificate")
		s.judges("of a revoked CA", sign(between, "a", p256()).config(), "revoked certificate")
		s.judges("of another host", sign(ca, "c", p256()).config(), "bad certificate")
		s.judges("allowed", second.config(), served)
		harness.Must(t, os.Rename(file(t, ca.revoking(second)), list))
		s.judges("revoked since the start", second.config(), "revoked certificate")
		s.judges("taken off the list", first.config(), served)
		harness.Must(t, os.Rename(file(t, []byte("damaged")), list))
		s.judges("revoked before the list was damaged", second.config(), "revoked certificate")
	})
}

func TestRevokedAndAllowedMembers(t *testing.T) {
	ca := sign(nil, "ca", p256(), isCA)
	good, bad := sign(ca, "member", p256()), sign(ca, "other", p256())
	onBoth(t, func(t *testing.T, program string) {
		for _, rule := range []struct{ flag, etcd, tenured string }{
			{"--peer-crl-file=" + file(t, ca.revoking(bad)), "revoked", "is revoked by --peer-crl-file"},
			{"--peer-cert-allowed-cn=x,member", "authentication failed", "has no name that is allowed"},
			{"--peer-cert-allowed-hostname=member.example", "authentication failed", "has no name that is allowed"},
		} {
			flags := append(good.flags(t, "--peer-", ca), rule.flag)
			replicates(t, launchPair(t, program, securePeers(t), [2][]string{flags, flags}))
			pair := launchPair(t, program, securePeers(t), [2][]string{flags, bad.flags(t, "--peer-", ca)})
			harness.Await(t, "a refusal by "+rule.flag, func() bool { return pair[0].Says(rule.etcd) || pair[0].Says(rule.tenured) })
			pair[1].Kill()
		}
	})
}

func TestMetricTellsOfTheServedCertificate(t *testing.T) {
	first := sign(nil, "first", p256())
	second := sign(nil, "second", p256(), func(c *x509.Certificate) { c.NotAfter = c.NotAfter.Add(time.Hour) })
	cert, key := first.certFile(t), first.keyFile(t)
	s := start(t, tenured(t), "https", "--cert-file", cert, "--key-file", key)
	harness.Must(t, os.Rename(second.certFile(t), cert))
	has(t, page(s.url+"/metrics", first.config()), fmt.Sprintf("{file=%q} %d", cert, first.NotAfter.Unix()))
	harness.Must(t, os.Rename(second.keyFile(t), key))
	has(t, page(s.url+"/metrics", first.config()), fmt.Sprintf("{file=%q} %d", cert, second.NotAfter.Unix()))
}

// A CA is valid until it expires, however long the certificates live that it has signed. Its
// successor stands beside it in the same file.
func TestExpiredCA(t *testing.T) {
	const prefaceAndSettings = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	old, valid := sign(nil, "expired", p256(), isCA, expired), sign(nil, "valid", p256(), isCA)
	trusted := x509.NewCertPool()
	trusted.AddCert(valid.Certificate)
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "https", sign(valid, "server", p256()).flags(t, "--", old, valid)...)
		// The server's first bytes decide, because in TLS 1.3 a client has connected before the
		// server looks at its certificate.
		answer := func(ca *identity) string {
			config := sign(ca, "client", p256(), named("tenure://tenant/default")).config()
			config.InsecureSkipVerify, config.RootCAs, config.NextProtos = false, trusted, []string{"h2"}
			conn := must(tls.Dial("tcp", strings.TrimPrefix(s.url, "https://"), config))
			defer conn.Close()
			// If this write fails, the server's own message has the reason.
			_, _ = conn.Write([]byte(prefaceAndSettings))
			if _, err := conn.Read(make([]byte, 1)); err != nil {
				return err.Error()
			}
			return "HTTP/2"
		}
		harness.Equal(t, "to a certificate of the valid CA", answer(valid), "HTTP/2")
		harness.Equal(t, "to one of the expired CA", answer(old), "remote error: tls: expired certificate")
	})
}
