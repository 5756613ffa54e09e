package dropin

import (
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// chain is what one end shows, and what the other end trusts.
type chain struct {
	name           string
	shown, trusted [][]byte
	key            crypto.Signer
}

// chainOf signs one certificate for each list of traits, from the trusted one down to the leaf. A
// twin is a further certificate for the place that it names: with its traits, and the same issuer.
func chainOf(links [][]trait, twins map[int][]trait) chain {
	var made chain
	var above *draft
	for place, traits := range links {
		d := draft{
			version: 3, serial: place + 1, place: place, subject: commonName(12, fmt.Sprint("c", place)), digest: crypto.SHA256,
			key: keyAt("P-256", place), from: time.Now().Add(-2 * time.Hour), to: time.Now().Add(2 * time.Hour),
		}
		isLeaf := place == len(links)-1
		if isLeaf {
			d.set(17, false, sequence(thisMachine))
		} else {
			d.set(19, true, sequence(der(true)))
		}
		add := func(kind string, d draft, traits []trait) *draft {
			for _, one := range traits {
				// TLS has no signature scheme for this curve.
				if !isLeaf || one.name != "P-224" {
					one.apply(&d)
					made.name += fmt.Sprintf("; %s %d: %s", kind, place, one.name)
				}
			}
			signed := d.signedBy(cmp.Or(above, &d))
			if place == 0 {
				made.trusted = append(made.trusted, signed)
			}
			if place > 0 || isLeaf {
				made.shown = slices.Insert(made.shown, 0, signed)
			}
			return &d
		}
		if twin, ok := twins[place]; ok && !isLeaf {
			d.serial += 100
			add("twin of", d, twin)
			d.serial -= 100
		}
		above = add("link", d, traits)
	}
	made.name, made.key = fmt.Sprint(len(links), " links", made.name), above.key
	return made
}

// tableOfChains has each trait at each place of chains of up to four, and each signature by each
// kind of key.
func tableOfChains() (all []chain) {
	for _, one := range plainTraits() {
		for length := 1; length <= 4; length++ {
			for place := range length {
				links := make([][]trait, length)
				links[place] = []trait{one}
				all = append(all, chainOf(links, nil))
			}
		}
	}
	for _, kind := range []string{"RSA 1024", "RSA 2048", "P-224", "P-521"} {
		for _, signature := range signatureTraits() {
			key := trait{kind, func(d *draft) { d.key = keyAt(kind, d.place) }}
			all = append(all, chainOf([][]trait{{key}, {signature}}, nil))
		}
	}
	policies := func(names ...string) []trait {
		return slices.DeleteFunc(policyTraits(), func(one trait) bool { return !slices.Contains(names, one.name) })
	}
	// A mapped policy holds on although anyPolicy, from which it came, ends.
	mapped := [][]trait{
		nil, policies("policy any", "maps b to a", "demands a policy, and no mapping in 0"),
		policies("policy any", "maps any to any"), policies("policy a"),
	}
	return append(all, chainOf(mapped, nil), chainOf(make([][]trait, 12), nil))
}

// tableOfConstraints has each name below each constraint.
func tableOfConstraints() (all []chain) {
	for _, constraint := range constraintTraits() {
		for _, name := range nameTraits() {
			all = append(all, chainOf([][]trait{{constraint}, {name}}, nil))
		}
	}
	return all
}

// sample returns all chains in the full tier, and otherwise every seventh from an offset on. Seven
// has no factor in common with the ten places of a trait, so every trait stays.
func sample(chains []chain, offset int) (some []chain) {
	for at := harness.ByTier(offset, 0); at < len(chains); at += harness.ByTier(7, 1) {
		some = append(some, chains[at])
	}
	return some
}

// drawnChains combines traits by chance. TENURE_CHAINS_SEED and TENURE_CHAINS choose other ones.
func drawnChains(t *testing.T) (all []chain) {
	seed := harness.Number(t, "TENURE_CHAINS_SEED", 1)
	t.Log("seed", seed)
	dice := rand.New(rand.NewPCG(uint64(seed), 0))
	plain, names, policies := plainTraits(), slices.Concat(nameTraits(), constraintTraits()), policyTraits()
	for range harness.Number(t, "TENURE_CHAINS", harness.ByTier(60, 3000)) {
		// Traits of one theme meet each other more often.
		theme := dice.IntN(3)
		draw := func() (traits []trait) {
			from, most := [][]trait{plain, names, policies}[theme], []int{2, 2, 5}[theme]
			if theme == 2 {
				traits = append(traits, policies[[]int{0, 7, 14}[dice.IntN(3)]])
			}
			for range dice.IntN(most) {
				traits = append(traits, from[dice.IntN(len(from))])
			}
			if dice.IntN(10) == 0 {
				traits = append(traits, plain[dice.IntN(len(plain))])
			}
			return traits
		}
		links, twins := make([][]trait, 2+dice.IntN(4)), map[int][]trait{}
		for place := range links {
			if links[place] = draw(); dice.IntN(4) == 0 {
				twins[place] = draw()
			}
		}
		made := chainOf(links, twins)
		between := made.shown[1:]
		dice.Shuffle(len(between), func(i, j int) { between[i], between[j] = between[j], between[i] })
		if dice.IntN(5) == 0 {
			at := dice.IntN(len(made.shown))
			made.trusted, made.name = append(made.trusted, made.shown[at]), fmt.Sprint(made.name, "; also trusted: ", at)
		}
		all = append(all, made)
	}
	return all
}

// verdictOfGo verifies a chain as crypto/tls does. A server must be for localhost.
func (c chain) verdictOfGo(purpose x509.ExtKeyUsage) error {
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{purpose}}
	options.Roots.AppendCertsFromPEM(pemOf("CERTIFICATE", c.trusted...))
	if purpose == x509.ExtKeyUsageServerAuth {
		options.DNSName = "localhost"
	}
	shown, err := x509.ParseCertificates(slices.Concat(c.shown...))
	if err != nil {
		return err
	}
	for _, between := range shown[1:] {
		options.Intermediates.AddCert(between)
	}
	_, err = shown[0].Verify(options)
	return err
}

