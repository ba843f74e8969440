"""Generates the seeded OTLP or log file of a workload, and counts the items in OTLP output."""

# mypy: disable-error-code="import-not-found, import-untyped"

import base64
import gzip
import itertools
import json
import re
import time
from collections.abc import Iterator, Mapping
from random import Random
from typing import Any

from google.protobuf.json_format import MessageToJson
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData
from workloads import SENDERS, Workload

PODS = 50
SECOND = 10**9
MESSAGES = {"logs": LogsData, "metrics": MetricsData, "traces": TracesData}
FIELD_SUFFIXES = {"logs": "logs", "metrics": "metrics", "traces": "spans"}
BUCKET_BOUNDS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10]


def set_attributes(message: Any, attributes: Mapping[str, str | int]) -> None:
    for key, value in attributes.items():
        message.attributes.add(key=key, value={"int_value" if isinstance(value, int) else "string_value": value})


def generate_attributes(random: Random) -> dict[str, str | int]:
    return {
        "http.request.method": random.choice(["GET", "GET", "POST"]),
        "url.path": f"/api/{random.choice(['cart', 'users', 'orders', 'search', 'items'])}/{random.randrange(10**6)}",
        "http.response.status_code": random.choice([200] * 8 + [404, 500]),
        "client.address": f"192.0.2.{random.randrange(255)}",
        "user.email": f"user{random.randrange(10**4)}@example.com",
    }


def generate_line(random: Random) -> str:
    message = f"finished in {random.randrange(900)} ms token={random.randbytes(8).hex()}"
    return json.dumps({"level": "info", "msg": message, **generate_attributes(random)})


def add_log(scope: Any, index: int, now: int, random: Random) -> None:
    timestamp = now + random.randrange(SECOND)
    scope.log_records.add(time_unix_nano=timestamp, severity_number=9, body={"string_value": generate_line(random)})


