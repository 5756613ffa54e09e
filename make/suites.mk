# Single suites of tests, simulations and benchmarks. CONTRIBUTING.md says when to run which.

.PHONY: shipped test-dist test-full test-rust test-go test-etcd test-apiserver test-operator test-cluster \
  release-suites release-builds test-upgrade test-arm64 test-semver test-faults test-systemd test-packages \
  test-install test-signed storm test-clients test-sources fuzz sim sim-backup sim-disasters sim-life \
  sim-embedded sim-operator sim-undo bench bench-smoke bench-cloud bench-fleet bench-crowd bench-progress bench-age soak \
  bench-instructions bench-transfers bench-stages bench-growth bench-reclaim bench-mirror bench-restores \
  bench-large bench-nodes bench-inside bench-embedded bench-micro bench-quiet-client

test-rust: programs needs-nextest
	$(NEXTEST) --locked --workspace
	RUSTDOCFLAGS=$(RPATH) $(CARGO) test --locked --workspace --doc

# Tests in Go, with etcd's own clients and with Kubernetes.
test-go: programs tools
	tests/go-test.sh etcd/... apiserver/...

test-etcd: programs tools
	tests/go-test.sh etcd/...

test-apiserver: programs tools
	tests/go-test.sh apiserver/. apiserver/kinds apiserver/undo

# Runs the operator and the chart in a Kubernetes whose pods are processes. TENURE_HOSTED sets how
# many of 50 Secrets start a kube-apiserver.
test-operator: programs tools
	tests/go-test.sh apiserver/platform

# Runs the image and the chart on real kubelets. tests/cluster/README.md has the variables.
# One test needs the unoptimized programs in any case, because only those have the planted bug.
TENURE_PACKAGES ?= $(DIST)
test-cluster: needs-skopeo tools programs $(if $(TENURE_PACKAGES),dist)
	PATH=$(dir $(TENURED)):$(abspath $(TENURE_TOOLS)):$$PATH RIG_TOOLS=$(abspath $(CACHE))/rig TENURE_PACKAGES=$(TENURE_PACKAGES) \
	  tests/cluster/run.sh $(ARGS)

# Unpacks the programs that `make dist` has made for this machine.
shipped:
	rm -rf $(SHIPPED) && mkdir -p $(SHIPPED)
	tar -x -f $(DIST)/tenure-*-linux-*.tar.gz -C $(SHIPPED) --strip-components 1
	! grep -q TENURE_PLANTED_BUG $(SHIPPED)/tenured

# Runs the small tier on the programs of `make dist`, and those for arm64 under qemu.
test-dist: dist programs tools
	$(MAKE) shipped
	$(MAKE) -o programs -o tools TENURED=$(SHIPPED)/tenured test-rust test-go
	$(if $(BUILDS_CROSS),$(MAKE) -o dist test-arm64)

# Runs some suites as `test-release` does: make test-full SUITES=test-etcd
test-full: $(CACHE)/released/$(RELEASED)/tenured programs
	$(MAKE) dist ARCHITECTURES=$(NATIVE)
	$(MAKE) shipped
	$(MAKE) release-suites

SUITES = test-upgrade test-rust test-go
release-suites:
	TENURE_FULL=1 TENURE_RELEASED=$(abspath $(CACHE))/released/$(RELEASED) \
	  $(MAKE) -k -j1 -o programs TENURED=$(SHIPPED)/tenured $(SUITES)

# These only compile, in the time that the suites spend waiting.
release-builds:
	chrt --idle 0 $(MAKE) -k -j1 test-semver $(if $(BUILDS_CROSS),dist)

# Upgrades cells of three from the last release, member by member and under load: by hand, and with
# the chart, on the rig too. Also rolls a cell forward and back.
test-upgrade: programs tools $(CACHE)/released/$(LAST_RELEASE)/tenured
	TENURE_FULL=1 TENURE_RELEASED=$(abspath $(CACHE))/released/$(LAST_RELEASE) \
	  go test -C tests/etcd ./cluster ./restore -count=1 -p 1 -timeout 30m -run '^TestRoll$$|AnUpgrade$$'
	TENURE_FULL=1 TENURE_RELEASED=$(abspath $(CACHE))/released/$(LAST_RELEASE) \
	  go test -C tests/apiserver . ./platform -count=1 -p 1 -timeout 60m -run '^Test(Upgrade|WayBack|ErasureAtReleasedMember)$$'
	if tests/cluster/rig/rig.sh check; then TENURE_RELEASED=$(abspath $(CACHE))/released/$(LAST_RELEASE) \
	  $(MAKE) -o programs -o tools test-cluster TENURE_CONTEXT= TENURE_PACKAGES= ARGS=-test.run=TestReleasedValues; \
	else echo "SKIPPED: no upgrade ran on real kubelets"; fi

