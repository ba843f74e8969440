# make demo            runs a cluster under load, kills two nodes and verifies that nothing was lost
# make test            runs all Rust tests
# make check           checks formatting, lints, rustdoc and the dependency policy
# make build           builds the optimised binary, target/release/corten
# make run             runs the gateway with its default configuration
# make docs            regenerates docs/reference
# make e2e SUITE=name  runs a suite from docs/contributing/test-suites.md; without SUITE, lists them
# make bench           measures throughput, CPU and latency; PEERS=DIR compares with the binaries there
# make package         builds the packages and the image in target/package; CORTEN=PATH packages that binary
# make help            prints this list
#
# demo, test and the tests against real software use the dev profile, which builds in half the time, unless
# PROFILE=release is set. All targets build through .ci/cargo, which compiles RocksDB once for each profile.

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
# The binary to test. Defaults to the PROFILE build; override it with: make ui CORTEN=path
IS_NAMED := $(filter command line,$(origin CORTEN))
TESTED := $(if $(IS_NAMED),$(CORTEN),$(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)/corten)
DURATION ?= 60s
# Extra arguments: make demo ARGS=--keep, make kills ARGS="--count 10000 --seed 7"
ARGS ?=

FAULTS := kills power-cuts-gateway full-disk lost-disk slow-disk outage storm soak tier rolls
SUITES := aggregation azure-gcp bench bench-aggregation bench-collector \
  bench-pipelines chart chart-install clients collector compare counters discovery edge elastic exporters \
  handoff-faults kafka kafka-queues kafka-scenarios kafka-upgrade \
  kubernetes lost-node memory package-test prometheus prometheus3 rebalance scaling scrapers \
  sampling sdk sick-node stores syslog tenant-faults tenants tier-prometheus ui upgrade $(FAULTS)

SUITES += databases kafka-recovery kafka-release upstream-exporters

.PHONY: demo test sdk prometheus tier-prometheus elastic syslog exporters kafka lost-node kubernetes ui package package-test chart compare check docs bench scaling run build tested tools $(FAULTS)

# The demo and the quickstart need no Kafka or database client, and no profiler.
DEMO_FLAGS := $(if $(filter dev,$(PROFILE)),--no-default-features --config .cargo/demo.toml)

# Incremental compilation slows down a first build.
demo: export CARGO_INCREMENTAL ?= 0
demo: tools
	$(CARGO) build --locked --profile $(PROFILE) --package corten $(DEMO_FLAGS)
	$(TESTED) demo --duration $(DURATION) $(ARGS)

test: tools
	$(CARGO) test $(WORKSPACE) --no-fail-fast

.PHONY: help e2e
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

sdk: tested
	gateway/tests/e2e/sdk/run $(TESTED)

prometheus: tested
	gateway/tests/e2e/prometheus/run $(TESTED)

.PHONY: prometheus3
PROMETHEUS3 = $(abspath $(CARGO_TARGET_DIR))/tools/prometheus3
prometheus3: tested
	go build -C gateway/tests/e2e/prometheus/server -o $(PROMETHEUS3) .
	PYTHONPATH=gateway/tests/e2e python3 -B gateway/tests/e2e/prometheus/prometheus3.py $(TESTED) $(PROMETHEUS3)

.PHONY: collector
OTELCOL = $(abspath $(CARGO_TARGET_DIR))/tools/otelcol
collector: tested
	CGO_ENABLED=0 go build -C gateway/tests/e2e/collector/server -buildvcs=false -gcflags='all=-N -l -dwarf=false' -o $(OTELCOL) .
	PYTHONPATH=gateway/tests/e2e python3 -B gateway/tests/e2e/collector/defaults.py $(TESTED) $(OTELCOL)
	PYTHONPATH=gateway/tests/e2e python3 -B gateway/tests/e2e/collector/endpoints.py $(TESTED) $(OTELCOL)
	PYTHONPATH=gateway/tests/e2e python3 -B gateway/tests/e2e/collector/compare.py $(TESTED) $(OTELCOL)

