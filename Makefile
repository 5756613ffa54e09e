# `make demo` and `make test` work on a fresh Debian machine with Rust and Go. CONTRIBUTING.md lists
# the targets. Everything is built into CACHE, outside the clone, so that a new clone starts warm.

CACHE ?= $(or $(TENURE_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tenure)
export CARGO_TARGET_DIR ?= $(CACHE)/target
# The real programs that the Go tests run: those of etcd and Kubernetes, helm and an S3 server.
# The modules in tests/ set the versions of etcd and Kubernetes.
export TENURE_TOOLS = $(CACHE)/bin
# The programs under test. tenurectl and tenure-operator lie beside tenured.
export TENURED = $(CARGO_TARGET_DIR)/debug/tenured
RELEASE = $(CARGO_TARGET_DIR)/release
# RocksDB is built once and by itself (storage/rocksdb.sh). Each version of it, and each change of
# its settings, has a directory of its own.
PRINT_ROCKSDB_CRATE = sed -n '/^name = "librocksdb-sys"/{n;s/version = "\(.*\)"/\1/p;}'
ROCKSDB_SETTINGS := $(shell cksum < storage/rocksdb.sh | cut -d ' ' -f 1)
ROCKSDB_VERSION := $(shell $(PRINT_ROCKSDB_CRATE) Cargo.lock)-$(ROCKSDB_SETTINGS)
export ROCKSDB_LIB_DIR = $(abspath $(CACHE))/rocksdb/$(ROCKSDB_VERSION)-$(shell uname -m)
export ROCKSDB_STATIC = 1
ROCKSDB = $(ROCKSDB_LIB_DIR)/librocksdb.a
ARM64_ROCKSDB_LIB_DIR = $(abspath $(CACHE))/rocksdb/$(ROCKSDB_VERSION)-aarch64-cross
# What conda-forge has compiled, where micromamba is installed. That saves 20 minutes. Optimized
# programs never link this RocksDB, and the full tier does not run this Kubernetes.
ROCKSDB_RELEASE = $(firstword $(subst -, ,$(lastword $(subst +, ,$(ROCKSDB_VERSION)))))
PACKAGES = cargo-nextest cargo-deny 'rocksdb=$(ROCKSDB_RELEASE)=*default' kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4
PREBUILT := $(abspath $(CACHE))/prebuilt/$(shell echo $(PACKAGES) | cksum | cut -d ' ' -f 1)
HAS_PREBUILT = $(shell ls $(PREBUILT)/whole 2>/dev/null)
RPATH = -Clink-arg=-Wl,-rpath,$(PREBUILT)/lib
export PATH := $(PATH):$(PREBUILT)/bin:$(abspath $(CACHE))/cargo-tools/bin
# Cargo in the dev profile. It links the system's OpenSSL, because compiling one takes minutes.
DEV_VARIABLES = $(if $(HAS_PREBUILT),env -u ROCKSDB_STATIC ROCKSDB_LIB_DIR=$(PREBUILT)/lib RUSTFLAGS="$$RUSTFLAGS $(RPATH)") OPENSSL_NO_VENDOR=1
CARGO = $(DEV_VARIABLES) cargo
# Tools are not optimized, because that would take minutes and save seconds.
CARGO_INSTALL = CARGO_TARGET_DIR=$(CACHE)/tools-target cargo install --locked --debug \
  --config profile.dev.debug=false --config profile.dev.debug-assertions=false
# Go compiles faster without what only a debugger reads.
export GOFLAGS := $(shell go env GOFLAGS 2>/dev/null) -gcflags=all=-dwarf=false -ldflags=-s
# With this package selected, a part of the workspace is built with the features of the whole.
SHARED = --locked -p tenure-features
export NEXTEST_PROFILE = $(if $(TENURE_FULL),full,default)
export PROPTEST_CASES = $(if $(TENURE_FULL),256,48)
ARGS ?=
FUZZ_SECONDS ?= 600

KUBERNETES = $(shell sed -n 's|.*k8s.io/kubernetes \(v[0-9.]*\).*|\1|p' tests/apiserver/go.mod)
KUBERNETES_VERSION = -X k8s.io/component-base/version.gitVersion=$(KUBERNETES)

.PHONY: run next build env dist manifests programs t test test-release test-semver test-rust test-go test-etcd test-apiserver \
  test-operator test-faults test-systemd test-packages test-install test-moments test-clients test-sources \
  tools etcd-tools kubernetes-tools helm etcd bench bench-smoke bench-transfers bench-restores bench-inside bench-fleet bench-crowd bench-progress bench-age bench-large bench-instructions soak fuzz sim sim-backup sim-disasters sim-life sim-undo lint \
  prebuilt rocksdb needs needs-go needs-linters needs-container needs-fuzz needs-nextest needs-deny needs-semver-checks

# Builds tenured and tenurectl, and serves the tenant `default` on 127.0.0.1:2379, with its data in
# ./default.tenure. ARGS has flags: make run ARGS="--name m1". These are the unoptimized programs of
# the tests.
run: cell-programs
	@$(MAKE) -s --no-print-directory next
	exec $(TENURED) $(ARGS)

# Prints the PATH and the commands of docs/start/first-cell.md, before `run` serves. A test runs the
# same commands.
next:
	@echo
	@echo '# A cell with certificates and a control plane on it, in another terminal (docs/start/first-cell.md).'
	@echo '# `make kubernetes` installs kube-apiserver and kubectl.'
	@echo 'PATH=$(CELL_PATH):$$PATH'
	@sed -n '/^```sh /,/^```$$/{/^```/!p}' docs/start/first-cell.md
	@echo

.PHONY: cell-programs kubernetes demo pictures headline docs needs-mdbook
CELL_PATH = $(abspath $(dir $(TENURED))):$(abspath $(TENURE_TOOLS))

cell-programs: rocksdb
	$(CARGO) build $(SHARED) -p tenure-etcd-shim -p tenure-provisioner --bins

# Starts a cell of three and two control planes, shows what Tenure does, and serves until Ctrl-C.
demo: needs-go cell-programs kubernetes
	@PATH="$(CELL_PATH):$$PATH" exec demo/run.sh

# Runs the demo, and writes what it shows into docs/images and docs/start/demo.md. It needs
# Chromium and Prometheus.
pictures: needs-go cell-programs kubernetes
	PATH="$(CELL_PATH):$$PATH" python3 -B demo/pictures.py

# Copies the main figures of docs/benchmarks.md into the README and docs/start/comparison.md. It
# also removes the lines below tables that repeat the page's commit.
headline: needs-go
	UPDATE_GOLDENFILES=1 go test -C tests/etcd ./fleet -count=1 -run 'TestHeadline|TestOneCommit'

# Renders the manual into target/site, and checks its links.
MDBOOK_PACKAGES = mdbook@0.5.2 mdbook-mermaid@0.17.0
MDBOOK = $(abspath $(CACHE))/mdbook/$(shell echo $(MDBOOK_PACKAGES) | cksum | cut -d ' ' -f 1)
docs: needs-mdbook
	PATH="$(MDBOOK)/bin:$$PATH" docs/site/build.py target/site

needs-mdbook:
	@command -v python3 >/dev/null || { echo "tenure: install python3 first" >&2; exit 1; }
	@[ -x $(MDBOOK)/bin/mdbook -a -x $(MDBOOK)/bin/mdbook-mermaid ] \
	  || { command -v micromamba >/dev/null && rm -rf $(MDBOOK) \
	    && micromamba create -q -y -p $(MDBOOK) --override-channels -c conda-forge $(subst @,=,$(MDBOOK_PACKAGES)); } \
	  || $(CARGO_INSTALL) --root $(MDBOOK) $(MDBOOK_PACKAGES)

# Builds optimized programs into RELEASE.
build: $(ROCKSDB)
	cargo build --release --locked --workspace --exclude tenure-features

# Prints the variables with which plain cargo uses the RocksDB of this Makefile.
env:
	@$(MAKE) -s $(ROCKSDB) >&2
	@echo "export ROCKSDB_LIB_DIR='$(ROCKSDB_LIB_DIR)' ROCKSDB_STATIC=1"

# Makes a tarball, a Debian package and an OCI image for each of ARCHITECTURES, one image for all of
# them, and the chart in DIST. An amd64 machine also builds for arm64.
DIST ?= dist
NATIVE := $(shell dpkg --print-architecture 2>/dev/null)
CROSS = $(if $(filter amd64,$(NATIVE)),arm64)
ARCHITECTURES ?= $(NATIVE) $(CROSS)
BUILDS_CROSS = $(filter $(CROSS),$(ARCHITECTURES))
# Debian's glibc for arm64 is fetched again whenever the machine's glibc has been upgraded.
export ARM64_GLIBC := $(abspath $(CACHE))/arm64-glibc/$(shell dpkg-query -W -f '$${Version}' libc6:amd64 2>/dev/null)
dist: $(if $(BUILDS_CROSS),needs-arm64 $(ARM64_GLIBC) $(ARM64_ROCKSDB_LIB_DIR)/librocksdb.a) \
  $(if $(filter $(NATIVE),$(ARCHITECTURES)),$(ROCKSDB))
	CARGO_TARGET_DIR=$(abspath $(CACHE))/dist-target ARM64_ROCKSDB_LIB_DIR=$(ARM64_ROCKSDB_LIB_DIR) \
	  deploy/packaging/dist.sh $(DIST) $(ARCHITECTURES)

$(ARM64_GLIBC):
	deploy/packaging/arm64-glibc.sh $@

# Generates the CRDs from the operator's types, and its kustomization from the chart.
manifests: programs helm
	PATH=$(dir $(TENURED)):$(TENURE_TOOLS):$$PATH deploy/packaging/manifests.sh deploy/kubernetes/operator

# Tests one crate: make t P=cell F=lease. F is a part of the tests' names. Only the crate `tests`
# runs the programs of other crates.
t: rocksdb needs-nextest $(if $(filter tests,$(P)),programs)
	@[ -n "$(P)" ] || { echo "tenure: name a crate, as in make t P=cell" >&2; exit 1; }
	$(CARGO) nextest run $(SHARED) -p $(patsubst tenure-tenure,tenure,tenure-$(P)) --tests $(F)

# The tests of CI: every suite, at small counts.
test: programs tools
	$(MAKE) -o programs -o tools test-rust test-go

# Every suite at full counts, beside a real etcd and with the faults, on the shipped programs.
# RELEASED is 0.1.0, the oldest version that the tests of upgrades and mixed cells begin with.
# LAST_RELEASE is 0.2.0, from which the upgrades under load run once more.
RELEASED = 99702b7
LAST_RELEASE = 40c782e
SHIPPED = $(abspath $(CACHE))/shipped
# The released programs come first, because their builds replace what `dist` has compiled.
test-release: $(CACHE)/released/$(RELEASED)/tenured $(CACHE)/released/$(LAST_RELEASE)/tenured programs
	$(MAKE) dist ARCHITECTURES=$(NATIVE)
	rm -rf $(SHIPPED) && mkdir $(SHIPPED)
	tar -x -f $(DIST)/tenure-*-linux-*.tar.gz -C $(SHIPPED) --strip-components 1
	$(MAKE) -k -j2 release-suites release-builds
	for program in tenured tenurectl tenure-operator; do \
	  tar -x -O -f $(DIST)/tenure-*-linux-*.tar.gz --wildcards --no-wildcards-match-slash "*/$$program" | cmp - $(SHIPPED)/$$program \
	    || { echo "tenure: the source has changed during the tests, so run them again" >&2; exit 1; }; \
	done
	$(if $(BUILDS_CROSS),$(MAKE) -o dist test-arm64)

.PHONY: release-suites release-builds
release-suites:
	TENURE_FULL=1 TENURE_RELEASED=$(abspath $(CACHE))/released/$(RELEASED) \
	  $(MAKE) -k -j1 -o programs TENURED=$(SHIPPED)/tenured test-upgrade test-rust test-go

# These only compile, in the time that the suites spend waiting.
release-builds:
	chrt --idle 0 $(MAKE) -k -j1 test-semver $(if $(BUILDS_CROSS),dist)

# Upgrades cells of three from the last release, member by member and under load: by hand, and with
# the chart.
.PHONY: test-upgrade
test-upgrade: programs tools $(CACHE)/released/$(LAST_RELEASE)/tenured
	TENURE_FULL=1 TENURE_RELEASED=$(abspath $(CACHE))/released/$(LAST_RELEASE) \
	  go test -C tests/etcd ./cluster ./restore -count=1 -p 1 -timeout 30m -run '^TestRoll$$|AnUpgrade$$'
	TENURE_FULL=1 TENURE_RELEASED=$(abspath $(CACHE))/released/$(LAST_RELEASE) \
	  go test -C tests/apiserver ./platform -count=1 -timeout 30m -run '^TestUpgrade$$'

# Runs the arm64 programs of `make dist` under qemu, on a data directory that amd64 wrote.
.PHONY: test-arm64 needs-arm64 needs-skopeo
test-arm64: needs-skopeo dist etcd-tools
	PATH=$(abspath $(TENURE_TOOLS)):$$PATH tests/arm64.sh $(DIST)

# Checks that the libraries break no Rust caller of the last release.
RELEASED_LIBRARIES = tenure $(addprefix tenure-,admin admin-api archive cell etcd-client etcd-file etcd-shim kube-data \
  provisioner raft-server storage x509)
test-semver: rocksdb needs-semver-checks
	CARGO_TARGET_DIR=$(abspath $(CACHE))/semver-target $(DEV_VARIABLES) tests/semver.sh $(LAST_RELEASE) $(RELEASED_LIBRARIES)

# The programs of a released commit, as its own `make dist` compiles them. A release with today's
# version of RocksDB links today's library.
$(CACHE)/released/%/tenured: | $(ROCKSDB)
	rm -rf $(CACHE)/before && git clone -q . $(CACHE)/before && git -C $(CACHE)/before checkout -q $*
	$(MAKE) -C $(CACHE)/before dist DIST=dist CACHE=$(abspath $(CACHE)) ARCHITECTURES=$(NATIVE) \
	  ROCKSDB_VERSION=$$($(PRINT_ROCKSDB_CRATE) $(CACHE)/before/Cargo.lock)-$(ROCKSDB_SETTINGS)
	mkdir -p $(@D) && tar -x -f $(CACHE)/before/dist/tenure-*-linux-*.tar.gz -C $(@D) --strip-components 1

programs: rocksdb
	$(CARGO) build --locked --workspace --bins --examples

test-rust: programs needs-nextest
	$(CARGO) nextest run --locked --workspace
	RUSTDOCFLAGS=$(RPATH) $(CARGO) test --locked --workspace --doc

# Tests in Go, with etcd's own clients and with Kubernetes.
test-go: programs tools
	tests/go-test.sh etcd/... apiserver/...

test-etcd: programs tools
	tests/go-test.sh etcd/...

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
	$(MAKE) -C $(CACHE)/before dist DIST=dist CACHE=$(abspath $(CACHE)) ARCHITECTURES=$(NATIVE)
	tests/systemd/packages.sh $(DIST) $(CACHE)/before/dist

# Installs the programs with `cargo install --git`, and builds a program with a git dependency.
test-install:
	CARGO_TARGET_DIR=$(abspath $(CACHE))/install-target tests/install.sh

# Restores a tenant as it was at 50 random moments of an hour. TENURE_MOMENTS_SECONDS is that hour.
test-moments: programs tools
	cd tests/etcd && TENURE_FULL=1 TENURE_MOMENTS_SECONDS=$${TENURE_MOMENTS_SECONDS:-3600} \
	  go test -count=1 -v -timeout 3h -run 'TestMoments$$' ./restore

# Runs gRPC clients in five languages, and Patroni, against cells of three members. It installs
# their packages.
test-clients: programs tools
	tests/clients/build.sh $(abspath $(TENURE_TOOLS))/clients
	cd tests/etcd && go test -count=1 -v -timeout 30m ./libraries

# Restores and imports from etcd 3.4, 3.5 and 3.6. `test` does so from 3.7.
test-sources: programs tools
	tests/etcd/restore/sources.sh

test-apiserver: programs tools
	tests/go-test.sh apiserver/. apiserver/kinds apiserver/undo

# Runs the operator and the chart in a Kubernetes whose pods are processes. TENURE_HOSTED sets how
# many of 50 Secrets start a kube-apiserver.
test-operator: programs tools
	tests/go-test.sh apiserver/platform

# Builds the programs that the Go tests run, and the library that fault tests load between a member
# and its operating system.
tools: etcd-tools kubernetes-tools

# Go's compiler and linker otherwise spend much of their time collecting garbage.
etcd etcd-tools helm kubernetes kubernetes-tools lint: export GOGC = 400

kubernetes-tools: helm kubernetes
	$(if $(TENURE_FULL),GOBIN=$(abspath $(TENURE_TOOLS)) go install github.com/k3s-io/kine@v0.17.6)

kubernetes: needs-go prebuilt
	@mkdir -p $(TENURE_TOOLS)
	$(if $(TAKES_PREBUILT),cp -f $(addprefix $(PREBUILT)/bin/kube,-apiserver -controller-manager -scheduler ctl) $(TENURE_TOOLS),\
	  cd tests/apiserver && go build -ldflags "-s -w $(KUBERNETES_VERSION)" -o $(TENURE_TOOLS)/ tool)

etcd-tools: etcd
	cc -shared -fPIC -O2 -Wall -Wextra -Werror -o $(TENURE_TOOLS)/faults.so tests/harness/faults/faults.c -ldl
	cd tests/etcd && go build -o $(TENURE_TOOLS)/etcdctl go.etcd.io/etcd/etcdctl/v3
	cd tests/etcd && go build -o $(TENURE_TOOLS)/etcdutl go.etcd.io/etcd/etcdutl/v3
	GOBIN=$(abspath $(TENURE_TOOLS)) go install github.com/versity/versitygw/cmd/versitygw@v1.8.0

TAKES_PREBUILT = $(if $(TENURE_FULL),,$(HAS_PREBUILT))
helm: needs-go prebuilt
	$(if $(TAKES_PREBUILT),install -D -t $(TENURE_TOOLS) $(PREBUILT)/bin/helm,\
	  GOBIN=$(abspath $(TENURE_TOOLS)) go install -ldflags "-s -w" helm.sh/helm/v4/cmd/helm@v4.3.2)

etcd: needs-go
	mkdir -p $(TENURE_TOOLS)
	cd tests/etcd && go build -o $(TENURE_TOOLS)/etcd go.etcd.io/etcd/server/v3

# Compares tenured with a real etcd on this machine. Prints a table, and writes
# target/bench/report.json, a chart for each workload, and the tables of docs/benchmarks.md and of
# its appendix.
# ARGS=--all adds the sections that take minutes each, and ARGS="--only fleet" runs one of them.
# Another server can be compared too: make bench ARGS="--endpoint kine=127.0.0.1:2399".
# `tenure-bench compare --help` lists all options.
bench: build etcd
	$(COMPARE) $(ARGS)

# Does the same with one short round, fewer keys and fewer tenants. Changes no page.
bench-smoke: build etcd
	$(COMPARE) --rounds 1 --duration 0.7 --warm-up 0.3 --tenants 50 --large-keys 50000 --tail-revisions 20000 \
	  --idle-tenants 1000 $(ARGS)

COMPARE = $(RELEASE)/tenure-bench compare --tenured $(RELEASE)/tenured --etcd $(TENURE_TOOLS)/etcd --dir target/bench \
  --document docs/benchmarks.md

# Measure recorded control planes with etcd's own client (tests/etcd/fleet), and write their tables
# in docs/benchmarks.md. ARGS selects rows: make bench-fleet ARGS=small/Tenure. The soak draws its
# figures in target/bench/soak.svg.
bench-fleet: build etcd-tools
	$(FLEET) 'TestCosts/$(ARGS)'

bench-crowd: build etcd-tools
	$(FLEET) 'TestCrowd/$(ARGS)'

bench-progress: build etcd-tools
	$(FLEET) TestProgress

bench-age: build etcd-tools
	$(FLEET) TestAge

soak: build etcd-tools
	mkdir -p target/bench
	TENURE_FLEET_OUT=$(abspath target/bench) $(FLEET) TestSoak

FLEET = TENURE_FLEET=1 TENURE_FULL=1 TENURED=$(abspath $(RELEASE))/tenured \
  go test -C tests/etcd ./fleet -count=1 -v -timeout 0 -run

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

# Measures one control plane of NODES nodes and OBJECTS objects beside etcd. It needs 20 GB of disk.
OBJECTS ?= 10000000
NODES ?= 100000
bench-large: build etcd-tools
	PATH=$(RELEASE):$(abspath $(TENURE_TOOLS)):$$PATH benches/large.sh $(OBJECTS) $(NODES)

# Measures inspect, diff and a snapshot of a tenant with KEYS keys.
bench-inside: build etcd-tools
	PATH=$(RELEASE):$(abspath $(TENURE_TOOLS)):$$PATH benches/inside.sh $(KEYS)

# Runs each fuzz target for FUZZ_SECONDS, on nightly Rust, in a target directory of its own.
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
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) $(MAKE) t P=archive F=no_seed NEXTEST_PROFILE=full

