# Builds, runs and tests Ozone. `make help` lists the targets.
#
# See CONTRIBUTING.md for build times.
SHELL := /bin/bash
DIR ?= $(HOME)/ozone
MOUNT ?= $(DIR)/mnt
ARGS ?=
export CARGO_TARGET_DIR ?= $(CURDIR)/target
RELEASE := $(CARGO_TARGET_DIR)/release
# `release` has no debug assertions, and runs faster.
PROFILE ?= dev
BIN := $(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)/ozone
DIST_BIN := $(if $(filter no,$(PGO)),$(RELEASE),$(CARGO_TARGET_DIR)/pgo)/ozone
ARM_BIN := $(CARGO_TARGET_DIR)/aarch64-unknown-linux-gnu/$(PROFILE:dev=debug)/ozone
# Small incremental builds spend much time in the kernel, so more jobs than cores keep these busy.
TEST_CONFIG := $(if $(filter no,$(OPTIMIZE)),--config .cargo/unoptimized.toml --jobs $(shell expr 2 \* $$(nproc)))
# Huge pages for rustc's allocator save a sixth of a rebuild. Only builds get the setting: the servers would read it too.
export BUILD_ENV := MALLOC_CONF=thp:always,metadata_thp:always,dirty_decay_ms:-1
BUILD := $(BUILD_ENV) cargo build
LINT_TOOLS := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/ozone-tools/lint

.PHONY: help setup tools long-tools build test-binaries up demo manual dist-binary dist check lint docs deny advisories root test long-test upgrade-test erasure-test object-store-test conformance conformance-tools posix-test hadoop-test container-test kubernetes-test csi-test aarch64 portability-test s3-clients site-test one simulate soak bench bench-scm

help:
	@echo 'make up      set up, build, and run a mounted cluster   (DIR=$(DIR) MOUNT=$(MOUNT) ARGS="--datanodes 1")'
	@echo '             PROFILE=release   as in packages: faster, but compiled separately'
	@echo 'make demo    run nine servers as separate processes, and kill the leaders during a copy'
	@echo 'make test    set up, and run the tests; without root, it names the tests that it skips'
	@echo 'make lint    check the formatting, lints and types of the Rust, Python, shell and console code'
	@echo 'make long-test   run the tests in the folders named long, which "make test" leaves out'
	@echo 'make conformance   run the S3 clients, pjdfstest, fsx, the contract tests of Hadoop, Spark and DistCp, and the next four; needs root   (OPERATIONS=10000 SEED=)'
	@echo 'make container-test   build the image, and run it with podman and Compose; needs root   (STEPS="up single compose down")'
	@echo 'make kubernetes-test   install the charts on a node in a sandbox; needs root   (STEPS="up image install s3 volumes outage lost_volume down")'
	@echo 'make csi-test   run csi-sanity against the CSI driver; needs root and Go'
	@echo 'make portability-test   run on an old x86-64 and on Arm, in QEMU; needs root   (STEPS="el9 arm arm_kernel" OPTIMIZE=no)'
	@echo 'make s3-clients   run only the S3 clients   (CLIENTS="mc rclone s5cmd s3fs dvc opentofu pgbackrest mount")'
	@echo 'make site-test   install the package on ten hosts, and run real programs there; needs root   (STEPS="git sqlite:obs" BINARY= KEEP_SITE=)'
	@echo 'make upgrade-test   upgrade a cluster from the previous release, and go back; needs root   (OLD_BINARY=)'
	@echo 'make erasure-test   run the POSIX, S3, crash and ageing tests and the drill on RS 3-2 with seven datanodes; needs root'
	@echo 'make object-store-test   run the tests of the mount in object stores; needs root'
	@echo 'make one     run selected cluster tests   (TEST="--test mount posix::")'
	@echo '             OPTIMIZE=no   builds the servers without optimisation: the fastest way from a change to a test'
	@echo 'make simulate   print the simulated run of one seed   (SEED=1)'
	@echo 'make check   run the quick checks: formatting, lints and unit tests'
	@echo 'make soak    run the long tests   (FILES=100000 REAL_FILES=10000 MIB=2048 KEYS=10000 S3_MIB=5120 REPEAT=5)'
	@echo '             ROUNDS=50   rounds per kill, power-cut and snapshot test'
	@echo '             MINUTES=0   minimum duration of each kill and power-cut test,'
	@echo '                         and of the history checker (default there: 120) and each failover run (10)'
	@echo '             RATE=1000   maximum requests per second of the fuzzer, which runs for MINUTES (default there: 60)'
	@echo '             DISK_MIB=1024   size of the three disks in memory that SQLite and pgbench write 20 times'
	@echo '             SEEDS=5000  runs of the simulation'
	@echo '             SEED=       seed of the random choices: by default a new one here, and 1 for all other targets'
	@echo 'make advisories   check the libraries against the RustSec database'
	@echo 'make docs    regenerate the references of metrics, commands and settings, and services/recon/openapi.json'
	@echo 'make manual  build the manual in dist/manual'
	@echo 'make dist    build a binary tarball and a Debian package in dist'
	@echo '             PGO=no   compiles once instead of twice, and needs no FUSE, but small requests are slower'
	@echo '             PORTABLE=no   accepts a binary that needs newer libraries than those of Enterprise Linux 9'
	@echo 'make aarch64   cross-compile the binary for Arm   (PROFILE=$(PROFILE))'
	@echo 'make bench   benchmark the mount, Raft, snapshots and S3   (PGO=no ARGS="--quick --minio FILE --older OZONE")'
	@echo '             as root, first a cluster on a network   (ARGS="--only deployed"; "scripts/setup.sh peers" adds its peers)'
	@echo '             ARGS="--only deployed --counts"   instructions, allocations, copies and wake-ups of an operation'
	@echo 'make bench-scm   measure SCM with simulated datanodes   (DATANODES=10,100,1000 CONTAINERS=40000)'

