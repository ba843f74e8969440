"""Runs a gateway with aggregation, span metrics and tail sampling, and measures what it uses."""

import os
import struct
import time
from dataclasses import dataclass
from pathlib import Path
from string import Template

import psutil
import requests

from e2e.harness import Node, Response
from e2e.harness.node import parse_metrics
from e2e.harness.wire import field, label, sample, snappy, varint

CONFIG = Template("""
tenancy {
    idle_timeout        = "$idle_timeout"
    series_idle_timeout = "1m"
}

otelcol.receiver.otlp "clients" {
    http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
    output {
        logs   = [otelcol.exporter.loki.logs.input]
        traces = [otelcol.connector.spanmetrics.all.input, otelcol.processor.tail_sampling.all.input]
    }
}

otelcol.connector.spanmetrics "all" {
    metrics_flush_interval = "15s"
    series_expiration      = "10s"
    histogram {
        explicit { }
    }
    output { metrics = [otelcol.exporter.otlphttp.backend.input] }
}

otelcol.processor.tail_sampling "all" {
    decision_wait = "2s"
    policy {
        name = "all"
        type = "always_sample"
    }
    output { traces = [otelcol.exporter.otlphttp.backend.input] }
}

otelcol.exporter.otlphttp "backend" {
    client { endpoint = "http://$backend" }
}

prometheus.receive_http "clients" {
    http {
        listen_address = "127.0.0.1"
        listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
    }
    forward_to = [prometheus.aggregate.pods.receiver]
}

prometheus.aggregate "pods" {
    interval        = "15s"
    delay           = "5s"
    baseline_expiry = "$baseline_expiry"
    rule {
        match   = "aggregated"
        type    = "gauge"
        without = ["pod"]
    }
    forward_to = [prometheus.remote_write.backend.receiver]
}

prometheus.remote_write "backend" {
    endpoint { url = "http://$backend/write" }
}

otelcol.exporter.loki "logs" {
    forward_to = [loki.write.backend.receiver]
}

loki.write "backend" {
    endpoint { url = "http://$backend/push" }
}
""")

# These work and write without any tenant: a file source saves the time of each search.
POLLING_SOURCES = Template("""
discovery.file "targets" {
    files = ["$directory/*.json"]
}

prometheus.scrape "targets" {
    targets         = discovery.file.targets.targets
    scrape_interval = "10s"
    forward_to      = [prometheus.remote_write.backend.receiver]
}

loki.source.file "files" {
    targets = [{__path__ = "$directory/*.log"}]
    file_match { enabled = true }
    forward_to = [loki.write.backend.receiver]
}
""")


def respond(request):
    """Discards all data, and is also every scrape target."""
    if request.method == "POST":
        return Response(200, b"", {"Content-Type": "application/x-protobuf"})
    return Response(200, b'jobs{batch="%d"} 1\n' % (time.time() // 30), {"Content-Type": "text/plain"})


@dataclass
class Reading:
    seconds: float
    cpu_seconds: float
    written_bytes: int
    mebibytes: float
    threads: int

    def cpu_percent(self, since):
        return 100 * (self.cpu_seconds - since.cpu_seconds) / (self.seconds - since.seconds)


class Gateway(Node):
    """With `polls`, it also reads target files and log files in the testbed's directory."""

    def __init__(self, testbed, *, polls=False, **durations):
        self.backend, self.inputs = testbed.backend(respond, keep_requests=False).address, testbed.directory
        config = CONFIG.substitute(durations, backend=self.backend)
        config += POLLING_SOURCES.substitute(directory=self.inputs) if polls else ""
        options = {"ports": ["otlp", "write"], "flags": {"memory.limit": "8GiB"}}
        super().__init__(testbed.corten, testbed.directory / "gateway", config, **options)

    def samples(self, prefix=""):
        """The page of 10,000 tenants needs a longer timeout."""
        return parse_metrics(self.request("/metrics", timeout=120).text, prefix)

    def delivered(self, exporter, signal):
        """Includes the items of released tenants."""
        wanted = {"outcome": "delivered", "signal": signal}.items()
        ledger = self.samples("corten_ledger_")
        return sum(one.value for one in ledger if wanted <= one.labels.items() and exporter in one.labels["component"])

    def read(self):
        process = psutil.Process(self.pid)
        mebibytes = int(Path(f"/proc/{self.pid}/status").read_text().partition("RssAnon:")[2].split()[0]) / 1024
        written = process.io_counters().write_bytes
        return Reading(time.monotonic(), self.cpu_seconds(), written, mebibytes, process.num_threads())


def encode_time(number):
    return varint(number << 3 | 1) + struct.pack("<Q", time.time_ns())


def encode_otlp(item):
    resource = field(1, field(1, b"service.name") + field(2, field(1, b"shop")))
    return field(1, field(1, resource) + field(2, field(2, item)))


class Client(requests.Session):
    """Sends one item per request. It retries a few times, because a busy host can cause a timeout."""

    def __init__(self, gateway):
        super().__init__()
        self.ports, self.trust_env = gateway.ports, False

    def send_span(self, tenant, name):
        span = field(1, os.urandom(16)) + field(2, os.urandom(8)) + field(5, name.encode()) + encode_time(7) + encode_time(8)
        self.export("otlp", "/v1/traces", tenant, encode_otlp(span), "identity")

    def send_log(self, tenant):
        self.export("otlp", "/v1/logs", tenant, encode_otlp(encode_time(1) + field(5, field(1, b"started"))), "identity")

    def send_sample(self, tenant, metric, pod):
        series = label("__name__", metric) + label("pod", pod) + sample(1, time.time_ns() // 1_000_000)
        self.export("write", "/api/v1/metrics/write", tenant, snappy(field(1, series)), "snappy")

    def export(self, port, path, tenant, body, encoding):
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": encoding, "X-Scope-OrgID": tenant}
        for _ in range(5):
            response = self.post(f"http://127.0.0.1:{self.ports[port]}{path}", body, headers=headers, timeout=120)
            if response.status_code != 503:
                break
            time.sleep(1)
        assert response.status_code in (200, 204), f"{path} refused {tenant}: {response.text}"
