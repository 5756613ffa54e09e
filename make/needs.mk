# Checks what the machine must have, and installs what is missing.

.PHONY: needs needs-arm64 needs-skopeo needs-linters needs-nextest needs-deny needs-semver-checks \
  needs-container needs-go needs-fuzz needs-mdbook needs-haproxy needs-postgres needs-promtool

# Installs what the build needs beside Rust: a C++ compiler for RocksDB, libclang for its bindings,
# the system's OpenSSL, and Perl to compile that of the optimized programs.
needs:
	@[ "$$(uname -s)" = Linux ] || { echo "tenure: the server needs Linux: use the development container (CONTRIBUTING.md)" >&2; exit 1; }
	@make/restore-links.sh
	@command -v cargo >/dev/null || { echo "tenure: install Rust (rustup) first: cargo is not on the PATH" >&2; exit 1; }
	@command -v c++ >/dev/null && perl -MFindBin -MIPC::Cmd -e 1 2>/dev/null && pkg-config --atleast-version 3 openssl && make/has-libclang.sh \
	  || make/install.sh 'g++ make perl pkg-config libssl-dev libclang-dev' 'gcc-c++ make perl pkgconf-pkg-config openssl-devel clang-devel'

# Installs what an amd64 machine needs to build for arm64, and to run the result.
needs-arm64: needs
	@[ -d "$$(rustc --print target-libdir --target aarch64-unknown-linux-gnu)" ] || rustup target add aarch64-unknown-linux-gnu
	@command -v aarch64-linux-gnu-g++ >/dev/null && command -v qemu-aarch64 >/dev/null \
	  || make/install.sh 'g++-aarch64-linux-gnu qemu-user' \
	  || { echo "tenure: cannot install the tools for arm64. To build without them: make dist ARCHITECTURES=amd64" >&2; exit 1; }

needs-skopeo:
	@command -v skopeo >/dev/null || make/install.sh skopeo

needs-haproxy:
	@command -v haproxy >/dev/null || [ -x /usr/sbin/haproxy ] || make/install.sh haproxy

# Debian's package starts a server, so it is not installed here.
needs-postgres:
	@[ -x "$$(pg_config --bindir)/postgres" ] || { echo "tenure: install PostgreSQL's server and pg_config first" >&2; exit 1; }

PROMTOOL = $(abspath $(CACHE))/promtool
needs-promtool:
	@command -v promtool >/dev/null || [ -x $(PROMTOOL)/promtool ] || make/promtool.sh $(PROMTOOL)

needs-linters:
	@shellcheck --version >/dev/null 2>&1 && mypy --version >/dev/null 2>&1 || make/install.sh 'shellcheck mypy' 'ShellCheck python3-mypy'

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

needs-mdbook:
	@command -v python3 >/dev/null || { echo "tenure: install python3 first" >&2; exit 1; }
	@[ -x $(MDBOOK)/bin/mdbook -a -x $(MDBOOK)/bin/mdbook-mermaid ] \
	  || { command -v micromamba >/dev/null && rm -rf $(MDBOOK) \
	    && micromamba create -q -y -p $(MDBOOK) --override-channels -c conda-forge $(subst @,=,$(MDBOOK_PACKAGES)); } \
	  || $(CARGO_INSTALL) --root $(MDBOOK) $(MDBOOK_PACKAGES)
