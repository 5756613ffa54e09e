package apiserver

import (
	"crypto/rand"
	"encoding/base64"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// TestCustomersOwnKey has a kube-apiserver with the configuration of docs/start/kamaji.md.
func TestCustomersOwnKey(t *testing.T) {
	harness.FullOnly(t, "TestRecipes has encrypted Secrets")
	o := &operator{dir: t.TempDir()}
	page, err := os.ReadFile("../../docs/start/kamaji.md")
	harness.Must(t, err)
	config := string(regexp.MustCompile("(?s)```yaml encryption\n(.*?)```").FindSubmatch(page)[1])
	key := base64.StdEncoding.EncodeToString([]byte(rand.Text() + "filler"))
	harness.Must(t, os.WriteFile(filepath.Join(o.dir, "encryption.yaml"), []byte(regexp.MustCompile(`OUTPUT[-\w]*`).ReplaceAllString(config, key)), 0o600))

	first := firstCell(t, "cell")
	o.run(t, first)
	o.run(t, strings.NewReplacer(
		"127.0.0.1", "127.0.0.2", "--out cell", "--out second", "cell/", "second/", "cell add first", "cell add second",
		"m1=", "n1=", "m2=", "n2=", "m3=", "n3=", "members", "others",
	).Replace(first))
	o.run(t, strings.NewReplacer(
		"tenant create acme", "tenant create acme --cell first",
		"kube-apiserver ", "kube-apiserver --encryption-provider-config=encryption.yaml ",
	).Replace(firstCell(t, "tenant")))

	// Neither text compresses, so a file that has one has it as it is. The plain one proves that.
	secret, plain := rand.Text(), rand.Text()
	run := func(script string) string {
		t.Helper()
		return o.run(t, `kubectl="kubectl --server=https://127.0.0.1:6443 --certificate-authority=acme/serving/apiserver.crt --token=secret"
			`+strings.NewReplacer("SECRET", secret, "PLAIN", plain).Replace(script))
	}
	const read = `timeout 120 sh -c "until $kubectl get configmap own -o jsonpath={.data.text}; do sleep 1; done"`
	run(`$kubectl create configmap own --from-literal=text=SECRET
		etcdctl --endpoints https://127.0.0.11:2379 --cacert acme/ca.crt --cert acme/client.crt --key acme/client.key put /plain PLAIN
		date -u -d +1second +%Y-%m-%dT%H:%M:%SZ > moment
		tenurectl tenant snapshot acme --out live.db
		timeout 120 sh -c 'until tenurectl tenant snapshot acme --at $(cat moment) --out of-backup.db; do sleep 1; done'`)
	harness.Equal(t, "files with the object's text", run(`grep -rl SECRET . --exclude='out*' --exclude='problems*' || true`), "")
	found := run(`grep -rl PLAIN m1.tenure live.db of-backup.db`)
	for _, place := range []string{"m1.tenure", "live.db", "of-backup.db"} {
		harness.Equal(t, "the plain text is found in "+place, strings.Contains(found, place), true)
	}

	run(`$kubectl delete configmap own; tenurectl tenant undo acme -n default configmap/own --to $(cat moment) --yes`)
	harness.Equal(t, "after an undo", run(read), secret)
	shown := run(`tenurectl tenant show acme -n default configmap/own 2>&1 || true`)
	harness.Equal(t, "show says why it has no text: "+shown, strings.Contains(shown, "encrypted"), true)

	run(`$kubectl delete configmap own; tenurectl tenant restore acme --at $(cat moment)`)
	harness.Equal(t, "after a restore", run(read), secret)
	run(`tenurectl tenant move acme --to-cell second`)
	harness.Equal(t, "after a move", run(read), secret)
}
