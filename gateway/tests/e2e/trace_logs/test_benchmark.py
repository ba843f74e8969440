"""Measures the CPU time of a line that follows its trace, and of a line that is forwarded.

The sampler receives the same spans in every run, and the CPU time of a run without logs is subtracted. Each figure is
the median of alternating runs, and covers all nodes.
"""

import argparse
import contextlib
import gzip
import os
import random
import statistics
import struct
import tempfile
import time
from pathlib import Path

from log_budget.protocols import find_fields, post
from log_budget.servers import CortenNode, serve, start_cluster
from log_budget.styles import KINDS, render_line
from wire import field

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
    return config + "".join(EXPORTER.format(label=label, backend=backend, compression=compression) for label in ("kept", "other"))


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


def read_cpu_seconds(nodes: list[CortenNode]) -> float:
    # The clock that clock_getcpuclockid(3) returns on Linux.
    return sum(time.clock_gettime(~node.process.pid << 3 | 2) for node in nodes)


def measure(arguments: argparse.Namespace, pairs: list[RequestPair], compression: str, mode: str) -> float:
    """Returns the CPU time of a run in microseconds, divided by the lines in `pairs`."""
    bodies: list[tuple[str, bytes]] = []

    def collect(path: str, _tenant: str, body: bytes) -> int:
        if path.endswith("/v1/logs"):
            bodies.append((path, body))
        return 200

    def count_lines(prefix: str) -> int:
        plain = (gzip.decompress(body) if compression == "gzip" else body for path, body in bodies if path.startswith(prefix))
        return sum(len(list(find_fields(request, 1, 2, 2))) for request in plain)

    with contextlib.ExitStack() as cleanup:
        config = render_config(cleanup.enter_context(serve(collect)), compression, mode == "follow")
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        nodes = start_cluster(arguments.corten, directory, config, arguments.nodes, cleanup)
        headers = {"Content-Encoding": "gzip"} if compression == "gzip" else {}
        before, start = read_cpu_seconds(nodes), time.monotonic()
        for index, (spans, logs) in enumerate(pairs):
            time.sleep(max(0, start + index / len(pairs) * arguments.seconds - time.monotonic()))
            port = nodes[index % len(nodes)].ports["otlp"]
            assert post(port, "/v1/traces", spans, headers) == 200
            assert mode == "spans" or post(port, "/v1/logs", logs, headers) == 200

        # Every run lasts equally long, so that the subtraction also removes the CPU time of idle nodes.
        time.sleep(DRAIN_SECONDS)
        lines = len(pairs) * TRACES_PER_REQUEST * LINES_PER_TRACE
        seconds = read_cpu_seconds(nodes) - before
        assert count_lines("/") == lines * (mode != "spans"), "the lines were not delivered in time; lower --rate"
        assert mode != "follow" or 0.05 < count_lines("/kept") / lines < 0.15, "the lines did not follow their traces"
        return seconds / lines * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--seconds", type=int, choices=range(1, 61), default=10, metavar="1..60")
    parser.add_argument("--rate", type=int, choices=range(1000, 10**6), default=40_000, metavar="LINES_PER_SECOND")
    parser.add_argument("--nodes", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--compressions", nargs="+", choices=["gzip", "none"], default=["gzip", "none"], help="of input and output")
    arguments = parser.parse_args()

    print("| Compression | Forwarded, µs per line | Following its trace, µs | Ratio |\n|---|--:|--:|--:|")
    modes, rng = ["spans", "forward", "follow"], random.Random(1)
    for compression in arguments.compressions:
        requests = arguments.rate * arguments.seconds // (TRACES_PER_REQUEST * LINES_PER_TRACE)
        pairs = [generate_pair(rng, compression) for _ in range(requests)]
        runs = [measure(arguments, pairs, compression, mode) for mode in modes * arguments.rounds]
        spans, forward, follow = (statistics.median(runs[index :: len(modes)]) for index in range(len(modes)))
        print(f"| {compression} | {forward - spans:.2f} | {follow - spans:.2f} | {(follow - spans) / (forward - spans):.2f} |", flush=True)


if __name__ == "__main__":
    main()
