package fleet

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// loadVariable makes this program replay control planes. It has their loadSettings.
const loadVariable = "TENURE_FLEET_LOAD"

// connectionsOfProcess keeps a process well below 20,000 open files.
const connectionsOfProcess = 10_500

type loadSettings struct {
	Profile    string
	Placements []placement
	// First is the number of the first control plane.
	First int
	// Speed is how many times faster than recorded the requests come.
	Speed time.Duration
	// Starting is how many control planes of a process start at the same time.
	Starting int
	// IsAged says that they begin with the history of two cycles.
	IsAged bool
	// IsOnDemand says that they replay nothing by themselves, and one cycle at each replayCycle.
	IsOnDemand bool
}

// window is what control planes have seen since they were last asked.
type window struct {
	// Lists are among the Reads too.
	Writes, Reads, Lists []time.Duration
	Failed               int
	FirstError           string
	RebuiltCaches        int64
}

func (w *window) add(more window) {
	w.Writes, w.Reads = append(w.Writes, more.Writes...), append(w.Reads, more.Reads...)
	w.Lists = append(w.Lists, more.Lists...)
	w.RebuiltCaches += more.RebuiltCaches
	w.Failed, w.FirstError = w.Failed+more.Failed, cmp.Or(w.FirstError, more.FirstError)
}

func (w window) mustHaveNoFailure(t *testing.T) {
	t.Helper()
	if w.Failed > 0 {
		t.Errorf("%d requests failed, first: %s", w.Failed, w.FirstError)
	}
}

// slowerP99 returns the p99 of the writes or that of the reads, whichever is longer.
func (w window) slowerP99() float64 { return max(quantile(w.Writes, 0.99), quantile(w.Reads, 0.99)) }

// quantile returns milliseconds.
func quantile(all []time.Duration, part float64) float64 {
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[int(float64(len(all)-1)*part)].Seconds() * 1e3
}

type tally struct {
	sync.Mutex
	window
}

func (t *tally) add(shape string, due time.Time, err error) {
	t.Lock()
	defer t.Unlock()
	switch {
	case err != nil:
		t.window.add(window{Failed: 1, FirstError: fmt.Sprint(shape, ": ", err)})
	case isWrite(shape):
		t.Writes = append(t.Writes, time.Since(due))
	case shape == "list" || shape == "keys":
		t.Lists = append(t.Lists, time.Since(due))
		fallthrough
	case shape == "get" || shape == "count":
		t.Reads = append(t.Reads, time.Since(due))
	}
}

// take returns the window so far, and begins a new one.
func (t *tally) take() (taken window) {
	t.Lock()
	defer t.Unlock()
	taken, t.window = t.window, window{}
	return taken
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// agingMax control planes of a process write their history at once. Tenants share one pace for
// large transactions, so with hundreds at once some of those would wait until their timeout.
const agingMax = 20

// serveLoad is the process of control planes. It answers each line of its input with a window.
func serveLoad(encoded string) {
	var s loadSettings
	check(json.Unmarshal([]byte(encoded), &s))
	p, planes, seen := readProfile(s.Profile), make([]*plane, len(s.Placements)), &tally{}
	var all sync.WaitGroup
	few := make(chan bool, s.Starting)
	for i, at := range s.Placements {
		all.Go(func() { few <- true; planes[i] = startPlane(p, at); <-few })
	}
	all.Wait()
	aging := make(chan bool, agingMax)
	for i, pl := range planes {
		if s.IsAged {
			all.Go(func() { aging <- true; pl.age(offset(s.First + i)); <-aging })
		}
	}
	all.Wait()
	for i, pl := range planes {
		if !s.IsOnDemand {
			go pl.replay(offset(s.First+i), s.Speed, seen)
		}
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		for _, pl := range planes {
			switch lines.Text() {
			case "settle":
				all.Go(pl.settle)
			case "cycle":
				all.Go(func() { pl.replayCycle(s.Speed, seen) })
			}
		}
		all.Wait()
		taken := seen.take()
		taken.RebuiltCaches = rebuiltCaches.Swap(0)
		check(json.NewEncoder(os.Stdout).Encode(taken))
	}
}

// load is running control planes, or the neighbours of a quiet tenant.
type load struct {
	t         *testing.T
	processes []loadProcess
}

type loadProcess struct {
	*exec.Cmd
	questions io.Writer
	answers   *json.Decoder
}

// startLoad returns when all control planes have their objects and their watches.
func startLoad(t *testing.T, s loadSettings) *load {
	l := &load{t: t}
	t.Cleanup(l.end)
	connections := readProfile(s.Profile).Connections * max(len(s.Placements[0].Endpoints), 1)
	for part := range slices.Chunk(s.Placements, connectionsOfProcess/connections) {
		s.Placements = part
		l.addProcess(loadVariable, s)
		s.First += len(part)
	}
	l.take()
	return l
}

// addProcess runs this program again, with its settings in a variable.
func (l *load) addProcess(variable string, settings any) {
	cmd := exec.Command(must(os.Executable()))
	cmd.Env, cmd.Stderr = append(os.Environ(), variable+"="+string(must(json.Marshal(settings)))), os.Stderr
	l.processes = append(l.processes, loadProcess{cmd, must(cmd.StdinPipe()), json.NewDecoder(must(cmd.StdoutPipe()))})
	harness.Must(l.t, cmd.Start())
}

func (l *load) take() window { return l.ask("take") }

// settle is take once all control planes work, and no event is missing.
func (l *load) settle() window { return l.ask("settle") }

// replayCycle is take once each request of a recording has had its answer.
func (l *load) replayCycle() window { return l.ask("cycle") }

func (l *load) ask(question string) (all window) {
	l.t.Helper()
	for _, process := range l.processes {
		_, _ = fmt.Fprintln(process.questions, question)
	}
	for _, process := range l.processes {
		var seen window
		if err := process.answers.Decode(&seen); err != nil {
			l.t.Fatalf("the control planes have ended: %v", err)
		}
		all.add(seen)
	}
	return all
}

// signal stops or continues the control planes. They then make up for the requests that were due.
func (l *load) signal(signal syscall.Signal) {
	for _, process := range l.processes {
		harness.Must(l.t, process.Process.Signal(signal))
	}
}

func (l *load) end() {
	for _, process := range l.processes {
		if process.Process != nil {
			_ = process.Process.Kill()
			_ = process.Wait()
		}
	}
	l.processes = nil
}
