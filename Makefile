# make demo            runs a cluster under load, stops a backend, kills a node and verifies that nothing was lost
# make test            runs the Rust tests, except the long ones
# make check           checks formatting, lints, rustdoc and the dependency policy
# make build           builds the optimised binary, target/release/corten
# make run             runs the gateway with its default configuration
# make docs            regenerates docs/reference
# make e2e SUITE=name  runs a suite from docs/contributing/test-suites.md; without SUITE, lists them
# make bench           measures throughput, CPU and latency; PEERS=DIR compares with the binaries there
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

FAULTS := kills power-cuts-gateway full-disk lost-disk slow-disk outage storm soak tier rolls
# Every rule below the heading "Suites" is a suite.
SUITES := $(FAULTS) $(shell sed -n '/^. Suites$$/,$$s/^\([a-z0-9-]*\):.*/\1/p' Makefile)

E2E := gateway/tests/e2e
TOOLS := $(abspath $(CARGO_TARGET_DIR))/tools
PYTHON := PYTHONPATH=$(E2E) python3 -B
LOADTEST := $(CARGO_TARGET_DIR)/$(OPTIMISED)/loadtest
KUBERNETES := $(TOOLS)/kubernetes
# The recent commits have kafka_log, and order the samples of a cluster.
RECENT_COMMITS := 60d7fa5b bbe24c16 de656648 99e5d7c05
EARLY_COMMITS := 681dae0 1abed3ef
OLD_COMMITS := $(EARLY_COMMITS) $(RECENT_COMMITS)
PROMETHEUS_MODULE := github.com/prometheus/prometheus
# Unless CORTEN is set, packages contain a binary of the dist profile that is linked to run on older distributions.
PACKAGED := $(if $(IS_NAMED),$(CORTEN),$$(gateway/package/portable))

.PHONY: demo test check build run docs package help e2e advisories check-minimal fuzz list-faults plain-cargo properties \
  release-build release-check needs tested optimised binaries tools aggregation-tools kubernetes-tools $(SUITES)

# The demo and the quickstart need no Kafka or database client, and no profiler.
DEMO_FLAGS := $(if $(filter dev,$(PROFILE)),--no-default-features)

demo: tools
	$(CARGO) build --locked --profile $(PROFILE) --package corten $(DEMO_FLAGS)
	$(TESTED) demo --duration $(DURATION) $(ARGS)

SLOW_TESTS := $(shell grep '^[a-z]' .ci/slow-tests)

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

# Everything that the parts of release-check would otherwise compile with Cargo.
release-build: binaries tools
	$(CARGO) test $(WORKSPACE) --no-run
	$(if $(OLD),,$(E2E)/upgrade/build $(TOOLS) $(OLD_COMMITS))
	$(if $(IS_NAMED),,gateway/package/portable)

release-check:
	TESTED_PROFILE=$(OPTIMISED) CORTEN=$(if $(IS_NAMED),$(CORTEN)) .ci/release-check $(PART)

# Scheduled checks

advisories:
	.ci/lint advisories

check-minimal: tools
	$(CARGO) check --locked --package corten --no-default-features

fuzz: tools
	.ci/fuzz $(ARGS)

list-faults:
	@printf '%s\n' $(FAULTS)

# Without .ci/cargo, RocksDB's crate compiles RocksDB itself. A separate directory keeps the other builds valid.
plain-cargo: tools
	cargo build --locked --target-dir $(CARGO_TARGET_DIR)/plain
	cargo test --locked --target-dir $(CARGO_TARGET_DIR)/plain --no-fail-fast

# Make prints the command, and with it the seed.
properties: tools
	PROPTEST_RNG_SEED=$(or $(SEED),$(shell date +%s)) $(CARGO) test $(WORKSPACE) --no-fail-fast -- --include-ignored

# Prerequisites

needs:
	@.ci/needs $(filter $(SUITES),$(MAKECMDGOALS) $(SUITE))

tools: needs
	@bash .ci/tools

tested: $(if $(IS_NAMED),needs,tools)
	$(if $(IS_NAMED),,$(CARGO) build --workspace --locked --profile $(TESTED_PROFILE))

optimised: $(if $(IS_NAMED),needs,build)

binaries: optimised $(if $(filter command line,$(origin LOADTEST)),,build)