sim-disasters:
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) $(MAKE) t P=provisioner F=no_seed NEXTEST_PROFILE=full

sim-life:
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) $(MAKE) t P=tests F=life::no_seed NEXTEST_PROFILE=full

sim-undo: programs kubernetes-tools
	TENURE_SIM_FIRST=$(FIRST) TENURE_SIM_SEEDS=$(SEEDS) TENURE_FULL=1 \
	  go test -C tests/apiserver ./undo -count=1 -v -timeout 0 -run TestSeeds

STATICCHECK = go run honnef.co/go/tools/cmd/staticcheck@v0.8.2

# Checks the format and the lints of all code in Rust and Go, tests included, the scripts for
# packages, the dependencies' licences and the API documentation.
lint: rocksdb needs-go needs-linters needs-deny
	@cargo clippy --version >/dev/null 2>&1 && cargo fmt --version >/dev/null 2>&1 || rustup component add clippy rustfmt
	cargo fmt --all --check && cargo fmt --manifest-path fuzz/Cargo.toml --check
	@unformatted=$$(gofmt -l tests); [ -z "$$unformatted" ] || { echo "tenure: run gofmt -w on: $$unformatted" >&2; exit 1; }
	for module in harness etcd apiserver; do (cd tests/$$module && go vet ./... && $(STATICCHECK) ./...) || exit 1; done
	shellcheck -x -P SCRIPTDIR -S warning benches/*.sh benches/profiles/record.sh deploy/packaging/*.sh deploy/packaging/debian/p* tests/arm64.sh tests/go-test.sh tests/install.sh tests/semver.sh tests/systemd/packages*.sh
	mypy --strict --cache-dir=/dev/null deploy/packaging
	shellcheck -x -P SCRIPTDIR -S warning demo/*.sh && mypy --strict --cache-dir=/dev/null demo docs/site
	cargo metadata --locked --format-version 1 --manifest-path fuzz/Cargo.toml > /dev/null
	cargo deny --locked check licenses bans sources
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --workspace --lib --no-deps

prebuilt:
	@[ -e $(PREBUILT)/whole ] || ! command -v micromamba >/dev/null || { rm -rf $(PREBUILT) \
	  && micromamba create -q -y -p $(PREBUILT) --override-channels -c conda-forge $(PACKAGES) && touch $(PREBUILT)/whole; } \
	  || echo "tenure: conda-forge lacks a package for this machine, so make compiles them all" >&2

rocksdb: needs prebuilt
	@[ -e $(PREBUILT)/whole ] || $(MAKE) -s $(ROCKSDB)

$(ROCKSDB): | needs
	./storage/rocksdb.sh $(@D)

$(ARM64_ROCKSDB_LIB_DIR)/librocksdb.a: | needs-arm64
	./storage/rocksdb.sh $(@D) aarch64

# Installs what the build needs beside Rust: a C++ compiler for RocksDB, libclang for its bindings,
# the system's OpenSSL, and Perl to compile that of the optimized programs.
needs:
	@command -v cargo >/dev/null || { echo "tenure: install Rust (rustup) first: cargo is not on the PATH" >&2; exit 1; }
	@if ! command -v c++ >/dev/null || ! perl -MFindBin -e 1 2>/dev/null || ! pkg-config --atleast-version 3 openssl \
	    || ! ls /usr/lib/llvm-*/lib/libclang*.so* 2>/dev/null | grep -qv 'libclang-cpp' \
	    || ! ls -d /usr/lib/llvm-*/lib/clang/*/include >/dev/null 2>&1; then \
	  command -v apt-get >/dev/null || { echo "tenure: install g++, make, perl, pkg-config, libssl-dev and libclang-dev" >&2; exit 1; }; \
	  SUDO=$$([ "$$(id -u)" = 0 ] || echo sudo); \
	  $$SUDO apt-get update -qq && $$SUDO env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq g++ make perl pkg-config libssl-dev libclang-dev; \
	fi

# Installs what an amd64 machine needs to build for arm64, and to run the result.
needs-arm64: needs
	@[ -d "$$(rustc --print target-libdir --target aarch64-unknown-linux-gnu)" ] || rustup target add aarch64-unknown-linux-gnu
	@if ! command -v aarch64-linux-gnu-g++ >/dev/null || ! command -v qemu-aarch64 >/dev/null; then \
	  SUDO=$$([ "$$(id -u)" = 0 ] || echo sudo); \
	  $$SUDO apt-get update -qq \
	    && $$SUDO env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends g++-aarch64-linux-gnu qemu-user \
	    || { echo "tenure: cannot install the tools for arm64. To build without them: make dist ARCHITECTURES=amd64" >&2; exit 1; }; \
	fi

needs-skopeo:
	@if ! command -v skopeo >/dev/null; then \
	  SUDO=$$([ "$$(id -u)" = 0 ] || echo sudo); \
	  $$SUDO apt-get update -qq && $$SUDO env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends skopeo; \
	fi

needs-linters:
	@if ! shellcheck --version >/dev/null 2>&1 || ! mypy --version >/dev/null 2>&1; then \
	  SUDO=$$([ "$$(id -u)" = 0 ] || echo sudo); \
	  $$SUDO apt-get update -qq && $$SUDO env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq shellcheck mypy; \
	fi

needs-nextest needs-deny needs-semver-checks: needs-%: prebuilt
	@command -v cargo-$* >/dev/null || $(CARGO_INSTALL) --root $(CACHE)/cargo-tools cargo-$*

needs-container:
	@command -v debootstrap >/dev/null && command -v systemd-nspawn >/dev/null \
	  || { echo "tenure: install debootstrap and systemd-container first" >&2; exit 1; }

needs-go:
	@command -v go >/dev/null || { echo "tenure: install Go 1.26 or newer first (go.dev/dl): the tests build etcd and kube-apiserver" >&2; exit 1; }

needs-fuzz:
	@rustup run nightly rustc --version >/dev/null 2>&1 || rustup toolchain install nightly --profile minimal
	@[ -x $(CACHE)/cargo-fuzz/bin/cargo-fuzz ] || CARGO_TARGET_DIR=$(CACHE)/fuzz-target cargo install cargo-fuzz --locked --root $(CACHE)/cargo-fuzz
