"""Measures the CPU time per line of a pipeline with a log budget, beside one with a stage or processor that changes nothing.

Each figure is the median of alternating runs, and covers the whole process.
"""

import argparse
import contextlib
import itertools
import os
import random
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from pipelines import render_budgets, render_pipelines
from protocols import PATHS, encode_request, post
from servers import CortenNode, serve, wait_until_quiet
from styles import KINDS, STYLES, render_line

LINES_PER_REQUEST = 500
DELETE_NOTHING = 'action {\nkey = "absent"\naction = "delete"\n}'
CONFIGS: dict[str, Callable[[str], str]] = {
    "other": lambda url: render_pipelines(url, 'stage.label_drop { values = ["absent"] }', "otelcol.processor.attributes", DELETE_NOTHING),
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


def measure(corten: str, protocol: str, render: Callable[[str], str], seconds: float) -> float:
    """Returns microseconds per line."""
    sizes: list[int] = []

    def discard(_path: str, _tenant: str, body: bytes) -> int:
        sizes.append(len(body))
        return 200

    with contextlib.ExitStack() as cleanup:
        config = render(cleanup.enter_context(serve(discard)))
        node = CortenNode(corten, Path(cleanup.enter_context(tempfile.TemporaryDirectory())) / "node", config, cleanup)
        # The requests repeat, and must not be taken for retries.
        node.command.append("--storage.deduplication-window=0s")
        node.start()
        requests = itertools.cycle(generate_requests(protocol))
        # The clock that clock_getcpuclockid(3) returns on Linux.
        cpu_clock = ~node.process.pid << 3 | 2
        before, deadline, lines = time.clock_gettime(cpu_clock), time.monotonic() + seconds, 0
        while time.monotonic() < deadline:
            assert post(node.ports[protocol], PATHS[protocol], next(requests), {}) < 300
            lines += LINES_PER_REQUEST
        wait_until_quiet(lambda: len(sizes), 1.5)
        assert sizes, "nothing was delivered"
        return (time.clock_gettime(cpu_clock) - before) / lines * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--seconds", type=int, choices=range(1, 31), default=5, metavar="1..30")
    arguments = parser.parse_args()

    print("| Protocol | Other stage or processor, µs | Under the budget, µs | Ratio | In a flood, µs |\n|---|--:|--:|--:|--:|")
    for protocol in PATHS:
        renderers = [*CONFIGS.values()] * arguments.rounds
        runs = [measure(arguments.corten, protocol, render, arguments.seconds) for render in renderers]
        other, under, flood = (statistics.median(runs[index :: len(CONFIGS)]) for index in range(len(CONFIGS)))
        print(f"| {protocol} | {other:.2f} | {under:.2f} | {under / other:.2f} | {flood:.2f} |", flush=True)


if __name__ == "__main__":
    main()
