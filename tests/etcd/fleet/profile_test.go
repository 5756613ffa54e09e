package fleet

import (
	"cmp"
	"encoding/json"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"
)

// cycle is the length of a recording, and a kube-apiserver's interval of compaction.
const cycle = 5 * time.Minute

// profile is a control plane as benches/profiles/record.sh has recorded it.
type profile struct {
	Connections int
	Resources   map[string]recordedResource
	Phases      []struct {
		Seconds  int
		Requests []request
	}
	// schedule has each request of a cycle, in the order in which they are due.
	schedule []request
}

type recordedResource struct {
	Keys, Watches int
	KeyBytes      int `json:"key_bytes"`
	ValueBytes    int `json:"value_bytes"`
}

type request struct {
	Shape, Resource string
	Count           int
	Limit           int64
	Leased          bool
	ValueBytes      int `json:"value_bytes"`
	due             time.Duration
}

func readProfile(name string) *profile {
	var p profile
	check(json.Unmarshal(must(os.ReadFile("../../../benches/profiles/"+name+".json")), &p))
	random, began := rand.New(rand.NewPCG(1, 1)), time.Duration(0)
	for _, phase := range p.Phases {
		length := time.Duration(phase.Seconds) * time.Second
		for _, r := range phase.Requests {
			if _, found := p.Resources[r.Resource]; !found {
				p.Resources[r.Resource] = recordedResource{}
			}
			for range r.Count {
				r.due = began + time.Duration(random.Int64N(int64(length)))
				p.schedule = append(p.schedule, r)
			}
		}
		began += length
	}
	slices.SortFunc(p.schedule, func(a, b request) int { return cmp.Compare(a.due, b.due) })
	return &p
}

var fieldNames = strings.Fields(`metadata annotations labels ownerReferences spec status conditions
	containers image imagePullPolicy name ports containerPort protocol resources requests cpu memory
	terminationMessagePath terminationMessagePolicy dnsPolicy restartPolicy schedulerName selector
	securityContext lastTransitionTime lastProbeTime type reason message replicas template holderIdentity
	renewTime observedGeneration addresses targetRef nodeName podIP startTime phase volumes`)

// value returns bytes that compress like a Kubernetes object. Most are field names, which all
// objects of a resource share. A tenth are digits of this object, and a fiftieth of this version.
func value(resource, key string, size int) string {
	seeded := func(text string) *rand.Rand {
		return rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(text))), 0))
	}
	shared, own := seeded(resource), seeded(key)
	text := make([]byte, 0, size+64)
	for len(text) < size {
		switch kind := shared.IntN(100); {
		case kind < 2:
			text = appendDigits(text, rand.Uint64())
		case kind < 13:
			text = appendDigits(text, own.Uint64())
		default:
			text = append(append(append(text, `"f:`...), fieldNames[shared.IntN(len(fieldNames))]...), `":{},`...)
		}
	}
	return string(text[:size])
}

func appendDigits(text []byte, bits uint64) []byte {
	for shift := 0; shift < 64; shift += 4 {
		text = append(text, "0123456789abcdef"[bits>>shift&15])
	}
	return text
}