aggregation-tools:
	python3 -m venv $(TOOLS)/aggregation
	$(TOOLS)/aggregation/bin/pip install --quiet -r $(E2E)/aggregation/requirements.txt

kubernetes-tools:
	test -d $(KUBERNETES) || micromamba create --quiet --yes --prefix $(KUBERNETES) --channel conda-forge \
	  etcd kubernetes-client kubernetes-helm kubernetes-server

# Suites

# Name              Needs       Command
azure-gcp:          tested    ; $(E2E)/azure_gcp/run $(TESTED) $(ARGS)
backends:           tested    ; $(E2E)/backends/run $(TESTED) $(TOOLS) $(ARGS)
bench:              binaries  ; $(LOADTEST) $(if $(PEERS),peers "$(PEERS)",bench) --gateway $(CORTEN) $(ARGS)
bench-pipelines:    binaries  ; $(LOADTEST) pipelines --gateway $(CORTEN) $(ARGS)
clients:            tested    ; $(E2E)/clients/run $(TESTED) $(TOOLS)
counters:           tested    ; $(E2E)/prometheus/run $(TESTED) counters
databases:          tested    ; PATH=$$PATH:/usr/sbin $(PYTHON) $(E2E)/exporters_compare/observability.py $(TESTED)
discovery:          tested    ; $(E2E)/discovery/run $(TESTED) $(TOOLS) $(ARGS)
edge:               optimised ; $(PYTHON) $(E2E)/edge/measure.py $(CORTEN) $(ARGS)
elastic:            tested    ; $(E2E)/prometheus/run $(TESTED) elastic
handoff-faults:     tested    ; $(E2E)/prometheus/run $(TESTED) handoff-faults
kafka:              tested    ; $(E2E)/kafka/run $(TESTED)
kafka-queues:       tested    ; $(E2E)/kafka/run-log queues $(TESTED) $(ARGS)
kafka-recovery:     tested    ; $(E2E)/kafka/run-log recovery $(TESTED) $(ARGS)
kafka-release:      optimised ; $(E2E)/kafka/run $(CORTEN)
kafka-scenarios:    tested    ; $(E2E)/kafka/run $(TESTED) scenarios
long-tests:         tools     ; $(CARGO) test $(WORKSPACE) --no-fail-fast --tests -- --ignored $(SLOW_TESTS:%=--skip %)
lost-node:          tested    ; $(E2E)/kafka/run-log lost_node $(TESTED)
memory:             tools     ; CORTEN_MEMORY_BUDGET_MIB=256 $(CARGO) test $(WORKSPACE) --test memory -- --include-ignored --nocapture
memory-limit:       optimised ; $(PYTHON) $(E2E)/memory_limit/check.py $(CORTEN) $(ARGS)
prometheus:         tested    ; $(E2E)/prometheus/run $(TESTED)
sdk:                tested    ; $(E2E)/sdk/run $(TESTED)
sick-node:          tested    ; $(E2E)/prometheus/run $(TESTED) sick-node $(ARGS)
slow-tests:         tools     ; $(CARGO) test $(WORKSPACE) --no-fail-fast --tests -- --ignored $(SLOW_TESTS)
stores:             tested    ; $(E2E)/stores/run $(TESTED) $(TOOLS) $(ARGS)
syslog:             tested    ; $(E2E)/syslog/run $(TESTED)
tenant-churn:       optimised ; $(PYTHON) $(E2E)/tenants/churn.py $(CORTEN) $(ARGS)
tenant-faults:      binaries  ; $(LOADTEST) faults tenants --gateway $(CORTEN) $(ARGS)
tenant-idle:        optimised ; $(PYTHON) $(E2E)/tenants/idle.py $(CORTEN) $(ARGS)
tenants:            binaries  ; $(LOADTEST) tenants --gateway $(CORTEN) $(ARGS)
tier-prometheus:    tested    ; $(E2E)/prometheus/run $(TESTED) tier
ui:                 tested    ; $(E2E)/ui/run $(TESTED) $(PICTURES)
upstream-exporters: tested    ; $(E2E)/exporters_compare/run-upstream $(TESTED) $(TOOLS) $(ARGS)
$(FAULTS):          binaries  ; $(LOADTEST) faults $(@:-gateway=) --gateway $(CORTEN) $(ARGS)

aggregation: tested aggregation-tools
	PYTHONPATH=$(E2E) $(TOOLS)/aggregation/bin/python -B $(E2E)/aggregation/check.py $(TESTED) $(ARGS)

