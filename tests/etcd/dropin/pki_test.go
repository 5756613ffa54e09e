package dropin

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"math/big"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"
)

// identity is a certificate with its key, and the CAs between it and its root.
type identity struct {
	*x509.Certificate
	key   crypto.Signer
	chain [][]byte
}

type change = func(*x509.Certificate)

func ecKey(curve elliptic.Curve) crypto.Signer { return must(ecdsa.GenerateKey(curve, rand.Reader)) }
func rsaKey(bits int) crypto.Signer            { return must(rsa.GenerateKey(rand.Reader, bits)) }
func p256() crypto.Signer                      { return ecKey(elliptic.P256()) }
func edKey() crypto.Signer                     { return ed25519.NewKeyFromSeed([]byte(rand.Text() + "filled")) }

func isCA(c *x509.Certificate)    { c.IsCA, c.BasicConstraintsValid = true, true }
func expired(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }

func usage(of x509.ExtKeyUsage) change {
	return func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{of} }
}

func named(uri string) change {
	return func(c *x509.Certificate) { c.URIs = append(c.URIs, must(url.Parse(uri))) }
}

// sign returns a certificate for this machine and for NAME.example. Without a CA it signs itself.
func sign(ca *identity, name string, key crypto.Signer, changes ...change) *identity {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name + ".example"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:   time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	for _, apply := range changes {
		apply(template)
	}
	if ca == nil {
		ca = &identity{Certificate: template, key: key}
	}
	der := must(x509.CreateCertificate(rand.Reader, template, ca.Certificate, key.Public(), ca.key))
	chain := [][]byte{der}
	if !bytes.Equal(ca.RawIssuer, ca.RawSubject) {
		chain = append(chain, ca.chain...)
	}
	return &identity{must(x509.ParseCertificate(der)), key, chain}
}

// version1 returns the certificate without version and extensions, as OpenSSL up to 3.1 makes it.
func (i *identity) version1(ca *identity) *identity {
	var whole, signed []asn1.RawValue
	must(asn1.Unmarshal(i.Raw, &whole))
	must(asn1.Unmarshal(i.RawTBSCertificate, &signed))
	bare := must(asn1.Marshal(signed[1:7]))
	digest := sha256.Sum256(bare)
	signature := must(ca.key.Sign(rand.Reader, digest[:], crypto.SHA256))
	der := must(asn1.Marshal([]any{asn1.RawValue{FullBytes: bare}, whole[1], asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}}))
	return &identity{must(x509.ParseCertificate(der)), i.key, append([][]byte{der}, i.chain[1:]...)}
}

func pemOf(kind string, blocks ...[]byte) (text []byte) {
	for _, block := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: block})...)
	}
	return text
}

// keyPEM writes a key in the form of kubeadm and cfssl, where it has one.
func keyPEM(key crypto.Signer) []byte {
	switch key := key.(type) {
	case *rsa.PrivateKey:
		return pemOf("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key))
	case *ecdsa.PrivateKey:
		return pemOf("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(key)))
	}
	return pemOf("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key)))
}

func (i *identity) certFile(t *testing.T) string { return file(t, pemOf("CERTIFICATE", i.chain...)) }
func (i *identity) keyFile(t *testing.T) string  { return file(t, keyPEM(i.key)) }

// flags make a server show this certificate and trust these CAs. prefix is "--" or "--peer-".
func (i *identity) flags(t *testing.T, prefix string, trusted ...*identity) []string {
	var roots []byte
	for _, ca := range trusted {
		roots = append(roots, pemOf("CERTIFICATE", ca.Raw)...)
	}
	return []string{
		prefix + "cert-file", i.certFile(t), prefix + "key-file", i.keyFile(t),
		prefix + "trusted-ca-file", file(t, roots), prefix + "client-cert-auth",
	}
}

// config is that of a client which shows this certificate, whatever CAs the server names.
func (i *identity) config() *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &tls.Certificate{Certificate: i.chain, PrivateKey: i.key}, nil
	}}
}

// revoking returns a revocation list of this CA, in DER.
func (i *identity) revoking(revoked ...*identity) []byte {
	list := &x509.RevocationList{Number: big.NewInt(1)}
	for _, one := range revoked {
		entry := x509.RevocationListEntry{SerialNumber: one.SerialNumber, RevocationTime: time.Now()}
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, entry)
	}
	issuer := *i.Certificate
	issuer.KeyUsage = x509.KeyUsageCRLSign
	return must(x509.CreateRevocationList(rand.Reader, list, &issuer, i.key))
}

// served is the verdict on a client that gets in.
const served = "etcdserver"

// judges checks that a client is served, or refused with this alert, in both versions of TLS. etcd
// need only refuse, because it often closes the connection without an alert.
func (s *server) judges(what string, client *tls.Config, want string) {
	s.t.Helper()
	for _, client.MaxVersion = range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		got := page(s.url+"/version", client.Clone())
		isRefusalOfEtcd := strings.HasSuffix(s.t.Name(), "/etcd") && want != served && !strings.Contains(got, served)
		if !isRefusalOfEtcd && !strings.Contains(got, want) {
			s.t.Errorf("%s, %s: got %s, want %s", what, tls.VersionName(client.MaxVersion), got, want)
		}
	}
}