// agreesWithGo checks that Tenure accepts exactly the chains that Go accepts.
func agreesWithGo(t *testing.T, chains []chain, purpose x509.ExtKeyUsage, verdict func(chain) error) {
	accepted := 0
	for _, one := range chains {
		ofGo, ofTenure := one.verdictOfGo(purpose), verdict(one)
		if (ofGo == nil) != (ofTenure == nil) {
			t.Errorf("%s: Go: %v, Tenure: %v", one.name, ofGo, ofTenure)
		}
		if ofGo == nil {
			accepted++
		}
	}
	t.Logf("Go accepts %d of %d chains", accepted, len(chains))
	if accepted < len(chains)/10 || accepted > len(chains)*9/10 {
		t.Error("the chains are too alike to show anything")
	}
}

func TestChainsGetTheVerdictOfGo(t *testing.T) {
	t.Parallel()
	table, own := tableOfChains(), sign(nil, "own", p256())
	drawn := drawnChains(t)
	// atPort shows chains to a member whose file of trusted CAs is replaced for each.
	atPort := func(t *testing.T, prefix, flag string, chains []chain) {
		t.Parallel()
		address, flags := harness.FreeAddress(t), own.flags(t, prefix, own)
		start(t, tenured(t), "http", append(flags, flag, "https://"+address)...)
		agreesWithGo(t, chains, x509.ExtKeyUsageClientAuth, func(one chain) error {
			harness.Must(t, os.WriteFile(flags[5]+".new", pemOf("CERTIFICATE", one.trusted...), 0o600))
			harness.Must(t, os.Rename(flags[5]+".new", flags[5]))
			connection, err := tls.Dial("tcp", address, (&identity{key: one.key, chain: one.shown}).config())
			if err != nil {
				return err
			}
			defer connection.Close()
			harness.Must(t, connection.SetDeadline(time.Now().Add(harness.Hang)))
			// A server of HTTP/2 answers this, once it has admitted its client.
			_, _ = io.WriteString(connection, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
			_, err = connection.Read(make([]byte, 1))
			return err
		})
	}
	t.Run("clients", func(t *testing.T) {
		atPort(t, "--", "--listen-client-urls", slices.Concat(sample(table, 0), sample(tableOfConstraints(), 0), drawn))
	})
	t.Run("members", func(t *testing.T) {
		atPort(t, "--peer-", "--listen-peer-urls", slices.Concat(sample(table, 1), drawn[:len(drawn)/10]))
	})
	t.Run("servers", func(t *testing.T) {
		t.Parallel()
		dir, cert, key := t.TempDir(), own.certFile(t), own.keyFile(t)
		agreesWithGo(t, slices.Concat(sample(table, 2), drawn[:len(drawn)/10]), x509.ExtKeyUsageServerAuth, func(one chain) error {
			shown := []tls.Certificate{{Certificate: one.shown, PrivateKey: one.key}}
			listener := must(tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: shown, NextProtos: []string{"h2"}}))
			defer listener.Close()
			trusted := filepath.Join(dir, "ca.crt")
			harness.Must(t, os.WriteFile(trusted, pemOf("CERTIFICATE", one.trusted...), 0o600))
			client := exec.CommandContext(harness.Context(t), harness.Built(t, "tenurectl"), "tenant", "list", "--cacert", trusted,
				"--cert", cert, "--key", key, "--endpoint", strings.Replace(listener.Addr().String(), "127.0.0.1", "https://localhost", 1))
			client.Env = []string{"HOME=" + dir}
			harness.Must(t, client.Start())
			ended := make(chan struct{})
			go func() { _ = client.Wait(); _ = listener.Close(); close(ended) }()
			defer func() { _ = client.Process.Kill(); <-ended }()
			connection, err := listener.Accept()
			if err != nil {
				return err
			}
			defer connection.Close()
			return connection.(*tls.Conn).Handshake()
		})
	})
}