bench-aggregation: optimised aggregation-tools
	PYTHONPATH=$(E2E) $(TOOLS)/aggregation/bin/python -B $(E2E)/aggregation/benchmark.py $(CORTEN) $(ARGS)

bench-collector: binaries
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r loadtest/collector/requirements.txt
ifndef BASELINE
	CGO_ENABLED=0 go build -C $(E2E)/collector/server -tags remove_all_sd -buildvcs=false -gcflags=all=-dwarf=false -o $(TOOLS)/$@/bin/otelcol .
	CGO_ENABLED=0 GOBIN=$(TOOLS)/$@/bin go install -gcflags=all=-dwarf=false github.com/VictoriaMetrics/VictoriaMetrics/app/vmagent@v1.151.0
endif
	PATH="$(TOOLS)/$@/bin:$$PATH" python3 -B loadtest/collector/compare.py $(CORTEN) --loadtest $(LOADTEST) $(BASELINE:%=--baseline %) $(ARGS)

bench-hop: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r loadtest/collector/requirements.txt
	$(TOOLS)/$@/bin/python -B loadtest/collector/hop.py $(CORTEN) $(BASELINE) $(ARGS)

bench-latency: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r loadtest/collector/requirements.txt
	PATH="$(TOOLS)/bench-collector/bin:$$PATH" $(TOOLS)/$@/bin/python -B loadtest/collector/latency.py $(CORTEN) $(BASELINE) $(ARGS)

bench-scale-out: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r loadtest/collector/requirements.txt
	$(TOOLS)/$@/bin/python -B loadtest/collector/scale_out.py $(CORTEN) $(BASELINE) $(ARGS)

chart: tools kubernetes-tools
	HELM=$(KUBERNETES)/bin/helm $(CARGO) test $(WORKSPACE) --test chart

chart-install: tested kubernetes-tools
	PATH=$(KUBERNETES)/bin:$$PATH python3 -B $(E2E)/kubernetes/install_chart.py $(TESTED)

collector: tested
	CGO_ENABLED=0 go build -C $(E2E)/collector/server -tags remove_all_sd -buildvcs=false -gcflags='all=-N -l -dwarf=false' -o $(TOOLS)/otelcol .
	$(PYTHON) $(E2E)/collector/defaults.py $(TESTED) $(TOOLS)/otelcol
	$(PYTHON) $(E2E)/collector/endpoints.py $(TESTED) $(TOOLS)/otelcol
	$(PYTHON) $(E2E)/collector/scrapers.py $(TESTED) $(TOOLS)/otelcol
	$(PYTHON) $(E2E)/collector/compare.py $(TESTED) $(TOOLS)/otelcol

alloy-mixin: tested
	$(if $(MIXIN),,$(error MIXIN is the directory operations/alloy-mixin/rendered of Alloy))
	$(E2E)/prometheus/run $(TESTED) alloy-mixin $(abspath $(MIXIN)) $(ARGS)

compare: optimised
	$(if $(PROGRAMS),,$(error PROGRAMS is the directory with alloy, cortex, loki, tempo and pyroscope))
	$(PYTHON) $(E2E)/alloy/compare.py $(CORTEN) $(PROGRAMS) $(ARGS)

exporters: tested
	original=$$(.ci/gotool $(TOOLS) node_exporter github.com/prometheus/node_exporter@v1.10.2); \
	$(E2E)/exporters_compare/run $(TESTED) $$original

fleet: optimised
	CGO_ENABLED=0 go build -C $(E2E)/fleet/client -buildvcs=false -o $(TOOLS)/fleet-client .
	PATH=$$PATH:/usr/sbin $(PYTHON) $(E2E)/fleet/check.py $(CORTEN) $(TOOLS)/fleet-client $(ARGS)

kafka-upgrade: tested $(if $(OLD),,tools)
	$(if $(OLD),,$(E2E)/upgrade/build $(TOOLS) $(RECENT_COMMITS))
	for old in $(abspath $(or $(filter-out $(addprefix %,$(EARLY_COMMITS)),$(OLD)),$(RECENT_COMMITS:%=$(TOOLS)/corten-%))); do \
	  $(E2E)/kafka/run-log upgrade $(TESTED) $$old; done

