package storm

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// diary records what a run has done, and counts it. Its times are like those in the members' logs.
type diary struct {
	t   *testing.T
	dir string

	mu     sync.Mutex
	file   *os.File
	counts map[string]int
}

func openDiary(t *testing.T, dir string) *diary {
	harness.Must(t, os.MkdirAll(dir, 0o700))
	d := &diary{t: t, dir: dir, counts: map[string]int{}}
	d.file = d.create("diary")

	// A machine of CI keeps only the output.
	t.Cleanup(func() {
		if text, err := os.ReadFile(d.file.Name()); err == nil && t.Failed() {
			lines := slices.Collect(strings.Lines(string(text)))
			t.Logf("last lines of the diary:\n%s", strings.Join(lines[max(0, len(lines)-60):], ""))
		}
	})
	return d
}

// create returns a new file beside the diary, which is open until the end of the test.
func (d *diary) create(name string) *os.File {
	file, err := os.Create(filepath.Join(d.dir, name))
	harness.Must(d.t, err)
	d.t.Cleanup(func() { _ = file.Close() })
	return file
}

// keepLog copies the output of a process into a file beside the diary.
func (d *diary) keepLog(name string, server *harness.Server) {
	file := d.create(name + ".log")
	server.OnLine = func(_ int, line string) { fmt.Fprintln(file, line) }
}

func (d *diary) note(event, format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Fprintf(d.file, "%s %s: %s\n", time.Now().UTC().Format("15:04:05.000"), event, fmt.Sprintf(format, args...))
}

// count adds to a figure of the summary. A figure's name begins with its group and a colon.
func (d *diary) count(figure string, number int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.counts[figure] += number
}

// summary returns a line for each group of figures, and notes it too.
func (d *diary) summary() string {
	d.mu.Lock()
	counts := maps.Clone(d.counts)
	d.mu.Unlock()

	parts, totals := map[string][]string{}, map[string]int{}
	for _, figure := range slices.Sorted(maps.Keys(counts)) {
		group, name, _ := strings.Cut(figure, ": ")
		parts[group] = append(parts[group], fmt.Sprint(name, " ", counts[figure]))
		totals[group] += counts[figure]
	}

	var text strings.Builder
	for _, group := range slices.Sorted(maps.Keys(parts)) {
		fmt.Fprintf(&text, "\n%s: %d (%s)", group, totals[group], strings.Join(parts[group], ", "))
	}
	d.note("summary", "%s", &text)
	return text.String()
}
