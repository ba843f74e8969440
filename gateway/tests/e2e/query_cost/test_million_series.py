"""`corten cost suggest` counts a million series exactly. Also reports its time and peak memory."""

import itertools
import json
import os
import re
import time
from collections.abc import Iterator

import cramjam
import pytest

from e2e.aggregation.servers import Prometheus, remote_write
from e2e.harness import Response, http, wait_until, wire
from e2e.harness.node import parse_metrics
from e2e.harness.programs import PROMETHEUS_3
from e2e.query_cost.query_commands import parse_suggestions

pytestmark = [pytest.mark.suite("query-pairs", part="backends"), pytest.mark.needs(PROMETHEUS_3)]

# The large metric needs several pages, and so does its first route.
ROUTE_SERIES = [200_000] + [4_000] * 100
SMALL_METRICS = {f"small_{number:03}": 500 + number for number in range(500)}
SMALL_METRICS["medium"] = 400_000 - sum(SMALL_METRICS.values())
REQUEST_SERIES = 5_000


def generate_labels() -> Iterator[bytes]:
    for route, count in enumerate(ROUTE_SERIES):
        # The series of the last route lack that label.
        route_label = wire.label("route", f"/{route}") if route < len(ROUTE_SERIES) - 1 else b""
        name = wire.label("__name__", "requests_total")
        for number in range(count):
            yield name + route_label + wire.label("shard", str(number % 500)) + wire.label("user", str(number // 500))
    for metric, count in SMALL_METRICS.items():
        name = wire.label("__name__", metric)
        for number in range(count):
            yield name + wire.label("shard", str(number))


def write_series(backend: Prometheus) -> None:
    labels = generate_labels()
    while batch := list(itertools.islice(labels, REQUEST_SERIES)):
        sample = wire.sample(1, int(time.time() * 1000))
        body = b"".join(wire.field(1, series + sample) for series in batch)
        remote_write(backend.write_url, cramjam.snappy.compress_raw(body))


def test_suggest_counts_a_million_series_exactly(testbed, corten):
    # The type comes from a target, because Prometheus serves no metadata of remote write.
    page = Response(
        200, "# TYPE requests_total counter\nrequests_total 1\n", {"Content-Type": "text/plain; version=0.0.4"}
    )
    target = testbed.backend(lambda _: page)
    job = {"job_name": "metadata", "scrape_interval": "5s", "static_configs": [{"targets": [target.address]}]}
    backend = Prometheus(testbed, "prometheus", {"scrape_configs": [job]}, PROMETHEUS_3.path)
    wait_until(lambda: backend.query("requests_total"), "the target was scraped", 180)
    write_series(backend)

    queries = testbed.directory / "queries.json"
    queries.write_text(json.dumps({"panels": [{"expr": "sum by (route) (rate(requests_total[5m]))"}]}))
    started = time.monotonic()
    process = testbed.process(corten, "cost", "suggest", f"--queries={queries}", backend.url)
    _, status, usage = os.wait4(process.pid, 0)
    seconds, output = time.monotonic() - started, process.output()
    assert status == 0, output

    counted = parse_suggestions(output).series_before
    print(f"\n{counted} series in {seconds:.0f} s, {usage.ru_utime + usage.ru_stime:.0f} s of CPU time")
    print(f"peak resident memory: {usage.ru_maxrss / 1024:.0f} MiB")
    [head_series] = parse_metrics(http(f"{backend.url}/metrics").text, "prometheus_tsdb_head_series ")
    assert counted == head_series.value > 1_000_000, output
    dropped = {name: int(count) for name, count in re.findall(r'"((?:small|medium)\w*)", +// (\d+)', output)}
    assert dropped == SMALL_METRICS, output
    # The scraped series is the only one with a `job`, which no rule removes.
    assert f"// Series: {sum(ROUTE_SERIES) + 1} before, {len(ROUTE_SERIES) + 1} after." in output, output