kubernetes: tested $(if $(CHART),,kubernetes-tools)
	PATH=$(KUBERNETES)/bin:$$PATH $(E2E)/kubernetes/run $(TESTED) $(CHART)

ordinary-day: tested kubernetes-tools
	$(E2E)/ordinary_day/run $(TESTED) $(TOOLS) $(ARGS)

package-test: $(if $(IS_NAMED),needs,tools)
	program=$(PACKAGED); $(E2E)/packages/run "$$program"

pod-churn: optimised kubernetes-tools
	$(E2E)/kubernetes/run-churn $(CORTEN) $(TOOLS) $(ARGS)

prometheus3: tested
	go build -C $(E2E)/prometheus/server -o $(TOOLS)/$@ .
	$(PYTHON) $(E2E)/prometheus/prometheus3.py $(TESTED) $(TOOLS)/$@

rebalance: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r $(E2E)/sdk/python/requirements.txt
	PATH=$$PATH:/usr/sbin PYTHONPATH=$(E2E) $(TOOLS)/$@/bin/python -B $(E2E)/edge/rebalance.py $(CORTEN)

sampling: tested
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r $(E2E)/sdk/python/requirements.txt
	$(TOOLS)/$@/bin/python -B $(E2E)/sampling/adaptive.py $(TESTED)

scaling: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet confluent-kafka==2.16.2
	PYTHONPATH=$(E2E) $(TOOLS)/$@/bin/python -B $(E2E)/scaling/measure.py $(CORTEN) $(ARGS)

SCRAPED := $(TOOLS)/scraped
scrapers: tested
	test -d $(SCRAPED) || micromamba create --quiet --yes --prefix $(SCRAPED) --channel conda-forge \
	  etcd kubernetes-client kubernetes-server nginx redis-server
	mvn -q -f $(E2E)/kafka/pom.xml dependency:copy-dependencies -DoutputDirectory=$(SCRAPED)/kafka
	KAFKA_JARS=$(SCRAPED)/kafka PATH=$$(pg_config --bindir):$$PATH:$(SCRAPED)/bin $(E2E)/scrapers/run $(TESTED)

upgrade: tested $(if $(OLD),,tools)
	$(if $(OLD),,$(E2E)/upgrade/build $(TOOLS) $(OLD_COMMITS))
	PYTHONPATH=$(E2E):$(E2E)/prometheus python3 -B $(E2E)/upgrade/roll.py $(TESTED) \
	  $(or $(OLD),$(OLD_COMMITS:%=$(TOOLS)/corten-%))
	for old in $(or $(lastword $(OLD)),$(RECENT_COMMITS:%=$(TOOLS)/corten-%)); do \
	  PYTHONPATH=$(E2E):$(E2E)/prometheus python3 -B $(E2E)/upgrade/order.py $(TESTED) $$old; done
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet confluent-kafka==2.16.2
	PYTHONPATH=$(E2E):$(E2E)/prometheus $(TOOLS)/$@/bin/python -B $(E2E)/upgrade/compressed.py $(TESTED) \
	  $(or $(lastword $(OLD)),$(TOOLS)/corten-$(lastword $(RECENT_COMMITS)))

remote-write-upgrade: tested $(if $(OLD),,tools)
	$(if $(OLD),,$(E2E)/upgrade/build $(TOOLS) $(lastword $(RECENT_COMMITS)))
	$(if $(PROMETHEUS3),,cd $(E2E)/prometheus/server && go mod download $(PROMETHEUS_MODULE) && GOWORK=off go build \
	  -C "$$(go list -m -f '{{.Dir}}' $(PROMETHEUS_MODULE))" -o $(TOOLS)/prometheus3-full ./cmd/prometheus)
	PYTHONPATH=$(E2E):$(E2E)/prometheus python3 -B $(E2E)/upgrade/remote_write.py $(TESTED) \
	  $(lastword $(or $(OLD),$(RECENT_COMMITS:%=$(TOOLS)/corten-%))) $(or $(PROMETHEUS3),$(TOOLS)/prometheus3-full)

zones: tested $(if $(OLD),,tools)
	$(if $(OLD),,$(E2E)/upgrade/build $(TOOLS) $(lastword $(RECENT_COMMITS)))
	$(E2E)/prometheus/run $(TESTED) zones $(abspath $(lastword $(or $(OLD),$(RECENT_COMMITS:%=$(TOOLS)/corten-%)))) $(ARGS)
