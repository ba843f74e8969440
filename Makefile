# make demo          three nodes and an edge node under load: two are killed, one joins; prints the ledger
# make test          all Rust tests
# make check         formatting, lints, rustdoc and the dependency policy
# make build         the optimised binary, target/release/corten
# make run           runs the gateway with its default configuration
# make docs          regenerates docs/reference
#
# Tests against real software:
# make sdk           the official OpenTelemetry and Pyroscope SDKs (from PyPI and npm), and profiles of a Go process
# make prometheus    remote write and scraping with Debian's Prometheus, node exporter and Docker engine
# make tier-prometheus  three nodes store every sample in Debian's Prometheus through an outage and rolling restarts
# make elastic       the same while the cluster scales from five nodes to two and back, and loses the disks of departed nodes
# make handoff-faults  the same while nodes are killed or hang in the middle of a handoff
# make upgrade       upgrades a cluster from two old commits and rolls it back; OLD="PATH..." uses existing binaries
# make discovery     compares discovered targets with those of Prometheus; needs micromamba. ARGS=test_linode selects a provider
# make syslog        Debian's rsyslog and syslog-ng, and a journal
# make stores        Elasticsearch, InfluxDB, Jaeger and the other destinations store every item through kills, also from a Beats client
# make azure-gcp     the Azure and Google Cloud exporters against mocks, and Event Hubs and Pub/Sub through kills
# make scrapers      the scraping receivers with nginx, Redis, PostgreSQL, Docker and kube-apiserver; needs root and micromamba
# make clients       MongoDB servers, the AWS clients with moto, and tenancy with an OIDC provider; needs micromamba
# make exporters     compares the embedded exporters with the originals; needs Go
# make kafka         two Kafka brokers, a consumer group, a frozen broker and a leader change; needs Java and Maven
# make kafka-scenarios  the same brokers with ACLs, retention, missing topics, slow partitions and oversized records
# make lost-node     deletes the disks of gateways that use kafka_log, and kills brokers; also needs Prometheus
# make kubernetes    a Kubernetes API server with RBAC; needs Go and Debian's etcd-server.
#                    CHART=DIR runs the examples of Grafana's k8s-monitoring or alloy chart instead; needs root
# make ui            every page of the web UI in Debian's Chromium; PICTURES=DIR saves screenshots
# make chart         lints and renders the Helm chart; builds helm with Go if it is missing
# make chart-install  installs the chart into a kube-apiserver and runs its pods as processes; needs micromamba
# make compare PROGRAMS=DIR  runs Alloy and Corten on the same input against real backends that you have built
#
# make package       builds .deb, .rpm, tarball, image, SBOM and checksums in target/package; CORTEN=PATH packages that binary
# make package-test  installs, upgrades and removes the packages on minimal systemd hosts
# make bench         throughput, CPU and latency against a bare server; PEERS=DIR compares with the binaries there.
#                    See docs/benchmarks.md
# make bench-pipelines  CPU of common pipelines relative to forwarding; ARGS="--alloy PATH" compares with Alloy
# make tenants       isolation between tenants, and the cost of 10,000 tenants; ARGS=--rows=flood selects rows
# make tenant-faults one tenant misbehaves in every way at once, with kills
# make rebalance     a new node behind HAProxy gets its share of gRPC and HTTP clients; needs haproxy
# make edge          an edge node over a slow, lossy link: throughput, wire size, priorities; ARGS="--rows size" selects rows
# make scaling       reports components whose CPU time grows faster than their input
# make kills, power-cuts-gateway, full-disk, lost-disk, slow-disk, outage, storm, soak, tier, rolls
#                    long fault scenarios that print their seed; see docs/contributing/failure-tests.md
#
# demo, test and the tests against real software use the dev profile, which builds in half the time, unless
# PROFILE=release is set. All targets build through .ci/cargo, which compiles RocksDB once for each profile.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
CARGO_TARGET_DIR ?= $(CURDIR)/target
export CARGO_TARGET_DIR
CARGO := .ci/cargo
PROFILE ?= dev
WORKSPACE := --workspace --locked --profile $(PROFILE)
CORTEN := $(CARGO_TARGET_DIR)/release/corten
# The binary to test. Defaults to the PROFILE build; override it with: make ui CORTEN=path
IS_NAMED := $(filter command line,$(origin CORTEN))
TESTED := $(if $(IS_NAMED),$(CORTEN),$(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)/corten)
DURATION ?= 60s
# Extra arguments: make demo ARGS=--keep, make kills ARGS="--count 10000 --seed 7"
ARGS ?=

