package history

import (
	"maps"
	"slices"
	"time"
)

// Revision is one write of the tenant, with the span of time in which it was made.
type Revision struct {
	Number int64
	// Events are in the order of their keys.
	Events []Event
	// Begun is the time of its call. It is zero for the end of a lease, which nobody has called.
	Begun time.Time
	// Seen is the time at which a client first knew of the revision.
	Seen time.Time
}

// Revisions returns the tenant's past after its initial state. The history must have passed Check.
func (h *History) Revisions() []Revision {
	p := h.past(&report{})
	p.replay()
	p.observe(h)
	p.attribute(h)

	var revisions []Revision
	for _, r := range p.ordered {
		revision := Revision{Number: r.number, Seen: h.start.Add(r.seen.at)}
		if r.write != nil {
			revision.Begun = h.start.Add(r.write.Call)
		}
		for _, key := range slices.Sorted(maps.Keys(r.events)) {
			revision.Events = append(revision.Events, r.events[key].Event)
		}
		revisions = append(revisions, revision)
	}
	return revisions
}
