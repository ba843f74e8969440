"""Checks adaptive tail sampling in a cluster through a burst, scaling, a reload, a restart and a crash.

The OpenTelemetry SDK sends the traces. Weights are recomputed from the tracestate that the backend receives.

Usage: adaptive.py PATH_OF_CORTEN
"""

import contextlib
import gzip
import math
import os
import random
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider, _sampling_experimental
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import StatusCode, set_span_in_context

SECONDS = 240
BURST = range(60, 80)
BUDGETS = {"shop": 60, "head-sampled": 100}
SPANS_PER_TRACE = 2
RARE = "<b>refund</b>"
BACKEND_PORT = 4400
RANDOMNESS_RANGE = 1 << 56

# Traces per second. During the burst, "shop" sends ten times as many, which is 50 times its budget.
TRAFFIC = {
    "shop": {"browse": 110, "search": 30, "checkout": 10, RARE: 0.3, "error": 1},
    "head-sampled": {"browse": 200, "search": 80},
    "quiet": {"browse": 10, RARE: 1},
}


@dataclass
class StoredTrace:
    tenant: str
    operation: str
    start: float
    randomness: int
    # The threshold of each span ID. A crash can duplicate spans.
    thresholds: dict[bytes, int] = field(default_factory=dict)

    def weight(self) -> float:
        return RANDOMNESS_RANGE / (RANDOMNESS_RANGE - max(self.thresholds.values()))


STORED: dict[int, StoredTrace] = {}


