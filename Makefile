# Everything that people and CI do with this repository. `make help` lists it.
#
# Why through make and not plain cargo: the C++ of RocksDB is compiled once and quickly (scripts/rocksdb.sh), all calls select the whole
# workspace so that features unify the same way, and scripts/cargo keeps checkouts that share a target folder apart.
SHELL := /bin/bash
.DEFAULT_GOAL := help

export CARGO_TARGET_DIR ?= $(HOME)/.cache/quorus/target
# Compilers and tests run in other folders, so the path must be absolute.
override CARGO_TARGET_DIR := $(if $(word 2,$(CARGO_TARGET_DIR)),$(CARGO_TARGET_DIR),$(abspath $(CARGO_TARGET_DIR)))
# With it, `cd` prints its folder into the answers of scripts.
unexport CDPATH
ifneq ($(filter 0 no false,$(QUORUS_SKIP_NOTHING)),)
unexport QUORUS_SKIP_NOTHING
endif

CARGO := scripts/cargo
WORKSPACE := --workspace --locked
# The folder with the programs of a profile.
programs = $(CARGO_TARGET_DIR)/$(or $(filter-out dev,$(1)),debug)
# Simulations and game days use debug builds, unless PROFILE is `measure`, `release` or `dist`.
# No target may assign PROFILE: make would then keep the caller's value from the scripts of all other targets.
PROGRAMS = $(call programs,$(PROFILE))

.PHONY: help
help: ## This list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: setup
setup: ## Install what the build needs (idempotent; says what is missing when it can't)
	@scripts/setup.sh

.PHONY: build
build: setup ## Compile everything
	$(CARGO) build $(WORKSPACE) --all-targets

.PHONY: dist
dist: setup ## Archive, .deb, wheel, image, chart and tools in dist/, from the fastest build (FORMS="deb tools", PGO=0, PROFILE=measure)
	@deploy/dist.sh

.PHONY: demo
demo: setup ## Three nodes, one is killed and replaced by a fourth, and the proof that nothing was lost (OPEN=1: then it stays open, with runs to look at)
	@scripts/demo.sh $(if $(filter-out 0 no false,$(OPEN)),--open)

.PHONY: sim
sim: setup ## Simulated clusters under faults, a few dozen seeds (SIM="--seeds 500" PROFILE=measure for many)
	$(CARGO) build $(WORKSPACE) --bin quorus-chaos --profile $(or $(PROFILE),dev)
	$(PROGRAMS)/quorus-chaos sim $(or $(SIM),--seeds 30 --minutes 1 --complete)

.PHONY: sim-recorded
sim-recorded: ## The recorded seeds with difficult situations
	@$(MAKE) --no-print-directory sim SIM=--regressions

.PHONY: sim-layouts
sim-layouts: ## The loss of each region in all layouts of 3 to 9 nodes, compared with the prediction of the status
	@$(MAKE) --no-print-directory sim SIM=--layouts

.PHONY: mutants
mutants: setup ## Plants bugs in simulated clusters, one after another; fails if an invariant misses one (PROFILE=measure for searches)
	@scripts/planted.sh build
	$(PROGRAMS)/quorus-planted mutants $(ARGS)

.PHONY: chaos
chaos: setup ## Two short game days with real processes: kill -9 of a leader and of a worker, judged step by step
	@scripts/gameday.sh short

.PHONY: gameday
gameday: setup ## All game days, long: every shipped experiment; SEEDS="1 2 3", PROFILE=measure
	@scripts/gameday.sh long $(SEEDS)

.PHONY: test-upgrades
test-upgrades: setup ## Of these, only the rolling upgrades from the last release, and its clients
	@scripts/gameday.sh upgrades

.PHONY: fuzz
fuzz: setup ## Fuzz each parser for a minute (SECONDS_EACH=300, ONLY=cron, JOBS=4; INPUT=FILE repeats a finding)
	@scripts/fuzz.sh

.PHONY: test
test: setup ## The tests of CI: a real slice of everything (ONLY=golden for Rust tests whose names contain it; ONLY=python)
	@scripts/test.sh $(ONLY)

.PHONY: test-all
test-all: setup ## All that verify and test leave out; installs the programs that it needs, and needs root
	@scripts/test-all.sh

.PHONY: test-last-release
test-last-release: setup ## Of test-all, only the samples of the last release's manual with today's code (ONLY=python)
	$(CARGO) build $(WORKSPACE) --bin quorusd --bin quorus --bin quorus-chaos
	@scripts/last-release.sh $(ONLY)

.PHONY: test-libraries
test-libraries: setup ## The long checks of the libraries and the HTTP API: default leases, proxies, game days with each library's workers
	$(CARGO) build $(WORKSPACE) --bins
	@scripts/python.sh install
	@scripts/typescript.sh test-install
	@scripts/go.sh install
	@scripts/go.sh test-install
	@tools=$$(scripts/needs.sh proxies) && java=$$(scripts/runtime.sh java) && PATH=$$java:$$tools scripts/conformance.sh pytest --quiet --long
	@scripts/schemathesis.sh
	@node/tests/openapi/generated.sh
	@scripts/gameday.sh libraries

.PHONY: test-deploy
test-deploy: setup ## Packages, chart, containers and pods on real systemd, Docker and Kubernetes; needs root (ONLY=compose)
	$(CARGO) build $(WORKSPACE) --bin quorusd --bin quorus --bin quorus-kube --bin quorus-sql --bin quorus-chaos --bin quorus-bench --profile $(or $(PROFILE),measure)
	QUORUS_PROGRAMS=$(call programs,$(or $(PROFILE),measure)) deploy/tests/run.sh $(if $(ONLY),-k '$(ONLY)')

.PHONY: check
check: setup ## Before each commit: format, house rules, lints, and the tests without clusters
	@scripts/verify.sh --quick
	@scripts/test.sh --quick

.PHONY: check-release
check-release: setup ## Before a release: all checks; takes hours, needs root, and goes on where it stopped (CHECKS="mutants fuzz")
	@scripts/check-release.sh $(CHECKS)

.PHONY: verify
verify: setup ## Read-only gates of CI: format, lints, types, API lint, house rules
	@scripts/verify.sh

.PHONY: advisories
advisories: ## Known vulnerabilities of the Rust dependencies; needs the internet
	@scripts/deny.sh check advisories

.PHONY: docs
docs: ## The manual as a site with search; checks its links
	@scripts/docs.sh

.PHONY: fix
fix: setup ## Apply what verify can repair by itself
	$(CARGO) clippy $(WORKSPACE) --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

.PHONY: bench
bench: setup ## Measure single parts with criterion, in a release build (ARGS="--bench raft" for one of them)
	$(CARGO) bench $(WORKSPACE) $(or $(ARGS),--bench '*')

.PHONY: budget
budget: setup ## What a step costs in fsyncs, bytes, messages and allocations, beside its budget (WRITE=1 writes a new one)
	$(if $(WRITE),QUORUS_BUDGET=write) $(CARGO) test $(WORKSPACE) --test budget

.PHONY: bench-peer
bench-peer: setup ## Quorus beside a peer, alternating rounds, ratios (ARGS="--rounds 5", ARGS=--steady, PROFILE=measure); needs npm
	@scripts/bench-peer.sh $(ARGS)
