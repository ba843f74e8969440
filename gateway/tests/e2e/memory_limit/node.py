"""A gateway that is killed at its memory limit, and the server that is its backend and its scrape targets."""

import collections
import contextlib
import re
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from wire import unsnap

SMALL_PAGE = b"orders_total 1\n"
LARGE_REQUEST_BYTES = 4_000_000


class Backend(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BackendHandler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.large_page = SMALL_PAGE
        self.accepts_large = threading.Event()
        self.markers: set[bytes] = set()
        self.counts: collections.Counter[str] = collections.Counter()
        threading.Thread(target=self.serve_forever, daemon=True).start()


class BackendHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Backend

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        self.server.counts[self.path] += 1
        self.respond(self.server.large_page if self.path == "/large" else SMALL_PAGE)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.counts[self.path] += len(body)
        if self.path == "/v1/traces":
            if len(body) >= LARGE_REQUEST_BYTES:
                self.server.accepts_large.wait(180)
            self.server.markers.update(re.findall(rb"request-\d{7}", body))
        elif self.path == "/write/small":
            self.server.counts["small samples"] += unsnap(body).count(b"orders_total")
        self.respond(b"")

    def respond(self, body: bytes) -> None:
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n" % len(body))
        self.wfile.write(body)


def request(port: int, path: str, body: bytes | None = None, tenant: str = "") -> tuple[int, bytes]:
    """Returns status 0 if the connection fails."""
    headers = {"Content-Type": "application/x-protobuf"} | ({"X-Scope-OrgID": tenant} if tenant else {})
    try:
        with urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}{path}", body, headers), timeout=60) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, b""
    except OSError:
        return 0, b""


class Node:
    def __init__(self, binary: str, directory: Path, config: str, limit: int, admin: int) -> None:
        self.limit, self.admin, self.peak = limit, admin, 0
        self.log = directory / "log"
        (directory / "config.alloy").write_text(config)
        flags = [f"--memory.limit={limit}MiB", f"--storage.path={directory}/data", f"--server.http.listen-addr=127.0.0.1:{self.admin}"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen([binary, "run", directory / "config.alloy", *flags], stderr=log)
        threading.Thread(target=self.watch, daemon=True).start()

    def resident(self) -> int:
        """Anonymous resident memory in MiB."""
        found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())
        return int(found[1]) >> 10 if found else 0

    def watch(self) -> None:
        with contextlib.suppress(OSError):
            while self.peak < self.limit:
                self.peak = max(self.peak, self.resident())
                time.sleep(0.01)
            self.process.kill()

    def metric(self, name: str) -> float:
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", request(self.admin, "/metrics")[1].decode(), re.MULTILINE)))

    def wait_until(self, condition: Callable[[], object], subject: str, seconds: int = 180) -> None:
        deadline = time.monotonic() + seconds
        while not condition():
            assert self.process.poll() is None, f"the gateway exited: {self.log.read_text()[-600:]}"
            assert time.monotonic() < deadline, f"timed out at {self.resident()} MiB while waiting for {subject}"
            time.sleep(0.5)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
