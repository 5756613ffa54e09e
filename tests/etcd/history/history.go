// Package history records what the clients of one tenant saw, and judges whether a correct etcd
// could have shown it to them.
//
// The checks use that every write of a tenant has a revision of its own. Acknowledged writes and
// the events of watches give the tenant's whole past, revision by revision. Each response is
// compared with that past at the revision that it claims, and the claimed revisions are compared
// with the real time of the calls. So no search is needed, as it is for registers without
// revisions. The load must meet these conditions:
//
//   - The tenant had the state Initial, and no other client writes to it.
//   - Each value is put once.
//   - No revision is compacted before a watch has received it. Otherwise no client may know the
//     revision, which is reported.
package history

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// Outcome of an operation as its client knows it.
type Outcome int

const (
	// OK means that there was a response.
	OK Outcome = iota
	// Failed means that the call was refused, and neither was nor will be applied.
	Failed
	// Unknown means that the call may have been applied or may still be, as after a timeout or a
	// broken connection.
	Unknown
)

// Kind of an operation.
type Kind int

const (
	// Write is a put, a delete or a txn of both, perhaps with a condition.
	Write Kind = iota
	// Read is a range.
	Read
	// Compact discards everything older than Op.At.
	Compact
)

// KV is a key as the write at revision Mod left it.
type KV struct {
	Key, Value                  string
	Create, Mod, Version, Lease int64
}

// Change is one put or delete of a write.
type Change struct {
	Key, Value string
	Lease      int64
	Delete     bool
}

// Compare is the condition of a write: the key's mod_revision, 0 for a missing key.
type Compare struct {
	Key string
	Mod int64
}

// Op is one call of one client.
type Op struct {
	Client string
	// Member is the one that responded, with the number of its start; empty if that is not known.
	Member       string
	Call, Return time.Duration
	Kind         Kind
	Outcome      Outcome
	// Error is the client's error, for the report.
	Error string

	// These fields are for a write. If Compare fails, the txn reads Key instead, which is then
	// Compare's.
	Compare *Compare
	Changes []Change
	// Succeeded means that Compare held, or that there was none.
	Succeeded bool
	// Deleted is the number of deleted keys in the response.
	Deleted int64

	// These fields are for a read: the range from Key to End in etcd's form, at the revision At
	// unless that is 0.
	Key, End     string
	At           int64
	Limit        int64
	CountOnly    bool
	Serializable bool

	// These fields have the response.
	Revision int64
	KVs      []KV
	Count    int64
	More     bool
}

// Event is one change that a watch received.
type Event struct {
	Delete bool
	// KV has only Key and Mod for a delete.
	KV   KV
	Prev *KV
}

// StepKind is the kind of a Step.
type StepKind int

const (
	// Started is a request for events from Revision on.
	Started StepKind = iota
	// Response has Events. Revision is that of its header.
	Response
	// Progress claims that everything up to Revision was sent.
	Progress
	// Compacted ended the watch, because everything up to Revision was compacted.
	Compacted
	// Ended is the end of the test. Everything up to Revision must have come by then.
	Ended
)

// Step is one event in the life of a watch.
type Step struct {
	Kind     StepKind
	At       time.Duration
	Revision int64
	Member   string
	Events   []Event
	// Fragment means that the rest of the response is in the next step.
	Fragment bool
}

// Watch is one watch as its consumer saw it. The client's efforts to keep it alive are not
// recorded.
type Watch struct {
	Name     string
	Key, End string
	PrevKV   bool
	Steps    []Step
}

// Lease is a lease that the load granted.
type Lease struct {
	ID int64
	// Promises are the responses to its grant and its renewals. With each the lease lives for TTL
	// after the call.
	Promises []Promise
	// Revoked is the time of the call that revoked the lease; 0 if there was none.
	Revoked time.Duration
}

// Promise is one response that extends a lease's life.
type Promise struct {
	Call, Return, TTL time.Duration
}

