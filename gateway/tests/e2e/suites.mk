# The end-to-end suites, benchmarks and scheduled checks. The Makefile includes this file, so paths are relative to
# the repository's root. A new suite also needs a row in .ci/suites and in docs/contributing/test-suites.md.

FAULTS := kills power-cuts-gateway full-disk lost-disk slow-disk outage storm soak tier rolls
# Every rule below the heading "Suites" is a suite.
SUITES := $(FAULTS) $(shell sed -n '/^. Suites$$/,$$s/^\([a-z0-9-]*\):.*/\1/p' gateway/tests/e2e/suites.mk)

E2E := gateway/tests/e2e
TOOLS := $(abspath $(CARGO_TARGET_DIR))/tools
PYTHON := PYTHONPATH=$(E2E) python3 -B
LOADTEST := $(CARGO_TARGET_DIR)/$(OPTIMISED)/loadtest
KUBERNETES := $(TOOLS)/kubernetes
# The release that a cluster upgrades from: 0.3.0. To use an existing binary of it: make upgrade OLD=path
RELEASE_COMMIT := c750e4edb
RELEASED := $(abspath $(or $(OLD),$(TOOLS)/corten-$(RELEASE_COMMIT)))
PROMETHEUS_MODULE := github.com/prometheus/prometheus
SLOW_TESTS := $(shell grep '^[a-z]' .ci/slow-tests)

.PHONY: release-build advisories check-minimal fuzz list-faults plain-cargo properties optimised binaries released \
  aggregation-tools kubernetes-tools $(SUITES)

# Everything that the parts of release-check would otherwise compile with Cargo.
release-build: binaries released tools
	$(CARGO) test $(WORKSPACE) --no-run
	$(if $(IS_NAMED),,gateway/package/portable)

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

optimised: $(if $(IS_NAMED),needs,build)

binaries: optimised $(if $(filter command line,$(origin LOADTEST)),,build)

released: $(if $(OLD),,tools)
	$(if $(OLD),,$(E2E)/upgrade/build $(RELEASE_COMMIT) $(RELEASED))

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
bench:              binaries  ; $(LOADTEST) bench --gateway $(CORTEN) $(ARGS)
bench-pipelines:    binaries  ; $(LOADTEST) pipelines --gateway $(CORTEN) $(ARGS)
clients:            tested    ; $(E2E)/clients/run $(TESTED) $(TOOLS)
counters:           tested    ; $(E2E)/prometheus/run $(TESTED) counters
databases:          tested    ; PATH=$$PATH:/usr/sbin $(PYTHON) $(E2E)/exporters_compare/observability.py $(TESTED)
discovery:          tested    ; $(E2E)/discovery/run $(TESTED) $(TOOLS) $(ARGS)
edge:               optimised ; $(PYTHON) $(E2E)/edge/measure.py $(CORTEN) $(ARGS)
elastic:            tested    ; $(E2E)/prometheus/run $(TESTED) elastic
handoff-faults:     tested    ; $(E2E)/prometheus/run $(TESTED) handoff-faults
kafka:              tested    ; $(E2E)/kafka/run $(TESTED)
kafka-outage:       tested    ; $(E2E)/kafka/run-log outage $(TESTED)
kafka-queues:       tested    ; $(E2E)/kafka/run-log queues $(TESTED) $(ARGS)
kafka-recovery:     tested    ; $(E2E)/kafka/run-log recovery $(TESTED) $(ARGS)
kafka-release:      optimised ; $(E2E)/kafka/run $(CORTEN)
kafka-scenarios:    tested    ; $(E2E)/kafka/run $(TESTED) scenarios
long-tests:         tools     ; $(CARGO) test $(WORKSPACE) --no-fail-fast --tests -- --ignored $(SLOW_TESTS:%=--skip %)
lost-node:          tested    ; $(E2E)/kafka/run-log lost_node $(TESTED)
memory:             tools     ; CORTEN_MEMORY_BUDGET_MIB=256 $(CARGO) test $(WORKSPACE) --test memory -- --include-ignored --nocapture
memory-limit:       optimised ; $(PYTHON) $(E2E)/memory_limit/check.py $(CORTEN) $(ARGS)
prometheus:         tested    ; $(E2E)/prometheus/run $(TESTED)
query-pairs:        tested    ; $(E2E)/query_cost/run $(TESTED) $(TOOLS) pairs $(ARGS)
real-kubelet:       optimised ; $(E2E)/real_kubelet/run $(CORTEN) $(TOOLS) $(ARGS)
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
trace-logs:         tested    ; $(E2E)/trace_logs/run $(TESTED) $(TOOLS) $(ARGS)
ui:                 tested    ; $(E2E)/ui/run $(TESTED) "$(PICTURES)" $(ARGS)
upstream-exporters: tested    ; $(E2E)/exporters_compare/run-upstream $(TESTED) $(TOOLS) $(ARGS)
$(FAULTS):          binaries  ; $(LOADTEST) faults $(@:-gateway=) --gateway $(CORTEN) $(ARGS)

aggregation: tested aggregation-tools
	PYTHONPATH=$(E2E) $(TOOLS)/aggregation/bin/python -B $(E2E)/aggregation/check.py $(TESTED) $(ARGS)

