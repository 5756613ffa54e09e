package fleet

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"tenure.dev/tests/harness"
)

// sidecars is the number of kube-apiservers in the profile "full". Kamaji gives each its own kine.
const sidecars = 2

// nobody runs PostgreSQL for root, because PostgreSQL refuses to run as root.
const nobody = 65534

// postgres is three instances, as in Kamaji's example: a primary, and two standbys that follow it
// asynchronously. All connections over TCP have TLS.
type postgres struct {
	programs, dir, primary string
}

// commandLine returns the command line of one of PostgreSQL's programs.
func (p *postgres) commandLine(program string, args ...string) []string {
	line := append([]string{filepath.Join(p.programs, program)}, args...)
	if os.Getuid() != 0 {
		return line
	}
	user := fmt.Sprint(nobody)
	return append([]string{"setpriv", "--reuid", user, "--regid", user, "--clear-groups", "--pdeathsig", "keep"}, line...)
}

func (p *postgres) command(program string, args ...string) *exec.Cmd {
	line := p.commandLine(program, args...)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Dir = p.dir
	return cmd
}

func databaseURL(address, name string) string { return "postgres://kine@" + address + "/" + name }

func (s *store) startPostgres() {
	programs := strings.TrimSpace(harness.Output(s.t, exec.Command("pg_config", "--bindir")))
	p := &postgres{programs: programs, dir: must(os.MkdirTemp("", "postgres")), primary: harness.FreeAddress(s.t)}
	s.postgres = p
	s.t.Cleanup(func() { _ = os.RemoveAll(p.dir) })
	for _, name := range []string{"server.crt", "server.key"} {
		harness.Must(s.t, os.WriteFile(filepath.Join(p.dir, name), []byte(read(s.file("cell/m/"+name))), 0o600))
	}
	if os.Getuid() == 0 {
		harness.Output(s.t, exec.Command("chown", "-R", fmt.Sprint(nobody), p.dir))
	}
	harness.Output(s.t, p.command("initdb", "-D", "primary", "-U", "kine", "--auth", "trust", "--encoding", "UTF8", "--locale", "C"))
	s.startInstance("primary", p.primary)
	for standby := range s.size - 1 {
		name := fmt.Sprint("standby", standby)
		harness.Output(s.t, p.command("pg_basebackup", "-D", name, "-d", databaseURL(p.primary, "postgres"),
			"--write-recovery-conf", "--checkpoint", "fast", "--create-slot", "--slot", name))
		s.startInstance(name, harness.FreeAddress(s.t))
	}
	harness.Await(s.t, "the standbys", func() bool {
		return s.sql("select count(*) from pg_stat_replication where state = 'streaming'") == fmt.Sprint(s.size-1)
	})
}

func (s *store) startInstance(name, address string) {
	p := s.postgres
	host, port, _ := net.SplitHostPort(address)
	line := p.commandLine("postgres", "-D", filepath.Join(p.dir, name), "-h", host, "-p", port, "-k", "", "--max_connections=1000",
		"--ssl=on", "--ssl_cert_file=../server.crt", "--ssl_key_file=../server.key")
	instance := harness.Prepare(s.t, line[0], line[1:]...)
	instance.DataDir = filepath.Join(p.dir, name)
	instance.Launch()
	// A killed instance would leave its shared memory behind.
	s.t.Cleanup(func() {
		_ = syscall.Kill(instance.Pid(), syscall.SIGQUIT)
		instance.Terminate()
	})
	harness.Await(s.t, name, func() bool { return p.command("pg_isready", "-d", databaseURL(address, "postgres")).Run() == nil })
	s.members = append(s.members, instance)
}

func (s *store) sql(statement string) string {
	psql := s.postgres.command("psql", "-XAt", "-d", databaseURL(s.postgres.primary, "postgres"), "-c", statement)
	return strings.TrimSpace(harness.Output(s.t, psql))
}

// startKines gives a control plane a database, and each of its kube-apiservers a kine on a socket
// file, with the flags that Kamaji sets.
func (s *store) startKines(name string) placement {
	if s.postgres == nil {
		s.startPostgres()
	}
	s.sql("create database " + name)
	at := placement{Prefix: "/registry"}
	for number := range sidecars {
		socket := filepath.Join(s.postgres.dir, fmt.Sprintf("%s-%d.sock", name, number))
		// Kamaji's kines have a network each, so their ports for metrics do not collide.
		kine := harness.Prepare(s.t, harness.Tool(s.t, "kine"), "--listen-address", "unix://"+socket,
			"--endpoint", databaseURL(s.postgres.primary, name), "--ca-file", s.file("cell/ca.crt"), "--metrics-bind-address", "0")
		kine.Launch()
		harness.Await(s.t, "kine", func() bool { _, err := os.Stat(socket); return err == nil })
		s.members, at.Sidecars = append(s.members, kine), append(at.Sidecars, "unix://"+socket)
	}
	return at
}