tier-prometheus: tested
	gateway/tests/e2e/prometheus/run $(TESTED) tier

.PHONY: counters
counters: tested
	gateway/tests/e2e/prometheus/run $(TESTED) counters

elastic: tested
	gateway/tests/e2e/prometheus/run $(TESTED) elastic

.PHONY: sick-node
sick-node: tested
	gateway/tests/e2e/prometheus/run $(TESTED) sick-node $(ARGS)

.PHONY: handoff-faults
handoff-faults: tested
	gateway/tests/e2e/prometheus/run $(TESTED) handoff-faults

.PHONY: upgrade
OLD_COMMITS := 681dae0 1abed3ef 60d7fa5b
upgrade: tested
	$(if $(OLD),,gateway/tests/e2e/upgrade/build $(CARGO_TARGET_DIR)/tools $(OLD_COMMITS))
	PYTHONPATH=gateway/tests/e2e:gateway/tests/e2e/prometheus python3 -B gateway/tests/e2e/upgrade/roll.py $(TESTED) \
	  $(or $(OLD),$(OLD_COMMITS:%=$(CARGO_TARGET_DIR)/tools/corten-%))
	PYTHONPATH=gateway/tests/e2e:gateway/tests/e2e/prometheus python3 -B gateway/tests/e2e/upgrade/order.py $(TESTED) \
	  $(or $(lastword $(OLD)),$(CARGO_TARGET_DIR)/tools/corten-$(lastword $(OLD_COMMITS)))

syslog: tested
	gateway/tests/e2e/syslog/run $(TESTED)

.PHONY: azure-gcp
azure-gcp: tested
	gateway/tests/e2e/azure_gcp/run $(TESTED) $(ARGS)

.PHONY: stores
stores: tested
	gateway/tests/e2e/stores/run $(TESTED) $(CARGO_TARGET_DIR)/tools $(ARGS)

.PHONY: discovery
discovery: tested
	gateway/tests/e2e/discovery/run $(TESTED) $(CARGO_TARGET_DIR)/tools $(ARGS)

.PHONY: clients
clients: tested
	gateway/tests/e2e/clients/run $(TESTED) $(CARGO_TARGET_DIR)/tools

exporters: tested
	original=$$(.ci/gotool $(CARGO_TARGET_DIR)/tools node_exporter github.com/prometheus/node_exporter@v1.10.2); \
	gateway/tests/e2e/exporters_compare/run $(TESTED) $$original

.PHONY: upstream-exporters
upstream-exporters: tested
	gateway/tests/e2e/exporters_compare/run-upstream $(TESTED) $(CARGO_TARGET_DIR)/tools $(ARGS)

kafka: tested
	gateway/tests/e2e/kafka/run $(TESTED)

# Only the optimised binary always has the bundled OpenSSL.
.PHONY: kafka-release
kafka-release: build
	gateway/tests/e2e/kafka/run $(CORTEN)

.PHONY: kafka-scenarios
kafka-scenarios: tested
	gateway/tests/e2e/kafka/run $(TESTED) scenarios

.PHONY: kafka-queues
kafka-queues: tested
	gateway/tests/e2e/kafka/run-log queues $(TESTED) $(ARGS)

.PHONY: kafka-upgrade
kafka-upgrade: tested
	$(if $(OLD),,gateway/tests/e2e/upgrade/build $(CARGO_TARGET_DIR)/tools 60d7fa5b)
	gateway/tests/e2e/kafka/run-log upgrade $(TESTED) $(abspath $(or $(OLD),$(CARGO_TARGET_DIR)/tools/corten-60d7fa5b))

lost-node: tested
	gateway/tests/e2e/kafka/run-log lost_node $(TESTED)

