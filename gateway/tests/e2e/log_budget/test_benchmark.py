"""Measures the CPU time per line under a log budget and in a flood, and with a stage or processor that changes nothing.

Each figure is the median of alternating runs, and covers the whole process. ARGS: --rounds COUNT, --seconds SECONDS.
"""

import argparse
import itertools
import random
import shutil
import statistics
import time

import pytest

from e2e.log_budget.pipelines import render_budgets, render_pipelines
from e2e.log_budget.protocols import PATHS, encode_request, post
from e2e.log_budget.servers import NODE_OPTIONS, precise_cpu_seconds, wait_until_quiet
from e2e.log_budget.styles import KINDS, STYLES, render_line

pytestmark = [pytest.mark.suite("bench-log-budget", part="benchmarks"), pytest.mark.optimised, pytest.mark.timeout(0)]

LINES_PER_REQUEST = 500
DELETE_NOTHING = 'action {\nkey = "absent"\naction = "delete"\n}'
DROP_NOTHING = 'stage.label_drop { values = ["absent"] }'
CONFIGS = {
    "other": lambda url: render_pipelines(url, DROP_NOTHING, "otelcol.processor.attributes", DELETE_NOTHING),
    "under": lambda url: render_budgets(url, 1 << 40),
    "flood": lambda url: render_budgets(url, 1 << 20),
}


def generate_requests(protocol: str) -> list[bytes]:
    rng, now = random.Random(1), time.time()
    requests = []
    for service in range(20):
        kinds = rng.choices(range(len(KINDS)), k=LINES_PER_REQUEST)
        lines = [(now, render_line(STYLES[service % 4], kind, index, now, rng)) for index, kind in enumerate(kinds)]
        requests.append(encode_request(protocol, f"service-{service}", lines))
    return requests


def measure(testbed, protocol, render, seconds):
    """Returns microseconds per line."""
    sizes = []
    backend = testbed.backend(lambda request: sizes.append(len(request.body)), keep_requests=False)
    node = testbed.node(render(backend.url), start=False, **NODE_OPTIONS)
    # The requests repeat, and must not count as retries.
    node.flags["storage.deduplication-window"] = "0s"
    node.start()
    requests = itertools.cycle(generate_requests(protocol))
    before, deadline, lines = precise_cpu_seconds(node), time.monotonic() + seconds, 0
    while time.monotonic() < deadline:
        assert post(node.ports[protocol], PATHS[protocol], next(requests), {}) < 300
        lines += LINES_PER_REQUEST
    wait_until_quiet(lambda: len(sizes), 1.5)
    assert sizes, "nothing was delivered"
    used = precise_cpu_seconds(node) - before
    node.kill()
    shutil.rmtree(node.storage)
    return used / lines * 1e6


def test_cpu_time_per_line(testbed, arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--seconds", type=int, choices=range(1, 31), default=5, metavar="1..30")
    options = parser.parse_args(arguments)

    print("\n| Protocol | Other stage or processor, µs | Under the budget, µs | Ratio | In a flood, µs |")
    print("|---|--:|--:|--:|--:|")
    for protocol in PATHS:
        runs = [measure(testbed, protocol, render, options.seconds) for render in [*CONFIGS.values()] * options.rounds]
        other, under, flood = (statistics.median(runs[index :: len(CONFIGS)]) for index in range(len(CONFIGS)))
        print(f"| {protocol} | {other:.2f} | {under:.2f} | {under / other:.2f} | {flood:.2f} |")
