// Package pages runs the commands of docs/operations as a reader does: one block after the other,
// in one shell, on a cell of three real members.
//
// steps.sh has a function for each page, which runs its blocks and does what the prose between them
// says. machines.sh stands in for systemd and Kubernetes. Addresses of 10.0.0.0/16 become loopback
// addresses, and the system's directories become those of the machine that the reader is on.
package pages

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"tenure.dev/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

var block = regexp.MustCompile("(?ms)^ *```sh[ a-z]*\n(.*?)^ *```$")

// local has what a reader puts in the place of the examples.
var local = [][2]string{
	{`\b10\.0\.`, `$$NET.`},
	{`tenure-(\d)\.tenure-members\.default\.svc`, `$$NET.2.1$1`},
	{`/(var/lib|etc|usr/local|backup)\b`, `$$MACHINE/$1`},
	{`-o tenure -g tenure `, ``},
	{`-R tenure:`, `-R $$UID`},
	{`\b2026-\d\d-\d\dT[\d:]{8}Z`, `$$MOMENT`},
	{`\b4711\b`, `2`},
	{`s3://acme-backups`, `file://$$HOME`},
}

// onKubernetes are the pages whose commands need Kubernetes, beside those of the operator.
var onKubernetes = []string{"deleted-objects", "offboarding", "saved-secrets"}

func TestPages(t *testing.T) {
	pages, _ := filepath.Glob("../../../docs/operations/*.md")
	here, _ := os.Getwd()
	for number, page := range append(pages, "../../../docs/operations.md") {
		text, err := os.ReadFile(page)
		harness.Must(t, err)
		blocks, name := block.FindAllStringSubmatch(string(text), -1), strings.TrimSuffix(filepath.Base(page), ".md")
		// Those pages need Kubernetes, so the tests in tests/apiserver run them.
		if len(blocks) == 0 || strings.HasPrefix(name, "operator-") || slices.Contains(onKubernetes, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			args := []string{here + "/steps.sh", name}
			for _, found := range blocks {
				for _, pair := range local {
					found[1] = regexp.MustCompile(pair[0]).ReplaceAllString(found[1], pair[1])
				}
				args = append(args, found[1])
			}
			log, err := os.Create(dir + "/shell.log")
			harness.Must(t, err)
			shell := exec.CommandContext(harness.Context(t), "bash", args...)
			shell.Dir, shell.Stdout, shell.Stderr, shell.SysProcAttr = dir, log, log, &syscall.SysProcAttr{Setpgid: true}
			shell.Env = append(harness.Tuning(),
				"PATH="+harness.Built(t, ".")+":"+harness.Tool(t, ".")+":"+os.Getenv("PATH"),
				"HOME="+dir, fmt.Sprint("NET=127.", 100+number),
			)
			harness.Must(t, shell.Start())
			err = shell.Wait()
			_ = syscall.Kill(-shell.Process.Pid, syscall.SIGKILL)
			harness.Await(t, "the end of all members", func() bool { return os.RemoveAll(dir+"/machines") == nil })
			if said, _ := os.ReadFile(log.Name()); err != nil {
				t.Errorf("%v:\n%s", err, said[max(0, len(said)-2000):])
			}
		})
	}
}