FAULTS := kills power-cuts-gateway full-disk lost-disk slow-disk outage storm soak tier rolls

.PHONY: demo test sdk prometheus tier-prometheus elastic syslog exporters kafka lost-node kubernetes ui package package-test chart compare check docs bench scaling run build tested tools $(FAULTS)

demo: tools
	$(CARGO) build $(WORKSPACE) --bin corten
	$(TESTED) demo --duration $(DURATION) $(ARGS)

test: tools
	$(CARGO) test $(WORKSPACE) --no-fail-fast

sdk: tested
	gateway/tests/sdk/run $(TESTED)

prometheus: tested
	gateway/tests/prometheus/run $(TESTED)

tier-prometheus: tested
	gateway/tests/prometheus/run $(TESTED) tier

elastic: tested
	gateway/tests/prometheus/run $(TESTED) elastic

.PHONY: handoff-faults
handoff-faults: tested
	gateway/tests/prometheus/run $(TESTED) handoff-faults

.PHONY: upgrade
OLD_COMMITS := 681dae0 1abed3ef
upgrade: tested
	$(if $(OLD),,gateway/tests/upgrade/build $(CARGO_TARGET_DIR)/tools $(OLD_COMMITS))
	PYTHONPATH=gateway/tests:gateway/tests/prometheus python3 -B gateway/tests/upgrade/roll.py $(TESTED) \
	  $(or $(OLD),$(OLD_COMMITS:%=$(CARGO_TARGET_DIR)/tools/corten-%))

syslog: tested
	gateway/tests/syslog/run $(TESTED)

.PHONY: azure-gcp
azure-gcp: tested
	gateway/tests/azure_gcp/run $(TESTED) $(ARGS)

.PHONY: stores
stores: tested
	gateway/tests/stores/run $(TESTED) $(CARGO_TARGET_DIR)/tools $(ARGS)

.PHONY: discovery
discovery: tested
	gateway/tests/discovery/run $(TESTED) $(CARGO_TARGET_DIR)/tools $(ARGS)

.PHONY: clients
clients: tested
	gateway/tests/clients/run $(TESTED) $(CARGO_TARGET_DIR)/tools

exporters: tested
	original=$$(.ci/gotool $(CARGO_TARGET_DIR)/tools node_exporter github.com/prometheus/node_exporter@v1.10.2); \
	gateway/tests/exporters_compare/run $(TESTED) $$original

kafka: tested
	gateway/tests/kafka/run $(TESTED)

.PHONY: kafka-scenarios
kafka-scenarios: tested
	gateway/tests/kafka/run $(TESTED) scenarios

lost-node: tested
	gateway/tests/kafka/run-log lost_node $(TESTED)

kubernetes: tested
	gateway/tests/kubernetes/run $(TESTED) $(CHART)

ui: tested
	gateway/tests/ui/run $(TESTED) $(PICTURES)

chart: tools
	helm=$$(.ci/gotool $(CARGO_TARGET_DIR)/tools helm helm.sh/helm/v3/cmd/helm@v3.19.0); \
	HELM=$$helm $(CARGO) test $(WORKSPACE) --test chart

