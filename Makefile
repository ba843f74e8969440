define HELP
make demo            runs a cluster under load, stops a backend, kills a node and verifies that nothing was lost
make test            runs the Rust tests, except the long ones
make check           checks formatting, lints, rustdoc and the dependency policy
make build           builds the optimised binary, target/release/corten
make run             runs the gateway with its default configuration
make docs            regenerates docs/reference
make e2e SUITE=name  runs an end-to-end suite, as does `make name`; without SUITE, lists them
make bench           measures throughput, CPU and latency
make package         builds the packages and the image in target/package; CORTEN=PATH packages that binary
make release-check   runs the suites that a release needs; PART=name runs one part
make help            prints this list
endef

# demo, test and the tests against real software use the dev profile, which builds in half the time, unless
# PROFILE=release is set. The targets build through .ci/cargo, which caches a faster build of RocksDB.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
CARGO_TARGET_DIR ?= $(CURDIR)/target
ifneq ($(word 2,$(CARGO_TARGET_DIR)),)
$(warning the path "$(CARGO_TARGET_DIR)" contains a space, which breaks builds and suites; move the checkout, or set CARGO_TARGET_DIR to a path without one)
endif
export CARGO_TARGET_DIR
CARGO := .ci/cargo
TOOLCHAIN := $(shell .ci/toolchain)
ifneq ($(TOOLCHAIN),)
export RUSTUP_TOOLCHAIN ?= $(TOOLCHAIN)
endif
PROFILE ?= dev
# The profile of `build`, the benchmarks and the fault scenarios.
OPTIMISED := $(PROFILE:dev=release)
WORKSPACE := --workspace --locked --profile $(PROFILE)
CORTEN := $(CARGO_TARGET_DIR)/$(OPTIMISED)/corten
# The profile of the other suites.
TESTED_PROFILE ?= $(PROFILE)
# To use an existing binary without a build: make ui CORTEN=path
named = $(if $(filter command line,$(origin $1)),$(abspath $($1)))
TESTED := $(or $(call named,CORTEN),$(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)/corten)
DURATION ?= 60s
# Extra arguments: make demo ARGS=--keep, make kills ARGS="--count 10000 --seed 7"
ARGS ?=

PYTEST := gateway/tests/e2e/run gateway/tests/e2e --profile=$(TESTED_PROFILE) --optimised-profile=$(OPTIMISED) \
  $(addprefix --corten=,$(call named,CORTEN)) $(addprefix --loadtest=,$(call named,LOADTEST)) \
  $(addprefix --released=,$(call named,OLD)) $(if $(TESTS),-k "$(TESTS)")

.DEFAULT_GOAL := demo
.PHONY: demo test check build run docs package help e2e release-build release-check advisories check-minimal fuzz \
  plain-cargo properties tools

# The demo and the quickstart need no Kafka or database client, and no profiler.
DEMO_FLAGS := $(if $(filter dev,$(PROFILE)),--no-default-features)

demo: tools
	$(CARGO) build --locked --profile $(PROFILE) --package corten $(DEMO_FLAGS)
	$(TESTED) demo --duration $(DURATION) $(ARGS)

# Many tests wait for a timer or a process, so one thread per core would leave the cores half idle.
test: export RUST_TEST_THREADS ?= $(shell expr "$$(nproc)" + 2)
test: tools
	$(CARGO) test $(WORKSPACE) --no-fail-fast

check: tools
	.ci/toolchain --check
	.ci/features
	.ci/required-crates
	.ci/lint
	cargo fmt --all --check
	$(CARGO) clippy $(WORKSPACE) --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(WORKSPACE) --no-deps

build: tools
	$(CARGO) build --workspace --locked --profile $(OPTIMISED)

run: build
	$(CORTEN) run $(ARGS)

docs: tools
	$(if $(call named,CORTEN),,$(CARGO) build $(WORKSPACE))
	$(TESTED) docs --output docs/reference

# Unless CORTEN is set, packages contain a binary of the dist profile that is linked to run on older distributions.
package: $(if $(call named,CORTEN),,tools)
	program=$(or $(call named,CORTEN),$$(gateway/package/portable)); \
	gateway/package/build "$$program" "$(CARGO_TARGET_DIR)/package"

help:
	@:$(info $(HELP))

# End-to-end suites

e2e:
	@$(if $(SUITE),$(foreach suite,$(SUITE),$(PYTEST) --suite=$(suite);),$(PYTEST) --list -qqq)

# Every other target is the name of a suite.
.DEFAULT:
	@$(PYTEST) --suite=$@

# Everything that the parts of release-check would otherwise compile with Cargo.
release-build: build
	gateway/tests/e2e/upgrade/build
	$(CARGO) test $(WORKSPACE) --no-run
	gateway/package/portable

release-check:
	TESTED_PROFILE=$(OPTIMISED) CORTEN=$(call named,CORTEN) .ci/release-check $(PART)

# Scheduled checks

advisories:
	.ci/lint advisories

check-minimal: tools
	$(CARGO) check --locked --package corten --no-default-features

fuzz: tools
	.ci/fuzz $(ARGS)

# Without .ci/cargo, RocksDB's crate compiles RocksDB itself. A separate directory keeps the other builds valid.
plain-cargo: tools
	cargo build --locked --target-dir $(CARGO_TARGET_DIR)/plain
	cargo test --locked --target-dir $(CARGO_TARGET_DIR)/plain --no-fail-fast

# Make prints the command, and with it the seed.
properties: tools
	PROPTEST_RNG_SEED=$(or $(SEED),$(shell date +%s)) $(CARGO) test $(WORKSPACE) --no-fail-fast -- --include-ignored

tools:
	@bash .ci/tools
