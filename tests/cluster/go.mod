module tenure.dev/tests/cluster

go 1.26.0

require tenure.dev/tests/harness v0.0.0

require golang.org/x/sys v0.47.0 // indirect

replace tenure.dev/tests/harness => ../harness
