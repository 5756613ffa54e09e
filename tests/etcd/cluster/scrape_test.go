package cluster

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

// exposition is one response of /metrics.
type exposition struct {
	// kinds has the kind of each family.
	kinds   map[string]string
	samples []sample
}

type sample struct {
	name, family string
	labels       map[string]string
	value        float64
}

// sum adds the samples of a name that have these labels, given by name and value.
func (e exposition) sum(name string, labels ...string) float64 {
	var sum float64
next:
	for _, sample := range e.samples {
		if sample.name != name {
			continue
		}
		for pair := range slices.Chunk(labels, 2) {
			if sample.labels[pair[0]] != pair[1] {
				continue next
			}
		}
		sum += sample.value
	}
	return sum
}

var (
	kindLine   = regexp.MustCompile(`^# TYPE (\S+) (counter|gauge|histogram|summary|untyped)$`)
	sampleLine = regexp.MustCompile(`^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? (\S+)$`)
	oneLabel   = regexp.MustCompile(`(\w+)="((?:[^"\\]|\\.)*)"(?:,|$)`)
)

// scrape reads the metrics of a member.
func scrape(t testing.TB, m *harness.Member) exposition {
	t.Helper()
	all := exposition{kinds: map[string]string{}}
	family := ""
	for line := range strings.SplitSeq(harness.Metrics(t, m.Endpoint()), "\n") {
		if kind := kindLine.FindStringSubmatch(line); kind != nil {
			family = kind[1]
			all.kinds[family] = kind[2]
			continue
		}
		if line == "" || strings.HasPrefix(line, "# HELP ") {
			continue
		}
		parts := sampleLine.FindStringSubmatch(line)
		if parts == nil || !strings.HasPrefix(parts[1], family) {
			t.Fatalf("%s has a line in its metrics that is none of %s: %q", m.Name, family, line)
		}
		value, err := strconv.ParseFloat(parts[3], 64)
		harness.Must(t, err)
		labels := map[string]string{}
		for _, label := range oneLabel.FindAllStringSubmatch(parts[2], -1) {
			labels[label[1]] = label[2]
		}
		all.samples = append(all.samples, sample{parts[1], family, labels, value})
	}
	return all
}