setup:
	@scripts/setup.sh
	@scripts/native.sh

# Additional tools for lints and tests.
tools: setup
	@scripts/setup.sh test

long-tools: setup
	@scripts/setup.sh long-test

build: setup
	$(BUILD) --profile $(PROFILE) -p ozone

test-binaries: setup
	$(BUILD) $(TEST_CONFIG) --workspace --bins --examples

up: build
	@mkdir -p "$(DIR)"; mkdir -p "$(MOUNT)" 2>/dev/null || true # ozone up cleans up a stale mount.
	exec "$(BIN)" up --dir "$(DIR)/data" --mount "$(MOUNT)" $(ARGS)

demo: build
	@scripts/failover-demo.sh "$(BIN)"

manual:
	@scripts/setup.sh manual
	mdbook build docs

dist-binary: setup
ifeq ($(PGO),no)
	$(BUILD) --release -p ozone
else
	@scripts/setup.sh pgo
	$(BUILD_ENV) scripts/pgo/build.sh "$(DIST_BIN)"
endif

dist: dist-binary manual
	@scripts/setup.sh dist
	@[ "$(PORTABLE)" = no ] || scripts/portability/symbols.sh "$(DIST_BIN)"
	HTML_MANUAL=dist/manual scripts/dist.sh "$(DIST_BIN)" dist

aarch64:
	@scripts/setup.sh aarch64
	scripts/portability/cross.sh --profile $(PROFILE) $(TEST_CONFIG)

lint: setup
	@scripts/setup.sh lint
	cargo fmt --all --check
	grep -rlE '^#!.*(bash|/sh)|^# shellcheck shell' .ci deploy scripts tests | xargs shellcheck -x -P SCRIPTDIR --severity=warning
	$(LINT_TOOLS)/bin/ruff check --no-cache --config .config/ruff.toml
	PYTHONPATH=$(LINT_TOOLS) python3 -m mypy --cache-dir "$(CARGO_TARGET_DIR)/mypy" scripts tests/upstream
	cd services/recon/console && npm ci --silent --include=dev --ignore-scripts --prefer-offline && npm run --silent check
	$(BUILD_ENV) cargo clippy --workspace --all-targets -- -D warnings