// The common name says which user a client is, and whether --client-cert-allowed-cn lets it in.
func TestTheLastCommonNameCounts(t *testing.T) {
	called := func(tag byte, names ...string) *identity {
		var parts [][]byte
		for _, name := range names {
			parts = append(parts, commonName(tag, name)[2:])
		}
		made := chainOf([][]trait{nil, {{"", func(d *draft) { d.subject = sequence(parts...) }}}}, nil)
		return &identity{key: made.key, chain: made.shown}
	}
	ca := &identity{Certificate: must(x509.ParseCertificate(chainOf(make([][]trait, 2), nil).trusted[0])), key: keyAt("P-256", 0)}
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "https", sign(ca, "root", p256()).flags(t, "--", ca)...)
		root := connect(t, s.url, called(12, "root").config())
		must(root.UserAdd(harness.Context(t), "alice", "secret"))
		enableUsers(t, root)
		for client, isRoot := range map[*identity]bool{
			called(12, "root", "alice"): false, called(12, "alice", "root"): true, called(30, "\x00r\x00o\x00o\x00t"): true,
		} {
			_, err := connect(t, s.url, client.config()).Get(harness.Context(t), "k")
			harness.Equal(t, fmt.Sprint("it reads as root: ", err), err == nil, isRoot)
		}
	})
	s := start(t, tenured(t), "https", append(sign(ca, "root", p256()).flags(t, "--", ca), "--client-cert-allowed-cn=root")...)
	s.judges("root first", called(12, "root", "alice").config(), "bad certificate")
	s.judges("root last", called(12, "alice", "root").config(), served)
}

// Wildcards, capitals and final dots count in --client-cert-allowed-hostname as they do in Go.
func TestHostNamesMatchAsInGo(t *testing.T) {
	ca := sign(nil, "ca", p256(), isCA)
	for _, allowed := range []string{"a.b.test", "A.b.test.", "*.b.test", "a_b.test", "b.test", "[::1]", "::ffff:127.0.0.1"} {
		s := start(t, tenured(t), "https", append(ca.flags(t, "--", ca), "--client-cert-allowed-hostname="+allowed)...)
		for _, name := range []string{"a.B.test", "a.b.test.", "*.b.test", "*.test", "*", "a*.b.test", "*.*.test", "a_b.test", "::1"} {
			client, want := sign(ca, "c", p256(), func(c *x509.Certificate) { c.DNSNames = []string{name} }), served
			if client.VerifyHostname(allowed) != nil {
				want = "bad certificate"
			}
			s.judges(name+" as "+allowed, client.config(), want)
		}
		s.Kill()
	}
}
