package fleet

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"tenure.dev/tests/harness"
)

var growthRows = []string{"create", "label", "credentials", "delete", "list", "`check`", "a change of leader", "`snapshot --all`", "`cell restore`"}

// expense is what some work has cost. The CPU is that of three members and of tenurectl. Calls go
// to the admin API, requests go there or to the S3 server, and the bytes are those of both.
type expense struct{ cpuMicros, calls, requests, bytes float64 }

func (e expense) per(count int) expense {
	n := float64(count)
	return expense{e.cpuMicros / n, e.calls / n, e.requests / n, e.bytes / n}
}

// TestGrowth measures what the work around the tenants costs for each of them, in cells of several
// sizes. TENURE_FLEET_TENANTS has other sizes, as in 100,300. No figure may more than double.
//
// Each tenant has two keys and a certificate, and no client. All work is done by tenurectl, and a
// change counts until the backup has it. The CPU of an idle cell is subtracted. Short work counts
// with the least of three attempts, because the cell's own periodic work may fall into one.
func TestGrowth(t *testing.T) {
	sizes := strings.Split(cmp.Or(os.Getenv("TENURE_FLEET_TENANTS"), sized("8", "100,1000,10000")), ",")
	var all []map[string]expense
	for _, size := range sizes {
		t.Run(size, func(t *testing.T) { all = append(all, measureGrowth(t, must(strconv.Atoi(size)))) })
	}
	if len(all) < len(sizes) {
		return
	}

	table := "| for each tenant | of | " + strings.Join(sizes, " | ") + " |\n|---|---|" + strings.Repeat("---:|", len(sizes)) + "\n"
	for _, row := range growthRows {
		add := func(unit, format string, figure func(expense) float64) {
			table += fmt.Sprintf("| %s | %s |", row, unit)
			for at, of := range all {
				table += fmt.Sprintf(" "+format+" |", figure(of[row]))
				if first := figure(all[0][row]); measures && figure(of[row]) > 2*first {
					t.Errorf("%s: %s more than double from %s to %s tenants", row, unit, sizes[0], sizes[at])
				}
			}
			table += "\n"
		}
		add("CPU, µs", "%.0f", func(e expense) float64 { return e.cpuMicros })
		add("requests", "%.3f", func(e expense) float64 { return e.requests })
		add("bytes", "%.0f", func(e expense) float64 { return e.bytes })
	}
	fmt.Printf("\n%s%s\n", table, origin())
}

// growingCell is a metered cell with many tenants.
type growingCell struct {
	*store
	tenants int
	// idleCores is the CPU that its members use without any work.
	idleCores float64
}

func measureGrowth(t *testing.T, size int) map[string]expense {
	c := &growingCell{store: newStore(t, tenants, 3), tenants: 1}
	c.meter, c.flags = &meter{}, []string{"--backup-interval", "1s"}
	c.startCluster()
	client := c.client("default", c.endpoints...)
	write := func() { must(client.Put(harness.Context(t), "round", "")) }
	c.populate(1)
	c.awaitCopies()
	callsOfSmallest := c.passingCheck().calls

	c.populate(size - c.tenants)
	c.awaitCopies()
	quiet := sized(100*time.Millisecond, 10*time.Second)
	if measures {
		c.idleCores = c.least(func() { time.Sleep(quiet) }).cpuMicros / float64(quiet.Microseconds())
	}

	of := map[string]expense{}
	of["list"] = c.least(func() { c.ctl("tenant", "list") }).per(c.tenants)
	checked := c.passingCheck()
	// tenurectl may ask a further member while the first one is slow.
	if checked.calls > callsOfSmallest+float64(c.size) {
		t.Errorf("check makes %.0f calls, and %.0f in a cell of two tenants", checked.calls, callsOfSmallest)
	}
	of["`check`"] = checked.per(c.tenants)

	of["a change of leader"] = c.least(func() {
		leader, ids := c.leader(client)
		must(c.client("default", c.endpoints[leader]).MoveLeader(harness.Context(t), ids[(leader+1)%len(ids)]))
		c.meter.awaitRound(t, write)
		time.Sleep(quiet / 5)
	}).per(c.tenants)

	changes, label := sized(1, 10), 0
	changed := func(change func()) expense {
		return c.least(func() {
			for range changes {
				change()
			}
			// A round that had begun may lack the last change.
			c.meter.awaitRound(t, write)
			c.meter.awaitRound(t, write)
		}).per(changes)
	}
	of["label"] = changed(func() { label++; c.ctl("tenant", "labels", tenantName(1), fmt.Sprint("number=", label)) })
	of["create"] = changed(func() { c.ctl("tenant", "create", tenantName(c.tenants)); c.tenants++ })

	of["credentials"] = changed(func() { c.ctl("tenant", "credentials", tenantName(1), "--out", "credentials", "--force") })
	c.awaitCopies()
	of["delete"] = changed(func() { c.tenants--; c.ctl("tenant", "delete", tenantName(c.tenants), "--yes") })

	c.awaitCopies()
	c.loseMembers()
	place := []string{"--backup", harness.S3Place, "--backup-key-file", "backup.key"}
	of["`snapshot --all`"] = c.spend(func() {
		c.ctl(append([]string{"tenant", "snapshot", "--all", "--out", "snapshots"}, place...)...)
	}).per(c.tenants)
	harness.Equal(t, "snapshots", len(must(os.ReadDir(c.file("snapshots")))), c.tenants)

	c.startCluster()
	of["`cell restore`"] = c.spend(func() { c.ctl(append([]string{"cell", "restore"}, place...)...) }).per(c.tenants)
	harness.Equal(t, "restored tenants", strings.Count(c.ctl("tenant", "list"), "\n")-1, c.tenants)
	return of
}

