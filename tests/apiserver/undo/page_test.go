package undo

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// exampleMoment stands in the page's commands for the moment of the mistake.
const exampleMoment = "2026-12-30T11:07:55Z"

// recipe returns the commands under a heading of the page.
func recipe(t *testing.T, heading string) (commands []string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/operations/deleted-objects.md")
	harness.Must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range harness.ShellBlocks(section) {
		for line := range strings.Lines(strings.ReplaceAll(block, "\\\n", "")) {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	if len(commands) == 0 {
		t.Fatalf("the page has no commands under %q", heading)
	}
	return commands
}

// adapt puts the names of a seed in place of the page's. A log begins shortly before the mistake,
// because the day that the page asks for has the history of all seeds.
func (in *incident) adapt(commands []string) (adapted []string) {
	named := strings.Join(in.deleted, " ")
	if !strings.HasPrefix(named, "node/") {
		named += " --namespace " + in.app.Namespace
	}
	names := strings.NewReplacer("deployment/web configmap/settings --namespace shop", named,
		"shop", in.app.Namespace, "example.com", in.app.Group, "-24h", momentOf(in.began.Add(-5*time.Second)))
	for _, command := range commands {
		adapted = append(adapted, names.Replace(command))
	}
	return adapted
}

func momentOf(at time.Time) string { return at.UTC().Format(time.RFC3339) }

// follow gives the commands of a recipe. Their moment comes from the recipe's log. In a recipe
// without a log it is the second in which the mistake began.
func (in *incident) follow(commands []string) (said answer) {
	in.Helper()
	moment := momentOf(in.began)
	target := "--to " + moment
	for _, command := range commands {
		command = strings.NewReplacer("--to "+exampleMoment, target, exampleMoment, moment).Replace(command)
		code, output := in.give(command)
		isUndo := strings.Contains(command, "tenant undo")
		switch {
		case code != 0 && (code != 1 || !isUndo):
			in.Fatalf("%s has exited with %d:\n%s", command, code, output)
		case strings.Contains(command, "tenant log"):
			target = in.targetIn(output)
		case isUndo && !strings.Contains(command, "--dry-run"):
			said = answer{max(said.code, code), said.text + "$ " + command + "\n" + output}
		}
	}
	return said
}

// give runs a command. As the page says, it repeats an undo whose plan another writer has outdated.
func (in *incident) give(command string) (code int, output string) {
	in.Helper()
	in.readers <- struct{}{}
	defer func() { <-in.readers }()
	const mostRepetitions = 5
	for repeated := 0; ; repeated++ {
		cmd := in.Command(in.T, command)
		said, _ := cmd.CombinedOutput()
		if code = cmd.ProcessState.ExitCode(); code != 1 || repeated == mostRepetitions || !strings.Contains(string(said), "has changed after the plan") {
			return code, string(said)
		}
		in.Logf("%s is repeated after:\n%s", command, said)
		in.repetitions.Add(1)
	}
}

// targetIn returns the flag for the moment before the first line of a log that belongs to the
// mistake. As the page says, that is a revision if the line has no time yet.
func (in *incident) targetIn(log string) string {
	in.Helper()
	for line := range strings.Lines(log) {
		moment, _, _ := strings.Cut(line, " ")
		if at, err := time.Parse(time.RFC3339, moment); err == nil && !at.Before(in.began) {
			return "--to " + moment
		}
		var revision int
		if _, err := fmt.Sscanf(line, "- %d", &revision); err == nil {
			return fmt.Sprint("--to-revision ", revision-1)
		}
	}
	in.Errorf("the log has no line since the mistake began at %s:\n%s", momentOf(in.began), log)
	return "--to " + momentOf(in.began)
}
