package dropin

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"slices"
	"sync"
	"time"
)

// draft is a certificate before it is signed. Unlike a template of crypto/x509, it may be wrong.
type draft struct {
	version, serial int
	subject, issuer []byte
	key             crypto.Signer
	// signer replaces the issuer's key.
	signer     crypto.Signer
	from, to   time.Time
	digest     crypto.Hash
	pssSalt    int
	extensions []pkix.Extension
	// place counts from the trusted certificate down. Each place has keys of its own.
	place int
}

// trait is one way in which a certificate differs from the usual one.
type trait struct {
	name  string
	apply func(*draft)
}

func der(value any) []byte { return must(asn1.Marshal(value)) }

// tagged returns an element. The tag is its first byte.
func tagged(tag byte, parts ...[]byte) []byte {
	element := der(slices.Concat(parts...))
	element[0] = tag
	return element
}

func sequence(parts ...[]byte) []byte { return tagged(0x30, parts...) }
func oid(arcs ...int) []byte          { return der(asn1.ObjectIdentifier(arcs)) }

// commonName returns a subject whose text has the string type of this tag.
func commonName(tag byte, text string) []byte {
	return sequence(tagged(0x31, sequence(oid(2, 5, 4, 3), tagged(tag, []byte(text)))))
}

var keys sync.Map

// keyAt returns the same key for the same kind and place, because making one takes long.
func keyAt(kind string, place int) crypto.Signer {
	makers := map[string]func() crypto.Signer{
		"P-256": p256, "Ed25519": edKey, "RSA 1024": func() crypto.Signer { return rsaKey(1024) },
		"RSA 2048": func() crypto.Signer { return rsaKey(2048) },
		"P-224":    func() crypto.Signer { return ecKey(elliptic.P224()) },
		"P-384":    func() crypto.Signer { return ecKey(elliptic.P384()) },
		"P-521":    func() crypto.Signer { return ecKey(elliptic.P521()) },
	}
	once, _ := keys.LoadOrStore(fmt.Sprint(kind, place), sync.OnceValue(makers[kind]))
	return once.(func() crypto.Signer)()
}

// algorithm returns the identifier of the signature that a key makes for this draft.
func (d *draft) algorithm(key crypto.Signer) ([]byte, crypto.SignerOpts) {
	at := slices.Index([]crypto.Hash{crypto.SHA1, crypto.SHA224, crypto.SHA256, crypto.SHA384, crypto.SHA512}, d.digest)
	switch key.(type) {
	case ed25519.PrivateKey:
		return sequence(oid(1, 3, 101, 112)), crypto.Hash(0)
	case *ecdsa.PrivateKey:
		return sequence(oid(append([]int{1, 2, 840, 10045, 4}, [][]int{{1}, {3, 1}, {3, 2}, {3, 3}, {3, 4}}[at]...)...)), d.digest
	}
	if d.pssSalt == 0 {
		return sequence(oid(1, 2, 840, 113549, 1, 1, []int{5, 14, 11, 12, 13}[at]), asn1.NullBytes), d.digest
	}
	sha256 := sequence(oid(2, 16, 840, 1, 101, 3, 4, 2, 1), asn1.NullBytes)
	mask := sequence(oid(1, 2, 840, 113549, 1, 1, 8), sha256)
	parameters := sequence(tagged(0xa0, sha256), tagged(0xa1, mask), tagged(0xa2, der(d.pssSalt)))
	return sequence(oid(1, 2, 840, 113549, 1, 1, 10), parameters), &rsa.PSSOptions{SaltLength: d.pssSalt, Hash: crypto.SHA256}
}

func (d *draft) signedBy(issuer *draft) []byte {
	key, name := issuer.key, issuer.subject
	if d.signer != nil {
		key = d.signer
	}
	if d.issuer != nil {
		name = d.issuer
	}
	algorithm, options := d.algorithm(key)
	fields := [][]byte{
		der(big.NewInt(int64(d.serial))), algorithm, name, sequence(der(d.from.UTC()), der(d.to.UTC())), d.subject,
		must(x509.MarshalPKIXPublicKey(d.key.Public())),
	}
	if d.version > 1 {
		fields = slices.Insert(fields, 0, tagged(0xa0, der(d.version-1)))
	}
	if len(d.extensions) > 0 {
		fields = append(fields, tagged(0xa3, der(d.extensions)))
	}
	body := sequence(fields...)
	return sequence(body, algorithm, tagged(3, []byte{0}, must(crypto.SignMessage(key, rand.Reader, body, options))))
}

