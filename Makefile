# Targets that check never change source files. Only `fix`, `revealing`, `performance` and `screenshots` do.
SHELL := /bin/sh
export RUST_BACKTRACE ?= 0
# The backtrace of an error would push its message out of a short log.
export RUST_LIB_BACKTRACE ?= 0
export PATH := $(CURDIR)/target/tools:$(PATH)
MAKEFLAGS += --no-print-directory

# The oldest version whose processes can share a cluster with processes of this version.
OLDER ?= 0.3.0
# The build that measurements use: release, or profiling.
PROFILE ?= release

.PHONY: help dev cluster check only test test-all test-rest nightly verify installation prerequisites programs docs performance
.PHONY: rest rest-processes rest-simulation nightly-tests portable
.PHONY: lint lint-rust lint-other audit fix profiling measured sim revealing reproduce chaos soak released-clients day fuzz bars bars-wss bars-centrifuge bars-history compare bench trained packages release from-source packages-test image kubernetes screenshots

help:
	@echo 'make dev     run everything in one process'
	@echo 'make cluster run NATS, three nodes and two gateways on this machine (GATEWAYS, up to 5)'
	@echo 'make check   formatting, clippy, unit tests and 50 seeds of the simulation; needs no servers'
	@echo 'make only TESTS=recovery::   run the tests of processes whose names contain this text'
	@echo 'make test    unit tests, a short simulation and real clusters; needs Rust and a C compiler, and fetches nats-server'
	@echo 'make test-all    make test, then make test-rest; this is what CI runs'
	@echo 'make test-rest   install tools, then run linters, browsers, SDKs, databases, proxies, the chart and faults'
	@echo 'make nightly     the slow tests that CI runs only at night'
	@echo 'make portable    make test on Linux, with the code that macOS uses'
	@echo 'make verify  all of these tests; installs nothing and changes no source file'
	@echo 'make lint    run only the linters'
	@echo 'make docs    build the manual as a site in target/docs; check its links'
	@echo 'make audit   look for security advisories about the dependencies'
	@echo 'make fix     format, apply lints, update the reference pages'
	@echo 'make profiling   build an optimised program for perf, in minutes after an edit'
	@echo 'make sim     run the simulation with new seeds for ten minutes (MINUTES, or SEEDS and FROM)'
	@echo 'make reproduce SEED=n   print all events of one seed, or of SCENARIO=file, and shrink its failure'
	@echo 'make revealing   save a seed that finds each planted mistake, after a change of a core'
	@echo 'make chaos   run real processes with drawn settings and faults for 30 minutes (MINUTES, or SEED)'
	@echo 'make soak    repeat the cluster tests many times, also with 100,000 channels, then make bars'
	@echo 'make released-clients   run the client tests of the last release against this build (OLDER, TESTS)'
	@echo 'make day     run a cluster with 10,000 clients through an hour of upgrades and faults (MINUTES, CLIENTS, STEPS)'
	@echo 'make fuzz    fuzz each parser for ten minutes'
	@echo 'make bars    measure loads and compare them with their bars (SET, SCENARIOS, SHAPE, PROFILE)'
	@echo 'make compare SINCE=0.3.0   measure the same loads beside an earlier version'
	@echo 'make performance CENTRIFUGO=program   measure, and write the figures and the chart of docs/performance.md'
	@echo 'make packages   make a tarball and a Debian package in target/packages'
	@echo 'make release   make all files of a release, for both architectures, in target/packages'
	@echo 'make trained packages   train the compiler first, for a faster program; also before make release'
	@echo 'make packages-test   make a release, then install and start each package (as root)'
	@echo 'make image   make the container image, as an archive in target/images'
	@echo 'make kubernetes   test the Helm chart on the cluster of KUBECONFIG'
	@echo 'make screenshots   take the pictures of the dashboard for the documentation'
	@echo 'make bench   measure the cost of a delivery, and compare it with a bare send'

dev:
	cargo run --no-default-features -- dev

cluster:
	$(GATEWAYS:%=CLUSTER_GATEWAYS=%) scripts/cluster

# Every command names the whole workspace, so that all use the same builds of the dependencies.
workspace = --workspace --locked --no-default-features
target = $(abspath $(or $(CARGO_TARGET_DIR),target))
# Cargo must not inherit --jobs.
cargo = MAKEFLAGS= cargo
# The same builds as in scripts/test.
tests = RUSTC_WRAPPER='$(CURDIR)/scripts/compile-tests' $(cargo) nextest list $(workspace) --cargo-profile dev \
  --list-type=binaries-only --message-format=json
loaded = $(target)/loaded/debug/dunlin
with-program = MAKEFLAGS= TESTED_BINARY="$${TESTED_BINARY:-$(loaded)}"

