package fleet

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tenure.dev/tests/harness"
)

const (
	quietValueBytes = 2000
	// bulkValueBytes is the size of the values that fill a cell, and of those of steady neighbours.
	bulkValueBytes = 100_000
)

// trial measures rows on one cell.
type trial struct {
	*zonedCell
	// length is that of the quiet tenant's writes in a row. All other times are parts of it.
	length time.Duration
	// stateMB is the size of the cell in the rows of a recovery, and filledMB what it has so far.
	stateMB, filledMB int
	quiet             placement
	// began has the roles at the start of the row, and failed counts the row's failed requests.
	began  roles
	failed int
}

// measure returns the figures of a row, and what went wrong meanwhile.
func (tr *trial) measure(row cloudRow) (figures []float64, harm string) {
	tr.began, tr.failed = tr.roles(), 0
	figures = row.measure(tr)

	var harms []string
	if tr.failed > 0 {
		harms = append(harms, fmt.Sprint(tr.failed, " failed"))
	}
	if tr.roles().term != tr.began.term {
		harms = append(harms, "the leader changed")
	}
	return figures, strings.Join(harms, ", ")
}

func (tr *trial) noteFailures(seen window) {
	if seen.Failed > 0 {
		tr.t.Log("the first failure: ", seen.FirstError)
		tr.failed += seen.Failed
	}
}

// quietP99 lets the quiet tenant write during some work. Its last requests are awaited.
func (tr *trial) quietP99(work func()) float64 {
	at := tr.only(tr.quiet, tr.began.leader, tr.began.follower)
	quiet := writer{At: at, ValueBytes: quietValueBytes, Keys: 100, OpenMax: 10_000, PerSecond: 40}
	client := quiet.connect()
	defer client.Close()

	var seen tally
	var writing sync.WaitGroup
	ctx, stop := context.WithCancel(tr.t.Context())
	writing.Go(func() { quiet.write(ctx, client, &seen) })
	work()
	stop()
	writing.Wait()

	tr.noteFailures(seen.window)
	return quantile(seen.Writes, 0.99)
}

// medians measures writes and then reads, each at the leader and then at a follower.
func (tr *trial) medians() (figures []float64) {
	key := tr.quiet.Prefix + "/median"
	for _, request := range []clientv3.Op{clientv3.OpPut(key, randomValue(quietValueBytes)), clientv3.OpGet(key)} {
		for _, member := range []int{tr.began.leader, tr.began.follower} {
			client, ctx := tr.connect(tr.only(tr.quiet, member)), harness.Context(tr.t)
			var seen tally
			for began := time.Now(); time.Since(began) < tr.length/8; {
				sent := time.Now()
				_, err := client.Do(ctx, request)
				// Writes and reads are not mixed here, so one list serves both.
				seen.add("update", sent, err)
			}
			tr.noteFailures(seen.window)
			figures = append(figures, quantile(seen.Writes, 0.5))
		}
	}
	return figures
}

func (tr *trial) alone() []float64 {
	return []float64{tr.quietP99(func() { time.Sleep(tr.length) })}
}

// rateOf returns the MB/s that neighbours get acknowledged from now on.
func (tr *trial) rateOf(neighbours *load, valueBytes int, length time.Duration) float64 {
	neighbours.take()
	began := time.Now()
	time.Sleep(length)
	seen := neighbours.take()
	if seen.Failed > 0 {
		tr.t.Logf("%d requests of the neighbours failed, first: %s", seen.Failed, seen.FirstError)
	}
	return float64(len(seen.Writes)*valueBytes) / 1e6 / time.Since(began).Seconds()
}

// beside returns the quiet tenant's p99, and the neighbours' rate meanwhile. They go on afterwards.
func (tr *trial) beside(neighbours *load, valueBytes int) []float64 {
	var rate float64
	p99 := tr.quietP99(func() {
		neighbours.begin()
		rate = tr.rateOf(neighbours, valueBytes, tr.length)
	})
	return []float64{p99, rate}
}

func besideFlood(valueBytes, clients int) func(*trial) []float64 {
	return func(tr *trial) []float64 {
		flood := startNeighbours(tr.t, writer{At: tr.newTenant(), ValueBytes: valueBytes, Keys: 200e6 / valueBytes, OpenMax: clients})
		defer flood.end()
		figures := tr.beside(flood, valueBytes)

		// Tenure paces a flood for 2 s after the last quiet write.
		time.Sleep(2200 * time.Millisecond)
		return append(figures, tr.rateOf(flood, valueBytes, tr.length/3))
	}
}