// set replaces the extension 2.5.29.ARC, or removes it if there is no value.
func (d *draft) set(arc int, critical bool, value []byte) {
	id := asn1.ObjectIdentifier{2, 5, 29, arc}
	d.extensions = slices.DeleteFunc(slices.Clone(d.extensions), func(old pkix.Extension) bool { return old.Id.Equal(id) })
	if value != nil {
		d.extensions = append(d.extensions, pkix.Extension{Id: id, Critical: critical, Value: value})
	}
}

func extension(name string, arc int, critical bool, value []byte) trait {
	return trait{name, func(d *draft) { d.set(arc, critical, value) }}
}

func plainTraits() []trait {
	all := []trait{
		extension("CA:FALSE", 19, true, sequence()),
		extension("CA:TRUE", 19, false, sequence(der(true))),
		extension("no basic constraints", 19, true, nil),
		extension("malformed basic constraints", 19, true, der(1)),
		extension("keyCertSign", 15, true, []byte{3, 2, 2, 4}),
		extension("digitalSignature", 15, true, []byte{3, 2, 7, 0x80}),
		extension("decipherOnly", 15, false, []byte{3, 3, 7, 0, 0x80}),
		extension("empty key usage", 15, false, []byte{3, 1, 0}),
		extension("for servers", 37, false, sequence(oid(1, 3, 6, 1, 5, 5, 7, 3, 1))),
		extension("for clients", 37, true, sequence(oid(1, 3, 6, 1, 5, 5, 7, 3, 2))),
		extension("for any purpose", 37, false, sequence(oid(1, 2, 3), oid(2, 5, 29, 37, 0))),
		extension("for an unknown purpose", 37, false, sequence(oid(1, 2, 3))),
		extension("empty purposes", 37, false, sequence()),
		extension("unknown extension", 99, false, asn1.NullBytes),
		extension("unknown critical extension", 99, true, asn1.NullBytes),
		extension("key identifier", 14, false, der([]byte("own"))),
		extension("critical key identifier", 14, true, der([]byte("own"))),
		extension("another issuer's key identifier", 35, false, sequence(tagged(0x80, []byte("other")))),
		extension("critical place of a revocation list", 31, true, sequence(sequence())),
		extension("critical names of unknown kind", 17, true, sequence(tagged(0x88, []byte{42}))),
		{"repeated extension", func(d *draft) { d.extensions = slices.Concat(d.extensions, d.extensions) }},
		extension("malformed purposes", 37, false, sequence(der(1))),
		{"version 1", func(d *draft) { d.version, d.extensions = 1, nil }},
		{"version 2 with extensions", func(d *draft) { d.version = 2 }},
		{"negative serial", func(d *draft) { d.serial = -7 }},
		{"serial 0", func(d *draft) { d.serial = 0 }},
		{"expired", func(d *draft) { d.to = time.Now().Add(-time.Hour) }},
		{"not valid yet", func(d *draft) { d.from = time.Now().Add(time.Hour) }},
		{"valid for centuries", func(d *draft) { d.from, d.to = time.Now().AddDate(-90, 0, 0), time.Now().AddDate(900, 0, 0) }},
		{"forged", func(d *draft) { d.signer = keyAt("P-256", -1) }},
		{"named as its issuer", func(d *draft) { d.subject = commonName(12, fmt.Sprint("c", d.place-1)) }},
		{"issuer in another string type", func(d *draft) { d.issuer = commonName(19, fmt.Sprint("c", d.place-1)) }},
		{"issuer in capitals", func(d *draft) { d.issuer = commonName(12, fmt.Sprint("C", d.place-1)) }},
		{"empty subject", func(d *draft) { d.subject = sequence() }},
		{"subject in BMPString", func(d *draft) { d.subject = commonName(30, "\x00b\x00m\x00p") }},
		{"subject in T61String", func(d *draft) { d.subject = commonName(20, "caf\xe9") }},
		{"subject in a wrong PrintableString", func(d *draft) { d.subject = commonName(19, "a_b") }},
		{"subject in VisibleString", func(d *draft) { d.subject = commonName(26, "visible") }},
		{"the key of its issuer", func(d *draft) { d.key = keyAt("P-256", d.place-1) }},
	}
	for _, length := range []int{0, 1, 2, -1} {
		all = append(all, extension(fmt.Sprint("path length ", length), 19, true, sequence(der(true), der(length))))
	}
	for _, kind := range []string{"P-224", "P-384", "P-521", "RSA 1024", "RSA 2048", "Ed25519"} {
		all = append(all, trait{kind, func(d *draft) { d.key = keyAt(kind, d.place) }})
	}
	return append(all, signatureTraits()...)
}