# After an edit, only the changed code is compiled again. INCREMENTAL=0 uses the builds of `make test` instead.
ifneq ($(INCREMENTAL),0)
check only: export CARGO_INCREMENTAL = 1
check only: export CARGO_PROFILE_DEV_CODEGEN_UNITS = 256
endif

check:
	scripts/prerequisites nextest
	cargo fmt --all --check
	cargo clippy $(workspace) --all-targets -- -D warnings
	cargo nextest run $(workspace) --lib --bins --status-level=slow
	SEEDS=50 cargo nextest run $(workspace) --cargo-profile dev --test sim no_seed_breaks_a_promise

only:
	scripts/prerequisites nextest
	$(MAKE) programs
	$(with-program) scripts/nextest only $(built) -E 'binary_id(cluster-tests::all)' $(TESTS)

test:
	@scripts/test

portable:
	RUSTFLAGS='--cfg dunlin_portable' CARGO_TARGET_DIR='$(target)/portable' scripts/test

test-all:
	scripts/prerequisites check
	$(MAKE) test
	$(MAKE) test-rest

test-rest: installation
	$(MAKE) lint
	$(MAKE) rest

nightly: installation
	$(MAKE) nightly-tests

verify:
	scripts/prerequisites installed
	$(MAKE) test
	$(MAKE) --jobs=1 programs lint rest nightly-tests

# Downloads wait for the network, and the build of the program has long stretches on one core.
installation:
	scripts/prerequisites check
	scripts/prerequisites nextest
	$(MAKE) --jobs=2 prerequisites programs

prerequisites:
	scripts/prerequisites

# The copy stays what it is when another build replaces target/debug/dunlin.
programs:
	mkdir -p target '$(target)/loaded/debug'
	$(tests) --test '*' >target/tests.json
	$(cargo) build-loaded
	cp --remove-destination '$(target)/debug/dunlin' '$(loaded)'

built = --binaries-metadata target/tests.json
listed = none() $(patsubst %,| test(=%),$(shell grep -h '^[a-z]' $(1:%=cluster-tests/tests/%.txt)))
of-rest = not ($(call listed,first nightly))

# Nothing is compiled beside the tests. Those of processes wait much of the time, and the simulation gets that time.
rest:
	$(MAKE) --jobs=2 --keep-going rest-processes rest-simulation

rest-processes:
	@$(with-program) scripts/nextest processes $(built) --profile processes -E 'not package(simulation) & $(of-rest)'

rest-simulation:
	@chrt --idle 0 scripts/nextest simulation $(built) -E 'package(simulation) & $(of-rest)' >target/simulation.log 2>&1 \
	  || { cat target/simulation.log && exit 1; }
	@grep Summary target/simulation.log

nightly-tests:
	@$(with-program) scripts/nextest nightly $(built) -E '$(call listed,nightly)'

lint:
	scripts/prerequisites installed
	$(MAKE) --jobs=2 --keep-going lint-rust lint-other

lint-rust:
	$(cargo) clippy $(workspace) --all-targets -- -D warnings
	RUSTDOCFLAGS='-D warnings' $(cargo) doc $(workspace) --no-deps
	MAKEFLAGS= scripts/macos check

lint-other:
	cargo fmt --all --check
	cargo deny --locked --log-level error check bans licenses sources
	shellcheck --external-sources --check-sourced scripts/* packaging/deb/* .ci/run
	ruff check --quiet --no-cache cluster-tests/clients/centrifuge docs/examples
	PYTHONPATH=target/tools/guides-python python3 -m mypy --strict --cache-dir=target/mypy docs/examples/chat/server.py
	cd cluster-tests/clients && npm run --silent lint
	scripts/docs

docs:
	scripts/prerequisites docs
	scripts/docs

# Not part of `make test-all`, because its result changes without a commit.
audit:
	cargo deny --locked check advisories

fix:
	cargo clippy $(workspace) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all
	cd cluster-tests/clients && npm run --silent fix
	UPDATE_REFERENCE=1 node --test cluster-tests/clients/tested-page.test.mjs cluster-tests/clients/guides/examples.test.mjs
	UPDATE_REFERENCE=1 $(MAKE) only TESTS='docs:: guarantees:: clients::the_helm_chart'
	UPDATE_REFERENCE=1 cargo test $(workspace) --lib openapi::

cargo-profiling = cargo --config .cargo/profiling.toml

profiling:
	$(cargo-profiling) build --locked --profile profiling

simulate = cargo run --locked --profile $(1) -p simulation --example sim -- \
  $(NODES:%=--nodes %) $(GATEWAYS:%=--gateways %) $(MISTAKE:%=--mistake %) $(SHRINK:%=--shrink %)

sim:
	$(call simulate,sweep) $(MINUTES:%=--minutes %) $(SEEDS:%=--seeds %) $(FROM:%=--from %)

# A mistake whose saved seed has stopped finding it costs up to 200 seeds in each run of the tests.
revealing:
	RUSTC_WRAPPER='$(CURDIR)/scripts/compile-tests' cargo test $(workspace) --profile dev --test sim -- --show-output mistakes:: >target/revealing.log \
	  || { cat target/revealing.log && exit 1; }
	grep -E '^[A-Z][A-Za-z]+ [0-9]+$$' target/revealing.log | LC_ALL=C sort -u >cluster-tests/sim/tests/sim/revealing.txt

reproduce:
	$(call simulate,sim) $(if $(SCENARIO),--scenario '$(SCENARIO)',--seed $(or $(SEED),$(error set SEED or SCENARIO)))

chaos: programs
	$(with-program) scripts/chaos

# Measurements need an optimised program, unless TESTED_BINARY names one. Their harnesses are debug builds.
measured:
	@case '$(PROFILE)' in release | profiling) ;; *) echo 'PROFILE must be release or profiling' >&2 && exit 64 ;; esac
	$(if $(TESTED_BINARY),,$(if $(filter profiling,$(PROFILE)),$(cargo-profiling),cargo) build --locked --profile $(PROFILE))
	cargo build $(workspace) --example bars --example day

with-measured = ulimit -Sn "$$(ulimit -Hn)" && export PROFILE=$(PROFILE) TESTED_BINARY=$${TESTED_BINARY:-$(target)/$(PROFILE)/dunlin} &&
with-older = $(with-measured) \
  OLDER_BINARY=$(if $(SINCE),$$(scripts/older $(SINCE)),$${OLDER_BINARY:-$$(scripts/older $(OLDER))}) && export OLDER_BINARY &&

soak: measured
	$(with-measured) OLDER=$(OLDER) scripts/soak $(PARTS)

released-clients: installation
	$(with-program) scripts/released-clients $(OLDER) $(TESTS)

day: measured
	$(with-older) $(target)/debug/examples/day $(if $(MINUTES),--minutes $(MINUTES)) $(if $(CLIENTS),--clients $(CLIENTS)) $(STEPS)

fuzz:
	scripts/fuzz

# CENTRIFUGO and OLDER_BINARY name the programs to compare with. Bars that need a missing one are listed.
runner = $(target)/debug/examples/bars $(SET:%=--set %) $(SHAPE:%=--shape %) $(patsubst %,--runs %,$(or $(RUNS),$(PAIRS))) \
  $(CLIENTS:%=--clients %) $(DURATION:%=--seconds %) $(SCENARIOS)

bars-wss bars-centrifuge bars-history performance: SET = $(@:bars-%=%)
bars bars-wss bars-centrifuge bars-history performance: measured
	$(with-measured) $(runner)

# Fails if a figure is worse than in the version or commit SINCE.
compare: measured
	$(with-older) $(runner) --compare

bench:
	cargo run --release -- bench fanout

# The profile is used only if `trained` is a goal of the same command, so an old one is never used by accident.
host = $(shell rustc --print host-tuple)
ifneq ($(filter trained,$(MAKECMDGOALS)),)
packages release: export TRAINED_PROFILE = $(target)/dunlin.profdata
packages release: trained
endif

trained:
	scripts/prerequisites first
	cargo build --release --locked -p dunlin --target $(host) --config "target.$(host).rustflags=['-Cprofile-generate']"
	scripts/train '$(target)/$(host)/release/dunlin' '$(target)/dunlin.profdata'

packages:
	scripts/packages

release:
	scripts/release

# Installs the last commit as a user would, without the files of this folder.
from-source:
	cargo install --locked --force --git 'file://$(CURDIR)' --rev "$$(git rev-parse HEAD)" --root target/from-source dunlin

packages-test: release from-source
	scripts/packages-test

image:
	scripts/image

kubernetes:
	OLDER=$(OLDER) scripts/kubernetes $(CHECKS)

# The manual has the pictures of the tour. Those of all screens stay in target/screenshots.
screenshots: measured
	$(with-measured) TEST_RECORDS='$(target)/test-records/screenshots' SCREENSHOTS='$(CURDIR)/target/screenshots' \
	  cargo test $(workspace) --profile dev --test all -- alone::dashboard:: the_tour --test-threads=1 --nocapture
	cp target/screenshots/tour-failover.png docs/images/dashboard-overview.png
	cp target/screenshots/tour-split.png docs/images/dashboard-channel.png
