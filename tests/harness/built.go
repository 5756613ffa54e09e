package harness

import (
	"os"
	"path/filepath"
	"testing"
)

// Built returns the path of a program of this workspace. All of them stand beside tenured.
func Built(t testing.TB, name string) string {
	t.Helper()
	return existing(t, filepath.Join(filepath.Dir(tenuredPath(t)), name))
}

// Example returns the path of an example of this workspace. No package ships those, so it is
// cargo's even if TENURED names a shipped server.
func Example(t testing.TB, name string) string {
	t.Helper()
	if target := os.Getenv("CARGO_TARGET_DIR"); target != "" {
		return existing(t, filepath.Join(target, "debug", "examples", name))
	}
	return Built(t, filepath.Join("examples", name))
}

// Released returns the path of a program of the last release, in the directory TENURE_RELEASED.
func Released(t testing.TB, name string) string {
	t.Helper()
	dir := os.Getenv("TENURE_RELEASED")
	if dir == "" {
		t.Fatal("TENURE_RELEASED is not set: run make test-release")
	}
	return existing(t, filepath.Join(dir, name))
}
