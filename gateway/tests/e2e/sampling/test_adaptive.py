"""Adaptive tail sampling keeps budgets and weighted counts through a burst, scaling, a reload, a restart and a crash.

The Python SDK sends the traces to a cluster. Weights are recomputed from the tracestate that the backend receives.
"""

import gzip
import math
import random
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import pytest
import requests
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider, _sampling_experimental
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import StatusCode, set_span_in_context

from e2e.harness import wait_until

pytestmark = [pytest.mark.suite("sampling", part="cluster"), pytest.mark.namespaces("net")]

CONFIG = Path(__file__).with_name("adaptive.alloy")
SECONDS = 240
BURST = range(60, 80)
BUDGETS = {"shop": 60, "head-sampled": 100}
SPANS_PER_TRACE = 2
RARE = "<b>refund</b>"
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


def decode_traces(backend) -> list[StoredTrace]:
    traces = {}
    for request in backend.requests:
        message = trace_service_pb2.ExportTraceServiceRequest.FromString(gzip.decompress(request.body))
        for resource in message.resource_spans:
            tenant = resource.resource.attributes[0].value.string_value
            for span in (span for scope in resource.scope_spans for span in scope.spans):
                explicit = re.search(r"\brv:([0-9a-f]+)", span.trace_state)
                randomness = int(explicit[1] if explicit else span.trace_id[9:].hex(), 16)
                operation = span.name.removesuffix(" query")
                new_trace = StoredTrace(tenant, operation, span.start_time_unix_nano / 1e9, randomness)
                trace = traces.setdefault(span.trace_id, new_trace)
                (digits,) = re.findall(r"\bth:([0-9a-f]+)", span.trace_state)
                trace.thresholds[span.span_id] = int(digits.ljust(14, "0"), 16)
    return list(traces.values())


def create_provider(tenant: str, port: int) -> TracerProvider:
    half = _sampling_experimental.composite_sampler(_sampling_experimental.composable_traceid_ratio_based(0.5))
    provider = TracerProvider(half if tenant == "head-sampled" else None, Resource({"service.name": tenant}))
    url, session = f"http://127.0.0.1:{port}/v1/traces", requests.Session()
    session.trust_env = False
    exporter = OTLPSpanExporter(url, headers={"X-Scope-OrgID": tenant}, timeout=60, session=session)
    provider.add_span_processor(BatchSpanProcessor(exporter, max_queue_size=100_000))
    return provider


def send_trace(provider: TracerProvider, operation: str) -> None:
    tracer = provider.get_tracer("adaptive")
    root = tracer.start_span(operation)
    tracer.start_span(f"{operation} query", set_span_in_context(root)).end()
    if operation == "error":
        root.set_status(StatusCode.ERROR)
    root.end()


def send_traffic(cluster, start: float) -> Counter[tuple[str, str]]:
    """Returns the number of traces by tenant and operation, before head sampling."""
    events = {
        40: lambda: [node.reload(CONFIG.read_text().replace("= 1000", "= 2000")) for node in cluster.running()],
        100: lambda: [cluster[index].start() for index in (3, 4)],
        140: lambda: [cluster[index].stop(90) for index in (4, 3, 2)],
        180: lambda: [cluster[1].stop(90), cluster[1].start()],
        215: lambda: [cluster[1].kill(), cluster[1].start()],
    }
    providers = {tenant: create_provider(tenant, cluster[0].ports["otlp"]) for tenant in TRAFFIC}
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


@pytest.fixture(scope="module")
def scenario(module_testbed):
    random.seed(1)
    backend = module_testbed.backend()
    options = {"ports": ["otlp"], "environment": {"BACKEND_URL": backend.url}, "start_seconds": 60}
    cluster = module_testbed.cluster(CONFIG.read_text(), 5, start=False, **options)
    for node in cluster:
        node.flags["cluster.join-addresses"] = cluster[0].address
    for node in cluster.nodes[:3]:
        node.start()
    start = time.time()
    sent = send_traffic(cluster, start)

    def undecided():
        samples = [sample for node in cluster.nodes[:2] for sample in node.samples()]
        return {sample.value for sample in samples if sample.name.endswith("sampling_traces_on_memory")}

    wait_until(lambda: undecided() == {0}, "every trace is decided", 90, interval=1, details=undecided)
    page = cluster[0].request("/component/otelcol.processor.tail_sampling.default").text
    cluster[1].stop(90)
    cluster[0].stop(90)
    return SimpleNamespace(start=start, sent=sent, page=page, traces=decode_traces(backend))


@pytest.mark.parametrize("tenant", BUDGETS)
def test_each_minute_meets_the_budget(scenario, tenant):
    traces = [trace for trace in scenario.traces if trace.tenant == tenant and trace.operation != "error"]
    minutes = Counter((trace.start - scenario.start) // 60 for trace in traces)
    ratios = [minutes[minute] * SPANS_PER_TRACE / (60 * BUDGETS[tenant]) for minute in range(SECONDS // 60)]
    print(*(f"{ratio:.0%}" for ratio in ratios), end=" ")
    assert all(abs(ratio - 1) <= 0.1 for ratio in ratios)


@pytest.mark.parametrize(("tenant", "operation"), [(tenant, name) for tenant in TRAFFIC for name in TRAFFIC[tenant]])
def test_weighted_count_matches_the_sent_traces(scenario, tenant, operation):
    count = scenario.sent[tenant, operation]
    weights = [trace.weight() for trace in scenario.traces if (trace.tenant, trace.operation) == (tenant, operation)]
    error = math.sqrt(sum(weight * (weight - 1) for weight in weights))
    print(f"kept {len(weights)} of {count}, weighted {sum(weights):.0f} ± {error:.0f}", end=" ")
    if tenant == "quiet" or operation == RARE:
        assert len(weights) >= 0.99 * count
    else:
        assert abs(sum(weights) - count) <= 3 * error


def test_traces_are_complete_with_one_valid_threshold(scenario):
    # A crash can split a trace between two nodes, which then choose slightly different thresholds.
    consistent = sum(
        list(trace.thresholds.values()) == [max(trace.thresholds.values())] * SPANS_PER_TRACE
        and max(trace.thresholds.values()) <= trace.randomness
        for trace in scenario.traces
    )
    assert consistent >= 0.999 * len(scenario.traces)


def test_web_ui_lists_keys_as_text(scenario):
    assert "shop, &lt;b&gt;refund" in scenario.page
    assert RARE not in scenario.page