class Backend(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
        for resource in trace_service_pb2.ExportTraceServiceRequest.FromString(body).resource_spans:
            tenant = resource.resource.attributes[0].value.string_value
            for span in (span for scope in resource.scope_spans for span in scope.spans):
                explicit = re.search(r"\brv:([0-9a-f]+)", span.trace_state)
                randomness = int(explicit[1] if explicit else span.trace_id[9:].hex(), 16)
                operation = span.name.removesuffix(" query")
                new_trace = StoredTrace(tenant, operation, span.start_time_unix_nano / 1e9, randomness)
                trace = STORED.setdefault(int.from_bytes(span.trace_id, "big"), new_trace)
                (digits,) = re.findall(r"\bth:([0-9a-f]+)", span.trace_state)
                trace.thresholds[span.span_id] = int(digits.ljust(14, "0"), 16)

        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def admin_address(node: int) -> str:
    return f"127.0.0.1:{12345 + 10 * node}"


def call_admin(node: int, path: str, body: bytes | None = None) -> str:
    with urllib.request.urlopen(f"http://{admin_address(node)}{path}", body, timeout=30) as response:
        return response.read().decode()


class Cluster:
    def __init__(self, corten: str, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self.corten = corten
        self.directory = directory
        self.cleanup = cleanup
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.config = directory / "config.alloy"
        self.config.write_text(Path(__file__).with_suffix(".alloy").read_text())
        (directory / "key").write_bytes(subprocess.check_output([corten, "cluster", "key"]))

    def start(self, *nodes: int) -> None:
        for node in nodes:
            command = [
                self.corten, "run", str(self.config), f"--storage.path={node}",
                f"--server.http.listen-addr={admin_address(node)}",
                "--cluster.enabled", "--cluster.key-file=key", f"--cluster.node-name=node-{node}",
                f"--cluster.advertise-address={admin_address(node)}", f"--cluster.join-addresses={admin_address(1)}",
            ]
            environment = {**os.environ, "OTLP_ENDPOINT": f"127.0.0.1:{4320 + node}"}
            process = self.cleanup.enter_context(subprocess.Popen(command, cwd=self.directory, env=environment))
            self.cleanup.callback(process.kill)
            self.nodes[node] = process
            self.wait_until_ready(node)

    def wait_until_ready(self, node: int) -> None:
        for _ in range(600):
            with contextlib.suppress(OSError):
                call_admin(node, "/-/ready")
                return
            time.sleep(0.1)
        raise TimeoutError(f"node {node} did not start")

    def stop(self, *nodes: int) -> None:
        for node in nodes:
            self.nodes[node].terminate()
            self.nodes.pop(node).wait(90)

    def restart(self, node: int) -> None:
        self.stop(node)
        self.start(node)

    def crash(self, node: int) -> None:
        self.nodes[node].kill()
        self.restart(node)

    def reload(self) -> None:
        self.config.write_text(self.config.read_text().replace("= 1000", "= 2000"))
        for node in self.nodes:
            call_admin(node, "/-/reload", b"")

    def wait_for_decisions(self) -> None:
        for _ in range(90):
            metrics = "".join(call_admin(node, "/metrics") for node in self.nodes)
            if set(re.findall(r"sampling_traces_on_memory\{.*\} (\d+)", metrics)) == {"0"}:
                return
            time.sleep(1)
        raise TimeoutError("traces are still undecided")


def create_provider(tenant: str) -> TracerProvider:
    half = _sampling_experimental.composite_sampler(_sampling_experimental.composable_traceid_ratio_based(0.5))
    provider = TracerProvider(half if tenant == "head-sampled" else None, Resource({"service.name": tenant}))
    exporter = OTLPSpanExporter("http://127.0.0.1:4321/v1/traces", headers={"X-Scope-OrgID": tenant}, timeout=60)
    provider.add_span_processor(BatchSpanProcessor(exporter, max_queue_size=100_000))
    return provider


def send_trace(provider: TracerProvider, operation: str) -> None:
    tracer = provider.get_tracer("adaptive")
    root = tracer.start_span(operation)
    tracer.start_span(f"{operation} query", set_span_in_context(root)).end()
    if operation == "error":
        root.set_status(StatusCode.ERROR)
    root.end()


def run_scenario(cluster: Cluster, start: float) -> Counter[tuple[str, str]]:
    """Returns the number of traces by tenant and operation, before head sampling."""
    events = {
        40: cluster.reload,
        100: lambda: cluster.start(4, 5),
        140: lambda: cluster.stop(5, 4, 3),
        180: lambda: cluster.restart(2),
        215: lambda: cluster.crash(2),
    }
    providers = {tenant: create_provider(tenant) for tenant in TRAFFIC}
    sent: Counter[tuple[str, str]] = Counter()

    with ThreadPoolExecutor(1) as operator:
        changes = []
        for second in range(SECONDS):
            time.sleep(max(0, start + second - time.time()))
            if second in events:
                changes.append(operator.submit(events[second]))

            for tenant, rates in TRAFFIC.items():
                factor = 10 if tenant == "shop" and second in BURST else 1
                count = round(factor * sum(rates.values()))
                for operation in random.choices(list(rates), list(rates.values()), k=count):
                    send_trace(providers[tenant], operation)
                    sent[tenant, operation] += 1

        for change in changes:
            change.result()

    for provider in providers.values():
        provider.shutdown()
    return sent


def check_results(sent: Counter[tuple[str, str]], start: float) -> Iterator[tuple[bool, str]]:
    for tenant, budget in BUDGETS.items():
        traces = [trace for trace in STORED.values() if trace.tenant == tenant and trace.operation != "error"]
        minutes = Counter((trace.start - start) // 60 for trace in traces)
        ratios = [minutes[minute] * SPANS_PER_TRACE / (60 * budget) for minute in range(SECONDS // 60)]
        percentages = ", ".join(f"{ratio:.0%}" for ratio in ratios)
        yield all(abs(ratio - 1) <= 0.1 for ratio in ratios), f"{tenant}: {percentages} of the budget in each minute"

    for (tenant, operation), count in sorted(sent.items()):
        weights = [trace.weight() for trace in STORED.values() if (trace.tenant, trace.operation) == (tenant, operation)]
        error = math.sqrt(sum(weight * (weight - 1) for weight in weights))
        summary = f"{tenant} {operation}: kept {len(weights)} of {count}, weighted {sum(weights):.0f} ± {error:.0f}"
        if tenant == "quiet" or operation == RARE:
            yield len(weights) >= 0.99 * count, summary
        else:
            yield abs(sum(weights) - count) <= 3 * error, summary

    # A crash can split a trace between two nodes, which then choose slightly different thresholds.
    consistent = sum(
        list(trace.thresholds.values()) == [max(trace.thresholds.values())] * SPANS_PER_TRACE
        and max(trace.thresholds.values()) <= trace.randomness
        for trace in STORED.values()
    )
    yield consistent >= 0.999 * len(STORED), f"{consistent} of {len(STORED)} traces are complete, with one valid threshold"


def main() -> None:
    if sys.argv[-1] != "--in-namespace":
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, "-B", *sys.argv, "--in-namespace"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.environ["no_proxy"] = "127.0.0.1"
    random.seed(1)

    backend = ThreadingHTTPServer(("127.0.0.1", BACKEND_PORT), Backend)
    threading.Thread(target=backend.serve_forever, daemon=True).start()

    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        cluster = Cluster(os.path.abspath(sys.argv[1]), Path(directory), cleanup)
        cluster.start(1, 2, 3)
        start = time.time()
        sent = run_scenario(cluster, start)

        cluster.wait_for_decisions()
        page = call_admin(1, "/component/otelcol.processor.tail_sampling.default")
        cluster.stop(2, 1)

    results = list(check_results(sent, start))
    results.append(("shop, &lt;b&gt;refund" in page and RARE not in page, "the web UI lists keys as text"))
    for is_met, summary in results:
        print(f"{'met' if is_met else 'MISSED':7}{summary}")
    sys.exit(not all(is_met for is_met, _ in results))


if __name__ == "__main__":
    main()
