package fleet

import (
	"crypto/rand"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tenure.dev/tests/harness"
)

const (
	mirroredKeys       = 2_000
	mirroredValueBytes = 8_000
	// mirrorPeriod is the time between compactions, and between comparisons.
	mirrorPeriod = 15 * time.Second
	// probeKey has the time at which it was sent.
	probeKey = "probe"
)

// TestMirror measures how fast a mirror catches up with updates of random values, and then its lag
// behind steady ones. The lag lasts from the sending of a put to the tenant until a watch of the
// etcd has it. TENURE_FLEET_SECONDS is the length.
//
// The clients, the tenant's member, the mirror and the etcd share the machine. So the steady rate
// is 1,000 a second only from four cores on.
func TestMirror(t *testing.T) {
	length := time.Duration(harness.Number(t, "TENURE_FLEET_SECONDS", sized(2, 50))) * time.Second
	rate := sized(50, min(1_000, 250*runtime.NumCPU()))
	s := newStore(t, tenants, 1)
	s.lacksBackup = true
	at := s.place(0, 1)[0]
	tenant := s.client(tenantName(0), s.endpoints...)

	url := "http://" + harness.FreeAddress(t)
	args := []string{
		"tenant", "mirror", tenantName(0), "--to", url,
		"--from", strings.Join(at.Endpoints, ","), "--from-cacert", at.CA, "--from-cert", at.Cert, "--from-key", at.Key,
	}
	etcd := harness.StartPrintedEtcd(t, s.ctl(slices.Concat(args, []string{"--seed", s.file("seed.db")})...), url)
	mirror := harness.PrepareMirror(t, append(args, "--compare-every", sized("1s", mirrorPeriod.String()))...)
	caughtUp := catchUp(t, tenant, mirror)
	if measures && caughtUp < 1_000 {
		t.Errorf("the mirror writes only %.0f updates a second", caughtUp)
	}

	copied := must(clientv3.New(clientv3.Config{Endpoints: []string{url}, Logger: zap.NewNop()}))
	defer copied.Close()
	probes := copied.Watch(t.Context(), probeKey, clientv3.WithRev(mirror.Metric("revision")+1))
	var lags []time.Duration
	var work sync.WaitGroup
	work.Go(func() { lags = lagsOf(probes) })

	began := time.Now()
	mirrorBefore, etcdBefore := processTime(mirror.Server), processTime(etcd)
	updates := updateSteadily(t, tenant, rate, length)
	reached := float64(updates) / time.Since(began).Seconds()
	last := must(tenant.Delete(harness.Context(t), probeKey)).Header.Revision
	harness.Await(t, "the last update", func() bool { return mirror.Metric("revision") >= last || mirror.Metric("stopped") == 1 })
	if mirror.Metric("stopped") == 1 {
		t.Fatal("the mirror has fallen behind a compaction")
	}
	work.Wait()

	cores := func(server *harness.Server, before time.Duration) float64 {
		return (processTime(server) - before).Seconds() / time.Since(began).Seconds()
	}
	mirrorCores, etcdCores := cores(mirror.Server, mirrorBefore), cores(etcd, etcdBefore)
	mirror.Agrees(last)
	peakMiB := field(read(fmt.Sprintf("/proc/%d/status", mirror.Pid())), "VmHWM:", 1) / 1024

	if measures && reached < 0.98*float64(rate) {
		t.Errorf("the tenant took only %.0f updates a second", reached)
	}
	if measures && quantile(lags, 0.5) > 1_000 {
		t.Error("the mirror has not kept up")
	}
	text := fmt.Sprintf("The mirror catches up at %.0f updates a second of 8 KB. "+
		"At a steady %.0f, the lag's median is %.0f ms and its p99 %.0f ms. "+
		"The mirror then takes %.2f cores and %.0f MiB, and the etcd %.2f cores.\n",
		caughtUp, reached, quantile(lags, 0.5), quantile(lags, 0.99), mirrorCores, peakMiB, etcdCores)
	publish(t, true, "docs/start/way-back.md", "mirror", text+origin())
}

// catchUp starts the mirror behind many updates, and returns how many it writes in a second.
func catchUp(t *testing.T, tenant *clientv3.Client, mirror *harness.Mirror) float64 {
	updates := updateSteadily(t, tenant, sized(50, 2_000), sized(time.Second, 5*time.Second))
	last := must(tenant.Delete(harness.Context(t), probeKey)).Header.Revision

	began := time.Now()
	mirror.Launch()
	harness.Await(t, "the mirror has caught up", func() bool { return mirror.Metric("revision") >= last })
	return float64(updates) / time.Since(began).Seconds()
}

// updateSteadily returns the number of its updates. It also writes the probe, and compacts as a
// kube-apiserver does.
func updateSteadily(t *testing.T, tenant *clientv3.Client, rate int, length time.Duration) (updates int) {
	const writers = 200
	keys := make(chan string)
	var writing sync.WaitGroup
	for range writers {
		writing.Go(func() {
			value := make([]byte, mirroredValueBytes)
			for key := range keys {
				must(rand.Read(value))
				must(tenant.Put(t.Context(), key, string(value)))
			}
		})
	}

	probe := func() int64 {
		return must(tenant.Put(t.Context(), probeKey, time.Now().Format(time.RFC3339Nano))).Header.Revision
	}
	// Callers wait for the probe's deletion, so a probe must exist however late the loop below runs.
	probe()

	began := time.Now()
	writing.Go(func() {
		noted, notedAt := int64(0), began
		for tick := time.Tick(50 * time.Millisecond); time.Since(began) < length; <-tick {
			revision := probe()
			if time.Since(notedAt) < mirrorPeriod {
				continue
			}
			if measures && noted > 0 {
				must(tenant.Compact(t.Context(), noted))
			}
			noted, notedAt = revision, time.Now()
		}
	})

	for ; time.Since(began) < length; updates++ {
		time.Sleep(time.Until(began.Add(time.Duration(updates) * time.Second / time.Duration(rate))))
		keys <- fmt.Sprint("key/", updates%mirroredKeys)
	}
	close(keys)
	writing.Wait()
	return updates
}

// lagsOf returns the age of each probe at its arrival, once the probe is deleted.
func lagsOf(probes clientv3.WatchChan) (lags []time.Duration) {
	for response := range probes {
		check(response.Err())
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypeDelete {
				return lags
			}
			lags = append(lags, time.Since(must(time.Parse(time.RFC3339Nano, string(event.Kv.Value)))))
		}
	}
	return lags
}
