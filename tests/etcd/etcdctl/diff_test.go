package etcdctl

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pmezard/go-difflib/difflib"
)

const (
	// contextLines is the number of lines shown around a difference.
	contextLines = 3
	// lineBytes limits what is shown of one line.
	lineBytes = 2000
)

// difference shows lines that are only in a with "-", those only in b with "+", and some lines
// around them. It is empty if there is no difference.
func difference(a, b string) string {
	if a == b {
		return ""
	}
	var shown strings.Builder
	show := func(mark string, lines []string) {
		for _, line := range lines {
			if len(line) > lineBytes {
				line = fmt.Sprintf("%s… (%d bytes)", line[:lineBytes], len(line))
			}
			fmt.Fprintf(&shown, "  %s%s\n", mark, line)
		}
	}
	ofA, ofB := strings.Split(a, "\n"), strings.Split(b, "\n")
	for _, hunk := range difflib.NewMatcher(ofA, ofB).GetGroupedOpCodes(contextLines) {
		if hunk[0].I1 > 0 {
			shown.WriteString("  …\n")
		}
		for _, part := range hunk {
			if part.Tag == 'e' {
				show(" ", ofA[part.I1:part.I2])
			} else {
				show("-", ofA[part.I1:part.I2])
				show("+", ofB[part.J1:part.J2])
			}
		}
	}
	return shown.String()
}

func TestDifference(t *testing.T) {
	if got := difference("same\n", "same\n"); got != "" {
		t.Errorf("of equal texts: %q", got)
	}
	got := difference("1\n2\n3\n4\n5\nold\n6\n7", "1\n2\n3\n4\n5\nnew\n6\n7\nmore")
	want := "  …\n   3\n   4\n   5\n  -old\n  +new\n   6\n   7\n  +more\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
