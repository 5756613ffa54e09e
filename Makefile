# The targets for every day, which `make help` lists. The files in make/ have the others.
# Everything is built into CACHE, outside the clone, so that a new clone starts warm.

CACHE ?= $(or $(TENURE_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tenure)
export CARGO_TARGET_DIR ?= $(CACHE)/target
# The real programs that the Go tests run: those of etcd and Kubernetes, helm and an S3 server.
# The modules in tests/ set the versions of etcd and Kubernetes.
export TENURE_TOOLS = $(CACHE)/bin
# The programs under test. tenurectl and tenure-operator lie beside tenured.
export TENURED = $(CARGO_TARGET_DIR)/debug/tenured
# The optimized programs. PACKAGED=1 selects those of the packages, as in `make bench PACKAGED=1`.
RELEASE = $(if $(PACKAGED),$(PACKAGES_TARGET)/$(shell rustc --print host-tuple),$(CARGO_TARGET_DIR))/release
PACKAGES_TARGET = $(abspath $(CACHE))/packages-target
CELL_PATH = $(abspath $(dir $(TENURED))):$(abspath $(TENURE_TOOLS))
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
# EXTRA_CFLAGS is for jemalloc, whose defaults take almost twice as long to compile.
DEV_VARIABLES = $(if $(HAS_PREBUILT),env -u ROCKSDB_STATIC ROCKSDB_LIB_DIR=$(PREBUILT)/lib RUSTFLAGS="$$RUSTFLAGS $(RPATH)") \
  OPENSSL_NO_VENDOR=1 EXTRA_CFLAGS="-g0 -fno-unroll-loops"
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
# The cores that the tests may take.
export TENURE_CORES := $(or $(TENURE_CORES),$(shell make/cores.sh))
# Most tests of whole members wait for timers, so more of them run than there are cores.
NEXTEST = $(CARGO) nextest run --test-threads $$(($(TENURE_CORES) * $(if $(TENURE_FULL),2,3)))
ARGS ?=

.DEFAULT_GOAL = run
.PHONY: help run demo t test test-release lint audit build dist release docs

# Prints the comments that begin with two marks, each with the target below it.
help:
	@awk -F : 'text { printf "make %-13s %s\n", $$1, text; text = "" } /^## / { text = substr($$0, 4) }' Makefile
	@echo; echo 'CONTRIBUTING.md has the other targets, and how to work with cargo alone.'

# These are the unoptimized programs of the tests. The data is in ./default.tenure.
## Builds a server, and serves on 127.0.0.1:2379. ARGS has flags: make run ARGS="--name m1".
run: cell-programs
	@$(MAKE) -s --no-print-directory next
	exec $(TENURED) $(ARGS)

## Starts a cell of three and two control planes, shows what Tenure does, and serves until Ctrl-C.
demo: needs-go cell-programs kubernetes
	@PATH="$(CELL_PATH):$$PATH" exec demo/run.sh

# Only the crate `tests` runs the programs of other crates.
## Tests one crate: make t P=cell F=lease. F is a part of the tests' names.
t: rocksdb needs-nextest $(if $(filter tests,$(P)),programs)
	@[ -n "$(P)" ] || { echo "tenure: name a crate, as in make t P=cell" >&2; exit 1; }
	$(NEXTEST) $(SHARED) -p $(patsubst tenure-tenure,tenure,tenure-$(P)) --tests $(F)

## Runs every suite at small counts, with real kube-apiservers.
test: programs tools
	$(MAKE) -o programs -o tools test-alerts test-rust test-go

# RELEASED is 0.1.0, the oldest version that the tests of upgrades and mixed cells begin with.
# LAST_RELEASE is 0.5.0, from which the upgrades under load run once more.
RELEASED = 99702b7
LAST_RELEASE = d8c95c00
SHIPPED = $(abspath $(CACHE))/shipped
## Runs every suite at full counts, beside a real etcd and with faults, on the shipped programs.
test-release: $(CACHE)/released/$(RELEASED)/tenured $(CACHE)/released/$(LAST_RELEASE)/tenured programs
	$(MAKE) dist ARCHITECTURES=$(NATIVE)
	$(MAKE) shipped
	$(MAKE) -k -j2 release-suites release-builds
	for program in tenured tenurectl tenure-operator; do \
	  tar -x -O -f $(DIST)/tenure-*-linux-*.tar.gz --wildcards --no-wildcards-match-slash "*/$$program" | cmp - $(SHIPPED)/$$program \
	    || { echo "tenure: the source has changed during the tests, so run them again" >&2; exit 1; }; \
	done
	$(if $(BUILDS_CROSS),$(MAKE) -o dist test-arm64)
	if [ -n "$(TENURE_CONTEXT)" ] || tests/cluster/rig/rig.sh check; then TENURE_FULL=1 $(MAKE) -o dist test-cluster; \
	else echo "SKIPPED: no test ran on real kubelets"; fi

STATICCHECK = go run honnef.co/go/tools/cmd/staticcheck@v0.8.2

## Checks formats and lints, the dependencies' licences and the API documentation.
lint: rocksdb needs-go needs-linters needs-deny
	@cargo clippy --version >/dev/null 2>&1 && cargo fmt --version >/dev/null 2>&1 || rustup component add clippy rustfmt
	cargo fmt --all --check && cargo fmt --manifest-path fuzz/Cargo.toml --check
	@unformatted=$$(gofmt -l tests); [ -z "$$unformatted" ] || { echo "tenure: run gofmt -w on: $$unformatted" >&2; exit 1; }
	for module in harness etcd apiserver cluster; do (cd tests/$$module && go vet ./... && $(STATICCHECK) ./...) || exit 1; done
	shellcheck -x -P SCRIPTDIR -S warning benches/*.sh benches/profiles/record.sh deploy/packaging/*.sh deploy/packaging/debian/p* make/*.sh tests/arm64.sh tests/cluster/run.sh tests/cluster/rig/*.sh tests/go-test.sh tests/install.sh tests/semver.sh tests/signed.sh tests/smoke.sh tests/systemd/packages*.sh
	mypy --strict --cache-dir=/dev/null deploy/packaging tests/semver_promised.py
	shellcheck -x -P SCRIPTDIR -S warning demo/*.sh && mypy --strict --cache-dir=/dev/null demo docs/site
	cargo metadata --locked --format-version 1 --manifest-path fuzz/Cargo.toml > /dev/null
	cargo deny --locked check licenses bans sources
	$(CARGO) clippy --locked --workspace --all-targets -- -D warnings
	$(CARGO) check --locked --manifest-path fuzz/Cargo.toml --no-default-features
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --locked --workspace --lib --no-deps

## Checks the dependencies for known vulnerabilities. Needs the internet.
audit: needs-deny
	make/audit.sh

## Builds optimized programs.
build: $(if $(PACKAGED),packaged-programs,optimized-programs)

# An amd64 machine also builds for arm64.
DIST ?= dist
NATIVE := $(shell dpkg --print-architecture 2>/dev/null)
CROSS = $(if $(filter amd64,$(NATIVE)),arm64)
ARCHITECTURES ?= $(NATIVE) $(CROSS)
BUILDS_CROSS = $(filter $(CROSS),$(ARCHITECTURES))
# The oldest glibc on which the packaged programs must run: that of RHEL 9 and Amazon Linux 2023.
export GLIBC_FLOOR = 2.34
# Debian's glibc for arm64 is fetched again whenever the machine's glibc has been upgraded.
export ARM64_GLIBC := $(abspath $(CACHE))/arm64-glibc/$(shell dpkg-query -W -f '$${Version}' libc6:amd64 2>/dev/null)
## Makes the tarballs, the Debian packages, the images and the chart in dist/. Needs Debian.
dist: $(if $(BUILDS_CROSS),needs-arm64 $(ARM64_GLIBC) $(ARM64_ROCKSDB_LIB_DIR)/librocksdb.a) \
  $(if $(filter $(NATIVE),$(ARCHITECTURES)),packaged-rocksdb)
	$(PACKAGING) ARM64_ROCKSDB_LIB_DIR=$(ARM64_ROCKSDB_LIB_DIR) deploy/packaging/dist.sh $(DIST) $(ARCHITECTURES)

## Makes the packages with the plain version, and signs them: make release SIGNING_KEY=FILE.
release:
	@[ -n "$(SIGNING_KEY)" ] || { echo "tenure: name a private key, as in make release SIGNING_KEY=FILE" >&2; exit 1; }
	TENURE_SIGNING_KEY="$(SIGNING_KEY)" $(MAKE) dist

MDBOOK_PACKAGES = mdbook@0.5.2 mdbook-mermaid@0.17.0
MDBOOK = $(abspath $(CACHE))/mdbook/$(shell echo $(MDBOOK_PACKAGES) | cksum | cut -d ' ' -f 1)
## Renders the manual into target/site, and checks its links.
docs: needs-mdbook
	PATH="$(MDBOOK)/bin:$$PATH" docs/site/build.py target/site

include make/programs.mk make/guided.mk make/suites.mk make/needs.mk
