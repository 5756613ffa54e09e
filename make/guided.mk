# The profile-guided build of the packages for this machine, with PGO=1 (deploy/README.md).

.PHONY: profile needs-profile packaged-rocksdb packaged-programs

# A profile names functions as one compiler does for one set of dependencies. So each such set, and
# with it each version of Tenure, records a profile of its own.
PROFILE_INPUTS = Cargo.lock '*Cargo.toml' storage/rocksdb.sh deploy/packaging/compile.sh deploy/packaging/train.sh
PROFILE_KEY = $(shell { git ls-files -z $(PROFILE_INPUTS) | xargs -0 cat; rustc -vV; $(CXX) -dumpfullversion; } | cksum | cut -d ' ' -f 1)
OWN_PROFILE = $(abspath $(CACHE))/profiles/$(PROFILE_KEY).tar.gz
# Empty: the compilers get no profile.
ifeq ($(PGO),1)
PGO_PROFILE ?= $(OWN_PROFILE)
endif
GUIDING = $(if $(filter $(NATIVE),$(ARCHITECTURES)),$(PGO_PROFILE))
# The unpacked profile, and the RocksDB that it has guided.
GUIDED = $(ROCKSDB_LIB_DIR)-guided-$(shell cksum < "$(PGO_PROFILE)" | cut -d ' ' -f 1)
PACKAGING = CARGO_TARGET_DIR=$(PACKAGES_TARGET) $(if $(GUIDING),TENURE_PGO=$(GUIDED) ROCKSDB_LIB_DIR=$(GUIDED))

# Records the profile anew.
profile: needs
	CARGO_TARGET_DIR=$(PACKAGES_TARGET) deploy/packaging/profile.sh $(OWN_PROFILE) $(PROFILE_KEY)

# The compilers would ignore a profile that does not fit, without a word.
needs-profile: needs
	@[ "$(PGO_PROFILE)" != "$(OWN_PROFILE)" ] || [ -e "$(PGO_PROFILE)" ] || $(MAKE) profile
	@key=$$(tar -x -O -f "$(PGO_PROFILE)" key) && [ "$$key" = $(PROFILE_KEY) ] \
	  || { echo "tenure: $(PGO_PROFILE) is no profile of these sources and compilers: leave PGO_PROFILE out, or give PGO=1 in its place" >&2; exit 1; }

# `value` spares other targets the commands that name the profile.
ifeq ($(value PGO_PROFILE),)
packaged-rocksdb: $(ROCKSDB)
else
packaged-rocksdb: needs-profile
	@[ -e $(GUIDED)/librocksdb.a ] || { install -D -m 0644 "$(PGO_PROFILE)" $(GUIDED)/profile.tar.gz \
	  && tar -x -f "$(PGO_PROFILE)" -C $(GUIDED) && $(PACKAGING) storage/rocksdb.sh $(GUIDED); }
endif

packaged-programs: packaged-rocksdb
	$(PACKAGING) deploy/packaging/compile.sh $(NATIVE) tenure-bench
