"""Corten nodes, Prometheus servers and a load balancer on loopback."""

import contextlib
import itertools
import json
import os
import re
import socket
import subprocess
import tempfile
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

# Below the ephemeral range, so that no connection takes the port of a node that is restarting.
PORTS = itertools.count(14000 + os.getpid() % 20 * 200)

Handler = Callable[[str, bytes], tuple[int, bytes]]


def free_port() -> int:
    while True:
        port = next(PORTS)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port


def call(port: int, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> str:
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body, headers or {})
    with urllib.request.urlopen(request, timeout=60) as response:
        return response.read().decode()


def remote_write(port: int, compressed: bytes, path: str = "/api/v1/metrics/write") -> None:
    call(port, path, compressed, {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"})


def read_metric(port: int, pattern: str) -> float:
    """Adds up the series whose lines start with the pattern."""
    return sum(map(float, re.findall(rf"^{pattern}.* (\S+)$", call(port, "/metrics"), re.MULTILINE)))


def wait_until(description: str, condition: Callable[[], object], seconds: int = 180) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.25)
    raise TimeoutError(f"timed out waiting until {description}")


class Testbed(contextlib.ExitStack):
    """Stops its processes and servers on exit, and prints their warnings after a failure."""

    def __init__(self, corten: str) -> None:
        super().__init__()
        self.corten = os.path.abspath(corten)
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.push(self.print_warnings)

    def print_warnings(self, error_type: object, *_: object) -> None:
        for log in sorted(self.directory.glob("*.log")) if error_type else []:
            print(log.name, *re.findall(r"(?i).*(?:warn|error).*", log.read_text())[-10:], sep="\n  ")

    def spawn(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (self.directory / f"{name}.log").open("ab") as log:
            process = self.enter_context(subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log))
        self.callback(process.kill)
        return process

    def serve(self, handle: Handler) -> int:
        class RequestHandler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def handle(self) -> None:
                with contextlib.suppress(ConnectionError):
                    super().handle()

            def do_GET(self) -> None:
                status, body = handle(self.path, self.rfile.read(int(self.headers.get("Content-Length", 0))))
                self.send_response(status)
                self.send_header("Content-Type", "text/plain; version=0.0.4")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            do_POST = do_GET

            def log_message(self, *_: object) -> None:
                pass

        server = self.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), RequestHandler))
        server.socket.listen(256)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)
        return server.server_port


class Prometheus:
    """A server without an out-of-order window."""

    def __init__(
        self, testbed: Testbed, name: str, config: dict[str, Any] | None = None, binary: str = "prometheus"
    ) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.write_url = f"{self.url}/api/v1/write"
        (testbed.directory / f"{name}.yml").write_text(json.dumps(config or {}))
        self.process = testbed.spawn(name, [
            binary, f"--config.file={name}.yml", f"--storage.tsdb.path={name}",
            f"--web.listen-address=127.0.0.1:{self.port}", "--web.enable-remote-write-receiver",
            "--enable-feature=native-histograms",
        ])
        wait_until(f"{name} is ready", lambda: call(self.port, "/-/ready"))

    def query(self, query: str, at: float | None = None) -> list[dict[str, Any]]:
        parameters = urllib.parse.urlencode({"query": query, "time": at or time.time()})
        return json.loads(call(self.port, f"/api/v1/query?{parameters}"))["data"]["result"]

    def value(self, query: str, at: float | None = None) -> float:
        return sum(float(series["value"][1]) for series in self.query(query, at))

    def samples(self, selector: str) -> list[tuple[dict[str, str], list[tuple[float, float]]]]:
        return [
            (series["metric"], [(at, float(value)) for at, value in series["values"]])
            for series in self.query(f"{selector}[2h]")
        ]

    def rejected_requests(self) -> float:
        return read_metric(self.port, 'prometheus_http_requests_total{code="[45]..",handler="/api/v1/write"')


