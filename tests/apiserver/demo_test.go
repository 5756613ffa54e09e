package apiserver

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"tenure.dev/tests/harness"
)

// TestDemo runs `make demo` to its end, tries the commands that it suggests, and presses Ctrl-C.
func TestDemo(t *testing.T) {
	t.Parallel()
	temporary, home := t.TempDir(), t.TempDir()
	// The demo must neither use nor change the cells and clusters of its user.
	environment := append(os.Environ(), "TMPDIR="+temporary, "HOME="+home, "XDG_CONFIG_HOME=",
		"KUBECONFIG="+filepath.Join(home, "kubeconfig"), "TENURECTL_ENDPOINT=unix:"+filepath.Join(home, "admin.sock"))

	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	// A test in the background of a script ignores SIGINT, and the demo would inherit that.
	demo := exec.CommandContext(ctx, "env", "--default-signal=INT",
		"make", "-s", "-C", "../..", "-o", "cell-programs", "-o", "kubernetes", "demo",
		"TENURED="+harness.Built(t, "tenured"), "TENURE_TOOLS="+harness.Tool(t, "."))
	demo.Env = append(environment, "MAKEFLAGS=", "GOGC=300", fmt.Sprintf("DEMO_NET=127.7.%d", os.Getpid()%256))
	// A terminal sends Ctrl-C to the whole process group. Make passes a SIGTERM on.
	demo.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	demo.Cancel = func() error { return syscall.Kill(-demo.Process.Pid, syscall.SIGKILL) }
	output, err := demo.StdoutPipe()
	harness.Must(t, err)
	demo.Stderr = demo.Stdout
	harness.Must(t, demo.Start())
	said := ""
	for lines := bufio.NewScanner(output); !strings.Contains(said, "\nCtrl-C"); said += lines.Text() + "\n" {
		if !lines.Scan() {
			t.Fatalf("the demo has ended with %v:\n%s", demo.Wait(), said[max(0, len(said)-1000):])
		}
	}

	for what, pattern := range map[string]string{
		"that globex lacks acme's namespace": `globex get namespaces\nNAME.*\n((default|kube-).*\n)+\n`,
		"the writes after the kill":          `kill -9 .*\n.* acme create .*\n50\n.* globex create .*\n50\n`,
		"the killed member":                  `cell status\n(.*\n){1,3}m\d .* down`,
		"the deletion":                       `deleted +- +namespaces +shop`,
		"the restored objects":               `\ndeployment.apps/web\nservice/web\nsecret/database\n`,
		"both tenants in top":                `top --once\n((.*\n)*demo +(acme|globex) .*\n){2}(.*\n)*\$ tenurectl check`,
	} {
		if !regexp.MustCompile(pattern).MatchString(said) {
			t.Errorf("the demo does not show %s:\n%s", what, said)
		}
	}
	invitation := regexp.MustCompile(`(?s)another terminal:\n(.*)\n# The report is file://(\S+)`).FindStringSubmatch(said)
	if invitation == nil {
		t.Fatalf("the demo suggests no commands:\n%s", said)
	}
	terminal := exec.CommandContext(ctx, "bash", "-ec", invitation[1])
	terminal.Env = environment
	harness.Output(t, terminal)
	if report, err := os.ReadFile(invitation[2]); !strings.Contains(string(report), "namespace shop") {
		t.Errorf("the report does not show the deletion: %v", err)
	}

	harness.Must(t, syscall.Kill(-demo.Process.Pid, syscall.SIGINT))
	_ = demo.Wait()
	if ctx.Err() != nil || syscall.Kill(-demo.Process.Pid, 0) != syscall.ESRCH {
		t.Error("Ctrl-C has not ended all processes")
	}
	for _, pattern := range []string{temporary + "/*", home + "/.config/tenure", home + "/*kube*"} {
		if left, err := filepath.Glob(pattern); err != nil || len(left) > 0 {
			t.Errorf("the demo has left %v: %v", left, err)
		}
	}
}
