"""Corten nodes, and an HTTP server for their output. All of them listen only on loopback."""

import contextlib
import os
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from ports import free_ports

# Receives the path, the tenant and the body of a request, and returns the status.
RequestHandler = Callable[[str, str, bytes], int]


def wait_until_ready(url: str, process: subprocess.Popen[bytes]) -> None:
    for _ in range(600):
        assert process.poll() is None, f"{process.args!r} exited"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=5):
            return
        time.sleep(0.1)
    raise TimeoutError(f"{url} is not ready")


class CortenNode:
    """The configuration reads its ports from the variables LOKI_PORT and OTLP_PORT."""

    def __init__(self, corten: str, directory: Path, config: str, cleanup: contextlib.ExitStack) -> None:
        directory.mkdir()
        (directory / "config.alloy").write_text(config)
        # A cluster member also listens on the port after the admin port.
        self.admin_port, _, loki_port, otlp_port = free_ports(4)
        self.ports = {"loki": loki_port, "otlp": otlp_port}
        self.directory = directory
        self.cleanup = cleanup
        self.command = [
            corten, "run", "config.alloy", "--stability.level=public-preview", "--storage.path=data",
            f"--server.http.listen-addr=127.0.0.1:{self.admin_port}",
        ]  # fmt: skip

    def start(self) -> None:
        environment = {**os.environ, **{f"{name.upper()}_PORT": str(port) for name, port in self.ports.items()}}
        self.process = self.cleanup.enter_context(subprocess.Popen(self.command, cwd=self.directory, env=environment))
        self.cleanup.callback(self.process.kill)
        wait_until_ready(f"http://127.0.0.1:{self.admin_port}/-/ready", self.process)


@contextlib.contextmanager
def serve(handle: RequestHandler) -> Iterator[str]:
    """Yields the URL of a server."""

    class PostHandler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            self.send_response_only(handle(self.path, self.headers.get("X-Scope-OrgID", ""), self.read_body()))
            self.send_header("Content-Length", "0")
            self.end_headers()

        def read_body(self) -> bytes:
            if length := self.headers["Content-Length"]:
                return self.read_exactly(int(length))
            # The Node SDK uses chunked transfer encoding.
            chunks = []
            while chunk := self.read_exactly(int(self.rfile.readline(), 16) + len(b"\r\n"))[:-2]:
                chunks.append(chunk)
            return b"".join(chunks)

        def read_exactly(self, length: int) -> bytes:
            # A node that is killed leaves requests incomplete.
            if len(data := self.rfile.read(length)) < length:
                raise ConnectionResetError
            return data

        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):
                super().handle()

    with ThreadingHTTPServer(("127.0.0.1", 0), PostHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def wait_until_quiet(count: Callable[[], int], seconds: float) -> None:
    """Waits until `count` has not changed for `seconds`."""
    previous = -1
    while (current := count()) != previous:
        previous = current
        time.sleep(seconds)


def start_cluster(corten: str, directory: Path, config: str, size: int, cleanup: contextlib.ExitStack) -> list[CortenNode]:
    (directory / "key").write_bytes(subprocess.check_output([corten, "cluster", "key"]))
    nodes = [CortenNode(corten, directory / f"node-{index}", config, cleanup) for index in range(size)]
    for node in nodes:
        node.command += [
            "--cluster.enabled", f"--cluster.key-file={directory}/key", f"--cluster.node-name={node.directory.name}",
            f"--cluster.advertise-address=127.0.0.1:{node.admin_port}",
            "--cluster.join-addresses=" + ",".join(f"127.0.0.1:{peer.admin_port}" for peer in nodes),
        ]  # fmt: skip
    with ThreadPoolExecutor() as pool:
        list(pool.map(CortenNode.start, nodes))
    return nodes
