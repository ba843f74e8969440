"""Applications that use the official Python client libraries."""

import random
import threading
import time

import prometheus_client
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource

from e2e.harness import Request, Response

PODS = 100

# Enough groups for every node of a cluster to own some.
ROUTES = [f"/{number}" for number in range(12)]


class Pod:
    def __init__(self) -> None:
        self.registry = prometheus_client.CollectorRegistry()
        self.requests = prometheus_client.Counter("app_requests", "Requests", ["route"], registry=self.registry)
        self.latency = prometheus_client.Histogram("app_latency", "Latency", buckets=[1, 8], registry=self.registry)
        self.depth = prometheus_client.Gauge("app_depth", "Queue depth", registry=self.registry)

    def work(self, generator: random.Random) -> None:
        for route in ROUTES:
            self.requests.labels(route).inc(generator.randrange(10))
        for _ in range(generator.randrange(6)):
            self.latency.observe(generator.randrange(12))
        self.depth.set(generator.randrange(1000))


class Deployment:
    """Pods that do some work before each scrape, and sometimes restart."""

    def __init__(self) -> None:
        prometheus_client.disable_created_metrics()
        self.generator = random.Random(1)
        self.lock = threading.Lock()
        self.is_working = False
        self.restart_probability = 0.1
        self.pods = [Pod() for _ in range(PODS)]
        for pod in self.pods:
            pod.work(self.generator)

    def advance(self, number: int) -> Pod:
        if self.is_working:
            if self.generator.random() < self.restart_probability:
                self.pods[number] = Pod()
            self.pods[number].work(self.generator)
        return self.pods[number]

    def scrape(self, request: Request) -> Response:
        with self.lock:
            page = prometheus_client.generate_latest(self.advance(int(request.path[1:])).registry)
        return Response(200, page, {"Content-Type": "text/plain; version=0.0.4"})


def run_otlp_job(port: int, number: int) -> None:
    """A process that exports once: `number` items, and the durations from 1 to `number`."""
    exporter = OTLPMetricExporter(f"http://127.0.0.1:{port}/v1/metrics")
    provider = MeterProvider(
        [PeriodicExportingMetricReader(exporter)],
        Resource({"service.name": "batch", "service.instance.id": str(number)}),
        views=[View(instrument_name="batch_duration", aggregation=ExponentialBucketHistogramAggregation())],
    )
    meter = provider.get_meter("batch")
    meter.create_counter("batch_items").add(number)
    durations = meter.create_histogram("batch_duration")
    for duration in range(1, number + 1):
        durations.record(duration)

    # A start time within the sample's own millisecond means that it is unknown.
    time.sleep(0.01)
    provider.shutdown()
