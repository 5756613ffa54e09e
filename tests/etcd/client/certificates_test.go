package client

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// prefaceAndSettings are the first bytes of an HTTP/2 client.
const prefaceAndSettings = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// authority is a CA that was made a day ago.
type authority struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
}

func newAuthority(t *testing.T, name string, notAfter time.Time) authority {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotAfter: notAfter, IsCA: true, BasicConstraintsValid: true,
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	harness.Must(t, err)
	return authority{signed(t, template, key, authority{template, key}), key}
}

// sign returns a certificate for the tenant default and for a server on this machine. It is valid
// for longer than any CA here.
func (a authority) sign(t *testing.T) tls.Certificate {
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "test"},
		NotAfter:    time.Now().Add(365 * 24 * time.Hour),
		URIs:        []*url.URL{{Scheme: "tenure", Host: "tenant", Path: "/default"}},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	harness.Must(t, err)
	return tls.Certificate{Certificate: [][]byte{signed(t, template, key, a).Raw}, PrivateKey: key}
}

func signed(t *testing.T, template *x509.Certificate, key *ecdsa.PrivateKey, by authority) *x509.Certificate {
	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	template.NotBefore = time.Now().Add(-48 * time.Hour)
	der, err := x509.CreateCertificate(rand.Reader, template, by.certificate, key.Public(), by.key)
	harness.Must(t, err)
	certificate, err := x509.ParseCertificate(der)
	harness.Must(t, err)
	return certificate
}

// writePEM writes these blocks to a file and returns its path.
func writePEM(t *testing.T, name, kind string, blocks ...[]byte) string {
	var text []byte
	for _, block := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: block})...)
	}
	path := filepath.Join(t.TempDir(), name)
	harness.Must(t, os.WriteFile(path, text, 0o600))
	return path
}

// A CA is valid until it expires, however long the certificates live that it has signed. Its
// successor stands beside it in the same file.
func TestExpiredCA(t *testing.T) {
	expired := newAuthority(t, "expired", time.Now().Add(-24*time.Hour))
	valid := newAuthority(t, "valid", time.Now().Add(24*time.Hour))
	server := valid.sign(t)
	key, err := x509.MarshalPKCS8PrivateKey(server.PrivateKey)
	harness.Must(t, err)
	secure := []string{
		"--client-cert-auth",
		"--cert-file=" + writePEM(t, "server.crt", "CERTIFICATE", server.Certificate...),
		"--key-file=" + writePEM(t, "server.key", "PRIVATE KEY", key),
		"--trusted-ca-file=" + writePEM(t, "ca.crt", "CERTIFICATE", expired.certificate.Raw, valid.certificate.Raw),
	}
	trusted := x509.NewCertPool()
	trusted.AddCert(valid.certificate)
	for _, kind := range harness.Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			t.Parallel()
			address := harness.FreeAddress(t)
			starts[kind](t, append([]string{"--listen-client-urls=https://" + address}, secure...)...)
			// The server's first bytes decide, because in TLS 1.3 a client has connected before the
			// server looks at its certificate.
			answer := func(client tls.Certificate) string {
				config := &tls.Config{
					RootCAs: trusted, Certificates: []tls.Certificate{client}, NextProtos: []string{"h2"},
				}
				conn, err := tls.Dial("tcp", address, config)
				harness.Must(t, err)
				defer conn.Close()
				// If this write fails, the server's own message has the reason.
				_, _ = conn.Write([]byte(prefaceAndSettings))
				if _, err = conn.Read(make([]byte, 1)); err != nil {
					return err.Error()
				}
				return "HTTP/2"
			}
			harness.Equal(t, "to a certificate of the valid CA", answer(valid.sign(t)), "HTTP/2")
			harness.Equal(t, "to one of the expired CA", answer(expired.sign(t)), "remote error: tls: expired certificate")
		})
	}
}
