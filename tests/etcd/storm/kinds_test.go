package storm

// This file has the kinds of faults.

import (
	"fmt"
	"sync"
	"time"
)

// clockShiftMax is less than the skew that S3 accepts, and longer than the leases live.
const clockShiftMax = time.Minute

func newFault(target string, slot *sync.Mutex, begin, end func()) *fault {
	return &fault{target: target, slots: []*sync.Mutex{slot}, begin: func() func() {
		begin()
		return end
	}}
}

func killMember(a aim) *fault { return newFault(a.m.Name, &a.m.process, a.m.kill, a.m.launch) }

func killCell(a aim) *fault {
	f := &fault{target: a.cell.name}
	for _, m := range a.cell.members {
		f.slots = append(f.slots, &m.process)
	}
	f.begin = func() func() {
		for _, m := range a.cell.members {
			m.kill()
		}
		return func() {
			for _, m := range a.cell.members {
				m.launch()
			}
		}
	}
	return f
}

// terminateMember kills a member that has not stopped by the fault's end.
func terminateMember(a aim) *fault {
	var finish func()
	begin := func() { finish = a.m.terminate() }
	return newFault(a.m.Name, &a.m.process, begin, func() {
		finish()
		a.m.launch()
	})
}

func pauseMember(a aim) *fault { return newFault(a.m.Name, &a.m.process, a.m.Pause, a.m.Resume) }

func linkFault(a aim, detail string, begin func()) *fault {
	if a.other == nil {
		return nil
	}
	target := fmt.Sprintf("%s to %s%s", a.m.Name, a.other.Name, detail)
	return newFault(target, a.cell.links[[2]*member{a.m, a.other}], begin, func() { a.cell.Mend(a.m.Member, a.other.Member) })
}

func cutLink(a aim) *fault {
	return linkFault(a, "", func() { a.cell.Cut(a.m.Member, a.other.Member) })
}

func holdLink(a aim) *fault {
	return linkFault(a, "", func() { a.cell.Hold(a.m.Member, a.other.Member) })
}

func delayLink(a aim) *fault {
	delay := draw(a.random, []time.Duration{20, 150, 1000}) * time.Millisecond
	return linkFault(a, fmt.Sprint(" by ", delay), func() { a.cell.Delay(a.m.Member, a.other.Member, delay) })
}

func isolateMember(a aim) *fault {
	if a.other == nil {
		return nil
	}
	f := &fault{target: a.m.Name}
	for _, other := range a.others() {
		f.slots = append(f.slots, a.cell.links[[2]*member{a.m, other}])
	}
	f.begin = func() func() {
		a.cell.Isolate(a.m.Member)
		return func() {
			for _, other := range a.others() {
				a.cell.Mend(a.m.Member, other.Member)
			}
		}
	}
	return f
}

func slowSyncs(a aim) *fault {
	delay := draw(a.random, []time.Duration{50, 300, 5000}) * time.Millisecond
	begin := func() { a.m.Faults.SlowSync(delay) }
	return newFault(fmt.Sprint(a.m.Name, " by ", delay), &a.m.disk, begin, func() { a.m.Faults.SlowSync(0) })
}

func limitDiskOperations(a aim) *fault {
	const perSecond = 100
	begin := func() { a.m.Faults.DiskOperations(perSecond) }
	return newFault(a.m.Name, &a.m.disk, begin, func() { a.m.Faults.DiskOperations(0) })
}

// takeRoom is another program that leaves less than the reserve. With the least amount the member
// also accepts nothing from its leader.
func takeRoom(a aim) *fault {
	leftMiB := draw(a.random, []int64{1, 100, 200})
	begin := func() { a.m.Faults.FreeBytes(leftMiB * mib) }
	return newFault(fmt.Sprintf("%s with %d MiB", a.m.Name, leftMiB), &a.m.space, begin, a.m.Faults.AllBytes)
}

// failWrites is another program that takes the last byte without a warning. The member may end.
func failWrites(a aim) *fault {
	begin := func() {
		a.m.reviveIfEnded()
		a.m.roomlessPid.Store(int64(a.m.Pid()))
		a.m.Faults.NoRoom(true)
	}
	return newFault(a.m.Name, &a.m.process, begin, func() { a.m.Faults.NoRoom(false) })
}

func shiftClock(a aim) *fault {
	shift := drawBelow(a.random, 2*clockShiftMax) - clockShiftMax
	var began time.Time
	begin := func() {
		began = time.Now()
		a.m.Faults.ShiftClock(shift)
	}
	return newFault(fmt.Sprint(a.m.Name, " by ", shift), &a.m.clock, begin, func() {
		a.m.Faults.ShiftClock(0)
		a.timeline.addWrongClock(period{began, time.Now()}, shift.Abs())
	})
}

func killStore(a aim) *fault { return newFault("S3", &a.storeSlot, a.store.Kill, a.store.Start) }

func pauseStore(a aim) *fault { return newFault("S3", &a.storeSlot, a.store.Pause, a.store.Resume) }

func killMirror(a aim) *fault {
	return newFault(mirroredTenant, &a.mirror.followerSlot, a.mirror.killFollower, a.mirror.follower.Launch)
}

func killMirrorsEtcd(a aim) *fault {
	return newFault(mirroredTenant, &a.mirror.etcdSlot, a.mirror.etcd.Kill, a.mirror.etcd.Launch)
}