ARM64 := aarch64-unknown-linux-gnu
arm64: tools
	rustup target add $(ARM64)
	CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
	  $(CARGO) build --locked --profile $(PROFILE) --target $(ARM64) --package corten --no-default-features
	$(E2E)/arm64/emulate $(CARGO_TARGET_DIR)/$(ARM64)/$(PROFILE:dev=debug)/corten demo --duration $(DURATION) $(ARGS)

# The mount namespace removes the agents' file systems, even if the script is killed.
bench-agent: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r loadtest/collector/requirements.txt
	$(E2E)/backends/build $(TOOLS)/backends victoria-logs vlagent
	PATH="$(TOOLS)/backends:$$PATH:/usr/sbin" PYTHONPATH=$(E2E)/kubernetes unshare --mount \
	  $(TOOLS)/$@/bin/python -B loadtest/collector/node_agent.py $(CORTEN) $(BASELINE:%=--baseline %) $(ARGS)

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

bench-config: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r loadtest/collector/requirements.txt
	$(E2E)/backends/build $(TOOLS)/backends prometheus-3.14-optimised
	PATH=$(TOOLS)/backends:$$PATH; $(TOOLS)/$@/bin/python -B loadtest/collector/large_config.py \
	  "$$(command -v prometheus-3.14-optimised)" $(CORTEN) $(BASELINE) $(ARGS)

bench-hop: optimised
	python3 -m venv $(TOOLS)/$@
	$(TOOLS)/$@/bin/pip install --quiet -r loadtest/collector/requirements.txt
	$(TOOLS)/$@/bin/python -B loadtest/collector/hop.py $(CORTEN) $(BASELINE) $(ARGS)

bench-log-budget: optimised
	$(PYTHON) $(E2E)/log_budget/benchmark.py $(CORTEN) $(ARGS)

bench-trace-logs: optimised
	$(PYTHON) $(E2E)/trace_logs/benchmark.py $(CORTEN) $(ARGS)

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
	$(PYTHON) $(E2E)/collector/acceptance.py $(TESTED) $(TOOLS)/otelcol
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

kafka-upgrade: tested released
	$(E2E)/kafka/run-log upgrade $(TESTED) $(RELEASED)

kubernetes: tested $(if $(CHART),,kubernetes-tools)
	PATH=$(KUBERNETES)/bin:$$PATH $(E2E)/kubernetes/run $(TESTED) $(CHART)

log-budget: tested
	$(E2E)/backends/build $(TOOLS)/backends victoria-logs
	$(PYTHON) $(E2E)/log_budget/survival.py $(TESTED)
	PATH=$(TOOLS)/backends:$$PATH; $(PYTHON) $(E2E)/log_budget/flood.py $(TESTED) "$$(command -v victoria-logs)" $(ARGS)
	PATH=$(TOOLS)/backends:$$PATH; $(PYTHON) $(E2E)/log_budget/flood.py $(TESTED) "$$(command -v victoria-logs)" --spread $(ARGS)

ordinary-day: tested kubernetes-tools
	$(E2E)/ordinary_day/run $(TESTED) $(TOOLS) $(ARGS)

package-test: $(if $(IS_NAMED),needs,tools)
	program=$(PACKAGED); $(E2E)/packages/run "$$program"

pod-churn: optimised kubernetes-tools
	$(E2E)/kubernetes/run-churn $(CORTEN) $(TOOLS) $(ARGS)

prometheus3: tested
	go build -C $(E2E)/prometheus/server -o $(TOOLS)/$@ .
	$(PYTHON) $(E2E)/prometheus/prometheus3.py $(TESTED) $(TOOLS)/$@

query-cost: tested kubernetes-tools
	$(if $(KUBE_PROMETHEUS),,$(error KUBE_PROMETHEUS is the directory manifests of kube-prometheus))
	PATH=$(KUBERNETES)/bin:$$PATH $(E2E)/query_cost/run $(TESTED) $(TOOLS) kube-prometheus $(abspath $(KUBE_PROMETHEUS)) $(ARGS)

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

upgrade: tested released
	PYTHONPATH=$(E2E):$(E2E)/prometheus python3 -B $(E2E)/upgrade/roll.py $(TESTED) $(RELEASED)
	PYTHONPATH=$(E2E):$(E2E)/prometheus python3 -B $(E2E)/upgrade/order.py $(TESTED) $(RELEASED)
	PYTHONPATH=$(E2E):$(E2E)/prometheus python3 -B $(E2E)/upgrade/default_routing.py $(TESTED) $(RELEASED)

remote-write-upgrade: tested released
	$(if $(PROMETHEUS3),,cd $(E2E)/prometheus/server && go mod download $(PROMETHEUS_MODULE) && GOWORK=off go build \
	  -C "$$(go list -m -f '{{.Dir}}' $(PROMETHEUS_MODULE))" -o $(TOOLS)/prometheus3-full ./cmd/prometheus)
	PYTHONPATH=$(E2E):$(E2E)/prometheus python3 -B $(E2E)/upgrade/remote_write.py $(TESTED) \
	  $(RELEASED) $(or $(PROMETHEUS3),$(TOOLS)/prometheus3-full)

zones: tested released
	$(E2E)/prometheus/run $(TESTED) zones $(RELEASED) $(ARGS)
