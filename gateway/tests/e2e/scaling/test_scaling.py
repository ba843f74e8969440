"""Reports components whose CPU time grows faster than their input.

Each pipeline receives a request with SIZE items of one kind, and one with ten times as many. Growth is
the ratio of the process's CPU times: about 10 if it is linear, and up to 100 if it is quadratic.
"""

from __future__ import annotations

import argparse
import contextlib
import gzip
import http.client
import http.server
import itertools
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from cases import CASES, OMITTED, Case, Input
from documents import geoip_database
from payloads import NONCE, gelf_chunks
from ports import free_ports
from remote import ApiServer, kafka_broker, produce
from wire import snappy

# Sorting and cache misses make linear code grow by somewhat more than 10.
GROWTH_MAX = 20
# Shorter CPU times are within the noise of the process's background tasks.
RESOLUTION_SECONDS = 0.002
ATTEMPTS = 3
NONCES = itertools.count()


class BenchmarkError(Exception):
    pass


class Backend(http.server.ThreadingHTTPServer):
    """Accepts every request, and serves `page` to the next scrape."""

    request_queue_size = 128
    requests = 0
    page = b""
    content_type = "text/plain"


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Backend

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def respond(self, content_type: str, body: bytes) -> None:
        self.wfile.write(f"HTTP/1.1 200 OK\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.requests += 1
        self.respond(self.headers["Content-Type"], bulk_response(body) if "/_bulk" in self.path else b"")

    do_PUT = do_POST

    def do_GET(self) -> None:
        page, self.server.page = self.server.page, b""
        self.respond(self.server.content_type, page)


def bulk_response(body: bytes) -> bytes:
    """Acknowledges each document of an Elasticsearch bulk request."""
    lines = (gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body).count(b"\n")
    return b'{"errors":false,"items":[%b]}' % b",".join([b'{"create":{"status":201}}'] * (lines // 2))


def wait(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            raise BenchmarkError(f"timed out waiting for {what}")
        time.sleep(0.01)


def request(port: int, path: str, body: bytes | None, headers: dict[str, str]) -> None:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise BenchmarkError(f"{path} returned {response.status}: {response.read()[:200]!r}")


@dataclass
class Gateway:
    pid: int
    port: int
    file: Path
    backend: Backend
    api: ApiServer
    forwards: bool

    def cpu_seconds(self) -> float:
        # The clock ID that clock_getcpuclockid(3) returns on Linux.
        return time.clock_gettime(~self.pid << 3 | 2)

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(0.03)
        # On a busy host, a thread can have work and still get no CPU time.
        with contextlib.suppress(OSError):
            states = {stat.read_text().rpartition(")")[2].split()[0] for stat in Path(f"/proc/{self.pid}/task").glob("*/stat")}
            return states == {"S"} and self.cpu_seconds() - before < RESOLUTION_SECONDS / 2
        return False

    def send(self, source: Input, body: bytes) -> None:
        if source.route == "file":
            with self.file.open("ab") as file:
                file.write(body)
        elif source.route == "tcp":
            with socket.create_connection(("127.0.0.1", self.port)) as connection:
                connection.sendall(body)
        elif source.route == "gelf":
            with socket.socket(type=socket.SOCK_DGRAM) as sender:
                for chunk in gelf_chunks(body):
                    sender.sendto(chunk, ("127.0.0.1", self.port))
        elif source.route == "kafka":
            produce(str(self.port), body)
        elif source.route == "stream":
            wait(lambda: source.name in self.api.streams, f"a request for {source.name}")
            self.api.streams[source.name].write(body)
        elif source.route in ("scrape", "poll"):
            self.backend.content_type = source.content_type
            # The empty page ends the series, so that their staleness markers are measured too.
            for page in (body, b"\n") if source.route == "scrape" else (body,):
                self.backend.page = page
                wait(lambda: not self.backend.page, "a scrape")
        else:
            encoding = {"Content-Encoding": "snappy"} if source.snappy else {}
            request(self.port, source.route, body, {"Content-Type": source.content_type, **encoding})

    def cost(self, source: Input, body: bytes) -> float:
        """Returns the CPU seconds for receiving, processing and delivering `body`."""
        body = body.replace(NONCE.encode(), b"%08d" % next(NONCES))
        body = snappy(body) if source.snappy else body
        requests, before = self.backend.requests, self.cpu_seconds()
        self.send(source, body)
        wait(lambda: not self.forwards or self.backend.requests > requests, "output")
        wait(self.is_idle, "the process to become idle")
        return self.cpu_seconds() - before


@contextlib.contextmanager
def start(corten: str, case: Case, backend: Backend, api: ApiServer) -> Iterator[Gateway]:
    port, grpc, admin = free_ports(3)
    with tempfile.TemporaryDirectory() as directory:
        config, file, log = (Path(directory, name) for name in ("config.alloy", "input.log", "corten.log"))
        values = {"PORT": port, "GRPC": grpc, "SINK": f"127.0.0.1:{backend.server_port}", "FILE": file}
        values["API"] = f"127.0.0.1:{api.server_port}"
        values["GEOIP"] = database = Path(directory, "asn.mmdb")
        database.write_bytes(geoip_database())
        if "@KAFKA@" in case.config:
            values["KAFKA"] = kafka_broker(str(port))
        kubeconfig, journalctl = Path(directory, "kubeconfig"), Path(directory, "journalctl")
        kubeconfig.write_text(api.kubeconfig())
        journalctl.write_text(f'#!/bin/sh\nexec tail --pid="$PPID" -c +1 -f "{file}"\n')
        journalctl.chmod(0o755)
        environment = {"OTEL_RESOURCE_ATTRIBUTES": "a=b", "KUBECONFIG": str(kubeconfig), "PATH": f"{directory}:{os.defpath}"}
        environment |= {"AWS_ACCESS_KEY_ID": "mock", "AWS_SECRET_ACCESS_KEY": "mock", "AWS_EC2_METADATA_DISABLED": "true"}
        config.write_text(re.sub("@([A-Z]+)@", lambda name: str(values[name[1]]), case.config))
        file.touch()
        flags = [f"--storage.path={directory}/data", f"--server.http.listen-addr=127.0.0.1:{admin}", "--stability.level=experimental"]
        with log.open("wb") as out:
            process = subprocess.Popen([corten, "run", config, *flags], stdout=out, stderr=out, env=environment)

        def is_ready() -> bool:
            if process.poll() is not None:
                raise BenchmarkError(f"corten exited: {log.read_text()[-600:]}")
            with contextlib.suppress(OSError, BenchmarkError):
                request(admin, "/-/ready", None, {})
                return True
            return False

        try:
            wait(is_ready, "readiness")
            yield Gateway(process.pid, port, file, backend, api, case.forwards)
        finally:
            process.kill()
            process.wait()


@cache
def payload(shape: Callable[[int], bytes], size: int) -> bytes:
    return shape(size)


def measure(gateway: Gateway, source: Input, size: int) -> Iterator[tuple[str, float, float, float]]:
    """Yields each dimension with its two CPU times and their ratio, without the fixed cost of a request."""
    smallest = payload(next(iter(source.shapes.values())), 2)
    fixed = min(gateway.cost(source, smallest) for _ in range(ATTEMPTS))
    for name, shape in source.shapes.items():
        attempts = []
        for _ in range(ATTEMPTS):
            small, large = (max(gateway.cost(source, payload(shape, n)) - fixed, RESOLUTION_SECONDS) for n in (size, 10 * size))
            attempts.append((large / small, small, large))
            if not GROWTH_MAX < attempts[0][0] < 2 * GROWTH_MAX:
                break
        growth, small, large = sorted(attempts)[len(attempts) // 2]
        yield name, small, large, growth


def unmeasured(corten: str) -> list[str]:
    """Returns the components that have neither a pipeline nor a reason to be omitted."""
    names = re.findall(r"^\w+\.[\w.]+", subprocess.check_output([corten, "docs"], text=True), re.MULTILINE)
    configs = "".join(case.config for case in CASES)
    return [name for name in names if f'{name} "' not in configs and not name.startswith(OMITTED)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", help="path of the binary")
    parser.add_argument("--size", type=int, default=1000, help="number of items in the smaller request")
    parser.add_argument("--only", default="", help="regular expression that selects pipelines by name")
    options = parser.parse_args()
    cases = [case for case in CASES if re.search(options.only, case.name)]
    if not cases:
        parser.error(f"no pipeline matches {options.only!r}")
    # Exit through the cleanup code, which stops the running gateway.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    backend = Backend(("127.0.0.1", 0), Handler)
    threading.Thread(target=backend.serve_forever, daemon=True).start()
    api = ApiServer()
    measured = superlinear = failed = 0
    for name in [] if options.only else unmeasured(options.corten):
        failed += 1
        print(f"FAILED      {name}: add it to CASES or OMITTED in cases.py")
    print(f"{'':11} {'1x, ms':>8} {'10x, ms':>8} {'growth':>6}")
    for case in cases:
        try:
            with start(options.corten, case, backend, api) as gateway:
                for source in case.inputs:
                    for name, small, large, growth in measure(gateway, source, options.size):
                        measured += 1
                        superlinear += growth > GROWTH_MAX
                        verdict = "SUPERLINEAR" if growth > GROWTH_MAX else "ok"
                        print(f"{verdict:11} {small * 1e3:8.1f} {large * 1e3:8.1f} {growth:6.1f}  {case.name}: {source.name}, {name}", flush=True)
        except (BenchmarkError, ImportError, OSError) as error:
            failed += 1
            print(f"FAILED      {case.name}: {error}", flush=True)
    print(f"{len(cases)} pipelines, {failed} failed; {measured} measurements, {superlinear} above linear")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
