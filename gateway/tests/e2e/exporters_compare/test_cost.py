"""Measures the cost of host and container metrics for Corten and the upstream exporters, and prints the medians.

The suite cadvisor-cost needs CADVISOR, the path of a cAdvisor binary.
"""

import time
from statistics import median

import psutil
import pytest

from e2e.exporters_compare.cgroups import start_cgroups
from e2e.exporters_compare.exporters import (
    CADVISOR_LISTEN,
    cadvisor_binary,
    start_builtin,
    start_upstream,
)
from e2e.exporters_compare.expositions import fetch
from e2e.harness import Response
from e2e.harness.programs import NODE_EXPORTER

pytestmark = [pytest.mark.manual("measurements for the benchmarks page"), pytest.mark.optimised]

ROUNDS = 7
SCRAPES = 100
CONTAINERS = 200
# A typical scrape interval, in seconds.
INTERVAL = 15

PIPELINE = """
prometheus.scrape "host" {
	targets         = prometheus.exporter.unix.compared.targets
	scrape_interval = "%ds"
	forward_to      = [prometheus.remote_write.backend.receiver]
}

prometheus.remote_write "backend" {
	endpoint {
		url = "%s/"
	}
}
"""


def count_series(exporter):
    return sum(not line.startswith(b"#") for line in fetch(exporter.url, timeout=60).content.splitlines())


def cpu_ms_per_scrape(exporter):
    before = exporter.process.cpu_seconds()
    for _ in range(SCRAPES):
        count_series(exporter)
    return (exporter.process.cpu_seconds() - before) / SCRAPES * 1000


def cpu_ms_per_second(exporter):
    """Includes the work between scrapes."""
    before = exporter.process.cpu_seconds()
    count_series(exporter)
    time.sleep(INTERVAL)
    return (exporter.process.cpu_seconds() - before) / INTERVAL * 1000


def print_costs(subject, ours, theirs, measure):
    series = [count_series(ours), count_series(theirs)]
    rounds = [(measure(ours), measure(theirs)) for _ in range(ROUNDS)]
    builtin, upstream = map(median, zip(*rounds, strict=True))
    ratio = median(first / second for first, second in rounds)
    print("\n| CPU time | Corten | upstream | ratio |\n|---|--:|--:|--:|")
    print(f"| {subject} | {builtin:.2f} ms, {series[0]} series | {upstream:.2f} ms, {series[1]} series | {ratio:.2f} |")


@pytest.mark.suite("exporter-cost")
@pytest.mark.needs(NODE_EXPORTER)
def test_unix_cpu_time(testbed):
    ours, theirs = start_builtin(testbed, "unix", {}), start_upstream(testbed, NODE_EXPORTER.path)
    print_costs("a scrape of `unix`", ours, theirs, cpu_ms_per_scrape)


@pytest.mark.suite("exporter-cost")
def test_unix_memory(testbed):
    backend = testbed.backend(lambda _: Response(204))
    ours = start_builtin(testbed, "unix", {}, other_components=PIPELINE % (INTERVAL, backend.url))
    time.sleep(10 * INTERVAL)
    memory = psutil.Process(ours.process.pid).memory_info()
    print(f"\nresident after {10 * INTERVAL} s with a scrape every {INTERVAL} s: {memory.rss / 2**20:.1f} MiB")
    print(f"anonymous: {(memory.rss - memory.shared) / 2**20:.1f} MiB")


@pytest.mark.suite("cadvisor-cost")
@pytest.mark.needs("root")
# cAdvisor probes cloud metadata addresses.
@pytest.mark.namespaces("net")
def test_cadvisor_cpu_time(testbed):
    program = cadvisor_binary()
    start_cgroups(testbed, CONTAINERS)
    ours, theirs = start_builtin(testbed, "cadvisor", {}), start_upstream(testbed, program, listen=CADVISOR_LISTEN)
    subject = f"a second of `cadvisor` with {CONTAINERS} cgroups and a scrape every {INTERVAL} s"
    print_costs(subject, ours, theirs, cpu_ms_per_second)
