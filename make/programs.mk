# What the other targets are made from: Tenure's programs, RocksDB, the programs of others that the
# tests run, and generated files.

.PHONY: programs cell-programs optimized-programs prebuilt rocksdb env tools kubernetes-tools \
  kubernetes etcd-tools helm etcd kine manifests pictures headline next

programs: rocksdb
	$(CARGO) build --locked --workspace --bins --examples

cell-programs: rocksdb
	$(CARGO) build $(SHARED) -p tenure-etcd-shim -p tenure-provisioner --bins

optimized-programs: $(ROCKSDB)
	cargo build --release --locked --workspace --exclude tenure-features

# The programs of a released commit, as its own `make dist` compiles them. A release with today's
# version of RocksDB links today's library.
$(CACHE)/released/%/tenured: | $(ROCKSDB)
	rm -rf $(CACHE)/before && git clone -q . $(CACHE)/before && git -C $(CACHE)/before checkout -q $*
	$(MAKE) -C $(CACHE)/before dist PGO_PROFILE= DIST=dist CACHE=$(abspath $(CACHE)) ARCHITECTURES=$(NATIVE) \
	  ROCKSDB_VERSION=$$($(PRINT_ROCKSDB_CRATE) $(CACHE)/before/Cargo.lock)-$(ROCKSDB_SETTINGS)
	mkdir -p $(@D) && tar -x -f $(CACHE)/before/dist/tenure-*-linux-*.tar.gz -C $(@D) --strip-components 1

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

# Prints the variables with which plain cargo uses the RocksDB of this Makefile.
env:
	@$(MAKE) -s $(ROCKSDB) >&2
	@echo "export ROCKSDB_LIB_DIR='$(ROCKSDB_LIB_DIR)' ROCKSDB_STATIC=1"

$(ARM64_GLIBC):
	deploy/packaging/arm64-glibc.sh $@

# The full tier runs the newest Kubernetes and a kine that serves it. Both need a newer Go.
NEWER_GO = GOTOOLCHAIN=go1.27.3
KUBERNETES_MODULE = tests/$(if $(TENURE_FULL),kubernetes,apiserver)
KUBERNETES = $(shell sed -n 's|.*k8s.io/kubernetes \(v[^ ]*\).*|\1|p' $(KUBERNETES_MODULE)/go.mod)
KUBERNETES_VERSION = -X k8s.io/component-base/version.gitVersion=$(KUBERNETES)

# Builds the programs that the Go tests run, and the library that fault tests load between a member
# and its operating system.
tools: etcd-tools kubernetes-tools

# Go's compiler and linker otherwise spend much of their time collecting garbage.
etcd etcd-tools helm kine kubernetes kubernetes-tools lint: export GOGC = 400

kubernetes-tools: helm kubernetes $(if $(TENURE_FULL),kine)

kine: needs-go
	GOBIN=$(abspath $(TENURE_TOOLS)) $(NEWER_GO) go install github.com/k3s-io/kine@v0.17.10

kubernetes: needs-go prebuilt
	@mkdir -p $(TENURE_TOOLS)
	$(if $(TAKES_PREBUILT),cp -f $(addprefix $(PREBUILT)/bin/kube,-apiserver -controller-manager -scheduler ctl) $(TENURE_TOOLS),\
	  cd $(KUBERNETES_MODULE) && $(if $(TENURE_FULL),$(NEWER_GO)) go build -ldflags "-s -w $(KUBERNETES_VERSION)" -o $(TENURE_TOOLS)/ tool)

etcd-tools: etcd $(if $(TENURE_FULL),needs-haproxy)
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

# Generates the CRDs from the operator's types, and its kustomization from the chart.
manifests: programs helm
	PATH=$(dir $(TENURED)):$(TENURE_TOOLS):$$PATH deploy/packaging/manifests.sh deploy/kubernetes/operator

# Runs the demo, and writes what it shows into docs/images and docs/start/demo.md. It needs
# Chromium and Prometheus.
pictures: needs-go cell-programs kubernetes
	PATH="$(CELL_PATH):$$PATH" python3 -B demo/pictures.py

# Copies the main figures of docs/benchmarks.md into the README. It also removes the lines below
# tables that repeat the page's commit.
headline: needs-go
	UPDATE_GOLDENFILES=1 go test -C tests/etcd ./fleet -count=1 -run 'TestHeadline|TestOneCommit'

# Prints the PATH and the commands of docs/start/first-cell.md, before `run` serves. A test runs the
# same commands.
next:
	@echo
	@echo '# A cell with certificates and a control plane on it, in another terminal (docs/start/first-cell.md).'
	@echo '# `make kubernetes` installs kube-apiserver and kubectl.'
	@echo 'PATH=$(CELL_PATH):$$PATH'
	@sed -n '/^```sh /,/^```$$/{/^```/!p}' docs/start/first-cell.md
	@echo
