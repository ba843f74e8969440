"""Computes the expected aggregates from the raw samples in Prometheus."""

import math
from collections import defaultdict
from itertools import pairwise

from e2e.aggregation.servers import Prometheus

COUNTERS = '{__name__=~"app_requests_total|app_latency_.*|node_cpu_seconds_total"}'
GAUGE_FUNCTIONS = ["sum", "min", "max", "avg", "count"]

OutputKey = tuple[tuple[str, str], ...]


def output_key(labels: dict[str, str]) -> OutputKey:
    return tuple(sorted(item for item in labels.items() if item[0] not in ("instance", "pod", "cpu")))


def raw_increases(raw: Prometheus) -> dict[OutputKey, list[tuple[float, float]]]:
    """The time and size of each increase. A decrease in any series resets its whole histogram."""
    histogram_resets = {
        (labels["pod"], at)
        for labels, samples in raw.samples('{__name__=~"app_latency_.*"}')
        for (_, before), (at, value) in pairwise(samples)
        if value < before
    }
    assert histogram_resets, "no pod has restarted"

    increases = defaultdict(list)
    for labels, samples in raw.samples(COUNTERS):
        is_histogram = labels["__name__"].startswith("app_latency")
        steps = increases[output_key(labels)]
        for (_, before), (at, value) in pairwise(samples):
            is_reset = (labels["pod"], at) in histogram_resets if is_histogram else value < before
            steps.append((at, value if is_reset else value - before))
    return increases


def check_windows(raw: Prometheus, aggregated: Prometheus, ends: range) -> None:
    """Every output has a sample with the exact value at each of these times, and no counter resets."""
    increases = raw_increases(raw)
    outputs = {output_key(labels): samples for labels, samples in aggregated.samples(COUNTERS)}
    assert outputs.keys() == increases.keys(), outputs.keys() ^ increases.keys()
    assert len(ends) >= 3

    for key, samples in outputs.items():
        assert all(before <= value for (_, before), (_, value) in pairwise(samples)), f"{key} resets: {samples}"
        totals = dict(samples)
        for end in ends:
            expected = sum(increase for at, increase in increases[key] if at <= end)
            assert math.isclose(totals.get(end, math.nan), expected, abs_tol=1e-6), (key, end, expected, samples)

    for function in GAUGE_FUNCTIONS:
        ((_, samples),) = aggregated.samples(f"app_depth:{function}")
        for end in ends:
            expected = raw.value(f"{function}(app_depth)", end)
            assert math.isclose(dict(samples).get(end, math.nan), expected), (function, end, expected, samples)
    print(f"  {len(outputs) + len(GAUGE_FUNCTIONS)} series are exact in {len(ends)} windows")


def check_totals(raw: Prometheus, aggregated: Prometheus, gap: tuple[float, float] = (0, 0)) -> int:
    """No total is too high, and none lacks more than the increases during `gap`. Returns the number that reset."""
    increases = raw_increases(raw)
    restarted = 0
    for labels, samples in aggregated.samples('{__name__=~"app_requests_total|app_latency_.*"}'):
        steps = [(before, value) for (_, before), (_, value) in pairwise(samples)]
        total = sum(value if value < before else value - before for before, value in steps)
        has_reset = any(value < before for before, value in steps)
        restarted += has_reset

        expected = sum(increase for _, increase in increases[output_key(labels)])
        in_gap = sum(increase for at, increase in increases[output_key(labels)] if gap[0] < at <= gap[1])
        assert expected - in_gap * has_reset <= total <= expected, (labels, total, expected, in_gap, samples)
    return restarted
