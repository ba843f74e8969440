"""Compares the CPU and memory of prometheus.aggregate with plain forwarding, at the default interval and delay.

The same requests go to three nodes in turn, so that other load on the host affects all of them alike.
ARGS: --outputs SERIES, --scrapes COUNT.
"""

import argparse
import random
import statistics
import time

import psutil
import pytest
from cramjam import snappy

from e2e.aggregation.servers import AggregatingNode, remote_write, render_config
from e2e.harness import wait_until, wire

pytestmark = [pytest.mark.suite("bench-aggregation", part="benchmarks"), pytest.mark.optimised, pytest.mark.timeout(0)]

PODS = 100
SERIES_PER_REQUEST = 2000
SCRAPE_INTERVAL = 15

# Enough for the first window to close.
WARMUP_SCRAPES = 6

# Each scrape replaces this timestamp in the prepared requests.
PLACEHOLDER = 1_700_000_000_000


def rule(selector: str) -> str:
    return f'rule {{\nmatch = `{selector}`\ntype = "counter"\nwithout = ["instance", "pod"]\n}}\n'


PIPELINES = {
    "forwarding": "",
    "aggregating": rule('{__name__=~"app_.*"}'),
    "unmatched": "".join(
        rule(f'other_{number}_total{{job="app"}}') + rule(f'{{__name__=~"other_{number}_seconds.*"}}')
        for number in range(500)
    ),
}


def prepare_requests(outputs: int) -> list[bytes]:
    generator = random.Random(1)
    names = [wire.label("__name__", f"app_{output // 20}_requests_total") for output in range(outputs)]
    routes = [wire.label("route", f"/api/v1/items/{output % 20}") for output in range(outputs)]
    requests = []
    for pod in range(PODS):
        labels = {"instance": f"10.0.3.{pod}:8080", "job": "app", "namespace": "shop", "pod": f"app-7d9c5b6f4-{pod:05}"}
        target = b"".join(wire.label(*label) for label in labels.items())
        series = [
            wire.field(1, name + target + route + wire.sample(generator.randrange(10**6), PLACEHOLDER))
            for name, route in zip(names, routes, strict=True)
        ]
        for start in range(0, outputs, SERIES_PER_REQUEST):
            requests.append(b"".join(series[start:start + SERIES_PER_REQUEST]))
    return requests


def send_scrape(nodes: list[AggregatingNode], requests: list[bytes]) -> None:
    started = time.time()
    for number, request in enumerate(requests):
        time.sleep(max(0, started + SCRAPE_INTERVAL * (number + 1) / len(requests) - time.time()))
        current = request.replace(wire.varint(PLACEHOLDER), wire.varint(int(time.time() * 1000)))
        compressed = snappy.compress_raw(current)
        for node in nodes:
            remote_write(node.write_url, compressed)


def test_cpu_and_memory_of_aggregation(testbed, arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--outputs", type=int, default=10_000, help=f"output series, each with {PODS} inputs")
    parser.add_argument("--scrapes", type=int, default=8, help="measured scrapes; four make one interval")
    options = parser.parse_args(arguments)
    inputs = options.outputs * PODS
    requests = prepare_requests(options.outputs)

    url = testbed.backend(keep_requests=False).url
    nodes = [AggregatingNode(testbed, name, render_config(rules, url)).start() for name, rules in PIPELINES.items()]
    forwarding, aggregating, _ = nodes
    for _ in range(WARMUP_SCRAPES):
        send_scrape(nodes, requests)

    started = time.time()
    cpu_before = {node: node.cpu_seconds() for node in nodes}
    memory = []
    for _ in range(options.scrapes):
        send_scrape(nodes, requests)
        memory.append({node: psutil.Process(node.pid).memory_info().rss for node in nodes})
    cpu = {node: node.cpu_seconds() - cpu_before[node] for node in nodes}

    print(f"\n{inputs:,} input series, one sample every {(time.time() - started) / options.scrapes:.1f} s")
    wait_until(lambda: aggregating.metric("corten_aggregate_input_series") == inputs, "all inputs are tracked", 180)
    assert aggregating.ledger("aggregated") > 0 == aggregating.ledger("dropped")

    print("| Pipeline | CPU per sample | Relative CPU | Resident memory | Extra bytes per input |\n|---|--:|--:|--:|--:|")
    resident = {node: statistics.median(sample[node] for sample in memory) for node in nodes}
    for node in nodes:
        print(
            f"| {node.name} | {cpu[node] / inputs / options.scrapes * 1e9:.0f} ns | {cpu[node] / cpu[forwarding]:.2f} "
            f"| {resident[node] / 2**20:.0f} MiB | {(resident[node] - resident[forwarding]) / inputs:.0f} |"
        )
