package harness

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
)

// tailWriter keeps the last lines of a process's output for the report of a failure. It keeps lines
// of raft apart, because a member without a leader writes many, which would displace all others.
type tailWriter struct {
	mu    sync.Mutex
	count int
	other []numbered
	raft  []numbered
	ready bool
}

type numbered struct {
	number int
	text   string
}

// These limit what a failed test shows: lines of each kind, and bytes of a line.
const (
	tailLines     = 40
	raftTailLines = 20
	tailLineBytes = 500
)

// ofRaft has the marks of log lines about raft, of tenured and of etcd.
var ofRaft = []string{`"caller":"raft:`, `"logger":"raft"`}

// copy reads lines until the process closes its output. It closes ready at the ready line or at the
// end. It gives each line to also.
func (w *tailWriter) copy(output io.ReadCloser, ready chan<- struct{}, also func(line string)) {
	defer output.Close()
	w.mu.Lock()
	w.ready = false
	w.mu.Unlock()
	var once sync.Once
	lines := bufio.NewReader(output)
	for {
		line, err := lines.ReadString('\n')
		if line != "" {
			also(strings.TrimRight(line, "\n"))
		}
		w.mu.Lock()
		if line != "" {
			w.keep(strings.TrimRight(line, "\n"))
		}
		if strings.Contains(line, readyLine) {
			w.ready = true
			once.Do(func() { close(ready) })
		}
		w.mu.Unlock()
		if err != nil {
			once.Do(func() { close(ready) })
			return
		}
	}
}

func (w *tailWriter) sawReady() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ready
}

// keep adds a line. The caller holds the lock.
func (w *tailWriter) keep(line string) {
	w.count++
	lines, most := &w.other, tailLines
	if slices.ContainsFunc(ofRaft, func(mark string) bool { return strings.Contains(line, mark) }) {
		lines, most = &w.raft, raftTailLines
	}
	*lines = append(*lines, numbered{w.count, cut(line, tailLineBytes)})
	*lines = (*lines)[max(0, len(*lines)-most):]
}

// cut shortens a line that is too long.
func cut(line string, bytes int) string {
	if len(line) <= bytes {
		return line
	}
	return fmt.Sprintf("%s… (%d bytes)", strings.ToValidUTF8(line[:bytes], ""), len(line))
}

// tail returns the kept lines in their order.
func (w *tailWriter) tail() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := slices.Concat(w.other, w.raft)
	slices.SortFunc(all, func(a, b numbered) int { return a.number - b.number })
	var texts []string
	for _, line := range all {
		texts = append(texts, line.text)
	}
	return strings.Join(texts, "\n")
}

// says tells whether one of the last lines contains this text.
func (w *tailWriter) says(text string) bool { return strings.Contains(w.tail(), text) }
