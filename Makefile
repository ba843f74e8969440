# make demo            runs a cluster under load, stops a backend, kills a node and verifies that nothing was lost
# make test            runs the Rust tests, except the long ones
# make check           checks formatting, lints, rustdoc and the dependency policy
# make build           builds the optimised binary, target/release/corten
# make run             runs the gateway with its default configuration
# make docs            regenerates docs/reference
# make e2e SUITE=name  runs a suite from docs/contributing/test-suites.md; without SUITE, lists them
# make bench           measures throughput, CPU and latency
# make package         builds the packages and the image in target/package; CORTEN=PATH packages that binary
# make release-check   runs the suites that a release needs; PART=name runs one part of .ci/suites
# make help            prints this list
#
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
# The binary to test. To use an existing one without a build: make ui CORTEN=path
TESTED_PROFILE ?= $(PROFILE)
IS_NAMED := $(filter command line,$(origin CORTEN))
TESTED := $(if $(IS_NAMED),$(CORTEN),$(CARGO_TARGET_DIR)/$(TESTED_PROFILE:dev=debug)/corten)
DURATION ?= 60s
# Extra arguments: make demo ARGS=--keep, make kills ARGS="--count 10000 --seed 7"
ARGS ?=

# Unless CORTEN is set, packages contain a binary of the dist profile that is linked to run on older distributions.
PACKAGED := $(if $(IS_NAMED),$(CORTEN),$$(gateway/package/portable))

include gateway/tests/e2e/suites.mk

.DEFAULT_GOAL := demo
.PHONY: demo test check build run docs package help e2e release-check needs tools tested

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
	.ci/reachable
	.ci/lint
	cargo fmt --all --check
	$(CARGO) clippy $(WORKSPACE) --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(WORKSPACE) --no-deps

build: tools
	$(CARGO) build --workspace --locked --profile $(OPTIMISED)

run: build
	$(CORTEN) run $(ARGS)

docs: tested
	$(TESTED) docs --output docs/reference

package: $(if $(IS_NAMED),,tools)
	program=$(PACKAGED); gateway/package/build "$$program" "$(CARGO_TARGET_DIR)/package"

help:
	@sed -n 's/^# make /make /p' Makefile

# package-test reads a Debian release from an environment variable of the same name.
ifneq ($(filter e2e,$(MAKECMDGOALS)),)
unexport SUITE
endif

UNKNOWN_SUITES := $(filter-out $(SUITES),$(SUITE))
e2e: $(if $(UNKNOWN_SUITES),,$(SUITE))
	$(if $(UNKNOWN_SUITES),$(error unknown suite "$(UNKNOWN_SUITES)"; run `make e2e` to list the suites))
	@$(if $(SUITE),:,printf '%s\n' $(sort $(SUITES)))

release-check:
	TESTED_PROFILE=$(OPTIMISED) CORTEN=$(if $(IS_NAMED),$(CORTEN)) .ci/release-check $(PART)

# Prerequisites

needs:
	@.ci/needs $(filter $(SUITES),$(MAKECMDGOALS) $(SUITE))

tools: needs
	@bash .ci/tools

tested: $(if $(IS_NAMED),needs,tools)
	$(if $(IS_NAMED),,$(CARGO) build --workspace --locked --profile $(TESTED_PROFILE))
