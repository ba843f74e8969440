"""Sits between nginx and the backends. It delays and fails requests, and records their items.

The backends cannot report when an item arrived or in which request, and Prometheus ignores a repeated sample.
"""

import math
import random
import struct
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import cramjam
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from e2e.harness import Request, Response
from e2e.harness.wire import fields, label, read_varint
from e2e.ordinary_day.items import (
    PUSHED_METRIC,
    Item,
    Kind,
    decode_profiles,
    gunzip,
    scrape_item,
)
from e2e.ordinary_day.relay import forward

LATENCY_SECONDS = 0.1
FAILURE_RATE = 0.01
UP_LABEL = label("__name__", "up")
SAMPLE_VALUE_TAG = 0x09


def decode_scrapes(body: bytes) -> Iterator[Item]:
    for series in fields(bytes(cramjam.snappy.decompress_raw(body)), 1):
        if UP_LABEL not in series:
            continue
        [instance] = (fields(pair, 2)[0] for pair in fields(series, 1) if fields(pair, 1) == [b"instance"])
        for sample in fields(series, 2):
            has_value = sample[0] == SAMPLE_VALUE_TAG
            is_staleness_marker = has_value and math.isnan(struct.unpack_from("<d", sample, 1)[0])
            milliseconds, _ = read_varint(sample, 10 if has_value else 1)
            if not is_staleness_marker:
                yield scrape_item(instance.decode(), milliseconds / 1000)


def decode_file_lines(body: bytes) -> Iterator[Item]:
    for stream in fields(bytes(cramjam.snappy.decompress_raw(body)), 1):
        for entry in fields(stream, 2):
            yield Item(Kind.FILE_LINE, b"".join(fields(entry, 2)).decode())


def decode_sdk_lines(body: bytes) -> Iterator[Item]:
    for resource in LogsData.FromString(gunzip(body)).resource_logs:
        for scope in resource.scope_logs:
            yield from (Item(Kind.SDK_LINE, record.body.string_value) for record in scope.log_records)


def decode_spans(body: bytes) -> Iterator[Item]:
    for resource in TracesData.FromString(gunzip(body)).resource_spans:
        for scope in resource.scope_spans:
            yield from (Item(Kind.SPAN, span.name) for span in scope.spans)


def decode_pushed_samples(body: bytes) -> Iterator[Item]:
    for resource in MetricsData.FromString(gunzip(body)).resource_metrics:
        metrics = (metric for scope in resource.scope_metrics for metric in scope.metrics)
        for point in (
            point for metric in metrics if metric.name == PUSHED_METRIC for point in metric.gauge.data_points
        ):
            yield Item(Kind.PUSHED_SAMPLE, f"{point.attributes[0].value.string_value} {point.as_int}")


@dataclass(frozen=True)
class Route:
    """`variable` is set to `base`, to which the exporter appends `suffix`. Without a port, nothing is forwarded."""

    variable: str
    base: str
    suffix: str
    port: int | None
    decode: Callable


@dataclass(frozen=True)
class RecordedRequest:
    id: str
    arrived: float
    tenant: str
    status: int
    response: str
    items: list[Item]

    @property
    def was_stored(self) -> bool:
        return self.status < 300


class Recorder:
    """A handler for MockBackend."""

    def __init__(self, seed: int, metrics_port: int, logs_port: int, traces_port: int) -> None:
        routes = [
            Route("REMOTE_WRITE_URL", "/api/v1/write", "", metrics_port, decode_scrapes),
            Route("OTLP_METRICS_URL", "/api/v1/otlp", "/v1/metrics", metrics_port, decode_pushed_samples),
            Route("LOKI_PUSH_URL", "/insert/loki/api/v1/push", "", logs_port, decode_file_lines),
            Route("OTLP_LOGS_URL", "/insert/opentelemetry", "/v1/logs", logs_port, decode_sdk_lines),
            Route("OTLP_TRACES_URL", "", "/v1/traces", traces_port, decode_spans),
            Route("PYROSCOPE_URL", "", "/push.v1.PusherService/Push", None, decode_profiles),
        ]
        self.routes = {route.base + route.suffix: route for route in routes}
        self.generators = {path: random.Random(f"{seed} {path}") for path in self.routes}
        self.requests: list[RecordedRequest] = []

    def stored_items(self) -> set[Item]:
        return {item for request in self.requests if request.was_stored for item in request.items}

    def __call__(self, request: Request) -> Response:
        route, arrived = self.routes[request.target], time.time()
        items = list(route.decode(request.body))
        time.sleep(LATENCY_SECONDS)
        if self.generators[request.target].random() < FAILURE_RATE:
            response = Response(503, b"injected failure", {"Content-Type": "text/plain"})
        elif route.port:
            response = forward(request, route.port)
        else:
            response = Response(200, b"", {"Content-Type": "application/proto"})

        request_id, message = request.headers["X-Request-ID"], response.body.decode(errors="replace").strip()
        self.requests.append(RecordedRequest(request_id, arrived, request.tenant, response.status, message, items))
        return response
