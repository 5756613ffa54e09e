package dropin

import (
	"crypto/elliptic"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

func TestStartsAsEtcdDoes(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		client, peer := "http://"+harness.FreeAddress(t), "http://"+harness.FreeAddress(t)
		s := prepare(t, program, "http", "--listen-client-urls", client+","+client, "--advertise-client-urls", client+","+client,
			"--listen-peer-urls", peer+","+peer, "--initial-advertise-peer-urls", peer+","+peer, "--initial-cluster=default="+peer)
		harness.Must(t, os.WriteFile(s.dir+"/.gitkeep", nil, 0o600))
		variables := []string{"ETCD_VERSION=3.5.21", "ETCD_HELP=me", "ETCD_PORT=tcp://etcd:2379", "OTHER=\xff", program}
		s.Server = harness.Prepare(t, "env", append(variables, s.args...)...)
		s.Start()
		member := must(connect(t, client, nil).MemberList(harness.Context(t))).Members[0]
		harness.Equal(t, "URLs", fmt.Sprint(member.ClientURLs, member.PeerURLs), fmt.Sprintf("[%s] [%s]", client, peer))
	})
}

// refusesToStart checks that tenured ends with one line that names the cause once.
func refusesToStart(t *testing.T, cause string, flags ...string) {
	t.Helper()
	said, code := run(t, tenured(t), prepare(t, "", "http", flags...).args...)
	if code != 1 || strings.Count(said, "\n") != 1 || strings.Count(said, cause) != 1 {
		t.Errorf("%v: want %q once, got status %d: %s", flags, cause, code, said)
	}
}

func TestOneLineNamesTheCause(t *testing.T) {
	own := sign(nil, "own", p256())
	for cause, key := range map[string][]byte{
		"the key is encrypted":             pemOf("ENCRYPTED PRIVATE KEY", []byte("x")),
		"openssl pkey":                     pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}}),
		"does not match":                   keyPEM(p256()),
		"the file has OPENSSH PRIVATE KEY": pemOf("OPENSSH PRIVATE KEY", []byte("x")),
		"the file has CERTIFICATE":         pemOf("CERTIFICATE", own.Raw),
		"want a key of RSA":                keyPEM(ecKey(elliptic.P224())),
		"cut short":                        keyPEM(own.key)[:100],
		"the file is empty":                nil,
	} {
		refusesToStart(t, cause, "--cert-file", own.certFile(t), "--key-file", file(t, key))
		refusesToStart(t, cause, "--peer-cert-file", own.certFile(t), "--peer-key-file", file(t, key))
	}
	refusesToStart(t, "revocation list", append(own.flags(t, "--", own), "--client-crl-file", own.certFile(t))...)
	refusesToStart(t, "another kind", "--auth-token=jwt,sign-method=RS256,priv-key="+own.keyFile(t))
	refusesToStart(t, "don't match", "--auth-token=jwt,sign-method=ES256,pub-key="+own.certFile(t)+",priv-key="+file(t, keyPEM(p256())))
	refusesToStart(t, `remove "file"`, "--data-dir", filepath.Dir(file(t, nil)))
	refusesToStart(t, "want a URL", "--advertise-client-urls=etcd.example:2379")
	twice := "http://" + harness.FreeAddress(t)
	refusesToStart(t, "two listeners", "--tenant-listen=a="+twice, "--tenant-listen=b="+twice)
}

func TestUnspecifiedAddressIsWarnedOf(t *testing.T) {
	s := startIssuing(t, "--advertise-client-urls=https://0.0.0.0:2379")
	harness.Equal(t, "the log warns", s.Says("set --advertise-client-urls"), true)
	has(t, s.ctl(0, "tenant", "credentials", "acme", "--out=acme"), "no other machine reaches")
}

func TestNoCleartextBesideTLS(t *testing.T) {
	own := sign(nil, "own", p256())
	s := &server{t: t, url: "https://" + harness.FreeAddress(t)}
	s.Server = harness.Prepare(t, tenured(t), append(own.flags(t, "--", own), "--data-dir", shortDir(t), "--tenant-listen=default="+s.url)...)
	s.Start()
	harness.Equal(t, "it serves port 2379", s.Says(`:2379"`), false)
	s.judges("its own listener", own.config(), served)
}

func TestWALDirectory(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		wal := t.TempDir() + "/wal"
		s := start(t, program, "http", "--wal-dir", wal)
		must(connect(t, s.url, nil).Put(harness.Context(t), "k", "a value"))
		// A running member renames its spare file, and grep fails at a file that has gone.
		s.Kill()
		output, code := run(t, "grep", "-r", "a value", wal)
		harness.Equal(t, "the log has the write: "+output, code, 0)
		s.Start()
		harness.Equal(t, "keys after a kill", must(connect(t, s.url, nil).Get(harness.Context(t), "k")).Count, 1)
		if s.Kill(); program == tenured(t) {
			refusesToStart(t, "the log of another data directory", "--wal-dir", wal)
			refusesToStart(t, "move it there", "--data-dir", s.dir, "--wal-dir", t.TempDir())
			harness.Must(t, os.RemoveAll(wal))
			refusesToStart(t, "is the disk of --wal-dir mounted", "--data-dir", s.dir, "--wal-dir", wal)
		}
		inside := shortDir(t)
		start(t, program, "http", "--data-dir", inside, "--wal-dir", inside+"/member/wal").Restart()
	})
}

func TestValuesOutOfRangeAreCorrected(t *testing.T) {
	onBoth(t, func(t *testing.T, program string) {
		s := start(t, program, "http", "--watch-progress-notify-interval=10ms", "--bcrypt-cost=3", "--grpc-keepalive-timeout=0")
		client := connect(t, s.url, nil)
		must(client.UserAdd(harness.Context(t), "root", "secret"))
		progress := <-client.Watch(harness.Context(t), "k", clientv3.WithProgressNotify())
		harness.Equal(t, "a notification", progress.IsProgressNotify(), true)
		for _, flag := range []string{"watch-progress-notify-interval", "bcrypt-cost", "grpc-keepalive-timeout"} {
			harness.Equal(t, "the log warns of "+flag, program != tenured(t) || s.Says(flag), true)
		}
	})
}

func TestAdvertisedURLWithoutPortIsWarnedOf(t *testing.T) {
	s := start(t, tenured(t), "http", "--advertise-client-urls=http://etcd.example")
	harness.Equal(t, "the log warns", s.Says(`host:port\": http://etcd.example`), true)
}
