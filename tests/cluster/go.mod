module tenure.dev/tests/cluster

go 1.26.0

require tenure.dev/tests/harness v0.0.0

replace tenure.dev/tests/harness => ../harness