docs: setup
	UPDATE_DOCS=1 cargo test -p ozone-telemetry --lib metric::
	UPDATE_DOCS=1 cargo test -p ozone-recon --lib web::
	UPDATE_DOCS=1 cargo test -p ozone --bin ozone help::references::

deny:
	@scripts/setup.sh deny
	cargo deny --all-features check --config .config/deny.toml bans licenses sources

# Not part of the tests: it downloads RustSec's database, so its result changes without a commit.
advisories:
	@scripts/setup.sh deny
	cargo deny --all-features check --config .config/deny.toml advisories

check: setup lint
	cargo test --workspace --lib --bins

root:
	@[ "$$(id -u)" = 0 ] || { echo 'These tests mount disks and act as other users: run them as root.' \
	  '"make test" does not need root.' >&2; exit 1; }

# Only the tests of commands run the benchmark and the examples.
ONE_BINARIES := $(if $(filter mount servers s3 history recon doctor console,$(TEST)),-p ozone,--workspace --bins --examples)

.cargo/native.toml: Cargo.lock .cargo/config.toml scripts/native.sh scripts/setup.sh
	@$(MAKE) --no-print-directory setup && touch -c $@

one: root .cargo/native.toml
	$(BUILD) $(TEST_CONFIG) $(ONE_BINARIES)
	cargo test -p ozone-tests $(TEST) -- --test-threads=1 --nocapture

simulate: setup
	$(BUILD) $(TEST_CONFIG) -p ozone-simulation
	@dir=$$(mktemp -d); trap 'rm -rf "$$dir"' EXIT; "$(CARGO_TARGET_DIR)/debug/ozone-simulation" $${SEED:-1} "$$dir"

test: tools test-binaries
	@scripts/test.sh

long-test: long-tools deny test-binaries
	@scripts/test.sh --long

s3-clients: build
	@scripts/setup.sh s3-clients
	@scripts/s3-clients.sh "$(BIN)" $(CLIENTS)

site-test: root $(if $(BINARY),setup,build)
	@scripts/setup.sh site-test
	BINARY="$(abspath $(or $(BINARY),$(BIN)))" cargo test -p ozone-tests --test site -- --ignored --nocapture

container-test: root build
	@scripts/setup.sh containers
	@scripts/container-test.sh "$(BIN)" $(STEPS)

kubernetes-test: root build
	@scripts/setup.sh kubernetes
	@scripts/kubernetes/test.sh "$(BIN)" $(STEPS)

csi-test: root build
	@scripts/setup.sh csi
	@scripts/csi-test.sh "$(BIN)"

portability-test: root build aarch64
	@scripts/setup.sh portability
	@scripts/portability/test.sh "$(BIN)" "$(ARM_BIN)" $(STEPS)

# A failed suite does not stop the others. Make names each failure, and fails at the end.
conformance: root
	@$(MAKE) --no-print-directory --keep-going long-tools s3-clients csi-test container-test kubernetes-test portability-test posix-test hadoop-test

conformance-tools: long-tools
	@scripts/setup.sh conformance

posix-test: root conformance-tools build
	@scripts/conformance.sh "$(BIN)"

hadoop-test: root conformance-tools build
	cargo nextest run --cargo-profile $(PROFILE) -p ozone-tests --test hadoop --run-ignored all --test-threads 2

upgrade-test: root tools build
	old=$${OLD_BINARY:-$$(scripts/previous-release.sh)} && \
	  OLD_BINARY=$$old cargo test -p ozone-tests --test servers -- upgrade:: --ignored --nocapture

erasure-test: root tools test-binaries
	ERASURE_CODED=1 cargo nextest run --workspace --profile erasure-coded