.PHONY: kubernetes-tools
KUBERNETES := $(abspath $(CARGO_TARGET_DIR))/tools/kubernetes
kubernetes-tools:
	test -d $(KUBERNETES) || micromamba create --quiet --yes --prefix $(KUBERNETES) --channel conda-forge \
	  etcd kubernetes-client kubernetes-helm kubernetes-server

kubernetes: tested $(if $(CHART),,kubernetes-tools)
	PATH=$(KUBERNETES)/bin:$$PATH gateway/tests/e2e/kubernetes/run $(TESTED) $(CHART)

ui: tested
	gateway/tests/e2e/ui/run $(TESTED) $(PICTURES)

chart: tools kubernetes-tools
	HELM=$(KUBERNETES)/bin/helm $(CARGO) test $(WORKSPACE) --test chart

.PHONY: scrapers
SCRAPED := $(abspath $(CARGO_TARGET_DIR))/tools/scraped
scrapers: tested
	test -d $(SCRAPED) || micromamba create --quiet --yes --prefix $(SCRAPED) --channel conda-forge \
	  etcd kubernetes-client kubernetes-server nginx redis-server
	mvn -q -f gateway/tests/e2e/kafka/pom.xml dependency:copy-dependencies -DoutputDirectory=$(abspath $(SCRAPED))/kafka
	KAFKA_JARS=$(abspath $(SCRAPED))/kafka PATH=$$(pg_config --bindir):$$PATH:$(SCRAPED)/bin gateway/tests/e2e/scrapers/run $(TESTED)

.PHONY: chart-install
chart-install: tested kubernetes-tools
	PATH=$(KUBERNETES)/bin:$$PATH python3 -B gateway/tests/e2e/kubernetes/install_chart.py $(TESTED)

# Unless CORTEN is set, packages contain a binary that is built to run on older distributions.
PACKAGED = $(if $(IS_NAMED),$(CORTEN),$$(gateway/package/portable))

package: $(if $(IS_NAMED),,build)
	program=$(PACKAGED); gateway/package/build "$$program" "$(CARGO_TARGET_DIR)/package"

package-test: $(if $(IS_NAMED),,build)
	program=$(PACKAGED); gateway/tests/e2e/packages/run "$$program"

.PHONY: databases kafka-recovery kafka-release
databases: tested
	PYTHONPATH=gateway/tests/e2e PATH=$$PATH:/usr/sbin python3 -B gateway/tests/e2e/exporters_compare/observability.py $(TESTED)

kafka-recovery: tested
	gateway/tests/e2e/kafka/run-log recovery $(TESTED) $(ARGS)

compare: build
	$(if $(PROGRAMS),,$(error PROGRAMS is the folder with alloy, cortex, loki, tempo and pyroscope))
	PYTHONPATH=gateway/tests/e2e python3 -B gateway/tests/e2e/alloy/compare.py $(CORTEN) $(PROGRAMS) $(ARGS)

check: tools
	.ci/toolchain --check
	.ci/features
	.ci/required-crates
	.ci/reachable
	.ci/lint
	cargo fmt --all --check
	$(CARGO) clippy $(WORKSPACE) --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(WORKSPACE) --no-deps

.PHONY: advisories check-minimal fuzz list-faults properties
advisories:
	.ci/lint advisories

check-minimal: tools
	$(CARGO) check --locked --package corten --no-default-features

fuzz: tools
	.ci/fuzz $(ARGS)

list-faults:
	@printf '%s\n' $(FAULTS)

# Make prints the command, and with it the seed.
properties: tools
	PROPTEST_RNG_SEED=$(or $(SEED),$(shell date +%s)) $(CARGO) test $(WORKSPACE) --no-fail-fast

docs: tested
	$(TESTED) docs --output docs/reference

bench: build
	$(CARGO_TARGET_DIR)/$(OPTIMISED)/loadtest $(if $(PEERS),peers "$(PEERS)",bench) --gateway $(CORTEN) $(ARGS)

