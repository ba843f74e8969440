"""Runs a gateway with aggregation, span metrics and tail sampling, and measures what it uses."""

import contextlib
import http.client
import os
import struct
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from string import Template

from ports import free_ports
from wire import field, label, sample, snappy, varint

CONFIG = Template("""
tenancy {
    idle_timeout        = "$idle_timeout"
    series_idle_timeout = "1m"
}

otelcol.receiver.otlp "clients" {
    http { endpoint = "127.0.0.1:$otlp" }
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
        listen_port    = $remote_write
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


class Backend(BaseHTTPRequestHandler):
    """Discards all data, and is also every scrape target."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(b"application/x-protobuf", b"")

    def do_GET(self) -> None:
        self.respond(b"text/plain", b'jobs{batch="%d"} 1\n' % (time.time() // 30))

    def respond(self, content_type: bytes, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s" % (content_type, len(body), body))


class BackendServer(ThreadingHTTPServer):
    request_queue_size = 1024


@dataclass
class Reading:
    seconds: float
    cpu_seconds: float
    written_bytes: int
    mebibytes: float
    threads: int

    def cpu_percent(self, since: "Reading") -> float:
        return 100 * (self.cpu_seconds - since.cpu_seconds) / (self.seconds - since.seconds)


@dataclass
class Gateway:
    pid: int
    directory: Path
    backend: str
    admin: int
    otlp: int
    remote_write: int

    def get(self, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.admin}{path}", timeout=120) as response:
            return response.read().decode()

    def list_series(self) -> list[str]:
        return [line for line in self.get("/metrics").splitlines() if not line.startswith("#")]

    def read(self) -> Reading:
        process = Path(f"/proc/{self.pid}")
        ticks = sum(map(int, (process / "stat").read_text().rsplit(")", 1)[1].split()[11:13]))
        lines = ((process / "status").read_text() + (process / "io").read_text()).splitlines()
        values = {words[0]: words[1] for words in map(str.split, lines) if len(words) > 1}
        cpu_seconds = ticks / os.sysconf("SC_CLK_TCK")
        return Reading(time.monotonic(), cpu_seconds, int(values["write_bytes:"]), int(values["RssAnon:"]) / 1024, int(values["Threads:"]))


@contextlib.contextmanager
def run_gateway(binary: str, idle_timeout: str, baseline_expiry: str, *, polls: bool = False) -> Iterator[Gateway]:
    with tempfile.TemporaryDirectory() as name, BackendServer(("127.0.0.1", 0), Backend) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        gateway = Gateway(0, Path(name), f"127.0.0.1:{server.server_port}", *free_ports(3))
        config = gateway.directory / "config.alloy"
        sources = POLLING_SOURCES.substitute(vars(gateway)) if polls else ""
        config.write_text(CONFIG.substitute(vars(gateway), idle_timeout=idle_timeout, baseline_expiry=baseline_expiry) + sources)

        flags = [f"--server.http.listen-addr=127.0.0.1:{gateway.admin}", f"--storage.path={name}/data", "--memory.limit=8GiB"]
        with subprocess.Popen([binary, "run", config, *flags]) as process:
            gateway.pid = process.pid
            try:
                wait_until_ready(gateway)
                yield gateway
            finally:
                process.kill()


def wait_until_ready(gateway: Gateway) -> None:
    for _ in range(60):
        time.sleep(1)
        with contextlib.suppress(OSError):
            gateway.get("/-/ready")
            return
    raise TimeoutError("the gateway did not become ready")


def sum_series(series: list[str], prefix: str, *parts: str) -> float:
    return sum(float(line.rsplit(" ", 1)[1]) for line in series if line.startswith(prefix) and all(part in line for part in parts))


def encode_time(number: int) -> bytes:
    return varint(number << 3 | 1) + struct.pack("<Q", time.time_ns())


def encode_otlp(item: bytes) -> bytes:
    resource = field(1, field(1, b"service.name") + field(2, field(1, b"shop")))
    return field(1, field(1, resource) + field(2, field(2, item)))


class Client:
    """Sends one item per request. It retries a few times, because a busy host can cause a timeout."""

    def __init__(self, gateway: Gateway) -> None:
        self.otlp = http.client.HTTPConnection("127.0.0.1", gateway.otlp, timeout=120)
        self.remote_write = http.client.HTTPConnection("127.0.0.1", gateway.remote_write, timeout=120)

    def close(self) -> None:
        self.otlp.close()
        self.remote_write.close()

    def send_span(self, tenant: str, name: str) -> None:
        span = field(1, os.urandom(16)) + field(2, os.urandom(8)) + field(5, name.encode()) + encode_time(7) + encode_time(8)
        self.post(self.otlp, "/v1/traces", tenant, encode_otlp(span), "identity")

    def send_log(self, tenant: str) -> None:
        self.post(self.otlp, "/v1/logs", tenant, encode_otlp(encode_time(1) + field(5, field(1, b"started"))), "identity")

    def send_sample(self, tenant: str, metric: str, pod: str) -> None:
        series = label("__name__", metric) + label("pod", pod) + sample(1, time.time_ns() // 1_000_000)
        self.post(self.remote_write, "/api/v1/metrics/write", tenant, snappy(field(1, series)), "snappy")

    @staticmethod
    def post(connection: http.client.HTTPConnection, path: str, tenant: str, body: bytes, encoding: str) -> None:
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": encoding, "X-Scope-OrgID": tenant}
        for _ in range(5):
            connection.request("POST", path, body, headers)
            response = connection.getresponse()
            message = response.read()
            if response.status != 503:
                break
            time.sleep(1)
        assert response.status in (200, 204), f"{path} returned {response.status} to {tenant}: {message!r}"
