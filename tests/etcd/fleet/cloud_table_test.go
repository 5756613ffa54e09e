package fleet

import (
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

const cloudMarker = "fleet: cloud"

// cloudTable has the texts of the figures that are known.
type cloudTable map[cloudFigure]string

type cloudFigure struct{ row, figure, store string }

func (row cloudRow) label() string { return "`" + row.name + "`" }

// set notes the harm, if there was any, beside the first figure.
func (table cloudTable) set(row cloudRow, store cloudStore, figures []float64, harm string) {
	for i, figure := range row.figures {
		text := rounded(figures[i])
		if i == 0 && harm != "" {
			text += " (" + harm + ")"
		}
		table[cloudFigure{row.label(), figure, store.name}] = text
	}
}

// rounded keeps at least two digits.
func rounded(number float64) string {
	decimals := 0
	if number < 1 {
		decimals = 2
	} else if number < 10 {
		decimals = 1
	}
	return strconv.FormatFloat(number, 'f', decimals, 64)
}

func (table cloudTable) String() string {
	text := "| row | figure | Tenure | etcd |\n|---|---|---:|---:|\n"
	for _, row := range cloudRows {
		for _, figure := range row.figures {
			text += fmt.Sprintf("| %s | %s |", row.label(), figure)
			for _, store := range cloudStores {
				known, isKnown := table[cloudFigure{row.label(), figure, store.name}]
				if !isKnown {
					known = "-"
				}
				text += " " + known + " |"
			}
			text += "\n"
		}
	}
	return text
}

// over returns an older text of the table with these figures in it. The other figures stay.
func (table cloudTable) over(older string) string {
	merged := cloudTable{}
	for line := range strings.Lines(older) {
		if fields := tableFields(line); len(fields) == 2+len(cloudStores) {
			for i, store := range cloudStores {
				merged[cloudFigure{fields[0], fields[1], store.name}] = fields[2+i]
			}
		}
	}
	maps.Copy(merged, table)
	return merged.String()
}

// publishCloud writes figures into docs/benchmarks.md.
func publishCloud(t *testing.T, measured cloudTable, hasNewOrigin bool) {
	const page = "docs/benchmarks.md"
	before, older, after := cutPage(t, page, cloudMarker)
	below := older[strings.LastIndex(older, "|\n")+len("|\n"):]
	if hasNewOrigin {
		below = origin()
	}
	harness.Must(t, os.WriteFile(root+page, []byte(before+measured.over(older)+below+after), 0o644))
}

func TestThePageHasTheRowsOfTheCloud(t *testing.T) {
	_, published, _ := cutPage(t, "docs/benchmarks.md", cloudMarker)
	if want := (cloudTable{}).over(published); !strings.HasPrefix(published, want) || strings.Contains(want, " - |") {
		t.Errorf("docs/benchmarks.md has other rows, or lacks a figure. Run make bench-cloud, for:\n%s", want)
	}
}

func TestARowRewritesOnlyItsOwnFigures(t *testing.T) {
	older := cloudTable{}
	for _, row := range cloudRows {
		for _, store := range cloudStores {
			older.set(row, store, []float64{1, 2, 3, 4}, "")
		}
	}

	measured := cloudTable{}
	measured.set(floodRow("1 MB", 1, 1), cloudStores[1], []float64{763.4, 0.256, 41.2}, "2 failed")
	want := strings.NewReplacer(
		"a flood of 1 MB, ms | 1.0 | 1.0 |", "a flood of 1 MB, ms | 1.0 | 763 (2 failed) |",
		"`flood-1MB` | the flood meanwhile, MB/s | 2.0 | 2.0 |", "`flood-1MB` | the flood meanwhile, MB/s | 2.0 | 0.26 |",
		"`flood-1MB` | the flood alone, MB/s | 3.0 | 3.0 |", "`flood-1MB` | the flood alone, MB/s | 3.0 | 41 |",
	).Replace(older.String())
	harness.Equal(t, "the table is as before", want == older.String(), false)
	harness.Equal(t, "the table", measured.over(older.String()), want)
}