.PHONY: bench-pipelines
bench-pipelines: build
	$(CARGO_TARGET_DIR)/$(OPTIMISED)/loadtest pipelines --gateway $(CORTEN) $(ARGS)

.PHONY: bench-collector
BENCH_TOOLS = $(abspath $(CARGO_TARGET_DIR))/tools/bench-collector
bench-collector: build
	python3 -m venv $(BENCH_TOOLS)
	$(BENCH_TOOLS)/bin/pip install --quiet -r loadtest/collector/requirements.txt
	CGO_ENABLED=0 go build -C gateway/tests/e2e/collector/server -buildvcs=false -gcflags=all=-dwarf=false -o $(BENCH_TOOLS)/otelcol .
	$(BENCH_TOOLS)/bin/python -B loadtest/collector/compare.py $(CORTEN) $(BENCH_TOOLS)/otelcol $(ARGS)

.PHONY: memory
memory: tools
	CORTEN_MEMORY_BUDGET_MIB=256 $(CARGO) test $(WORKSPACE) --test memory -- --nocapture

.PHONY: tenants tenant-faults
tenants: build
	$(CARGO_TARGET_DIR)/$(OPTIMISED)/loadtest tenants --gateway $(CORTEN) $(ARGS)

tenant-faults: build
	$(CARGO_TARGET_DIR)/$(OPTIMISED)/loadtest faults tenants --gateway $(CORTEN) $(ARGS)

.PHONY: edge
edge: build
	PYTHONPATH=gateway/tests/e2e python3 -B gateway/tests/e2e/edge/measure.py $(CORTEN) $(ARGS)

.PHONY: rebalance
rebalance: build
	python3 -m venv target/rebalance
	target/rebalance/bin/pip install --quiet -r gateway/tests/e2e/sdk/python/requirements.txt
	PYTHONPATH=gateway/tests/e2e target/rebalance/bin/python -B gateway/tests/e2e/edge/rebalance.py $(CORTEN)

.PHONY: aggregation aggregation-tools bench-aggregation
AGGREGATION_VENV := $(CARGO_TARGET_DIR)/tools/aggregation
aggregation-tools:
	python3 -m venv $(AGGREGATION_VENV)
	$(AGGREGATION_VENV)/bin/pip install --quiet -r gateway/tests/e2e/aggregation/requirements.txt

aggregation: tested aggregation-tools
	PYTHONPATH=gateway/tests/e2e $(AGGREGATION_VENV)/bin/python -B gateway/tests/e2e/aggregation/check.py $(TESTED) $(ARGS)

bench-aggregation: build aggregation-tools
	PYTHONPATH=gateway/tests/e2e $(AGGREGATION_VENV)/bin/python -B gateway/tests/e2e/aggregation/benchmark.py $(CORTEN) $(ARGS)

.PHONY: sampling
SAMPLING_VENV := $(CARGO_TARGET_DIR)/tools/sampling
sampling: tested
	python3 -m venv $(SAMPLING_VENV)
	$(SAMPLING_VENV)/bin/pip install --quiet -r gateway/tests/e2e/sdk/python/requirements.txt
	$(SAMPLING_VENV)/bin/python -B gateway/tests/e2e/sampling/adaptive.py $(TESTED)

scaling: build
	python3 -m venv target/scaling
	target/scaling/bin/pip install --quiet confluent-kafka==2.16.2
	PYTHONPATH=gateway/tests/e2e target/scaling/bin/python -B gateway/tests/e2e/scaling/measure.py $(CORTEN) $(ARGS)

$(FAULTS): build
	$(CARGO_TARGET_DIR)/$(OPTIMISED)/loadtest faults $(@:-gateway=) --gateway $(CORTEN) $(ARGS)

run: build
	$(CORTEN) run $(ARGS)

build: tools
	$(CARGO) build --workspace --locked --profile $(OPTIMISED)

tested: tools
	$(CARGO) build $(WORKSPACE)

tools:
	@bash .ci/tools