// History of one tenant. Many goroutines may use its methods. Its fields may be used when these
// have ended.
type History struct {
	// Initial is the tenant before the first operation. None of its keys has a lease.
	Initial State
	Ops     []*Op
	Watches []*Watch
	Leases  map[int64]*Lease

	start time.Time
	mu    sync.Mutex
}

// State is a whole tenant at one revision.
type State struct {
	Revision int64
	KVs      []KV
}

// New starts the clock of a history that begins with an empty tenant.
func New() *History {
	return &History{Initial: State{Revision: 1}, start: time.Now(), Leases: map[int64]*Lease{}}
}

// Now returns the time of the history's clock, which never jumps.
func (h *History) Now() time.Duration { return time.Since(h.start) }

// Add records an operation that has ended.
func (h *History) Add(op *Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Ops = append(h.Ops, op)
}

// Watch records a watch. The caller adds its steps.
func (h *History) Watch(w *Watch) *Watch {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Watches = append(h.Watches, w)
	return w
}

// Promise records that a lease was granted or renewed.
func (h *History) Promise(id int64, p Promise) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.Leases[id]
	if l == nil {
		l = &Lease{ID: id}
		h.Leases[id] = l
	}
	l.Promises = append(l.Promises, p)
}

// Revoked records that a lease is about to be revoked.
func (h *History) Revoked(id int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	// A lease is unknown if the response to its grant was lost. It then has no keys.
	if l := h.Leases[id]; l != nil && l.Revoked == 0 {
		l.Revoked = time.Since(h.start)
	}
}

// Violation is a fault that no correct etcd shows.
type Violation struct {
	// Name is the kind of fault, of which there are few.
	Name string
	// Text shows the operations that contradict each other.
	Text string
}

func (v Violation) String() string { return v.Name + ": " + v.Text }

// within tells whether a key is in a range in etcd's form.
func within(key, from, end string) bool {
	switch end {
	case "":
		return key == from
	case "\x00":
		return key >= from
	default:
		return key >= from && key < end
	}
}

func (c Change) String() string {
	if c.Delete {
		return "delete " + c.Key
	}
	return fmt.Sprintf("put %s=%s", c.Key, c.Value)
}

func (kv KV) String() string {
	text := fmt.Sprintf("%s=%s create %d mod %d version %d", kv.Key, kv.Value, kv.Create, kv.Mod, kv.Version)
	if kv.Lease != 0 {
		text += fmt.Sprintf(" lease %x", kv.Lease)
	}
	return text
}

func (e Event) String() string {
	if e.Delete {
		return fmt.Sprintf("DELETE %s mod %d", e.KV.Key, e.KV.Mod)
	}
	return "PUT " + e.KV.String()
}

func (op *Op) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "[%v–%v %s", op.Call.Round(time.Microsecond), op.Return.Round(time.Microsecond), op.Client)
	if op.Member != "" {
		fmt.Fprintf(&text, " at %s", op.Member)
	}
	text.WriteString("] ")
	switch op.Kind {
	case Write:
		if op.Compare != nil {
			fmt.Fprintf(&text, "if mod(%s)=%d ", op.Compare.Key, op.Compare.Mod)
		}
		for i, change := range op.Changes {
			if i > 0 {
				text.WriteString(", ")
			}
			text.WriteString(change.String())
		}
	case Read:
		if op.Serializable {
			text.WriteString("serializable ")
		}
		fmt.Fprintf(&text, "range %q %q", op.Key, op.End)
		if op.At != 0 {
			fmt.Fprintf(&text, " at revision %d", op.At)
		}
	case Compact:
		fmt.Fprintf(&text, "compact %d", op.At)
	}
	switch op.Outcome {
	case OK:
		fmt.Fprintf(&text, " → revision %d", op.Revision)
		if op.Kind == Write && !op.Succeeded {
			text.WriteString(", condition failed")
		}
	case Failed:
		fmt.Fprintf(&text, " → refused: %s", op.Error)
	case Unknown:
		fmt.Fprintf(&text, " → unknown: %s", op.Error)
	}
	return text.String()
}
