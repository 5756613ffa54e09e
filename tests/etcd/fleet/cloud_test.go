package fleet

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"tenure.dev/tests/etcd/cloud"
	"tenure.dev/tests/harness"
)

// cloudVariable asks for the imitated cloud. On a machine that cannot have it, "required" fails and
// "optional" skips.
const cloudVariable = "TENURE_CLOUD"

// cloudZones are those of this process, unless cloudObstacle says why it has none.
var (
	cloudZones    []cloud.Zone
	cloudObstacle error
)

// cloudRow is one measurement, with a line of the table for each of its figures.
type cloudRow struct {
	name    string
	measure func(*trial) []float64
	figures []string
	// neighbours describes those of the quiet tenant, if it has any. Its p99 is the first figure.
	neighbours string
}

func besideRow(name, neighbours string, measure func(*trial) []float64, further ...string) cloudRow {
	return cloudRow{name, measure, append([]string{"the quiet p99 beside " + neighbours + ", ms"}, further...), neighbours}
}

func floodRow(size string, valueBytes, clients int) cloudRow {
	name := "flood-" + strings.ReplaceAll(size, " ", "")
	return besideRow(name, "a flood of "+size, besideFlood(valueBytes, clients), "the flood meanwhile, MB/s", "the flood alone, MB/s")
}

// cloudCells has the rows that share a cell. A row that writes hundreds of MB is the last of its
// cell, because the store's later work on them would disturb the next row.
var cloudCells = [][]cloudRow{
	{
		{name: "idle", measure: (*trial).idleTraffic, figures: []string{"between the members of an idle cell, GB a day"}},
		{name: "medians", measure: (*trial).medians, figures: []string{
			"a write at the leader, ms", "a write at a follower, ms", "a read at the leader, ms", "a read at a follower, ms",
		}},
		{name: "alone", measure: (*trial).alone, figures: []string{"the quiet p99 alone, ms"}},
		besideRow("burst", "a burst of 15 values of 1 MB", (*trial).burst),
		floodRow("256 B", 256, 50),
	},
	{floodRow("20 KB", 20_000, 50)},
	{floodRow("1 MB", 1_000_000, 12)},
	{besideRow("fifteen", "15 tenants of 4 MiB/s", (*trial).fifteen, "those tenants together, MB/s")},
	{
		{name: "plane-full", measure: planeTraffic("full"), figures: []string{"between the members for each full control plane, GB a day"}},
		{name: "plane-medium", measure: planeTraffic("medium"), figures: []string{"between the members for each medium control plane, GB a day"}},
	},
	{
		{name: "catch-up", measure: (*trial).catchUp, figures: []string{"sent to a member that missed 150 MB of 1 GB, MiB", "until that member has caught up, s"}},
		{name: "replace", measure: (*trial).replace, figures: []string{"until a new member has 1 GB, s"}},
	},
}

var cloudRows = slices.Concat(cloudCells...)

// cloudStore is a column of the table.
type cloudStore struct {
	name    string
	hosting hosting
}

var cloudStores = []cloudStore{{"Tenure", tenants}, {"etcd", sharedEtcd}}

// TestCloud measures both stores on the imitated cloud. TENURE_CLOUD_ROWS is a regular expression
// for the names ROW/STORE. TENURE_FLEET_SECONDS and TENURE_FLEET_MB change the size of the rows,
// and then no page changes.
func TestCloud(t *testing.T) {
	switch wish := os.Getenv(cloudVariable); {
	case wish == "":
		t.Skip("only with make bench-cloud, because it needs root")
	case cloudObstacle != nil && wish == "optional":
		t.Skip("SKIPPED: nothing was measured on cloud disks:", cloudObstacle)
	case cloudObstacle != nil:
		t.Fatal("this machine cannot imitate a cloud:", cloudObstacle)
	}

	const wholeSeconds, wholeMB = 12, 1000
	seconds, megabytes := harness.Number(t, "TENURE_FLEET_SECONDS", wholeSeconds), harness.Number(t, "TENURE_FLEET_MB", wholeMB)
	if seconds < 1 || megabytes < 10 {
		t.Fatal("a row needs at least 1 second and 10 MB")
	}
	isWhole := seconds == wholeSeconds && megabytes == wholeMB
	chosen, err := regexp.Compile(os.Getenv("TENURE_CLOUD_ROWS"))
	harness.Must(t, err)

	measured, cells, ourRows := cloudTable{}, 0, 0
	for _, store := range cloudStores {
		for _, rows := range cloudCells {
			rows = slices.DeleteFunc(slices.Clone(rows), func(row cloudRow) bool { return !chosen.MatchString(row.name + "/" + store.name) })
			if len(rows) == 0 {
				continue
			}
			cells++
			t.Run(store.name+"/"+rows[0].name, func(t *testing.T) {
				tr := &trial{zonedCell: startInZones(t, store.hosting, cloudZones), length: time.Duration(seconds) * time.Second, stateMB: megabytes}
				tr.quiet = tr.newTenant()
				for _, row := range rows {
					figures, harm := tr.measure(row)
					t.Logf("%s/%s: %.2f %s", row.name, store.name, figures, harm)
					if store.hosting == tenants {
						if harm != "" {
							t.Errorf("%s has failed, and its figures do not count: %s", row.name, harm)
							continue
						}
						ourRows++
					}

					measured.set(row, store, figures, harm)
					if isWhole {
						// The line of the date and the commit is true only after all rows of Tenure.
						publishCloud(t, measured, store.hosting == tenants && ourRows == len(cloudRows))
					}
				}
			})
		}
	}
	if cells == 0 {
		t.Fatalf("no ROW/STORE matches %q, as flood-1MB/Tenure would. The rows are:\n%s", chosen, measured)
	}
	fmt.Printf("\n%s\n", measured)
}