func (tr *trial) burst() []float64 {
	const values = 15
	burst := startNeighbours(tr.t, writer{At: tr.newTenant(), ValueBytes: 1e6, Keys: values, OpenMax: values, Count: values})
	defer burst.end()
	return []float64{tr.quietP99(func() {
		time.Sleep(tr.length / 6)
		burst.begin()
		tr.noteFailures(burst.settle())
		time.Sleep(tr.length / 4)
	})}
}

func (tr *trial) fifteen() []float64 {
	var writers []writer
	for range 15 {
		writers = append(writers, writer{At: tr.newTenant(), ValueBytes: bulkValueBytes, Keys: 100, OpenMax: 12, PerSecond: 4.0 * mib / bulkValueBytes})
	}
	neighbours := startNeighbours(tr.t, writers...)
	defer neighbours.end()
	return tr.beside(neighbours, bulkValueBytes)
}

// trafficDuring returns the bytes a second between the members.
func (tr *trial) trafficDuring(length time.Duration) float64 {
	before, began := tr.bytesBetweenMembers(), time.Now()
	time.Sleep(length)
	return (tr.bytesBetweenMembers() - before) / time.Since(began).Seconds()
}

func gigabytesADay(bytesPerSecond float64) float64 { return bytesPerSecond * 24 * 3600 / 1e9 }

func (tr *trial) idleTraffic() []float64 {
	// A shorter time would miss what members ask each other only every few seconds.
	return []float64{gigabytesADay(tr.trafficDuring(tr.length))}
}

// planeTraffic replays one whole recording in the length of a row. So the cell has the requests of
// many control planes, and the figure does not depend on a sample of them.
func planeTraffic(profile string) func(*trial) []float64 {
	return func(tr *trial) []float64 {
		idle := tr.trafficDuring(tr.length / 12)
		at := []placement{tr.newTenant()}
		plane := startLoad(tr.t, loadSettings{Profile: profile, Placements: at, Speed: max(cycle/tr.length, 1), Starting: 1, IsOnDemand: true})
		defer plane.end()

		before, began := tr.bytesBetweenMembers(), time.Now()
		tr.noteFailures(plane.replayCycle())
		ofPlane := tr.bytesBetweenMembers() - before - idle*time.Since(began).Seconds()
		return []float64{gigabytesADay(ofPlane / cycle.Seconds())}
	}
}

// fillTo writes new keys until the cell has so many MB of them.
func (tr *trial) fillTo(megabytes int) {
	values := (megabytes - tr.filledMB) * 1e6 / bulkValueBytes
	if values <= 0 {
		return
	}
	at := tr.only(tr.newTenant(), tr.began.leader)
	var seen tally
	writer{At: at, ValueBytes: bulkValueBytes, Keys: values, OpenMax: 16, Count: values}.write(tr.t.Context(), tr.connect(at), &seen)
	if seen.Failed > 0 {
		tr.t.Fatalf("%d writes that fill the cell have failed, first: %s", seen.Failed, seen.FirstError)
	}
	tr.filledMB = megabytes
}

// mark writes a new key, which a member has only after all earlier writes.
func (tr *trial) mark() (key string) {
	key = fmt.Sprintf("%s/mark/%d", tr.quiet.Prefix, time.Now().UnixNano())
	_, err := tr.connect(tr.only(tr.quiet, tr.began.leader)).Put(harness.Context(tr.t), key, "")
	harness.Must(tr.t, err)
	return key
}

// bringBack starts the third member, and returns what it needs to have all earlier writes.
func (tr *trial) bringBack() (took time.Duration, receivedBytes float64) {
	member, key := tr.began.third, tr.mark()
	tr.emptyPageCache()
	tr.quietP99(func() {
		before, began := tr.zones[member].ReceivedBytes(tr.t), time.Now()
		tr.members[member].Launch()
		tr.awaitKey(tr.quiet, member, key)
		took, receivedBytes = time.Since(began), tr.zones[member].ReceivedBytes(tr.t)-before
	})
	return took, receivedBytes
}

func (tr *trial) catchUp() []float64 {
	tr.fillTo(tr.stateMB * 85 / 100)
	tr.awaitKey(tr.quiet, tr.began.third, tr.mark())
	tr.members[tr.began.third].Kill()
	tr.fillTo(tr.stateMB)
	// The leader gets the time to drop the log that it does not want to keep.
	time.Sleep(tr.length / 3)

	took, receivedBytes := tr.bringBack()
	return []float64{receivedBytes / mib, took.Seconds()}
}

func (tr *trial) replace() []float64 {
	tr.fillTo(tr.stateMB)
	tr.renew(tr.began.third, tr.began.leader)
	took, _ := tr.bringBack()
	return []float64{took.Seconds()}
}
