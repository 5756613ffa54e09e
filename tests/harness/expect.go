package harness

import (
	"bytes"
	"context"
	"io"
	"iter"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Hang bounds a wait that should have ended long ago. It judges no performance.
const Hang = 3 * time.Minute

// Context ends with the test, and after Hang.
func Context(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Hang)
	t.Cleanup(cancel)
	return ctx
}

// Must ends the test if there is an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Equal reports a difference under the name of what was compared. The test goes on.
func Equal[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// Attempts yields at once, and then after each pause until the limit has passed. The pauses grow
// with the wait, because an attempt may start a process.
func Attempts(limit time.Duration) iter.Seq[int] {
	return func(yield func(int) bool) {
		for n, began := 0, time.Now(); ; n++ {
			attempted := time.Now()
			if !yield(n) || time.Since(began) >= limit {
				return
			}
			// Costly attempts on a busy machine would take the processors from what they wait for.
			rest := min(time.Since(attempted), time.Second)
			time.Sleep(rest + min(5*time.Millisecond+time.Since(began)/4, 250*time.Millisecond))
		}
	}
}

// Await repeats a check until it holds.
func Await(t testing.TB, what string, is func() bool) {
	t.Helper()
	for range Attempts(Hang) {
		if is() {
			return
		}
	}
	t.Fatalf("waited in vain for %s", what)
}

// Output returns the standard output of a command that must succeed.
func Output(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd, err, &stdout, &stderr)
	}
	return stdout.String()
}

// Page returns the status and the text at a URL without TLS, or 0 and the error.
func Page(url string) (int, string) {
	response, err := (&http.Client{Timeout: Hang}).Get(url)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err.Error()
	}
	return response.StatusCode, string(text)
}

// Sum adds all samples of one metric in a page of Prometheus' text format.
func Sum(metrics, name string) (sum float64) {
	for line := range strings.Lines(metrics) {
		if strings.HasPrefix(line, name+" ") || strings.HasPrefix(line, name+"{") {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			sum += value
		}
	}
	return sum
}

// Metrics returns those of a server without TLS, in Prometheus' text format.
func Metrics(t testing.TB, endpoint string) string {
	t.Helper()
	code, metrics := Page(endpoint + "/metrics")
	if code != http.StatusOK {
		t.Fatalf("code %d of /metrics: %s", code, metrics)
	}
	return metrics
}
