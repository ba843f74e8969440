"""A gateway with kafka_log, requests with numbered items of every family, and a backend that records their arrival."""

import collections
import functools
import json
import random
import re
import threading
import time

from e2e.harness import Node, Request, Response, Testbed
from e2e.harness.wire import field, label, sample, snappy, unsnap
from e2e.kafka.support import JSON, REMOTE_WRITE, Prometheus, post

# The receiver of each kind of data.
KINDS = {"logs": "otlp", "traces": "otlp", "metrics": "otlp", "lines": "loki", "series": "push", "profiles": "pyroscope"}
ORDERED = ("metrics", "lines")
KEYS = 8  # series, streams or traces in each request
ITEM = re.compile(rb"<(\w+) (\d+) (\d+)>")


@functools.cache
def first_timestamp() -> int:
    return int(time.time() * 1000)


def items_per_request(kind: str) -> int:
    return 1 if kind == "profiles" else KEYS


def tenant(kind: str) -> str:
    return f"team-{kind}"


def profile(number: int) -> bytes:
    """Every 50th profile exceeds the brokers' default message size."""
    return f"<profiles 0 {number}>".encode() + random.Random(number).randbytes(100 if number % 50 else 1_500_000)


def encode(kind: str, number: int) -> tuple[str, bytes, dict[str, str]]:
    """Returns the path, body and headers of a request."""
    if kind == "profiles":
        return "/ingest?name=app", profile(number), {}
    if kind == "series":
        labels = (label("__name__", "load") + label("key", str(key)) for key in range(KEYS))
        body = snappy(b"".join(field(1, series + sample(number, first_timestamp() + number)) for series in labels))
        return "/api/v1/metrics/write", body, REMOTE_WRITE
    now, groups = str((first_timestamp() + number) * 10**6), []
    for key in range(KEYS):
        item = f"<{kind} {key} {number}>"
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": f"app{key}"}}]}
        span = {"name": item, "traceId": f"{number * KEYS + key + 1:032x}", "spanId": "1" * 16}
        metric = {"name": "load", "description": item, "gauge": {"dataPoints": [{"timeUnixNano": now, "asInt": "1"}]}}
        by_kind = {
            "lines": {"stream": {"key": str(key)}, "values": [[now, item]]},
            "logs": {"resource": resource, "scopeLogs": [{"logRecords": [{"body": {"stringValue": item}}]}]},
            "traces": {"resource": resource, "scopeSpans": [{"spans": [span]}]},
            "metrics": {"resource": resource, "scopeMetrics": [{"metrics": [metric]}]},
        }
        groups.append(by_kind[kind])
    root = {"lines": "streams", "logs": "resourceLogs", "traces": "resourceSpans", "metrics": "resourceMetrics"}[kind]
    path = "/loki/api/v1/push" if kind == "lines" else f"/v1/{kind}"
    return path, json.dumps({root: groups}).encode(), JSON


def send(gateway: Node, kind: str, number: int) -> int:
    path, body, headers = encode(kind, number)
    return post(gateway.ports[KINDS[kind]], path, body, headers | {"X-Scope-OrgID": tenant(kind)})


def configuration(node: Node, brokers: list[str], backend: str, settings: str) -> str:
    text = f"""
kafka_log {{
    brokers = {json.dumps(brokers)}
    partitions = 6
    session_timeout = "10s"
    {settings}
}}
tenancy {{ }}
otelcol.auth.headers "tenant" {{
    header {{
        key = "X-Scope-OrgID"
        from_context = "X-Scope-OrgID"
    }}
}}
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "127.0.0.1:{node.ports["otlp"]}" }}
    output {{
        logs = [otelcol.exporter.otlphttp.out.input]
        metrics = [otelcol.exporter.otlphttp.out.input]
        traces = [otelcol.exporter.otlphttp.out.input]
    }}
}}
otelcol.exporter.otlphttp "out" {{
    client {{
        endpoint = "{backend}"
        auth = otelcol.auth.headers.tenant.handler
        compression = "none"
    }}
    retry_on_failure {{ max_interval = "5s" }}
}}
"""
    for port, receiver, exporter, path, backoff in (
        ("loki", "loki.source.api", "loki.write", "/loki/api/v1/push", 'max_backoff_period = "5s"'),
        ("push", "prometheus.receive_http", "prometheus.remote_write", "/api/v1/write", ""),
        ("pyroscope", "pyroscope.receive_http", "pyroscope.write", "", 'max_backoff_period = "5s"'),
    ):
        text += f"""
{receiver} "in" {{
    http {{
        listen_address = "127.0.0.1"
        listen_port = {node.ports[port]}
    }}
    forward_to = [{exporter}.out.receiver]
}}
{exporter} "out" {{
    endpoint {{
        name = "main"
        url = "{backend}{path}"
        {backoff}
    }}
}}
"""
    return text


def create_gateway(testbed: Testbed, name: str, brokers: list[str], backend: str, settings: str) -> Node:
    node = testbed.node("", name=name, ports=set(KINDS.values()), start=False)
    node.config.write_text(configuration(node, brokers, backend, settings))
    return node


class Backend:
    """Records items, and forwards remote write to a real Prometheus."""

    def __init__(self, testbed: Testbed) -> None:
        self.prometheus = Prometheus(testbed)
        self.is_down = False
        self.blocked_tenants: set[str] = set()
        self.lock = threading.Lock()
        self.arrivals: dict[str, collections.Counter[tuple[int, int]]] = {kind: collections.Counter() for kind in KINDS}
        self.errors: list[str] = []
        self.url = testbed.backend(self.handle, keep_requests=False).url

    def handle(self, request: Request) -> Response:
        if self.is_down or request.tenant in self.blocked_tenants:
            return Response(503)
        if request.path == "/api/v1/write":
            return self.prometheus.forward(request)
        self.record(unsnap(request.body) if "loki" in request.path else request.body, request.tenant)
        return Response(200)

    def record(self, body: bytes, sent_as: str) -> None:
        with self.lock:
            for found in ITEM.finditer(body):
                kind, key, number = found[1].decode(), int(found[2]), int(found[3])
                if sent_as != tenant(kind):
                    self.errors.append(f"{found[0]!r} has the tenant {sent_as}")
                if kind in ORDERED and number > 0 and (key, number - 1) not in self.arrivals[kind]:
                    self.errors.append(f"{found[0]!r} overtook its predecessor")
                if kind == "profiles" and body != profile(number):
                    self.errors.append(f"{found[0]!r} is corrupt")
                self.arrivals[kind][key, number] += 1

    def stored(self, kind: str) -> int:
        """The number of distinct items."""
        return self.prometheus.count_samples("load[1h]") if kind == "series" else len(self.arrivals[kind])

    def duplicates(self) -> int:
        with self.lock:
            return sum(arrivals.total() - len(arrivals) for arrivals in self.arrivals.values())
