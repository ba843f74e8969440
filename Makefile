# make demo   three nodes between a load and stand-in backends, two killed, one joins; with their ledger
# make test   all tests
# make sdk    the official SDKs of OpenTelemetry and Pyroscope against the gateway (from PyPI and npm), and
#             the profiles of a process in Go
# make prometheus  samples and scrapes through the gateway to Debian's Prometheus, which has to give each
#             back, with Debian's node exporter and Docker engine as targets
# make syslog messages from Debian's rsyslog and syslog-ng, and a journal, through the gateway
# make exporters  the exporters that start within seconds, each beside its original; needs Go
# make kafka  lines through a real Kafka, read by a group of gateways; needs Java and Maven
# make kubernetes  the objects of a real API server's cluster, with its permissions; needs Go and Debian's etcd-server.
#             CHART=folder runs the examples of Grafana's chart k8s-monitoring or alloy that is there instead; needs root
# make ui     every page of the web interface in Debian's Chromium; PICTURES=folder keeps screenshots
# make chart  the Helm chart, linted and rendered; builds helm with Go if there is none
# make package  what a release consists of, in target/package: .deb, .rpm, tarball, image, SBOM, checksums. Of a
#             program that is there already: make package CORTEN=path
# make package-test  packages installed, upgraded and removed on machines with systemd and nothing else
# make compare PROGRAMS=folder  the same configuration and input for Alloy and Corten, into real backends that
#             you have built: see docs/migrate/alloy.md
# make check  formatting, lints, documentation
# make docs   the reference pages under docs/reference
# make bench  throughput, CPU and latency, against a bare server in the same run; PEERS=folder beside the programs
#             that you have built there, as ratios: see docs/benchmarks.md
# make kills, power-cuts-gateway, full-disk, lost-disk, slow-disk, outage, storm, soak, tier, rolls
#             a fault for long, with its seed printed: see docs/contributing/failure-tests.md
# make build  the optimised program, target/release/corten
# make run    the gateway with its default configuration
#
# demo, test and the runs beside real software use the dev profile, which builds in half the time; with PROFILE=release
# they use the optimised program, as all others do. All build with .ci/cargo, which compiles RocksDB once for both.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
CARGO_TARGET_DIR ?= $(CURDIR)/target
export CARGO_TARGET_DIR
CARGO := .ci/cargo
PROFILE ?= dev
WORKSPACE := --workspace --locked --profile $(PROFILE)
CORTEN := $(CARGO_TARGET_DIR)/release/corten
# The program of PROFILE, or the one that is named: make ui CORTEN=path
IS_NAMED := $(filter command line,$(origin CORTEN))
TESTED := $(if $(IS_NAMED),$(CORTEN),$(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)/corten)
DURATION ?= 60s
# More arguments: make demo ARGS=--keep, make kills ARGS="--count 10000 --seed 7"
ARGS ?=

FAULTS := kills power-cuts-gateway full-disk lost-disk slow-disk outage storm soak tier rolls

.PHONY: demo test sdk prometheus syslog exporters kafka kubernetes ui package package-test chart compare check docs bench run build tested tools $(FAULTS)

demo: tested
	$(TESTED) demo --duration $(DURATION) $(ARGS)

test: tools
	$(CARGO) test $(WORKSPACE)

sdk: tested
	gateway/tests/sdk/run $(TESTED)

prometheus: tested
	gateway/tests/prometheus/run $(TESTED)

syslog: tested
	gateway/tests/syslog/run $(TESTED)

exporters: tested
	original=$$(.ci/gotool $(CARGO_TARGET_DIR)/tools node_exporter github.com/prometheus/node_exporter@v1.10.2); \
	gateway/tests/exporters_compare/run $(TESTED) $$original

kafka: tested
	gateway/tests/kafka/run $(TESTED)

kubernetes: tested
	gateway/tests/kubernetes/run $(TESTED) $(CHART)

ui: tested
	gateway/tests/ui/run $(TESTED) $(PICTURES)

chart: tools
	helm=$$(.ci/gotool $(CARGO_TARGET_DIR)/tools helm helm.sh/helm/v3/cmd/helm@v3.19.0); \
	HELM=$$helm $(CARGO) test $(WORKSPACE) --test chart

# Packages are of a program that runs on older systems, unless CORTEN names one.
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
	cargo fmt --all --check
	$(CARGO) clippy $(WORKSPACE) --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(WORKSPACE) --no-deps

docs: tested
	$(TESTED) docs --output docs/reference

bench: build
	$(CARGO_TARGET_DIR)/release/loadtest $(if $(PEERS),peers "$(PEERS)",bench) --gateway $(CORTEN) $(ARGS)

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