def add_span(scope: Any, index: int, now: int, random: Random) -> None:
    trace_id = scope.spans[-1].trace_id if index % 5 else random.randbytes(16)
    span = scope.spans.add(trace_id=trace_id, span_id=random.randbytes(8), name=f"GET /r{index % 9}", kind=2)
    span.start_time_unix_nano = now + random.randrange(SECOND)
    span.end_time_unix_nano = span.start_time_unix_nano + random.randrange(SECOND // 10)
    set_attributes(span, generate_attributes(random))


def add_delta(scope: Any, index: int, now: int, random: Random) -> None:
    if index % 20 == 0:
        scope.metrics.add(name=f"shop.requests.{index}", sum={"aggregation_temporality": 1, "is_monotonic": True})

    points = scope.metrics[-1].sum.data_points
    point = points.add(start_time_unix_nano=now - SECOND, time_unix_nano=now, as_int=random.randrange(99))
    set_attributes(point, {"http.route": f"/r{index % 10}", "status": str(200 + index % 20 // 10), "method": "GET"})


def add_sdk_log(scope: Any, index: int, now: int, random: Random) -> None:
    add_log(scope, index, now, random)
    record = scope.log_records[-1]
    record.severity_text = "INFO"
    record.trace_id = random.randbytes(16)
    record.span_id = random.randbytes(8)
    set_attributes(record, {"thread.name": f"exec-{index % 8}", "code.namespace": "com.example.shop.OrderService"})


def add_sdk_span(scope: Any, index: int, now: int, random: Random) -> None:
    add_span(scope, index, now, random)
    span = scope.spans[-1]
    # The spans of a trace start together, so that few traces are slow.
    span.end_time_unix_nano -= span.start_time_unix_nano - now
    span.start_time_unix_nano = now
    span.parent_span_id = scope.spans[-2].span_id if index % 5 else b""
    span.status.code = "STATUS_CODE_ERROR" if random.randrange(100) == 0 else "STATUS_CODE_UNSET"
    set_attributes(span, {"http.route": f"/r{index % 9}", "url.scheme": "http", "server.port": 8080, "thread.name": f"exec-{index % 8}"})


def add_histogram(scope: Any, index: int, now: int, random: Random) -> None:
    operation, route = divmod(index, 10)
    if route == 0:
        scope.metrics.add(name=f"shop.operation{operation}.duration", unit="s", histogram={"aggregation_temporality": 2})

    point = scope.metrics[-1].histogram.data_points.add(time_unix_nano=now, explicit_bounds=BUCKET_BOUNDS)
    point.start_time_unix_nano = now - now % (3600 * SECOND)
    first = random.randrange(7)
    point.bucket_counts.extend((first + bucket) % 7 * (now // SECOND % 10 + 1) for bucket in range(len(BUCKET_BOUNDS) + 1))
    point.count = sum(point.bucket_counts)
    point.sum = point.count / 27
    set_attributes(point, {"http.route": f"/r{route}", "http.request.method": "GET", "http.response.status_code": 200})


def generate_pod_name(pod: int) -> str:
    return f"shop-{pod % 20}-{Random(pod).getrandbits(40):010x}"


def generate_sdk_resource(pod: int) -> dict[str, str | int]:
    """Returns the attributes of a Java service on Kubernetes."""
    random = Random(f"resource {pod}")
    name = generate_pod_name(pod)
    service = name.rpartition("-")[0]
    groups: dict[str, dict[str, str | int]] = {
        "container": {"id": random.randbytes(32).hex()},
        "deployment": {"environment.name": "production"},
        "host": {"arch": "amd64", "name": name},
        "k8s": {"deployment.name": service, "namespace.name": "shop", "node.name": f"node-{pod % 12}", "pod.name": name},
        "os": {"description": "Linux 6.1.0", "type": "linux"},
        "process": {"executable.path": "/opt/java/openjdk/bin/java", "pid": 1},
        "process.runtime": {"name": "OpenJDK Runtime Environment", "version": "21.0.4+7-LTS"},
        "service": {"instance.id": random.randbytes(16).hex(), "name": service, "namespace": "shop", "version": "2.14.1"},
        "telemetry.sdk": {"language": "java", "name": "opentelemetry", "version": "1.50.0"},
    }
    return {f"{group}.{key}": value for group, attributes in groups.items() for key, value in attributes.items()}


def generate_request(workload: Workload, pod: int, now: int, random: Random) -> Any:
    suffix = FIELD_SUFFIXES[workload.signal]
    request = MESSAGES[workload.signal]()
    resource = getattr(request, f"resource_{suffix}").add()
    scope = getattr(resource, f"scope_{suffix}").add()

    if workload.source == "sdk":
        identity = generate_sdk_resource(pod)
        scope.scope.name = "io.opentelemetry.tomcat-10.0"
        scope.scope.version = "2.16.0"
        add_item = {"logs": add_sdk_log, "metrics": add_histogram, "traces": add_sdk_span}[workload.signal]
    else:
        identity = {"service.name": f"shop-{pod % 10}", "k8s.pod.name": f"shop-7d9f-{pod}", "k8s.namespace.name": "shop"}
        add_item = {"logs": add_log, "metrics": add_delta, "traces": add_span}[workload.signal]

    set_attributes(resource.resource, identity)
    for index in range(workload.items_per_request):
        add_item(scope, index, now, random)
    return request


def encode_request(workload: Workload, request: Any) -> bytes:
    """Returns a gRPC message, which the client compresses, or a compressed HTTP body."""
    if workload.source == "sdk":
        return bytes(request.SerializeToString())
    if workload.source == "protobuf":
        return gzip.compress(request.SerializeToString(), 6)

    # OTLP/JSON has hexadecimal IDs where protobuf's JSON has Base64.
    text: str = MessageToJson(request, indent=None, use_integers_for_enums=True)
    return gzip.compress(re.sub(r'(?<=Id": ")[^"]+', lambda match: base64.b64decode(match[0]).hex(), text).encode(), 6)


def advance_points(request: Any, nanoseconds: int) -> None:
    for metric in request.resource_metrics[0].scope_metrics[0].metrics:
        for point in metric.histogram.data_points:
            point.time_unix_nano += nanoseconds
        for point in metric.sum.data_points:
            point.start_time_unix_nano += nanoseconds
            point.time_unix_nano += nanoseconds


def renew_trace_ids(request: Any, random: Random) -> None:
    trace_id = b""
    for span in request.resource_spans[0].scope_spans[0].spans:
        if not span.parent_span_id:
            trace_id = random.randbytes(16)
        span.trace_id = trace_id


def generate_cycles(workload: Workload) -> Iterator[list[bytes]]:
    """Yields the requests, or the part of a container's log file, of each cycle."""
    random = Random(1)
    if workload.source == "file":
        lines = (f"2026-01-01T00:00:00.{n:09}Z stdout F {generate_line(random)}\n" for n in range(workload.items_per_cycle))
        yield from itertools.repeat(["".join(lines).encode()])

    pods = SENDERS if workload.source == "sdk" else PODS
    duration = workload.items_per_cycle // workload.items_per_request // pods * SECOND
    start = time.time_ns() - 1800 * SECOND
    requests = [generate_request(workload, pod, now, random) for now in range(start, start + duration, SECOND) for pod in range(pods)]

    # A stateless pipeline does the same work for a repeated request.
    if workload.signal != "metrics" and not workload.is_sampled:
        yield from itertools.repeat([encode_request(workload, request) for request in requests])

    while True:
        yield [encode_request(workload, request) for request in requests]
        for request in requests:
            if workload.is_sampled:
                renew_trace_ids(request, random)
            else:
                advance_points(request, duration)


def generate_incompressible_log(size: int) -> bytes:
    record = {"body": {"bytes_value": Random(1).randbytes(size)}}
    return gzip.compress(LogsData(resource_logs=[{"scope_logs": [{"log_records": [record]}]}]).SerializeToString())


def count_items(signal: str, body: bytes) -> int:
    suffix = FIELD_SUFFIXES[signal]
    resources = getattr(MESSAGES[signal].FromString(gzip.decompress(body)), f"resource_{suffix}")
    scopes = [scope for resource in resources for scope in getattr(resource, f"scope_{suffix}")]
    if signal == "metrics":
        return sum(len(metric.sum.data_points) + len(metric.histogram.data_points) for scope in scopes for metric in scope.metrics)
    return sum(len(scope.spans if signal == "traces" else scope.log_records) for scope in scopes)
