"""The rules that `corten cost suggest` prints for kube-prometheus remove 80% of the series, and change no query.

One node writes each scrape to two Prometheus servers, which evaluate the rules of kube-prometheus. It scrapes
kube-apiserver, a node exporter and the server that receives all series.

KUBE_PROMETHEUS=DIR is its `manifests` directory. ARGS: --seconds 660 is the duration of the scrapes.
Takes 13 minutes.
"""

import argparse
import itertools
import os
import re
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from e2e.aggregation.servers import Prometheus
from e2e.harness import REPOSITORY, Testbed, free_port, run, wait_until
from e2e.harness.programs import KUBERNETES, NODE_EXPORTER, PROMETHEUS_3
from e2e.kubernetes.cluster import (
    ADMIN_TOKEN,
    ApiServer,
    collection_path,
    create_bridge,
    object_path,
)
from e2e.query_cost.query_commands import (
    NODE_FLAGS,
    RECEIVERS,
    SuggestedRules,
    format_block,
    format_drop,
    format_label_drop,
    format_label_removal,
    format_pipelines,
    parse_suggestions,
    validate,
)

pytestmark = [
    pytest.mark.suite("query-cost"),
    pytest.mark.manual(
        "needs a checkout of kube-prometheus; the query-pairs suite checks generated queries without one"
    ),
    pytest.mark.needs(KUBERNETES, NODE_EXPORTER, PROMETHEUS_3),
    pytest.mark.namespaces("net"),
]

SAVING_MIN = 0.8
PREDICTION_ERROR_MAX = 0.05
# The prediction is checked once the aggregation has output, because kube-apiserver adds series after five minutes.
PREDICTION_SECONDS = 150
# Fewer queries with data mean that the labels of the targets no longer match kube-prometheus.
QUERIES_WITH_DATA_MIN = 100
COMPARISON_DELAY = 120
ABOUT_PROMETHEUS = re.compile(r'/prometheus-prometheusRule\.yaml|dashboard "Prometheus /')

API_LATENCY = '{__name__=~"apiserver_request_sli_duration_seconds_(bucket|count|sum)"}'
# Each harmful rule, and one of the queries that it breaks.
HARMFUL_RULES = [
    (format_drop("apiserver_request_total"), 'rule "code_resource:apiserver_request_total:rate5m"'),
    (format_drop("node_load.*"), 'panel "Load Average"'),
    (format_label_drop("mountpoint"), 'panel "Disk Space Usage"'),
    (format_label_removal("node_network_receive_bytes_total", "device"), 'panel "Network Received"'),
    (
        format_block("rule", match="node_cpu_seconds_total", type="counter", without=["mode"]),
        'rule "instance:node_cpu:rate:sum"',
    ),
    (
        format_block("rule", match="node_cpu_seconds_total", type="counter", without=["cpu"]),
        'rule "instance:node_num_cpu:sum"',
    ),
    (
        format_block(
            "rule", match="apiserver_request_total", type="counter", by=["cluster", "job", "resource", "verb"]
        ),
        'rule "apiserver_request:burnrate1h"',
    ),
    (
        format_block("rule", match=API_LATENCY, type="histogram", without=["resource"]),
        'rule "cluster_quantile:apiserver_request_sli_duration_seconds:histogram_quantile"',
    ),
    (
        format_block("rule", match="node_filesystem_avail_bytes", type="gauge", without=["device"]),
        'rule "NodeFilesystemAlmostOutOfSpace"',
    ),
    (
        format_block("rule", match="workqueue_adds_total", type="counter", without=["endpoint"], suffix=":sum"),
        'panel "Work Queue Add Rate"',
    ),
]