.PHONY: scrapers
SCRAPED := $(abspath $(CARGO_TARGET_DIR))/tools/scraped
scrapers: tested
	test -d $(SCRAPED) || micromamba create --quiet --yes --prefix $(SCRAPED) --channel conda-forge \
	  etcd kubernetes-client kubernetes-server nginx redis-server
	mvn -q -f gateway/tests/kafka/pom.xml dependency:copy-dependencies -DoutputDirectory=$(abspath $(SCRAPED))/kafka
	KAFKA_JARS=$(abspath $(SCRAPED))/kafka PATH=$$(pg_config --bindir):$$PATH:$(SCRAPED)/bin gateway/tests/scrapers/run $(TESTED)

.PHONY: chart-install
KUBERNETES := $(CARGO_TARGET_DIR)/tools/kubernetes
chart-install: tested
	test -d $(KUBERNETES) || micromamba create --quiet --yes --prefix $(KUBERNETES) --channel conda-forge \
	  etcd kubernetes-client kubernetes-helm kubernetes-server
	PATH=$(KUBERNETES)/bin:$$PATH python3 -B gateway/tests/kubernetes/install_chart.py $(TESTED)

# Unless CORTEN is set, packages contain a binary that is built to run on older distributions.
PACKAGED = $(if $(IS_NAMED),$(CORTEN),$$(gateway/package/portable))

package: $(if $(IS_NAMED),,build)
	program=$(PACKAGED); gateway/package/build "$$program" $(CARGO_TARGET_DIR)/package

package-test: $(if $(IS_NAMED),,build)
	program=$(PACKAGED); gateway/tests/packages/run "$$program"

compare: build
	$(if $(PROGRAMS),,$(error PROGRAMS is the folder with alloy, cortex, loki, tempo and pyroscope))
	PYTHONPATH=gateway/tests python3 -B gateway/tests/alloy/compare.py $(CORTEN) $(PROGRAMS) $(ARGS)

check: tools
	.ci/features
	.ci/required-crates
	.ci/lint
	cargo fmt --all --check
	$(CARGO) clippy $(WORKSPACE) --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(WORKSPACE) --no-deps

docs: tested
	$(TESTED) docs --output docs/reference

bench: build
	$(CARGO_TARGET_DIR)/release/loadtest $(if $(PEERS),peers "$(PEERS)",bench) --gateway $(CORTEN) $(ARGS)

.PHONY: bench-pipelines
bench-pipelines: build
	$(CARGO_TARGET_DIR)/release/loadtest pipelines --gateway $(CORTEN) $(ARGS)

.PHONY: memory
memory: tools
	CORTEN_MEMORY_BUDGET_MIB=256 $(CARGO) test $(WORKSPACE) --test memory -- --nocapture

.PHONY: tenants tenant-faults
tenants: build
	$(CARGO_TARGET_DIR)/release/loadtest tenants --gateway $(CORTEN) $(ARGS)

tenant-faults: build
	$(CARGO_TARGET_DIR)/release/loadtest faults tenants --gateway $(CORTEN) $(ARGS)

.PHONY: edge
edge: build
	PYTHONPATH=gateway/tests python3 -B gateway/tests/edge/measure.py $(CORTEN) $(ARGS)

.PHONY: rebalance
rebalance: build
	python3 -m venv target/rebalance
	target/rebalance/bin/pip install --quiet -r gateway/tests/sdk/python/requirements.txt
	PYTHONPATH=gateway/tests target/rebalance/bin/python -B gateway/tests/edge/rebalance.py $(CORTEN)

scaling: build
	python3 -m venv target/scaling
	target/scaling/bin/pip install --quiet confluent-kafka==2.16.2
	PYTHONPATH=gateway/tests target/scaling/bin/python -B gateway/tests/scaling/measure.py $(CORTEN) $(ARGS)

$(FAULTS): build
	$(CARGO_TARGET_DIR)/release/loadtest faults $(@:-gateway=) --gateway $(CORTEN) $(ARGS)

run: build
	$(CORTEN) run $(ARGS)

build: tools
	$(CARGO) build --workspace --locked --release

tested: tools
	$(CARGO) build $(WORKSPACE)

tools:
	@bash .ci/tools
