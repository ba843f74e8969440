"""Applies the rules that Corten suggests for kube-prometheus, and compares its queries with and without them.

One node writes each scrape to two Prometheus servers, which evaluate the rules of kube-prometheus. It scrapes
kube-apiserver, a node exporter and the server that receives all series.
"""

import argparse
import itertools
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from aggregation.servers import Prometheus, Testbed, call, free_port, wait_until
from kubernetes.cluster import Cluster
from log_budget.servers import CortenNode
from query_commands import (
    COMMAND_TIMEOUT,
    PROMETHEUS,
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
        format_block("rule", match="apiserver_request_total", type="counter", by=["cluster", "job", "resource", "verb"]),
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
        login = {"scheme": "https", "authorization": {"credentials": "admin"}, "tls_config": {"ca_file": self.ca_file}}
        targets = [{"targets": [f"127.0.0.1:{self.port}"], "labels": self.labels()}]
        config = {"job_name": self.job, "scrape_interval": self.interval, "static_configs": targets}
        return config | login if self.ca_file else config

    def corten_config(self) -> str:
        labels = {"__address__": f"127.0.0.1:{self.port}", **self.labels()}
        target = ", ".join(f'{name} = "{value}"' for name, value in labels.items())
        login = f'scheme = "https"\nbearer_token = "admin"\ntls_config {{ ca_file = "{self.ca_file}" }}'
        return f"""
            prometheus.scrape "{self.job.replace("-", "_")}" {{
                targets         = [{{{target}}}]
                scrape_interval = "{self.interval}"
                forward_to      = {RECEIVERS}
                {login if self.ca_file else ""}
            }}
        """


def send_requests(cluster: Cluster, stopped: threading.Event) -> None:
    """Sends six requests a second, one of which gets a 404."""
    started = time.monotonic()
    for number in itertools.count(1):
        config_map = {"kind": "ConfigMap", "metadata": {"name": f"load-{number}"}}
        path = cluster.path(config_map)
        cluster.create(config_map)
        cluster.replace({**config_map, "data": {"key": "value"}})
        cluster.ask("GET", f"{path}/load-{number}")
        cluster.ask("GET", path)
        cluster.delete(config_map)
        cluster.ask("GET", f"{path}/load-{number}")
        if stopped.wait(started + number - time.monotonic()):
            return


def start_api_server(testbed: Testbed) -> tuple[ScrapeTarget, Future[None]]:
    """Returns the target, and the task that sends its load."""
    cluster = Cluster(testbed.directory, testbed.enter_context((testbed.directory / "kubernetes.log").open("w")))
    testbed.callback(cluster.end)
    cluster.save_token("unused")
    cluster.start()
    wait_until("the default namespace exists", lambda: cluster.ask("GET", "/api/v1/namespaces/default"))

    stopped = threading.Event()
    load = testbed.enter_context(ThreadPoolExecutor()).submit(send_requests, cluster, stopped)
    testbed.callback(stopped.set)
    return ScrapeTarget("apiserver", "control-plane:6443", "default", cluster.port, "30s", cluster.authority), load


def start_node_exporter(testbed: Testbed, binary: str) -> ScrapeTarget:
    port = free_port()
    testbed.spawn("node-exporter", [binary, f"--web.listen-address=127.0.0.1:{port}"])
    wait_until("the node exporter is ready", lambda: call(port, "/"))
    return ScrapeTarget("node-exporter", "node-1", "monitoring", port, "15s")


def start_backends(testbed: Testbed, manifests: Path) -> tuple[Prometheus, Prometheus]:
    """Both read the same rule files, because a file's path determines when its groups are evaluated."""
    for manifest in manifests.glob("*-prometheusRule.yaml"):
        _, _, groups = manifest.read_text().partition("\nspec:\n")
        (testbed.directory / f"{manifest.stem}.rules").write_text(groups)
    config = {"global": {"evaluation_interval": "30s", "rule_query_offset": "100s"}, "rule_files": ["*.rules"]}
    return Prometheus(testbed, "full", config, PROMETHEUS), Prometheus(testbed, "reduced", config, PROMETHEUS)


def suggest_rules(testbed: Testbed, manifests: Path, targets: list[ScrapeTarget]) -> SuggestedRules:
    """Reads a server that scrapes, because one that only receives remote write serves no metadata."""
    config = {"scrape_configs": [target.prometheus_config() for target in targets]}
    scraper = Prometheus(testbed, "scraper", config, PROMETHEUS)
    # The first scrape of a server creates the series that describe scrapes of it.
    wait_until("each target was scraped twice", lambda: len(scraper.query("sum_over_time(up[5m]) >= 2")) == len(targets))
    command = [testbed.corten, "cost", "suggest", f"--queries={manifests}", scraper.url]
    output = subprocess.check_output(command, text=True, timeout=COMMAND_TIMEOUT)
    scraper.process.kill()
    return parse_suggestions(output)


def check_harmful_rules(corten: str, manifests: Path, suggested: SuggestedRules) -> list[str]:
    """Adds each harmful rule to the suggested ones."""
    failures = []
    for rule, query in HARMFUL_RULES:
        config = format_pipelines([rule, *suggested.blocks], "http://127.0.0.1:1", "http://127.0.0.1:2")
        errors = validate(corten, manifests, config).errors
        if query not in errors:
            failures.append(f"validate does not name {query} for\n{rule}\n{errors}")
    print(f"harmful rules refused, naming the query: {len(HARMFUL_RULES) - len(failures)} of {len(HARMFUL_RULES)}")
    return failures


def check_saving(full: Prometheus, reduced: Prometheus) -> list[str]:
    at = time.time() - COMPARISON_DELAY
    before, after = (backend.value('count({__name__=~".+"})', at) for backend in (full, reduced))
    print(f"all series: {before:.0f} before, {after:.0f} after ({1 - after / before:.1%} fewer)")
    return [f"the rules remove less than {SAVING_MIN:.0%} of the series"] if 1 - after / before < SAVING_MIN else []


def check_prediction(full: Prometheus, reduced: Prometheus, suggested: SuggestedRules, at: float) -> list[str]:
    failures = []
    # The server that `suggest` read evaluates no rules.
    scraped = 'count({__name__=~"[^:]+", __name__!~"ALERTS.*"})'
    for name, backend, predicted in ("full", full, suggested.series_before), ("reduced", reduced, suggested.series_after):
        counted = backend.value(scraped, at)
        print(f"scraped series in the {name} backend: {counted:.0f}, predicted: {predicted}")
        if abs(counted - predicted) > PREDICTION_ERROR_MAX * counted:
            failures.append(f"the prediction for the {name} backend is off by more than {PREDICTION_ERROR_MAX:.0%}")
    return failures


def check_queries(corten: str, manifests: Path, full: Prometheus, reduced: Prometheus) -> list[str]:
    command = [corten, "compare", "queries", f"--queries={manifests}", f"--delay={COMPARISON_DELAY}s", full.url, reduced.url]
    process = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=COMMAND_TIMEOUT, check=False)
    print(process.stdout, end="")
    totals = re.search(r"(\d+) of (\d+) queries with data differ by more than 10 %", process.stdout)
    origins = re.findall(r"(?m)^differs: (.*)", process.stdout)
    assert totals and int(totals[1]) == len(origins) and process.returncode == (1 if origins else 0), process

    failures = [f"the result differs: {origin}" for origin in origins if not ABOUT_PROMETHEUS.search(origin)]
    if int(totals[2]) < QUERIES_WITH_DATA_MIN:
        failures.append(f"fewer than {QUERIES_WITH_DATA_MIN} queries have data")
    return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten")
    parser.add_argument("node_exporter")
    parser.add_argument("manifests", type=Path)
    # A range of five minutes, in a group with an interval of three, two minutes in the past.
    parser.add_argument("--seconds", type=int, default=660, help="duration of the scrapes before the comparison")
    options = parser.parse_args()

    with Testbed(options.corten) as testbed:
        api_server, load = start_api_server(testbed)
        full, reduced = start_backends(testbed, options.manifests)
        prometheus = ScrapeTarget("prometheus-k8s", "prometheus-k8s-0:9090", "monitoring", full.port, "30s")
        targets = [api_server, start_node_exporter(testbed, options.node_exporter), prometheus]

        suggested = suggest_rules(testbed, options.manifests, targets)
        config = format_pipelines(suggested.blocks, full.write_url, reduced.write_url)
        config += "".join(target.corten_config() for target in targets)
        result = validate(testbed.corten, options.manifests, config)
        assert not result.errors and "cannot judge" not in result.warnings, result
        print(f"suggested rules that validate accepts: {len(suggested.blocks)}", flush=True)

        CortenNode(testbed.corten, testbed.directory / "corten", config, testbed).start()
        started = time.time()
        failures = check_harmful_rules(testbed.corten, options.manifests, suggested)
        time.sleep(max(0, started + options.seconds - time.time()))
        assert not load.done(), load.exception()

        failures += check_prediction(full, reduced, suggested, started + PREDICTION_SECONDS)
        failures += check_saving(full, reduced)
        failures += check_queries(testbed.corten, options.manifests, full, reduced)
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