func signatureTraits() (all []trait) {
	for _, digest := range []crypto.Hash{crypto.SHA1, crypto.SHA224, crypto.SHA384, crypto.SHA512} {
		all = append(all, trait{"signed with " + digest.String(), func(d *draft) { d.digest = digest }})
	}
	for _, salt := range []int{20, 32} {
		all = append(all, trait{fmt.Sprint("PSS with a salt of ", salt), func(d *draft) { d.pssSalt = salt }})
	}
	return all
}

// thisMachine is the name by which a server is called.
var thisMachine = tagged(0x82, []byte("localhost"))

// generalNames returns names by a description. A text is a mail address, a host name and a URI.
func generalNames(texts []string, addresses ...[]byte) (names [][]byte) {
	for _, text := range texts {
		names = append(names, tagged(0x81, []byte(text)), tagged(0x82, []byte(text)), tagged(0x86, []byte(text)))
	}
	for _, address := range addresses {
		names = append(names, tagged(0x87, address))
	}
	return append(names, tagged(0xa4, commonName(12, "c1")))
}

func nameTraits() (all []trait) {
	texts := []string{
		"a.test", "X.A.test", "xa.test", "*.a.test", "b.test", "a.test.", "", "x@a.test", "X@x.A.test", `"x"@a.test`, "x..y@a.test",
		"https://a.test/", "https://u@x.a.test:1/p", "https://b.test", "https://10.0.0.1/", "https://[::1]/", "urn:a.test",
		"https://a..test/", "https://a.test:x/", "caf\xe9",
	}
	for _, name := range generalNames(texts, []byte{10, 1, 1, 1}, []byte{11, 1, 1, 1}, make([]byte, 16), []byte{1}) {
		all = append(all, extension(fmt.Sprintf("name %q", name), 17, false, sequence(name, thisMachine)))
	}
	return all
}

func constraintTraits() (all []trait) {
	texts := []string{"a.test", ".a.test", "x.a.test", "", "x@a.test", "a.test.", "10.0.0.1"}
	ranges := [][]byte{{10, 0, 0, 0, 255, 0, 0, 0}, {10, 0, 0, 0, 255, 0, 255, 0}, make([]byte, 32), {10}}
	for _, name := range generalNames(texts, ranges...) {
		all = append(all,
			extension(fmt.Sprintf("permits %q", name), 30, true, sequence(tagged(0xa0, sequence(name), sequence(thisMachine)))),
			extension(fmt.Sprintf("excludes %q", name), 30, false, sequence(tagged(0xa1, sequence(name)))))
	}
	return append(all, extension("empty constraints", 30, false, sequence()))
}

func policyTraits() (all []trait) {
	policies := map[string][]byte{"a": oid(1, 2, 1), "b": oid(1, 2, 2), "any": oid(2, 5, 29, 32, 0)}
	names := []string{"a", "b", "any"}
	for _, one := range names {
		all = append(all, extension("policy "+one, 32, true, sequence(sequence(policies[one]))))
		for _, other := range names {
			all = append(all, extension("policies "+one+", "+other, 32, false, sequence(sequence(policies[one]), sequence(policies[other]))),
				extension("maps "+one+" to "+other, 33, true, sequence(sequence(policies[one], policies[other]))))
		}
	}
	for count := range byte(3) {
		all = append(all, extension(fmt.Sprint("demands a policy in ", count), 36, true, sequence(tagged(0x80, []byte{count}))),
			extension(fmt.Sprint("demands a policy, and no mapping in ", count), 36, true, sequence(tagged(0x80, []byte{0}), tagged(0x81, []byte{count}))),
			extension(fmt.Sprint("no anyPolicy in ", count), 54, true, der(int(count))))
	}
	return all
}
