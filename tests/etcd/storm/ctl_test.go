package storm

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// tenurectl is the shell of an administrator.
type tenurectl struct {
	program string
	// config is the file of the known cells.
	config string
	// store has the variables that lead to the object store.
	store []string
	// spool is the directory for temporary files.
	spool string
}

// run returns the standard output. The error has all that the command has said.
func (c tenurectl) run(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, c.program, args...)
	cmd.Env = append([]string{"TENURECTL_CONFIG=" + c.config, "TENURECTL_WATCH=0", "TMPDIR=" + c.spool}, c.store...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr

	if err := cmd.Run(); err != nil {
		said := strings.TrimSpace(stdout.String() + stderr.String())
		return stdout.String(), fmt.Errorf("tenurectl %s: %w: %s", strings.Join(args, " "), err, said)
	}
	return stdout.String(), nil
}

// step returns a command as a step of a job.
func (c tenurectl) step(args ...string) step {
	return func(ctx context.Context) error {
		_, err := c.run(ctx, args...)
		return err
	}
}

// decode reads what a command prints as JSON.
func (c tenurectl) decode(ctx context.Context, into any, args ...string) error {
	printed, err := c.run(ctx, append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(printed), into)
}

// says tells whether an error has this text.
func says(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }
