# Targets that check never change source files. Only `fix` does.
SHELL := /bin/sh
export RUST_BACKTRACE ?= 0
# The backtrace of an error would push its message out of a short log.
export RUST_LIB_BACKTRACE ?= 0

# The oldest version whose processes can share a cluster with processes of this version.
OLDER ?= 6e08ffa

.PHONY: help dev cluster test verify prerequisites programs lint lint-other fix sim reproduce soak day fuzz bars compare bench packages release from-source packages-test image kubernetes screenshots

help:
	@echo 'make dev     run everything in one process (cargo run --release -- dev)'
	@echo 'make cluster run NATS, three nodes and two gateways on this machine'
	@echo 'make test    install what the tests need, then run all checks and tests'
	@echo 'make verify  run all checks and tests; installs nothing and changes no source file'
	@echo 'make lint    run only the linters'
	@echo 'make fix     format, apply lints, update the reference pages'
	@echo 'make sim     run the simulation with many seeds (SEEDS=n, default 2000)'
	@echo 'make reproduce SEED=n   run the simulation with one seed and print all its events'
	@echo 'make soak    repeat the cluster tests many times, also with 100,000 channels, then make bars'
	@echo 'make day     run a cluster with 10,000 clients through an hour of upgrades and faults'
	@echo 'make fuzz    fuzz each parser for ten minutes'
	@echo 'make bars    measure delivery in one process and in a cluster, and compare it with the limits'
	@echo 'make compare SINCE=commit   compare the performance of an earlier version and this one'
	@echo 'make packages   make a tarball and a Debian package in target/packages'
	@echo 'make release   make all files of a release, for both architectures, in target/packages'
	@echo 'make packages-test   make a release, then install and start each package (as root)'
	@echo 'make image   make the container image, as an archive in target/images'
	@echo 'make kubernetes   test the Helm chart on the cluster of KUBECONFIG'
	@echo 'make screenshots   take the pictures of the dashboard for the documentation'
	@echo 'make bench   measure the cost of a delivery, and compare it with a bare send'

dev:
	cargo run --release -- dev

cluster:
	scripts/cluster

# A build from nothing takes a third less time if each crate is compiled in one piece.
test verify: export CARGO_INCREMENTAL = 0
test verify: export CARGO_PROFILE_DEV_CODEGEN_UNITS = 1
test verify: export RUSTC_WORKSPACE_WRAPPER = $(CURDIR)/scripts/compile-and-lint
# For jemalloc, which is otherwise compiled with debug information.
test verify: export EXTRA_CFLAGS = -g0
# With huge pages, rustc needs a tenth less time.
export RUSTC_MALLOC_CONF = thp:always,metadata_thp:always

# One test opens more files than the usual limit of 1,024.
checks = ulimit -Sn "$$(ulimit -Hn)" && scripts/verify

test:
	$(MAKE) --jobs=2 prerequisites programs
	$(checks)

verify: programs
	$(checks)

prerequisites:
	scripts/prerequisites

# Cargo must not inherit --jobs.
programs:
	MAKEFLAGS= MALLOC_CONF=$(RUSTC_MALLOC_CONF) cargo build --workspace --locked --bins --test '*'

lint: lint-other
	cargo clippy --workspace --all-targets --locked --quiet -- -D warnings
	RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked --quiet

# The linters that `make verify` does not run with the compiler.
lint-other:
	if command -v shellcheck >/dev/null; then shellcheck scripts/* packaging/deb/* .ci/run; else echo 'SKIPPED: shellcheck is not installed'; fi
	if command -v cargo-deny >/dev/null; then cargo deny --locked check; fi

fix:
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all
	cluster-tests/clients/node_modules/.bin/prettier --print-width 120 --log-level warn --write 'dunlin/admin/src/dashboard/**/*.{js,ts}'
	UPDATE_REFERENCE=1 cargo test --workspace --test all -- docs:: clients::the_helm_chart

# Size of the simulated clusters, if NODES or GATEWAYS is set.
world = $(if $(NODES),--nodes $(NODES)) $(if $(GATEWAYS),--gateways $(GATEWAYS))

sim:
	cargo run --release -p simulation --example sim -- --seeds $(or $(SEEDS),2000) $(world)

reproduce:
	cargo run --release -p simulation --example sim -- --reproduce $(SEED) $(world)

soak:
	ulimit -Sn "$$(ulimit -Hn)" && OLDER=$(OLDER) scripts/soak $(PARTS)

day:
	ulimit -Sn "$$(ulimit -Hn)" && older=$$(scripts/older $(OLDER)) && OLDER_BINARY=$$older cargo run --release -p cluster-tests --example day -- $(MINUTES)

fuzz:
	scripts/fuzz

# Measures one process first, then the same load through a cluster.
bars:
	status=0 && for where in '' --cluster; do \
	  cargo run --release -p cluster-tests --example bars -- $$where $(SCENARIOS) || status=1; \
	done && exit $$status

# Fails if a delivery figure is worse than at commit SINCE.
compare:
	older=$$(scripts/older $(SINCE)) && OLDER_BINARY=$$older cargo run --release -p cluster-tests --example bars -- --pairs $(or $(PAIRS),5) $(SCENARIOS)

bench:
	cargo run --release -- bench fanout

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
	scripts/kubernetes

# Pictures of all screens stay in target/screenshots.
screenshots:
	SCREENSHOTS='$(CURDIR)/target/screenshots' cargo test --release --workspace --test all -- alone::dashboard:: --nocapture
	cp target/screenshots/failover.png docs/images/dashboard-overview.png
	cp target/screenshots/channels-app-id-match-ticker-dark-1440.png docs/images/dashboard-channel.png
