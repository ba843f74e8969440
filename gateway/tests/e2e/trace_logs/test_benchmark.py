"""Measures the CPU time of a line that follows its trace, and of a line that is forwarded.

The sampler receives the same spans in every run, and the CPU time of a run without logs is subtracted. Each figure is
the median of alternating runs, and covers all nodes.

ARGS: --rounds COUNT, --seconds SECONDS, --rate LINES_PER_SECOND, --nodes COUNT.
"""

import argparse
import gzip
import random
import shutil
import statistics
import struct
import time

import pytest

from e2e.harness.wire import field
from e2e.log_budget.protocols import find_fields, post
from e2e.log_budget.servers import NODE_OPTIONS, precise_cpu_seconds
from e2e.log_budget.styles import KINDS, render_line

pytestmark = [pytest.mark.suite("bench-trace-logs", part="benchmarks"), pytest.mark.optimised, pytest.mark.timeout(0)]

TRACES_PER_REQUEST = 125
LINES_PER_TRACE = 4
# Logs wait for decision_wait and another ten seconds.
DRAIN_SECONDS = 13
CONFIG = """
logging {{ level = "error" }}
otelcol.receiver.otlp "default" {{
    http {{ endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }}
    clustering {{ enabled = false }}
    output {{
        traces = [otelcol.processor.tail_sampling.default.input]
        logs   = [{logs_to}.input]
    }}
}}
otelcol.processor.tail_sampling "default" {{
    decision_wait = "1s"
    {other_logs}
    policy {{
        name = "tenth"
        type = "probabilistic"
        probabilistic {{ sampling_percentage = 10 }}
    }}
    output {{
        traces = [otelcol.exporter.otlphttp.kept.input]
        {sampled_logs}
    }}
}}
"""
EXPORTER = """
otelcol.exporter.otlphttp "{label}" {{
    client {{
        endpoint    = "{backend}/{label}"
        compression = "{compression}"
    }}
}}
"""

# The spans and the logs of the same traces.
RequestPair = tuple[bytes, bytes]


def render_config(backend: str, compression: str, follows: bool) -> str:
    config = CONFIG.format(
        logs_to="otelcol.processor.tail_sampling.default" if follows else "otelcol.exporter.otlphttp.other",
        other_logs="other_logs_to = [otelcol.exporter.otlphttp.other.input]" * follows,
        sampled_logs="logs = [otelcol.exporter.otlphttp.kept.input]" * follows,
    )
    exporters = (EXPORTER.format(label=label, backend=backend, compression=compression) for label in ("kept", "other"))
    return config + "".join(exporters)


def generate_pair(rng: random.Random, compression: str) -> RequestPair:
    now = time.time()
    stamp = struct.pack("<Q", int(now * 1e9))
    spans, records = [], []
    for _ in range(TRACES_PER_REQUEST):
        trace_id, span_id = rng.randbytes(16), rng.randbytes(8)
        spans.append(field(1, trace_id) + field(2, span_id) + field(5, b"order") + b"\x39" + stamp + b"\x41" + stamp)
        for _ in range(LINES_PER_TRACE):
            text = render_line("java", rng.randrange(len(KINDS)), rng.getrandbits(32), now, rng)
            records.append(b"\x09" + stamp + field(5, field(1, text.encode())) + field(9, trace_id) + field(10, span_id))
    # Concurrent requests interleave their lines.
    rng.shuffle(records)

    def encode(items: list[bytes]) -> bytes:
        resource = field(1, field(1, b"service.name") + field(2, field(1, b"checkout")))
        request = field(1, field(1, resource) + field(2, b"".join(field(2, item) for item in items)))
        return gzip.compress(request) if compression == "gzip" else request

    return encode(spans), encode(records)


def measure(testbed, options, pairs, compression, mode):
    """Returns the CPU time of a run in microseconds, divided by the lines in `pairs`."""
    backend = testbed.backend()
    nodes = testbed.cluster(render_config(backend.url, compression, mode == "follow"), options.nodes, **NODE_OPTIONS)
    headers = {"Content-Encoding": "gzip"} if compression == "gzip" else {}
    before, start = sum(map(precise_cpu_seconds, nodes)), time.monotonic()
    for index, (spans, logs) in enumerate(pairs):
        time.sleep(max(0, start + index / len(pairs) * options.seconds - time.monotonic()))
        port = nodes[index % options.nodes].ports["otlp"]
        assert post(port, "/v1/traces", spans, headers) == 200
        assert mode == "spans" or post(port, "/v1/logs", logs, headers) == 200

    # Every run lasts equally long, so that the subtraction also removes the CPU time of idle nodes.
    time.sleep(DRAIN_SECONDS)
    seconds = sum(map(precise_cpu_seconds, nodes)) - before
    for node in nodes:
        node.kill()
        shutil.rmtree(node.storage)

    def count_lines(label):
        requests = (request for request in backend.requests if request.path == f"/{label}/v1/logs")
        return sum(len(list(find_fields(request.decompressed(), 1, 2, 2))) for request in requests)

    lines, kept, other = len(pairs) * TRACES_PER_REQUEST * LINES_PER_TRACE, count_lines("kept"), count_lines("other")
    backend.requests.clear()
    assert kept + other == lines * (mode != "spans"), "the lines were not delivered in time; lower --rate"
    assert mode != "follow" or 0.05 < kept / lines < 0.15, "the lines did not follow their traces"
    return seconds / lines * 1e6


@pytest.mark.parametrize("compression", ["gzip", "none"])
def test_cpu_time_per_line(testbed, arguments, compression):
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--seconds", type=int, choices=range(1, 61), default=10, metavar="1..60")
    parser.add_argument("--rate", type=int, choices=range(1000, 10**6), default=40_000, metavar="LINES_PER_SECOND")
    parser.add_argument("--nodes", type=int, choices=range(1, 10), default=3)
    options = parser.parse_args(arguments)

    modes, rng = ["spans", "forward", "follow"], random.Random(1)
    requests = options.rate * options.seconds // (TRACES_PER_REQUEST * LINES_PER_TRACE)
    pairs = [generate_pair(rng, compression) for _ in range(requests)]
    runs = [measure(testbed, options, pairs, compression, mode) for mode in modes * options.rounds]
    spans, forward, follow = (statistics.median(runs[index :: len(modes)]) for index in range(len(modes)))
    forwarded, followed = forward - spans, follow - spans
    print(f"{forwarded:.2f} µs per forwarded line, {followed:.2f} following its trace, ratio {followed / forwarded:.2f}")
