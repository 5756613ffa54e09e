package harness

import (
	"context"
	"iter"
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
		for n, began := 0, time.Now(); yield(n) && time.Since(began) < limit; n++ {
			time.Sleep(min(5*time.Millisecond+time.Since(began)/4, 250*time.Millisecond))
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
