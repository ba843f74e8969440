"""Sends all four signals to the local agent with the official SDKs, until its standard input closes.

It prints each item that it creates as a line of JSON.
Usage: python -m e2e.ordinary_day.application NAME TENANT grpc|http
"""

import importlib
import itertools
import json
import logging
import os
import select
import sys
import time
from collections.abc import Iterator

import pyroscope
from opentelemetry.metrics import Observation
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

from e2e.harness import MockBackend, Request, Response
from e2e.ordinary_day.items import (
    PUSHED_METRIC,
    SDK_BATCH_SECONDS,
    Kind,
    decode_profiles,
)
from e2e.ordinary_day.relay import forward

REQUEST_SECONDS = 0.5
EXPORT_SECONDS = 5
AGENT_PROFILE_PORT = 4040


def record(kind: Kind, key: str) -> str:
    # One write for each line keeps the lines of different threads apart.
    os.write(sys.stdout.fileno(), json.dumps([kind, key, time.time()]).encode() + b"\n")
    return key


def relay_profiles(request: Request) -> Response:
    """Records the profiles on their way to the agent, because Pyroscope's SDK does not expose them."""
    for profile in decode_profiles(request.body):
        record(*profile)
    return forward(request, AGENT_PROFILE_PORT)


def main(name: str, tenant: str, protocol: str) -> None:
    logging.basicConfig(format="%(asctime)s %(name)s %(message)s")
    os.environ.update(
        OTEL_SERVICE_NAME=tenant,
        OTEL_RESOURCE_ATTRIBUTES=f"service.instance.id={name}",
        OTEL_EXPORTER_OTLP_ENDPOINT=f"http://127.0.0.1:{4317 if protocol == 'grpc' else 4318}",
        OTEL_EXPORTER_OTLP_HEADERS=f"x-scope-orgid={tenant}",
        OTEL_BSP_SCHEDULE_DELAY=str(SDK_BATCH_SECONDS * 1000),
        OTEL_BLRP_SCHEDULE_DELAY=str(SDK_BATCH_SECONDS * 1000),
        OTEL_METRIC_EXPORT_INTERVAL=str(EXPORT_SECONDS * 1000),
    )
    trace_exporter, log_exporter, metric_exporter = (
        importlib.import_module(f"opentelemetry.exporter.otlp.proto.{protocol}.{signal}_exporter")
        for signal in ("trace", "_log", "metric")
    )
    traces, logs = TracerProvider(), LoggerProvider()
    traces.add_span_processor(BatchSpanProcessor(trace_exporter.OTLPSpanExporter()))
    logs.add_log_record_processor(BatchLogRecordProcessor(log_exporter.OTLPLogExporter()))
    metrics = MeterProvider([PeriodicExportingMetricReader(metric_exporter.OTLPMetricExporter())])
    collections = itertools.count()

    def observe(_options: object) -> Iterator[Observation]:
        value = next(collections)
        record(Kind.PUSHED_SAMPLE, f"{name} {value}")
        yield Observation(value, {"source": name})

    metrics.get_meter("day").create_observable_gauge(PUSHED_METRIC, [observe])

    pyroscope.configure(
        application_name=name,
        server_address=MockBackend(relay_profiles, keep_requests=False).start().url,
        tenant_id=tenant,
        upload_interval=EXPORT_SECONDS,
        # The application is nearly idle, so only wall-clock profiles have samples.
        oncpu=False,
        gil_only=False,
        sample_rate=2,
    )

    tracer, logger = traces.get_tracer("day"), logs.get_logger("day")
    requests = itertools.count()
    while not select.select([sys.stdin], [], [], REQUEST_SECONDS)[0]:
        key = f"{name} {next(requests)}"
        with (
            tracer.start_as_current_span(record(Kind.SPAN, f"{key} request")),
            tracer.start_as_current_span(record(Kind.SPAN, f"{key} query")),
        ):
            logger.emit(body=record(Kind.SDK_LINE, key))

    for sdk in (pyroscope, traces, logs, metrics):
        sdk.shutdown()


if __name__ == "__main__":
    main(*sys.argv[1:])
