"""Gateways with clients and a mock backend, and a Prometheus that scrapes them."""

import contextlib
import http.server
import json
import os
import threading
import time
import urllib.parse
import urllib.request
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ports import free_ports
from tier import Server, get
from wire import field

HERE = Path(__file__).parent
SLOW_SECONDS = 61
# An OTLP response that rejects one item.
PARTIAL_SUCCESS = field(1, b"\x08\x01" + field(2, b"invalid item"))
RESPONSES = {"up": (200, b""), "down": (503, b""), "rejecting": (200, PARTIAL_SUCCESS)}


class Backend(http.server.BaseHTTPRequestHandler):
    """Responds to a POST as the first segment of its path selects, and to a GET after a minute."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(*RESPONSES[self.path.split("/")[1]])

    def do_GET(self) -> None:
        time.sleep(SLOW_SECONDS)
        self.respond(200, b"")

    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/x-protobuf")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def post(port: int, path: str, body: object) -> None:
    """Ignores errors, because many of the nodes are meant to fail."""
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", json.dumps(body).encode(), headers)
    with contextlib.suppress(OSError):
        urllib.request.urlopen(request, timeout=2 * SLOW_SECONDS).close()


def send_otlp(port: int) -> None:
    now = {"timeUnixNano": str(time.time_ns())}
    span = {"traceId": os.urandom(16).hex(), "spanId": os.urandom(8).hex(), "name": "get"}
    metric = {"name": "orders", "gauge": {"dataPoints": [{**now, "asInt": "1"}]}}
    post(port, "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
    post(port, "/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
    post(port, "/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [now]}]}]})


class MonitoredNodes(contextlib.ExitStack):
    """Each Prometheus job is one deployment. Leaving the context stops all processes."""

    def __init__(self, corten: str, directory: Path) -> None:
        super().__init__()
        self.corten, self.directory = corten, directory
        self.jobs: dict[str, list[str]] = defaultdict(list)
        self.stopped = threading.Event()
        self.callback(self.stopped.set)
        [self.prometheus_port] = free_ports(1)
        backend = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Backend)
        threading.Thread(target=backend.serve_forever, daemon=True).start()
        self.backend = f"http://127.0.0.1:{backend.server_port}"

    def repeat(self, action: Callable[[], None]) -> None:
        def run() -> None:
            while not self.stopped.wait(3):
                action()

        threading.Thread(target=run, daemon=True).start()

    def start(self, server: Server) -> Server:
        self.callback(server.kill)
        server.start()
        return server

    def config_path(self, port: int) -> Path:
        return self.directory / f"{port}.alloy"

    def start_node(
        self, job: str, config: str = "", *flags: str, member: str = "", join: tuple[Server, ...] = (), backend: str = "up"
    ) -> Server:
        """`member` is the node's name in a cluster, and `backend` is a key of RESPONSES."""
        admin, peer, otlp_http, otlp_grpc = free_ports(4)
        address = f"127.0.0.1:{admin}"
        self.config_path(admin).write_text(config)
        command = [self.corten, "run", self.config_path(admin), f"--server.http.listen-addr={address}", *flags]
        command += [f"--storage.path={self.directory / str(admin)}"]
        if member:
            command += ["--cluster.enabled", "--cluster.insecure-gossip", f"--cluster.name={job}"]
            command += [f"--cluster.node-name={member}", f"--cluster.listen-addr={address}"]
            command += [f"--cluster.peer-listen-addr=127.0.0.1:{peer}"]
        if join:
            command += ["--cluster.join-addresses=" + ",".join(f"127.0.0.1:{node.port}" for node in join)]
        log = self.directory / f"{job}-{admin}.log"
        environment = os.environ | {
            "BACKEND": f"{self.backend}/{backend}",
            "LOG_FILE": str(log),
            "OTLP_GRPC": f"127.0.0.1:{otlp_grpc}",
            "OTLP_HTTP": f"127.0.0.1:{otlp_http}",
        }
        self.jobs[job].append(address)
        if "OTLP_HTTP" in config:
            self.repeat(lambda: send_otlp(otlp_http))
        return self.start(Server(command, admin, log, environment))

    def start_prometheus(self, rule_files: list[Path]) -> None:
        labels = {"cluster": "test", "namespace": "test"}
        config = {
            "global": {"scrape_interval": "4s", "evaluation_interval": "4s"},
            "rule_files": [str(file) for file in rule_files],
            "scrape_configs": [
                {"job_name": job, "static_configs": [{"targets": targets, "labels": labels}]}
                for job, targets in self.jobs.items()
            ],
        }
        path = self.directory / "prometheus.yml"
        path.write_text(json.dumps(config))
        command = ["prometheus", f"--config.file={path}", f"--storage.tsdb.path={self.directory / 'tsdb'}"]
        command += [f"--web.listen-address=127.0.0.1:{self.prometheus_port}"]
        self.start(Server(command, self.prometheus_port, self.directory / "prometheus.log"))

    def query(self, expression: str) -> list[dict[str, Any]]:
        path = "/api/v1/query?" + urllib.parse.urlencode({"query": expression})
        return json.loads(get(self.prometheus_port, path))["data"]["result"]
