package harness

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// testsRun is set in the environment of the process that runs the tests.
const testsRun = "TENURE_TESTS_RUN"

// Main runs the tests of a package in a process of their own, and repeats at the end what failed.
// Often only the end of a long output is kept, and the servers' lines stand behind those of the
// test.
func Main(m *testing.M) {
	if os.Getenv(testsRun) != "" {
		os.Exit(m.Run())
	}
	// The system kills the tests' process together with this thread.
	runtime.LockOSThread()
	tests := exec.Command(os.Args[0], os.Args[1:]...)
	tests.Env = append(os.Environ(), testsRun+"=1")
	tests.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	output, err := tests.StdoutPipe()
	tests.Stdin, tests.Stderr = os.Stdin, tests.Stdout
	if err = errors.Join(err, tests.Start()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	r := &report{said: map[string][]string{}}
	for lines := bufio.NewReader(output); ; {
		line, err := lines.ReadString('\n')
		_, _ = io.WriteString(os.Stdout, line)
		r.read(strings.TrimRight(line, "\n"))
		if err != nil {
			break
		}
	}
	err = tests.Wait()
	if err == nil {
		os.Exit(0)
	}
	r.write(os.Stdout)
	code := 2
	if ended := (*exec.ExitError)(nil); errors.As(err, &ended) && ended.ExitCode() > 0 {
		code = ended.ExitCode()
	}
	os.Exit(code)
}

// report collects the messages of failed tests from the output.
type report struct {
	// test is the test whose messages come next.
	test   string
	failed []string
	said   map[string][]string
	// panicked has the first lines of a panic.
	panicked []string
	// left is the number of further lines that may belong to the last message. They do if they are
	// indented by more than indent.
	left, indent int
}

const (
	// These limit what is repeated: reportLines of a message, reportMessages of a test, reportBytes
	// of a line.
	reportLines    = 16
	reportMessages = 12
	reportBytes    = 400
	panicLines     = 15
)

var (
	testNamed  = regexp.MustCompile(`^=== (?:RUN|PAUSE|CONT|NAME) +(\S*)`)
	testEnded  = regexp.MustCompile(`^ *--- (FAIL|PASS|SKIP): (\S+) \(`)
	testSaid   = regexp.MustCompile(`^( +)\w+\.go:\d+: `)
	beginPanic = regexp.MustCompile(`^(panic|fatal error): `)
)

func (r *report) read(line string) {
	said := testSaid.FindStringSubmatch(line)
	indented := len(line) - len(strings.TrimLeft(line, " "))
	switch named, ended := testNamed.FindStringSubmatch(line), testEnded.FindStringSubmatch(line); {
	case r.panicked != nil:
		if len(r.panicked) < panicLines {
			r.panicked = append(r.panicked, line)
		}
	case beginPanic.MatchString(line):
		r.panicked = []string{line}
	case named != nil:
		r.test, r.left = named[1], 0
	case ended != nil:
		r.test, r.left = ended[2], 0
		if ended[1] == "FAIL" {
			r.failed = append(r.failed, r.test)
		}
	case said != nil:
		r.indent, r.left = len(said[1]), reportLines-1
		r.say("    " + line[r.indent:])
	case r.left > 0 && indented > r.indent:
		r.left--
		r.say("    " + line[r.indent:])
	default:
		r.left = 0
	}
}

func (r *report) say(line string) {
	r.said[r.test] = append(r.said[r.test], cut(line, reportBytes))
}

func (r *report) write(to io.Writer) {
	fmt.Fprintln(to, "\nWhat failed:")
	// Inner tests come first, because their messages have the reason.
	slices.SortStableFunc(r.failed, func(a, b string) int { return strings.Count(b, "/") - strings.Count(a, "/") })
	r.failed = slices.Compact(r.failed)
	for _, test := range r.failed {
		lines := r.said[test]
		fmt.Fprintln(to, test)
		if more := len(lines) - reportMessages*reportLines; more > 0 {
			lines = append(lines[:reportMessages*reportLines:reportMessages*reportLines], fmt.Sprintf("    … and %d lines more", more))
		}
		for _, line := range lines {
			fmt.Fprintln(to, line)
		}
	}

	r.writeHeadings(to)
	for _, line := range r.panicked {
		fmt.Fprintln(to, line)
	}
}

// writeHeadings repeats the first line of each message. The servers' logs are messages too, and can
// push the reason out of the part of the output that is kept.
func (r *report) writeHeadings(to io.Writer) {
	for _, test := range slices.Backward(r.failed) {
		headings := slices.DeleteFunc(slices.Clone(r.said[test]), func(line string) bool { return !testSaid.MatchString(line) })
		fmt.Fprintln(to, "In short, "+test+":")
		for _, heading := range headings[:min(len(headings), reportMessages)] {
			fmt.Fprintln(to, heading)
		}
	}
}