# Runs the arm64 programs of `make dist` under qemu, on a data directory that amd64 wrote.
test-arm64: needs-skopeo dist etcd-tools
	PATH=$(abspath $(TENURE_TOOLS)):$$PATH tests/arm64.sh $(DIST)

# Checks that the libraries break no Rust caller of the last release.
RELEASED_LIBRARIES = tenure $(addprefix tenure-,admin admin-api archive cell durable etcd-client etcd-file etcd-shim kube-data \
  provisioner raft-server storage units x509)
test-semver: rocksdb needs-semver-checks
	CARGO_TARGET_DIR=$(abspath $(CACHE))/semver-target $(DEV_VARIABLES) tests/semver.sh $(LAST_RELEASE) $(RELEASED_LIBRARIES)

# Runs cells of real processes under faults, records their histories and checks them. It takes
# longer than the other tests. TENURE_FAULT_ROUNDS sets how often each fault is run.
test-faults: programs tools
	cd tests/etcd && TENURE_FULL=1 go test -count=1 -v -timeout 60m -parallel 1 -skip TestRoll ./cluster

# Tests the unit of deploy/systemd in a container with its own systemd. It needs root, debootstrap
# and systemd-nspawn, so `test` does not include it.
test-systemd: needs-container build
	./tests/systemd/run.sh $(RELEASE)/tenured $(RELEASE)/tenurectl

# Installs the packages of the commit BEFORE in such a container, and upgrades them to this one's.
BEFORE ?= HEAD~1
test-packages: needs-container dist
	@for tool in umoci skopeo docker-registry; do command -v $$tool >/dev/null || { echo "tenure: install $$tool first" >&2; exit 1; }; done
	rm -rf $(CACHE)/before && git clone -q . $(CACHE)/before && git -C $(CACHE)/before checkout -q $$(git rev-parse $(BEFORE))
	$(MAKE) -C $(CACHE)/before dist PGO_PROFILE= DIST=dist CACHE=$(abspath $(CACHE)) ARCHITECTURES=$(NATIVE)
	tests/systemd/packages.sh $(DIST) $(CACHE)/before/dist

# Makes a release with a key of its own, verifies it as the manual says, and scans its image.
test-signed:
	MAKE="$(MAKE)" tests/signed.sh $(NATIVE)

# Installs the programs with `cargo install --git`, and builds a program with a git dependency.
test-install:
	CARGO_TARGET_DIR=$(abspath $(CACHE))/install-target tests/install.sh

# Lets faults and routine jobs meet on two cells for MINUTES, from a SEED (tests/etcd/storm). New
# cells get MIB of data from the programs of the last release. A run goes on from the cells
# that the last one has left in STORM_DIR.
MINUTES ?= 120
SEED ?= $(shell date +%s)
MIB ?= 3072
STORM_DIR ?= $(CACHE)/storm
STORM_RELEASED ?= $(CACHE)/released/$(LAST_RELEASE)
storm: build tools $(STORM_RELEASED)/tenured
	GOGC=300 TENURED=$(abspath $(RELEASE))/tenured \
	  TENURE_STORM_SEED=$(SEED) TENURE_STORM_SECONDS=$$(($(MINUTES) * 60)) TENURE_STORM_MIB=$(MIB) \
	  TENURE_STORM_DIR=$(abspath $(STORM_DIR)) TENURE_STORM_RELEASED=$(abspath $(STORM_RELEASED)) \
	  go test -C tests/etcd ./storm -count=1 -v -timeout 0 -run 'TestStorm$$'