@dataclass
class ScrapeTarget:
    job: str
    instance: str
    namespace: str
    port: int
    interval: str
    ca_file: str = ""

    def labels(self) -> dict[str, str]:
        return {"cluster": "test", "instance": self.instance, "job": self.job, "namespace": self.namespace}

    def prometheus_config(self) -> dict[str, object]:
        login = {
            "scheme": "https",
            "authorization": {"credentials": ADMIN_TOKEN},
            "tls_config": {"ca_file": self.ca_file},
        }
        targets = [{"targets": [f"127.0.0.1:{self.port}"], "labels": self.labels()}]
        config = {"job_name": self.job, "scrape_interval": self.interval, "static_configs": targets}
        return config | login if self.ca_file else config

    def corten_config(self) -> str:
        labels = {"__address__": f"127.0.0.1:{self.port}", **self.labels()}
        target = ", ".join(f'{name} = "{value}"' for name, value in labels.items())
        login = f'scheme = "https"\nbearer_token = "{ADMIN_TOKEN}"\ntls_config {{ ca_file = "{self.ca_file}" }}'
        return f"""
            prometheus.scrape "{self.job.replace("-", "_")}" {{
                targets         = [{{{target}}}]
                scrape_interval = "{self.interval}"
                forward_to      = {RECEIVERS}
                {login if self.ca_file else ""}
            }}
        """


def send_get(api: ApiServer, path: str) -> None:
    """Tolerates a missing object and a busy server."""
    response = api.request("GET", path, check=False)
    assert response.ok or response.status_code in (404, 409, 429, 500, 503), response.text


def send_requests(api: ApiServer, stopped: threading.Event) -> None:
    """Sends six requests a second, one of which gets a 404."""
    started = time.monotonic()
    for number in itertools.count(1):
        config_map = {"kind": "ConfigMap", "metadata": {"name": f"load-{number}"}}
        api.create(config_map)
        api.request("PUT", object_path(config_map), {**config_map, "data": {"key": "value"}})
        send_get(api, object_path(config_map))
        send_get(api, collection_path(config_map))
        api.delete(config_map)
        send_get(api, object_path(config_map))
        if stopped.wait(started + number - time.monotonic()):
            return


def start_api_server(testbed: Testbed) -> tuple[ScrapeTarget, Future[None]]:
    """Returns the target, and the task that sends its load."""
    create_bridge(testbed)
    api = ApiServer(testbed).start()
    stopped = threading.Event()
    load = testbed.enter_context(ThreadPoolExecutor()).submit(send_requests, api, stopped)
    testbed.callback(stopped.set)
    return ScrapeTarget("apiserver", "control-plane:6443", "default", api.port, "30s", api.certificates.ca_file), load


def start_node_exporter(testbed: Testbed) -> ScrapeTarget:
    port = free_port()
    testbed.process(NODE_EXPORTER.path, f"--web.listen-address=127.0.0.1:{port}", ready=port)
    return ScrapeTarget("node-exporter", "node-1", "monitoring", port, "15s")


def start_backends(testbed: Testbed, manifests: Path) -> tuple[Prometheus, Prometheus]:
    """Both read the same rule files, because a file's path determines when its groups are evaluated."""
    for manifest in manifests.glob("*-prometheusRule.yaml"):
        _, _, groups = manifest.read_text().partition("\nspec:\n")
        (testbed.directory / f"{manifest.stem}.rules").write_text(groups)
    config = {"global": {"evaluation_interval": "30s", "rule_query_offset": "100s"}, "rule_files": ["*.rules"]}
    return Prometheus(testbed, "full", config, PROMETHEUS_3.path), Prometheus(
        testbed, "reduced", config, PROMETHEUS_3.path
    )


def suggest_rules(testbed: Testbed, manifests: Path, targets: list[ScrapeTarget]) -> SuggestedRules:
    """Reads a server that scrapes, because one that only receives remote write serves no metadata."""
    config = {"scrape_configs": [target.prometheus_config() for target in targets]}
    scraper = Prometheus(testbed, "scraper", config, PROMETHEUS_3.path)
    # The first scrape of a server creates the series that describe scrapes of it.
    wait_until(
        lambda: len(scraper.query("sum_over_time(up[5m]) >= 2")) == len(targets), "each target was scraped twice", 180
    )
    output = run(testbed.corten, "cost", "suggest", f"--queries={manifests}", scraper.url).stdout
    scraper.process.kill()
    return parse_suggestions(output)


