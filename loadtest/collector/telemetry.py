"""Generates the seeded input of a workload, and counts the items in its output."""

# mypy: disable-error-code="import-not-found, import-untyped"

import base64
import gzip
import json
import re
import time
from collections.abc import Mapping
from random import Random
from typing import Any

from google.protobuf.json_format import MessageToJson
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData
from workloads import Workload

PODS = 50
SECOND = 10**9
MESSAGES = {"logs": LogsData, "metrics": MetricsData, "traces": TracesData}
FIELD_SUFFIXES = {"logs": "logs", "metrics": "metrics", "traces": "spans"}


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


def add_log(scope: Any, _index: int, now: int, random: Random) -> None:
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


def generate_request(workload: Workload, number: int, start: int) -> bytes:
    seconds, pod = divmod(number, PODS)
    suffix = FIELD_SUFFIXES[workload.signal]
    request = MESSAGES[workload.signal]()
    resource = getattr(request, f"resource_{suffix}").add()
    identity = {"service.name": f"shop-{pod % 10}", "k8s.pod.name": f"shop-7d9f-{pod}", "k8s.namespace.name": "shop"}
    set_attributes(resource.resource, identity)

    random = Random(number)
    scope = getattr(resource, f"scope_{suffix}").add()
    add_item = {"logs": add_log, "metrics": add_delta, "traces": add_span}[workload.signal]
    for index in range(workload.items_per_request):
        add_item(scope, index, start + seconds * SECOND, random)

    if workload.source == "protobuf":
        return bytes(request.SerializeToString())

    # OTLP/JSON has hexadecimal IDs where protobuf's JSON has Base64.
    text: str = MessageToJson(request, indent=None, use_integers_for_enums=True)
    return re.sub(r'(?<=Id": ")[^"]+', lambda match: base64.b64decode(match[0]).hex(), text).encode()


def generate_input(workload: Workload) -> list[bytes]:
    """Returns the lines of a container's log file, or compressed request bodies."""
    if workload.source == "file":
        random = Random(1)
        return [f"2026-01-01T00:00:00.{n:09}Z stdout F {generate_line(random)}\n".encode() for n in range(workload.items)]

    start = time.time_ns()
    requests = workload.items // workload.items_per_request
    return [gzip.compress(generate_request(workload, number, start), 6) for number in range(requests)]


def count_items(signal: str, body: bytes) -> int:
    suffix = FIELD_SUFFIXES[signal]
    resources = getattr(MESSAGES[signal].FromString(gzip.decompress(body)), f"resource_{suffix}")
    scopes = [scope for resource in resources for scope in getattr(resource, f"scope_{suffix}")]
    if signal == "metrics":
        return sum(len(metric.sum.data_points) for scope in scopes for metric in scope.metrics)
    return sum(len(scope.spans if signal == "traces" else scope.log_records) for scope in scopes)