# Runs gRPC clients in five languages, and Patroni, against cells of three members. It installs
# their packages.
test-clients: programs tools
	tests/clients/build.sh $(abspath $(TENURE_TOOLS))/clients
	cd tests/etcd && go test -count=1 -v -timeout 30m ./libraries

# Restores and imports from etcd 3.4, 3.5 and 3.6, and mirrors to the last two. `test` has 3.7.
test-sources: programs tools
	tests/etcd/restore/sources.sh

# Runs each fuzz target for FUZZ_SECONDS, on nightly Rust, in a target directory of its own.
FUZZ_SECONDS ?= 600
fuzz: $(ROCKSDB) needs-fuzz
	@for target in authority certificate etcd_file key_decoding kube_data requests units; do \
	  mkdir -p $(CACHE)/fuzz-corpus/$$target; \
	  PATH=$(CACHE)/cargo-fuzz/bin:$$PATH CARGO_TARGET_DIR=$(CACHE)/fuzz-target \
	    cargo +nightly fuzz run --fuzz-dir fuzz $$target $(CACHE)/fuzz-corpus/$$target -- -max_total_time=$(FUZZ_SECONDS) -max_len=4096 \
	    || exit 1; \
	done

# Runs the simulation with SEEDS seeds from FIRST on. SEEDS=0 has no end.
FIRST ?= 1000
SEEDS ?= 0
sim: $(ROCKSDB)
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) cargo test --release --locked -p tenure-raft-server --lib sim::tests::no_seed

sim-backup:
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) $(MAKE) t P=archive F=no_seed NEXTEST_PROFILE=seeds

sim-disasters:
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) $(MAKE) t P=provisioner F=no_seed NEXTEST_PROFILE=seeds

sim-life:
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) $(MAKE) t P=tests F=life::no_seed NEXTEST_PROFILE=seeds

sim-embedded:
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) $(MAKE) t P=tenure F=model::no_seed NEXTEST_PROFILE=seeds

# The operator's simulations run a fixed number of seeds, because each counts its rare events.
sim-operator:
	TENURE_SIM_FIRST=$(FIRST) $(MAKE) t P=operator NEXTEST_PROFILE=seeds

sim-undo: programs kubernetes-tools
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) TENURE_FULL=1 \
	  go test -C tests/apiserver ./undo -count=1 -v -timeout 0 -run TestSeeds

# Compares tenured with a real etcd on this machine. Prints a table, and writes
# target/bench/report.json, a chart for each workload, and the tables of docs/benchmarks.md and of
# its appendix.
# ARGS=--all adds the sections that take minutes each, and ARGS="--only fleet" runs one of them.
# ARGS="--only objects --rounds 1" measures only objects of real sizes, and writes their tables.
# Another server can be compared too: make bench ARGS="--endpoint kine=127.0.0.1:2399".
# `tenure-bench compare --help` lists all options. A whole run ends with bench-cloud, if this
# machine allows it.
bench: build etcd bench-quiet-client
	$(COMPARE) $(ARGS)
	$(if $(filter-out --all,$(ARGS)),,$(MAKE) -o build bench-cloud ARGS= TENURE_CLOUD=optional)

# Does the same with one short round, fewer keys and fewer tenants. Changes no page.
bench-smoke: build etcd bench-quiet-client
	$(COMPARE) --rounds 1 --duration 0.7 --warm-up 0.3 --tenants 50 --large-keys 50000 --tail-revisions 20000 \
	  --idle-tenants 1000 --sizes 20000 --values encrypted --floods 1 --objects-mib 16 --steady-seconds 3 $(ARGS)

COMPARE = $(RELEASE)/tenure-bench compare --tenured $(RELEASE)/tenured --etcd $(TENURE_TOOLS)/etcd --dir target/bench \
  --quiet-client $(TENURE_TOOLS)/quiet-client --document docs/benchmarks.md

bench-quiet-client: needs-go
	go build -C tests/etcd -o $(abspath $(TENURE_TOOLS))/quiet-client ./fleet/quiet

# Compares tenured with etcd on the imitated links and disks of three zones (tests/etcd/cloud),
# which need root. Writes its table in docs/benchmarks.md, and from there the figures of the README
# and of docs/start/sizing.md. ARGS selects rows: make bench-cloud ARGS=flood-1MB/Tenure.
bench-cloud: build etcd
	TENURE_CLOUD=$(or $(TENURE_CLOUD),required) TENURE_CLOUD_ROWS='$(ARGS)' UPDATE_GOLDENFILES=1 $(FLEET) 'TestCloud|TestHeadline'