object-store-test: root tools test-binaries
	OBJECT_STORES=1 cargo nextest run --workspace --profile object-stores

soak: export SEED := $(or $(SEED),$(shell echo $$SRANDOM))
soak: export PROPTEST_RNG_SEED = $(SEED)
soak: root tools test-binaries long-test upgrade-test erasure-test object-store-test
	@scripts/setup.sh soak
	@echo "soak: ROUNDS=$${ROUNDS:-50} per kill and power-cut test, for at least" \
	  "MINUTES=$${MINUTES:-0} each; SEED=$$SEED;" \
	  "$${FILES:-100000} files, $${MIB:-2048} MiB"
	ROUNDS=$${ROUNDS:-50} cargo test -p ozone-tests --test servers --test mount -- \
	  durability:: write_back:: inline_packing:: --test-threads=1 --nocapture
	cargo test -p ozone-tests --test servers -- admin::stripes:: --ignored
	OUTAGE=120 cargo test -p ozone-tests --test s3 -- webhooks::delivery_misses_
	cargo test -p ozone-placement -- --ignored
	MINUTES=5 cargo test -p ozone-tests --test servers -- slow_quorums:: --include-ignored --test-threads=1 --nocapture
	LOST_HOSTS=4 cargo test -p ozone-tests --test servers -- installation:: --include-ignored --test-threads=1
	FILES=$${FILES:-100000} cargo test -p ozone-tests --test mount -- many_files:: --test-threads=1 --nocapture
	TREE_FILES=$${TREE_FILES:-1000000} cargo test -p ozone-tests --test mount -- cached_trees:: --test-threads=1 --nocapture
	OUTAGE=$${OUTAGE:-120} cargo test -p ozone-tests --test mount -- waiting::programs --test-threads=1
	LOCK_ROUNDS=$${LOCK_ROUNDS:-500} cargo test -p ozone-tests --test mount -- locks:: --test-threads=1 --nocapture
	KILLS=$${KILLS:-100} UPGRADES=$${UPGRADES:-20} cargo test -p ozone-tests --test mount -- takeover::load:: --test-threads=1 --nocapture
	RECORDS=$${RECORDS:-3000} cargo test -p ozone-tests --test mount -- shared_content:: --test-threads=1
	JOBS=$${JOBS:-10000} cargo test -p ozone-tests --test mount -- shared_names:: --test-threads=1 --nocapture
	MIB=$${MIB:-2048} cargo test -p ozone-tests --test mount -- large_files:: --test-threads=1 --nocapture
	FILES=$${REAL_FILES:-10000} cargo test -p ozone-tests --test mount -- source_trees:: --test-threads=1 --nocapture
	KEYS=$${KEYS:-10000} cargo test -p ozone-tests --test s3 -- clients:: --test-threads=1 --nocapture
	VERSIONS=$${VERSIONS:-100000} cargo test -p ozone-om --test om -- versions::
	MIB=$${S3_MIB:-5120} cargo test -p ozone-tests --test s3 -- large:: --test-threads=1 --nocapture
	ROUNDS=$${ROUNDS:-50} cargo test -p ozone-tests --test s3 -- snapshots:: --test-threads=1 --nocapture
	ROUNDS=$${ROUNDS:-50} cargo test -p ozone-tests --test commands -- snapshot_model:: --test-threads=1 --nocapture
	ROUNDS=$${ROUNDS:-50} MODEL_STEPS=$${MODEL_STEPS:-30} AGED_MIB=$${AGED_MIB:-128} AGED_FILES=$${AGED_FILES:-20000} \
	  cargo test -p ozone-tests --test servers -- garbage:: --include-ignored --test-threads=1 --nocapture
	COLD_FILES=$${COLD_FILES:-50000} cargo test -p ozone-tests --test servers -- erasure::conversion::cold --nocapture
	PERIODS=$${PERIODS:-500} scripts/cluster-test.sh --in-memory cargo test -p ozone-tests --test servers -- erasure::schedules::periods --nocapture
	SNAPSHOTS=$${SNAPSHOTS:-5000} cargo test -p ozone-om --test om -- snapshots::ageing::under_churn --nocapture
	STEPS=$${STEPS:-100000} ROUNDS=$${ROUNDS:-100} cargo test -p ozone-tests --test mount -- delegations:: --test-threads=1 --nocapture
	RACES=$${RACES:-2000} cargo test -p ozone-tests --test mount -- coherence::an_open_racing --nocapture
	MINUTES=$${MINUTES:-60} cargo test -p ozone-tests-wire --test wire -- fuzz:: --nocapture
	CASES=$${CASES:-1000} cargo test -p ozone-tests --test commands -- rights::matrix::each_operation
	MINUTES=$${MINUTES:-60} RATE=$${RATE:-100} cargo test -p ozone-tests --test commands -- rights::intruders --nocapture
	MINUTES=$${CERT_MINUTES:-10} ROUNDS=2 cargo test -p ozone-tests --test servers -- certificates::rotation --nocapture
	RECON_FILES=$${RECON_FILES:-1000000} cargo test -p ozone-tests --test recon -- scale:: --nocapture
	STEPS=$${DRILL_STEPS:-200} DISASTERS=$${DRILL_DISASTERS:-27} cargo test -p ozone-tests --test servers -- maintenance:: --nocapture
	ERASURE_CODED=1 STEPS=$${DRILL_STEPS:-200} DISASTERS=$${DRILL_DISASTERS:-27} cargo test -p ozone-tests --test servers -- maintenance:: --nocapture
	"$(CARGO_TARGET_DIR)/debug/ozone-bench" --only hangs
	for whole in 0 3; do WHOLE=$$whole cargo test -p ozone-tests --test servers -- bad_disks::writers --nocapture || exit 1; done
	MINUTES=$${MINUTES:-120} cargo test -p ozone-tests --test history -- histories --nocapture
	KEYS=$${OM_KEYS:-1000000} SNAPSHOTS=20 STEPS=$${STEPS:-100000} cargo test -p ozone-tests --test servers -- \
	  three_oms::catch_up::a_new_om three_oms::replicas --test-threads=1 --nocapture
	STEPS=$${STEPS:-100000} cargo test -p ozone-tests-wire --test wire -- scm_replicas:: --nocapture
	for faults in FAULTS=kill-om FAULTS=kill-scm '' 'OMS=5 SCMS=5'; do env $$faults MINUTES=$${MINUTES:-10} CLIENTS=$${CLIENTS:-32} \
	  cargo test -p ozone-tests --test history -- only_pause --nocapture || exit 1; done
	QUOTA_MIB=$${QUOTA_MIB:-1024} CLIENTS=$${CLIENTS:-32} cargo test -p ozone-tests --test history -- failover::quota --nocapture
	SEEDS=$${SEEDS:-5000} REPEATED_SEEDS=100 cargo test -p ozone-simulation -- --nocapture
	cargo run -p ozone-lease-model -- --states $${STATES:-8000000}
	for round in $$(seq $${REPEAT:-5}); do echo "soak: outages, round $$round"; \
	  cargo test -p ozone-tests --test servers -- daemons:: full_disk:: reclaim:: --test-threads=1 || exit 1; done

# The rows beside the peers measure the binary of the packages.
bench: $(if $(findstring --ozone,$(ARGS)),setup,dist-binary)
	@[ "$$(id -u)" != 0 ] || scripts/setup.sh bench
	$(BUILD) --release -p ozone -p ozone-bench
	"$(RELEASE)/ozone-bench" $(if $(findstring --ozone,$(ARGS)),,--ozone "$(DIST_BIN)") $(ARGS)

bench-scm: setup
	$(BUILD) --release -p ozone
	cargo test --release -p ozone-tests-wire --test scale -- --ignored --nocapture
