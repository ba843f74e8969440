"""Runs one collector on the input of a workload, and measures what it uses."""

import atexit
import itertools
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple

import influx
import remote_write
import telemetry
from clients import TIMEOUT_SECONDS, connect_http, open_input
from fixed_rate import offer_rate
from systems import STORAGE, System, find_free_port, prepare_command
from workloads import Workload

# More than the 64 MiB of the WAL's segments.
FILL_BYTES = 80 << 20
FILL_REQUEST_BYTES = 256 << 10


class Measurement(NamedTuple):
    microseconds_per_item: float
    peak_mib: float
    bytes_per_item: float
    delivered_share: float
    # Only runs at a fixed rate measure the response time.
    median_response_ms: float = 0
    p99_response_ms: float = 0


class Backend(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, delay_response: Callable[[], None] = lambda: None) -> None:
        super().__init__(("127.0.0.1", 0), ExportHandler)
        self.delay_response = delay_response
        self.bodies: list[bytes] = []
        self.last_arrival = 0.0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """A collector is killed at the end of its run, possibly with requests in flight."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)

    def wait_until_quiet(self, seconds: float) -> None:
        started = time.monotonic()
        while time.monotonic() < max(started, self.last_arrival) + (seconds if self.bodies else TIMEOUT_SECONDS):
            time.sleep(0.1)


class ExportHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Backend

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.delay_response()
        if not self.path.startswith("/discard"):
            self.server.bodies.append(body)
            self.server.last_arrival = time.monotonic()

        self.send_response_only(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.send_header("Content-Length", "0")
        self.end_headers()


def read_cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) returns on Linux. /proc counts only in steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def read_peak_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


def wait_for_port(port: int, log: Path) -> None:
    for _ in range(300):
        time.sleep(0.1)
        with socket.socket() as client:
            if client.connect_ex(("127.0.0.1", port)) == 0:
                return
    raise RuntimeError(f"the collector did not start: {log.read_text()}")


@contextmanager
def run_process(command: list[str], directory: str, port: int) -> Iterator[subprocess.Popen[bytes]]:
    """Yields the process once it listens on `port`."""
    log = Path(directory, "stderr")
    with log.open("w") as stderr, subprocess.Popen(command, cwd=directory, stderr=stderr) as process:
        try:
            wait_for_port(port, log)
            yield process
        finally:
            process.kill()


@cache
def fill_storage(binary: str) -> Path:
    """Returns a storage directory whose WAL has reached its full size, and has no queued data."""
    directory = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, directory)
    system, workload, port = System("corten", binary), Workload("logs", has_batch=False), find_free_port()
    body = telemetry.generate_incompressible_log(FILL_REQUEST_BYTES)
    with Backend() as backend:
        command = prepare_command(system, workload, directory, port, f"http://127.0.0.1:{backend.server_port}")
        with run_process(command, directory, port) as process, connect_http(system, workload, port) as post:
            for _ in range(FILL_BYTES // FILL_REQUEST_BYTES):
                post(body)
            backend.wait_until_quiet(1)
            process.terminate()
            process.wait(TIMEOUT_SECONDS)
        backend.shutdown()

    if sum(count_delivered(workload, body) for body in backend.bodies) != FILL_BYTES // FILL_REQUEST_BYTES:
        raise RuntimeError(f"{binary} did not deliver the data that fills its WAL: {Path(directory, 'stderr').read_text()}")
    return Path(directory, STORAGE)


def copy_filled_storage(binary: str, directory: str) -> None:
    """An fsync costs twice as much while a WAL segment grows, which it does only in a new storage directory."""
    for path in shutil.copytree(fill_storage(binary), Path(directory, STORAGE)).rglob("*"):
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


def choose_quiet_seconds(workload: Workload) -> float:
    """Exceeds the time for which the pipeline can hold back data."""
    if workload.exporter == "prometheusremotewrite":
        return 6
    return 3 if workload.is_sampled or workload.source == "file" else 1


def count_delivered(workload: Workload, body: bytes) -> int:
    return telemetry.count_items(workload.signal, body) if workload.exporter == "otlphttp" else remote_write.count_samples(body)


def feed_cycles(send: Callable[[list[bytes]], None], cycles: Iterator[list[bytes]], seconds: float) -> int:
    """Sends whole cycles for at least `seconds`, and returns their number."""
    deadline = time.monotonic() + seconds
    count = 0
    while count == 0 or time.monotonic() < deadline:
        send(next(cycles))
        count += 1
    return count


def measure_pipeline(system: System, workload: Workload, backend: Backend, seconds: float, rate: int) -> Measurement:
    generators = {"remote-write": remote_write.generate_cycles, "influx": influx.generate_cycles}
    source = generators.get(workload.source, telemetry.generate_cycles)(workload)
    # The first cycle is slow to generate, so it is prepared before the run.
    cycles = itertools.chain([next(source)], source)

    port = find_free_port()
    backend.bodies.clear()
    with tempfile.TemporaryDirectory() as directory:
        if system.kind == "corten":
            copy_filled_storage(system.binary, directory)
        command = prepare_command(system, workload, directory, port, f"http://127.0.0.1:{backend.server_port}")
        with run_process(command, directory, port) as process:
            time.sleep(0.3)
            startup_seconds = read_cpu_seconds(process.pid)

            median = p99 = 0.0
            if workload.has_fixed_rate:
                requests, response_seconds = offer_rate(workload, port, next(cycles), rate, seconds)
                items = requests * workload.items_per_request
                median, p99 = statistics.median(response_seconds), statistics.quantiles(response_seconds, n=100, method="inclusive")[-1]
            else:
                with open_input(system, workload, directory, port) as send:
                    items = feed_cycles(send, cycles, seconds) * workload.items_per_cycle

            backend.wait_until_quiet(choose_quiet_seconds(workload))
            return Measurement(
                (read_cpu_seconds(process.pid) - startup_seconds) / items * 1e6,
                read_peak_mib(process.pid),
                sum(map(len, backend.bodies)) / items,
                sum(count_delivered(workload, body) for body in backend.bodies) / items,
                median * 1e3,
                p99 * 1e3,
            )


def measure_scrapes(system: System, loadtest: str, seconds: float) -> Measurement:
    """Runs `loadtest scrape`. Its timing scales with `seconds`, and is its default at 10."""
    interval = max(2, round(1.5 * seconds))
    timing = [f"--interval={interval}s", f"--warm-up={3 * interval}s", f"--duration={4 * interval}s"]
    with tempfile.TemporaryDirectory() as directory:
        command = [loadtest, "scrape", f"--system={system.kind}={system.binary}", f"--directory={directory}", *timing]
        header, *_, row = subprocess.check_output(command, text=True).strip().splitlines()

    cells = {name.strip(): cell for name, cell in zip(header.split("|"), row.split("|"))}
    microseconds, peak, size = (float(cells[name]) for name in ("CPU-s per million", "RSS peak", "bytes per sample"))
    if int(cells["arrived"]) < int(cells["shown"]):
        raise RuntimeError(f"{system.binary} lost scraped samples: {row}")
    return Measurement(microseconds, peak, size, delivered_share=1)
