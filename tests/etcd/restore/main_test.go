// Package restore has expectations of tenurectl tenant restore: a tenant must be what the etcd was
// that its file comes from. Everything is a real process: the etcd, its tools, the cell, and
// tenurectl, some of which are killed.
package restore

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"tenure.dev/tests/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// operator runs tenurectl on the members of one cell, through their admin sockets.
type operator struct {
	t       testing.TB
	dir     string
	sockets []string
	// variables are further ones for tenurectl.
	variables []string
}

func newOperator(t testing.TB, members ...*harness.Server) *operator {
	o := &operator{t: t, dir: t.TempDir()}
	for _, member := range members {
		o.sockets = append(o.sockets, filepath.Join(member.DataDir, "admin.sock"))
	}
	return o
}

// command returns a tenurectl that knows no other cell. It does not outlive the tests.
func (o *operator) command(args ...string) *exec.Cmd {
	cmd := exec.Command(harness.Built(o.t, "tenurectl"), args...)
	cmd.Dir = o.dir
	cmd.Env = []string{"TENURECTL_CONFIG=" + filepath.Join(o.dir, "cells.json"), "TENURECTL_ENDPOINT=unix:" + strings.Join(o.sockets, ",unix:")}
	cmd.Env = append(cmd.Env, o.variables...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// run returns the standard output of a command that must succeed.
func (o *operator) run(args ...string) string {
	o.t.Helper()
	return harness.Output(o.t, o.command(args...))
}

// refused returns the message of a command that must end with exit status 1 and one line.
func (o *operator) refused(args ...string) string {
	o.t.Helper()
	said := o.fails(args...)
	if strings.Count(said, "\n") != 1 {
		o.t.Errorf("tenurectl %s: want one line, got\n%s", strings.Join(args, " "), said)
	}
	return said
}

// fails returns both outputs of a command that must end with exit status 1.
func (o *operator) fails(args ...string) string {
	o.t.Helper()
	said, err := o.command(args...).CombinedOutput()
	ended := (*exec.ExitError)(nil)
	if !errors.As(err, &ended) || ended.ExitCode() != 1 {
		o.t.Errorf("tenurectl %s: want exit status 1, got %v\n%s", strings.Join(args, " "), err, said)
	}
	return string(said)
}

// arriving returns how many bytes each restore has written that has not ended, by the tenant's
// name. The first member that responds counts, because others may be down or catching up.
func (o *operator) arriving() map[string]uint64 {
	o.t.Helper()
	type response struct {
		restores map[string]uint64
		err      error
	}
	responses := make(chan response, len(o.sockets))
	for _, socket := range o.sockets {
		go func() {
			restores, err := listRestores(socket)
			responses <- response{restores, err}
		}()
	}
	var err error
	for range o.sockets {
		first := <-responses
		if first.err == nil {
			return first.restores
		}
		err = first.err
	}
	o.t.Fatalf("list restores: %v", err)
	return nil
}

// command is a tenurectl that runs.
type command struct {
	*operator
	cmd   *exec.Cmd
	ended chan error
}

func (o *operator) start(args ...string) *command {
	o.t.Helper()
	c := &command{operator: o, cmd: o.command(args...), ended: make(chan error, 1)}
	harness.Must(o.t, c.cmd.Start())
	go func() { c.ended <- c.cmd.Wait() }()
	o.t.Cleanup(func() { _ = c.cmd.Process.Kill() })
	return c
}

func (c *command) kill() {
	_ = c.cmd.Process.Kill()
	<-c.ended
}

// listRestores reads the fields of the response by their numbers. So the tests need no code that is
// generated from the admin API.
func listRestores(socket string) (map[string]uint64, error) {
	connection, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	defer connection.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	response := &emptypb.Empty{}
	if err := connection.Invoke(ctx, "/tenure.admin.v1.Admin/ListRestores", &emptypb.Empty{}, response); err != nil {
		return nil, err
	}
	const restore, name, storedBytes = 1, 1, 5
	restores := map[string]uint64{}
	for _, fields := range fieldsOf(response.ProtoReflect().GetUnknown())[restore] {
		of := fieldsOf(fields.([]byte))
		restores[string(of[name][0].([]byte))] = 0
		for _, bytes := range of[storedBytes] {
			restores[string(of[name][0].([]byte))] = bytes.(uint64)
		}
	}
	return restores, nil
}

// fieldsOf returns the values of a message by field number, as bytes or as numbers.
func fieldsOf(message []byte) map[protowire.Number][]any {
	fields := map[protowire.Number][]any{}
	for len(message) > 0 {
		number, kind, length := protowire.ConsumeTag(message)
		message = message[length:]
		var value any
		if kind == protowire.BytesType {
			value, length = protowire.ConsumeBytes(message)
		} else {
			value, length = protowire.ConsumeVarint(message)
		}
		fields[number] = append(fields[number], value)
		message = message[length:]
	}
	return fields
}

// cell is one member or three that know their clients by certificates. So clients reach a tenant
// that did not exist when the processes were started.
type cell struct {
	*operator
	// Server is the first member.
	*harness.Server
	members []process
	// url has the URLs of all members, with commas between them.
	url string
}

// process is a member that can be killed and started again.
type process interface {
	Kill()
	Start()
}

func startCell(t testing.TB, flags ...string) *cell {
	t.Helper()
	url := "https://" + harness.FreeAddress(t)
	flags = append([]string{"--listen-client-urls", url, "--advertise-client-urls", url}, flags...)
	server := harness.StartTenured(t, nil, append(harness.CellFlags(t), flags...)...)
	return &cell{operator: newOperator(t, server), Server: server, members: []process{server}, url: url}
}

func startCellOfThree(t testing.TB, flags ...string) *cell {
	t.Helper()
	cluster := harness.StartCluster(t, harness.Tenured, 3, nil, append(harness.CellFlags(t), flags...)...)
	var servers []*harness.Server
	var members []process
	for _, member := range cluster.Members {
		servers, members = append(servers, member.Server), append(members, member)
	}
	return &cell{operator: newOperator(t, servers...), Server: servers[0], members: members, url: strings.Join(cluster.Endpoints("default"), ",")}
}

// account is who uses an etcd or a tenant, and where.
type account struct {
	url string
	// tls has the files of a tenant's credentials. It is empty for an etcd.
	tls            transport.TLSInfo
	user, password string
}

// account returns new credentials for a tenant.
func (c *cell) account(tenant string) account {
	c.t.Helper()
	files, err := os.MkdirTemp(c.dir, tenant)
	harness.Must(c.t, err)
	c.run("tenant", "credentials", tenant, "--out", files)
	return account{url: c.url, tls: transport.TLSInfo{
		TrustedCAFile: filepath.Join(files, "ca.crt"),
		CertFile:      filepath.Join(files, "client.crt"),
		KeyFile:       filepath.Join(files, "client.key"),
	}}
}

func (a account) as(user, password string) account {
	a.user, a.password = user, password
	return a
}

func (a account) client(t testing.TB) *clientv3.Client {
	t.Helper()
	var config *tls.Config
	if !a.tls.Empty() {
		var err error
		config, err = a.tls.ClientConfig()
		harness.Must(t, err)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(a.url, ","), TLS: config, Username: a.user, Password: a.password, Logger: zap.NewNop(),
	})
	harness.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// snapshot returns a file of etcdctl snapshot save.
func (a account) snapshot(t testing.TB) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "snapshot.db")
	args := []string{"snapshot", "save", file, "--endpoints", a.url}
	if !a.tls.Empty() {
		args = append(args, "--cacert", a.tls.TrustedCAFile, "--cert", a.tls.CertFile, "--key", a.tls.KeyFile)
	}
	if a.user != "" {
		args = append(args, "--user", a.user+":"+a.password)
	}
	cmd := exec.Command(harness.Tool(t, "etcdctl"), args...)
	cmd.Env = []string{}
	harness.Output(t, cmd)
	return file
}
