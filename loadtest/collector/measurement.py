"""Runs one collector on the input of a workload, and measures what it uses."""

import json
import socket
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from telemetry import count_items
from workloads import Workload

CLIENTS = 5
# Five times the default timeout of the batch processor.
QUIET_SECONDS = 1
CONTAINER_LOG = "pods/shop_shop-1_49cc7c1f-d370-2c40-b268-6ea7486091d6/app/0.log"


class Measurement(NamedTuple):
    microseconds_per_item: float
    peak_mib: float
    bytes_per_item: float
    delivered_items: float


class Backend(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ExportHandler)
        self.bodies: list[bytes] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def wait_until_quiet(self) -> None:
        requests = -1
        while requests < len(self.bodies):
            requests = len(self.bodies)
            time.sleep(QUIET_SECONDS)


class ExportHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Backend

    def do_POST(self) -> None:
        self.server.bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.send_header("Content-Length", "0")
        self.end_headers()


def find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def read_cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns on Linux. /proc counts only in steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def read_peak_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def build_configuration(workload: Workload, directory: str, port: int, exporter: dict[str, object]) -> str:
    receivers: dict[str, object] = {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}}
    if workload.source == "file":
        receivers["filelog"] = {
            "include": [f"{directory}/pods/*/*/*.log"],
            "start_at": "beginning",
            "include_file_path": True,
            "operators": [{"type": "container"}],
        }

    processors = {**workload.processors, "batch": {}}
    pipeline = {"receivers": list(receivers), "processors": list(processors), "exporters": ["otlphttp"]}
    telemetry = {"metrics": {"level": "none"}, "logs": {"level": "error"}}
    service = {"pipelines": {workload.signal: pipeline}, "telemetry": telemetry}
    return json.dumps({"receivers": receivers, "processors": processors, "exporters": {"otlphttp": exporter}, "service": service})


def wait_for_port(port: int, log: Path) -> None:
    for _ in range(300):
        time.sleep(0.1)
        with socket.socket() as client:
            if client.connect_ex(("127.0.0.1", port)) == 0:
                return
    raise RuntimeError(f"the collector did not start: {log.read_text()}")


def send_requests(workload: Workload, port: int, bodies: list[bytes]) -> None:
    content_type = "application/json" if workload.source == "json" else "application/x-protobuf"
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        for body in bodies:
            connection.request("POST", f"/v1/{workload.signal}", body, {"Content-Type": content_type, "Content-Encoding": "gzip"})
            response = connection.getresponse()
            message = response.read()
            if response.status != 200:
                raise RuntimeError(f"the collector responded with {response.status}: {message!r}")


def feed_input(workload: Workload, directory: str, port: int, chunks: list[bytes]) -> None:
    if workload.source == "file":
        path = Path(directory, CONTAINER_LOG)
        path.parent.mkdir(parents=True)
        path.write_bytes(b"".join(chunks))
        return

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda client: send_requests(workload, port, chunks[client::CLIENTS]), range(CLIENTS)))


def measure_collector(command: list[str], workload: Workload, chunks: list[bytes], backend: Backend, level: int | None) -> Measurement:
    """The command gets the configuration file as its last argument. `level` is the exporter's gzip level."""
    exporter: dict[str, object] = {"endpoint": f"http://127.0.0.1:{backend.server_port}"}
    if level is not None:
        exporter |= {"compression": "gzip", "compression_params": {"level": level}}

    port = find_free_port()
    backend.bodies.clear()
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "config.yaml").write_text(build_configuration(workload, directory, port, exporter))
        log = Path(directory, "stderr")
        with log.open("w") as stderr, subprocess.Popen([*command, "config.yaml"], cwd=directory, stderr=stderr) as process:
            try:
                wait_for_port(port, log)
                time.sleep(0.3)
                startup_seconds = read_cpu_seconds(process.pid)

                feed_input(workload, directory, port, chunks)
                backend.wait_until_quiet()
                return Measurement(
                    (read_cpu_seconds(process.pid) - startup_seconds) / workload.items * 1e6,
                    read_peak_mib(process.pid),
                    sum(map(len, backend.bodies)) / workload.items,
                    sum(count_items(workload.signal, body) for body in backend.bodies),
                )
            finally:
                process.kill()