func (c *growingCell) loseMembers() {
	for _, member := range c.members {
		member.Kill()
	}
	c.members, c.idleCores = nil, 0
	harness.Must(c.t, os.Remove(c.file("cells.json")))
}

func (c *growingCell) cpu() time.Duration {
	var ended syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_CHILDREN, &ended))
	cpu := time.Duration(ended.Utime.Nano() + ended.Stime.Nano())
	for _, member := range c.members {
		cpu += processTime(member)
	}
	return cpu
}

func (c *growingCell) spend(work func()) expense {
	calls, requests, bytes := c.meter.calls(), c.meter.storeRequests.Load(), c.meter.bytes.Load()
	began, cpu := time.Now(), c.cpu()
	work()

	var e expense
	e.cpuMicros = float64((c.cpu() - cpu).Microseconds()) - c.idleCores*float64(time.Since(began).Microseconds())
	e.calls = float64(c.meter.calls() - calls)
	e.requests = e.calls + float64(c.meter.storeRequests.Load()-requests)
	e.bytes = float64(c.meter.bytes.Load() - bytes)
	return e
}

func (c *growingCell) least(work func()) expense {
	e := c.spend(work)
	for range sized(0, 2) {
		next := c.spend(work)
		e = expense{min(e.cpuMicros, next.cpuMicros), min(e.calls, next.calls), min(e.requests, next.requests), min(e.bytes, next.bytes)}
	}
	return e
}

// passingCheck returns the expense of a `check` that finds nothing.
func (c *growingCell) passingCheck() expense {
	return c.least(func() { harness.Output(c.t, c.command("check")) })
}

// populate adds tenants through the admin API, because tenurectl would take an hour for them.
func (c *growingCell) populate(count int) {
	admin := placement{CA: c.file("cell/ca.crt"), Cert: c.file("cell/admin.crt"), Key: c.file("cell/admin.key")}
	connection := must(grpc.NewClient(strings.TrimPrefix(c.admins[0], "https://"),
		grpc.WithTransportCredentials(credentials.NewTLS(admin.credentials()))))
	defer connection.Close()
	call := func(method string, fields ...[]byte) []byte {
		var request, response emptypb.Empty
		request.ProtoReflect().SetUnknown(slices.Concat(fields...))
		check(connection.Invoke(c.t.Context(), "/tenure.admin.v1.Admin/"+method, &request, &response))
		return response.ProtoReflect().GetUnknown()
	}

	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	signingRequest := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))
	add := func(tenant string) {
		name := bytesField(1, []byte(tenant))
		id := fieldOf(valueOf(fieldOf(call("CreateTenant", name), 1)), 2)
		call("IssueCredentials", name, bytesField(2, signingRequest))
		call("WriteKeys", name, id, newKeyField("/registry/configmaps/default/a"), newKeyField("/registry/configmaps/default/b"))
	}

	var adding sync.WaitGroup
	var next atomic.Int64
	for range 32 {
		adding.Go(func() {
			for number := int(next.Add(1)); number <= count; number = int(next.Add(1)) {
				add(tenantName(c.tenants + number - 1))
			}
		})
	}
	adding.Wait()
	c.tenants += count
}

// newKeyField returns a write of WriteKeysRequest, whose guard is that its key does not exist.
func newKeyField(key string) []byte {
	name := bytesField(1, []byte(key))
	return bytesField(3, slices.Concat(name, bytesField(2, []byte(value("configmaps", key, 100))), bytesField(3, name)))
}

func bytesField(number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
}

// fieldOf returns a field of a message, with its tag.
func fieldOf(message []byte, wanted protowire.Number) []byte {
	for {
		number, _, length := protowire.ConsumeField(message)
		check(protowire.ParseError(length))
		if number == wanted {
			return message[:length]
		}
		message = message[length:]
	}
}

func valueOf(field []byte) []byte {
	_, _, tagLength := protowire.ConsumeTag(field)
	value, _ := protowire.ConsumeBytes(field[tagLength:])
	return value
}