class ReducedScrapes:
    """Scrapes the targets, and applies the suggested rules for one of the two backends."""

    def __init__(self, testbed: Testbed, manifests: Path) -> None:
        api_server, self.load = start_api_server(testbed)
        self.full, self.reduced = start_backends(testbed, manifests)
        prometheus = ScrapeTarget("prometheus-k8s", "prometheus-k8s-0:9090", "monitoring", self.full.port, "30s")
        targets = [api_server, start_node_exporter(testbed), prometheus]

        self.suggested = suggest_rules(testbed, manifests, targets)
        self.config = format_pipelines(self.suggested.blocks, self.full.write_url, self.reduced.write_url)
        self.config += "".join(target.corten_config() for target in targets)
        testbed.node(self.config, flags=NODE_FLAGS)
        self.started = time.time()


@pytest.fixture(scope="module")
def manifests():
    assert os.environ.get("KUBE_PROMETHEUS"), "set KUBE_PROMETHEUS to the directory `manifests` of kube-prometheus"
    return REPOSITORY / os.environ["KUBE_PROMETHEUS"]


@pytest.fixture(scope="module")
def scrapes(manifests, module_testbed):
    return ReducedScrapes(module_testbed, manifests)


@pytest.fixture(scope="module")
def finished_scrapes(scrapes, arguments):
    parser = argparse.ArgumentParser()
    # A range of five minutes, in a group with an interval of three, two minutes in the past.
    parser.add_argument("--seconds", type=int, default=660)
    time.sleep(max(0, scrapes.started + parser.parse_args(arguments).seconds - time.time()))
    assert not scrapes.load.done(), scrapes.load.exception()
    return scrapes


def test_validate_accepts_the_suggested_rules(corten, manifests, scrapes):
    result = validate(corten, manifests, scrapes.config)
    assert not result.errors
    assert "cannot judge" not in result.warnings
    print(f"\nsuggested rules that validate accepts: {len(scrapes.suggested.blocks)}")


@pytest.mark.parametrize(("rule", "query"), HARMFUL_RULES, ids=[query.split('"')[1] for _, query in HARMFUL_RULES])
def test_validate_names_the_query_that_a_further_rule_breaks(corten, manifests, scrapes, rule, query):
    config = format_pipelines([rule, *scrapes.suggested.blocks], "http://127.0.0.1:1", "http://127.0.0.1:2")
    assert query in validate(corten, manifests, config).errors


@pytest.mark.parametrize(("backend", "prediction"), [("full", "series_before"), ("reduced", "series_after")])
def test_suggest_predicts_the_number_of_series(finished_scrapes, backend, prediction):
    # The server that `suggest` read evaluates no rules.
    scraped = 'count({__name__=~"[^:]+", __name__!~"ALERTS.*"})'
    counted = getattr(finished_scrapes, backend).value(scraped, finished_scrapes.started + PREDICTION_SECONDS)
    predicted = getattr(finished_scrapes.suggested, prediction)
    print(f"\nscraped series in the {backend} backend: {counted:.0f}, predicted: {predicted}")
    assert abs(counted - predicted) <= PREDICTION_ERROR_MAX * counted


def test_rules_remove_most_series(finished_scrapes):
    at, backends = time.time() - COMPARISON_DELAY, (finished_scrapes.full, finished_scrapes.reduced)
    before, after = (backend.value('count({__name__=~".+"})', at) for backend in backends)
    print(f"\nall series: {before:.0f} before, {after:.0f} after ({1 - after / before:.1%} fewer)")
    assert 1 - after / before >= SAVING_MIN


def test_queries_have_the_same_results(corten, manifests, finished_scrapes):
    urls = (finished_scrapes.full.url, finished_scrapes.reduced.url)
    process = run(
        corten, "compare", "queries", f"--queries={manifests}", f"--delay={COMPARISON_DELAY}s", *urls, check=False
    )
    print(f"\n{process.stdout}")
    totals = re.search(r"(\d+) of (\d+) queries with data differ by more than 10 %", process.stdout)
    origins = re.findall(r"(?m)^differs: (.*)", process.stdout)
    assert totals and int(totals[1]) == len(origins) and process.returncode == (1 if origins else 0), process
    assert not [origin for origin in origins if not ABOUT_PROMETHEUS.search(origin)]
    assert int(totals[2]) >= QUERIES_WITH_DATA_MIN
