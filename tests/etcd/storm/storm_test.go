package storm

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tenure.dev/tests/harness"
)

// storm is one run.
type storm struct {
	settings
	t *testing.T
	// ctx ends at the first violation, so that the data stays as it was then.
	ctx   context.Context
	abort context.CancelFunc
	// background has the goroutines that run until ctx ends.
	background sync.WaitGroup
	// root has the cells, the bucket, the credentials, and a directory for each run.
	root  string
	diary *diary
	site  site
	ctl   tenurectl

	store     *harness.S3
	storeSlot sync.Mutex
	cells     []*cell
	tenants   tenants
	mirror    *mirror
	// plane is nil in the small form.
	plane *plane

	copies   copies
	timeline timeline
	reach    reach
	// names counts the tenants that jobs have named.
	names atomic.Int64
	// expected gets the violations in place of the test, while a plant awaits one.
	expected atomic.Pointer[chan string]
}

// startStorm returns when the cells are old, and all that runs beside them has started.
func startStorm(t *testing.T, settings settings) *storm {
	s := &storm{settings: settings, t: t}
	s.ctx, s.abort = context.WithCancel(context.Background())
	s.openRoot()
	isNew := s.openSite()
	s.diary = openDiary(t, s.path("runs", fmt.Sprint(s.site.Runs)))
	s.diary.note("start", "%+v", settings)

	s.startCells()
	t.Cleanup(s.stopBackground)
	s.background.Go(s.supervise)
	if isNew {
		s.age()
	} else {
		s.resumeTenants()
	}

	s.reach.begin(s)
	s.mirror = startMirror(s, s.tenants.named(mirroredTenant))
	if s.isFull {
		s.plane = startPlane(s, s.tenants.named(planeTenant))
	}
	s.background.Go(s.churn)
	for _, m := range s.members() {
		s.background.Go(func() { s.timeline.watchBackup(s.ctx, m) })
	}
	return s
}

func (s *storm) openRoot() {
	var err error
	if s.dir == "" {
		s.root, err = os.MkdirTemp("", "tenure-storm-")
	} else {
		s.root, err = filepath.Abs(s.dir)
	}
	harness.Must(s.t, err)
	harness.Must(s.t, os.MkdirAll(s.root, 0o700))

	s.t.Cleanup(func() {
		if s.t.Failed() {
			s.t.Logf("seed %d has failed: %s has its diary, logs and data", s.seed, s.root)
		} else if s.dir == "" {
			harness.Must(s.t, os.RemoveAll(s.root))
		}
	})
}

func (s *storm) run() {
	defer func() { s.t.Log(s.diary.summary()) }()
	lanes := s.newLanes()
	began := time.Now()
	for round := uint64(1); round == 1 || time.Since(began) < s.length; round++ {
		s.round(round, lanes)
		s.t.Logf("round %d has passed after %v", round, time.Since(began).Round(time.Second))
	}

	unreached := s.reach.judge(s)
	s.endClients()
	s.killAll()
	if s.site.HasBackup {
		s.must("restore from the bucket", s.restoreFromBucket())
	}
	s.must("reach", unreached)
	s.saveSite()
}

func (s *storm) round(number uint64, lanes []*lane) {
	s.diary.note("round", "%d", number)
	s.startLoads(number)
	if number == 1 {
		s.must("check", s.awaitGreen(s.patience()))
	}

	s.stormySpell(number, lanes)
	s.calmSpell(lanes)
}

// stormySpell returns when all faults and all attempts of jobs have ended.
func (s *storm) stormySpell(round uint64, lanes []*lane) {
	plan := s.drawPlan(round)
	s.timeline.endCalm()

	// An attempt may outlast the faults by a while. After that it is interrupted.
	grace := byForm(s.settings, 5*time.Second, 20*time.Second)
	spell, endSpell := context.WithTimeout(s.ctx, plan.length)
	defer endSpell()
	attempts, interrupt := context.WithTimeout(s.ctx, plan.length+grace)
	defer interrupt()

	var working sync.WaitGroup
	for _, l := range lanes {
		working.Go(func() { l.work(spell, attempts) })
	}
	s.strike(spell, plan)
	s.diary.note("calm", "")
	working.Wait()
	s.must("the stormy spell", nil)
}

func (s *storm) calmSpell(lanes []*lane) {
	for _, l := range lanes {
		s.must("a job", l.giveAgain())
	}
	s.must("check", s.awaitGreen(s.patience()))
	s.must("clients", s.awaitClients(s.patience()))

	s.must("histories", s.endLoads())
	s.must("mirror", s.mirror.judge(s.patience()))
	if s.plane != nil {
		s.must("informer", s.plane.judge(s.patience()))
	}
	s.must("copies", s.judgeCopies())
	s.must("bounds", s.awaitBounds(statedBounds, s.patience()))
	s.reach.look(s)
}

// must ends the run if an oracle has found something, now or earlier. Only the test's own goroutine
// may call it.
func (s *storm) must(oracle string, err error) {
	s.t.Helper()
	if err != nil {
		s.violate(oracle, err)
	}
	if s.t.Failed() {
		s.t.FailNow()
	}
}

// violate fails the run from any goroutine.
func (s *storm) violate(oracle string, err error) {
	s.t.Helper()
	if expected := s.expected.Load(); expected != nil {
		*expected <- fmt.Sprintf("%s: %v", oracle, err)
		return
	}

	// Whatever follows the first violation may come from the run's own end.
	s.diary.note("VIOLATION", "%s: %v", oracle, err)
	if s.ctx.Err() == nil {
		s.t.Errorf("%s: %v", oracle, err)
	}
	s.abort()
}

func (s *storm) stopBackground() {
	s.abort()
	s.background.Wait()
}

// patience ends a wait that hangs. It grows with the cells, because some work copies a whole cell.
func (s *storm) patience() time.Duration {
	return harness.Hang * time.Duration(1+s.site.StoredBytes/(1024*mib))
}

// random returns numbers that follow from the seed and the purpose alone.
func (s *storm) random(purpose string) *rand.Rand {
	var stream uint64
	for _, letter := range purpose {
		stream = stream*31 + uint64(letter)
	}
	return rand.New(rand.NewPCG(s.seed, stream))
}

func (s *storm) path(names ...string) string { return filepath.Join(s.root, filepath.Join(names...)) }

// newName returns a name that no tenant of these cells has had.
func (s *storm) newName(kind string) string {
	return fmt.Sprintf("%s-%d-%d", kind, s.site.Runs, s.names.Add(1))
}

// until repeats a check until it passes. Otherwise it returns the check's last error.
func until(ctx context.Context, patience time.Duration, check func(context.Context) error) error {
	var err error
	for range harness.Attempts(patience) {
		if err = check(ctx); err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

// within limits the time of one call.
func within(limit time.Duration, call func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return call(ctx)
	}
}

func draw[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

// drawBelow returns a duration from zero up to the limit.
func drawBelow(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit))).Round(time.Millisecond)
}