class Node:
    """Receives remote write and OTLP, applies `aggregation` unless it is empty, and writes to `url`."""

    def __init__(self, testbed: Testbed, name: str, aggregation: str, url: str) -> None:
        self.testbed = testbed
        self.name = name
        self.admin_port = free_port()
        self.write_port = free_port()
        self.otlp_port = free_port()
        self.url = url
        self.flags: list[str] = []
        self.environment: list[str] = []
        self.peer_port = free_port()
        self.is_ready = False
        self.configure(aggregation)

    def configure(self, aggregation: str, is_routing: bool = True) -> None:
        clustering = "" if is_routing else "clustering { enabled = false }"
        destination = "forward_to = [prometheus.remote_write.out.receiver]"
        component = f'prometheus.aggregate "test" {{\n{aggregation}\n{destination}\n}}' if aggregation else ""
        first_hop = "forward_to = [prometheus.aggregate.test.receiver]" if aggregation else destination
        (self.testbed.directory / f"{self.name}.alloy").write_text(f"""
            prometheus.receive_http "in" {{
                http {{
                    listen_address = "127.0.0.1"
                    listen_port    = {self.write_port}
                }}
                {clustering}
                {first_hop}
            }}
            otelcol.receiver.otlp "in" {{
                http {{ endpoint = "127.0.0.1:{self.otlp_port}" }}
                output {{ metrics = [otelcol.exporter.prometheus.in.input] }}
            }}
            otelcol.exporter.prometheus "in" {{
                include_target_info = false
                {first_hop}
            }}
            {component}
            prometheus.remote_write "out" {{
                endpoint {{
                    url                    = "{self.url}"
                    send_native_histograms = true
                    queue_config {{ batch_send_deadline = "200ms" }}
                }}
            }}
        """)

    def start(self) -> None:
        self.process = self.testbed.spawn(self.name, [
            "env", *self.environment, self.testbed.corten, "run", f"{self.name}.alloy", f"--storage.path={self.name}",
            f"--server.http.listen-addr=127.0.0.1:{self.admin_port}", *self.flags,
        ])
        wait_until(f"{self.name} is ready", lambda: call(self.admin_port, "/-/ready"), 60)
        self.is_ready = True

    def stop(self) -> None:
        self.is_ready = False
        self.process.terminate()
        assert self.process.wait(90) == 0

    def kill(self) -> None:
        self.is_ready = False
        self.process.kill()
        self.process.wait()

    def metric(self, pattern: str) -> float:
        return read_metric(self.admin_port, pattern)

    def ledger(self, outcome: str) -> float:
        return self.metric(f'corten_ledger_items_total{{component="prometheus.aggregate.test".*outcome="{outcome}"')


def form_cluster(testbed: Testbed, nodes: list[Node]) -> None:
    (testbed.directory / "key").write_bytes(subprocess.check_output([testbed.corten, "cluster", "key"]))
    addresses = [f"127.0.0.1:{node.admin_port}" for node in nodes]
    for node, address in zip(nodes, addresses, strict=True):
        node.flags += [
            "--cluster.enabled", "--cluster.key-file=key", f"--cluster.node-name={node.name}",
            f"--cluster.listen-addr={address}", f"--cluster.advertise-address={address}",
            f"--cluster.peer-listen-addr=127.0.0.1:{node.peer_port}", f"--cluster.join-addresses={','.join(addresses)}",
        ]


class LoadBalancer:
    """Spreads remote write over the ready nodes, and loses every seventh response."""

    def __init__(self, testbed: Testbed, nodes: list[Node]) -> None:
        self.nodes = nodes
        self.requests = itertools.count()
        self.discarded_path = ""
        self.port = testbed.serve(self.forward)

    def forward(self, path: str, body: bytes) -> tuple[int, bytes]:
        if path == self.discarded_path:
            return 200, b""
        number = next(self.requests)
        ready = [node for node in self.nodes if node.is_ready]
        if ready:
            with contextlib.suppress(OSError):
                remote_write(ready[number % len(ready)].write_port, body)
                return (200 if number % 7 else 503), b""
        return 503, b""