# Measure recorded control planes with etcd's own client (tests/etcd/fleet). The first two write
# their tables in docs/benchmarks.md. ARGS selects rows: make bench-fleet ARGS=small/Tenure. The
# soak draws its figures in target/bench/soak.svg.
bench-fleet: build etcd-tools kine needs-haproxy needs-postgres
	$(FLEET) 'TestCosts/$(ARGS)'

bench-crowd: build etcd-tools needs-haproxy
	$(FLEET) 'TestCrowd/$(ARGS)'

bench-progress: build etcd-tools
	$(FLEET) TestProgress

bench-age: build etcd-tools
	$(FLEET) TestAge

# Measure what limits a large cell. The first one writes its table in docs/start/sizing.md.
bench-stages: build etcd-tools
	$(FLEET) TestStages

bench-growth: build etcd-tools
	$(FLEET) TestGrowth

bench-reclaim: build etcd-tools
	$(FLEET) TestReclaim

# Measures a mirror, and writes its figures in docs/start/way-back.md.
bench-mirror: build etcd-tools
	$(FLEET) TestMirror

soak: build etcd-tools needs-haproxy
	mkdir -p target/bench
	TENURE_FLEET_OUT=$(abspath target/bench) $(FLEET) TestSoak

FLEET = TENURE_FLEET=1 TENURE_FULL=1 TENURED=$(abspath $(RELEASE))/tenured \
  go test -C tests/etcd ./fleet -count=1 -v -timeout 0 -run

# Measures the hot paths one by one, with criterion. ARGS is a part of the benchmarks' names.
bench-micro: $(ROCKSDB)
	cargo bench --locked -p tenure-benches --bench hot -- $(ARGS)

# Counts the instructions of a put, a kube txn and a get. ARGS names other builds of tenured.
bench-instructions: build
	PATH=$(RELEASE):$$PATH benches/instructions.sh $(RELEASE)/tenured $(ARGS)

# Measures a restore, clone, import and move of KEYS keys, and the other tenants' p99 meanwhile.
KEYS ?= 1000000
bench-transfers: build tools
	PATH=$(RELEASE):$(abspath $(TENURE_TOOLS)):$$PATH benches/transfers.sh $(KEYS)

# Measures restores from a backup with a day of changes in a slow store, and from a snapshot beside
# etcd. SCALE multiplies the changes and the snapshot. ARGS="--only backup" measures one source.
SCALE ?= 1
bench-restores: build etcd-tools
	$(RELEASE)/tenure-bench restores --programs $(RELEASE) --tools $(TENURE_TOOLS) --scale $(SCALE) $(ARGS)

# Measures one tenant of 3 and of 30 GB beside etcd. It needs 40 GB of disk. RUNS="tenured:0.3
# tenured:3" chooses the stores and their GB.
bench-large: build etcd-tools
	PATH=$(RELEASE):$(abspath $(TENURE_TOOLS)):$$PATH benches/large.sh $(RUNS)

# Measures one control plane of NODES nodes and OBJECTS objects beside etcd. It needs 20 GB of disk.
OBJECTS ?= 10000000
NODES ?= 100000
bench-nodes: build etcd-tools
	PATH=$(RELEASE):$(abspath $(TENURE_TOOLS)):$$PATH benches/nodes.sh $(OBJECTS) $(NODES)

# Measures the crate `tenure` beside etcd's package `embed`.
bench-embedded: $(ROCKSDB)
	benches/embedded.sh

# Measures inspect, diff and a snapshot of a tenant with KEYS keys.
bench-inside: build etcd-tools
	PATH=$(RELEASE):$(abspath $(TENURE_TOOLS)):$$PATH benches/inside.sh $(KEYS)

# Has Prometheus evaluate the alerts.
.PHONY: test-alerts
test-alerts: needs-promtool
	PATH="$$PATH:$(PROMTOOL)" promtool test rules tests/every-alert.yaml tests/alerts.yaml tests/mirror-alerts.yaml
