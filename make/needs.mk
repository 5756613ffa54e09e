# Checks what the machine must have, and installs what is missing.

.PHONY: needs needs-arm64 needs-skopeo needs-linters needs-nextest needs-deny needs-semver-checks \
  needs-container needs-go needs-fuzz needs-mdbook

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

needs-mdbook:
	@command -v python3 >/dev/null || { echo "tenure: install python3 first" >&2; exit 1; }
	@[ -x $(MDBOOK)/bin/mdbook -a -x $(MDBOOK)/bin/mdbook-mermaid ] \
	  || { command -v micromamba >/dev/null && rm -rf $(MDBOOK) \
	    && micromamba create -q -y -p $(MDBOOK) --override-channels -c conda-forge $(subst @,=,$(MDBOOK_PACKAGES)); } \
	  || $(CARGO_INSTALL) --root $(MDBOOK) $(MDBOOK_PACKAGES)
