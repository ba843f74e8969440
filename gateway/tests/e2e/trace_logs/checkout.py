"""Starts traces and logs within them with the official Python SDK, until its standard input closes.

It prints the trace ID and span ID of each order for payments.mjs. OTEL_* variables configure the SDK.
"""

import logging
import random
import select
import sys
import time

from opentelemetry.exporter.otlp.proto.http._log_exporter import OTLPLogExporter
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.id_generator import RandomIdGenerator

ORDERS_PER_SECOND = 40


class RepeatableTraceIds(RandomIdGenerator):
    """Gives every tenant the same trace IDs, so that a decision that crosses tenants changes the result."""

    def __init__(self) -> None:
        self.rng = random.Random(1)

    def generate_trace_id(self) -> int:
        return self.rng.getrandbits(128)


def main() -> None:
    logging.basicConfig()
    traces, logs = TracerProvider(id_generator=RepeatableTraceIds()), LoggerProvider()
    traces.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    logs.add_log_record_processor(BatchLogRecordProcessor(OTLPLogExporter()))
    tracer, logger = traces.get_tracer("checkout"), logs.get_logger("checkout")

    start, order = time.monotonic(), 0
    while not select.select([sys.stdin], [], [], max(0, start + order / ORDERS_PER_SECOND - time.monotonic()))[0]:
        order += 1
        request = {"url.full": f"https://shop.example/orders/{order}", "user_agent.original": "Mozilla/5.0 " * 20}
        with tracer.start_as_current_span("order") as span:
            logger.emit(severity_text="INFO", body=f"received order {order}", attributes=request)
            with tracer.start_as_current_span("query"):
                logger.emit(severity_text="DEBUG", body=f"loaded cart {order}", attributes={"db.query.text": "SELECT 1"})
            context = span.get_span_context()
            print(f"{context.trace_id:032x} {context.span_id:016x} {order}", flush=True)
        if order % 4 == 0:
            logger.emit(severity_text="INFO", body=f"refreshed price list {order}")

    traces.shutdown()
    logs.shutdown()


if __name__ == "__main__":
    main()
