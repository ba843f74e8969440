"""Gateways with fleet.server, edges, a load balancer and a backend, all on loopback."""

import contextlib
import http.server
import json
import os
import random
import re
import select
import socket
import socketserver
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ports import free_ports

PERIOD = 10
POLL = 10
CERTIFICATES = Path(__file__).resolve().parents[4] / "examples/edge/certificates.sh"

GATEWAY = """
local.file "stable" { filename = "stable.alloy" }
local.file "next" { filename = "next.alloy" }
otelcol.auth.basic "edges" {
    htpasswd { inline = "store:secret" }
}
fleet.server "edges" {
    http {
        listen_address = "127.0.0.1"
        listen_port = encoding.from_json(sys.env("PORT"))
        auth = otelcol.auth.basic.edges.handler
        tls {
            cert_file = "tls/gateway.crt"
            key_file = "tls/gateway.key"
        }
    }
    group "stores" {
        tenants = ["store"]
        content = local.file.stable.content
        canary {
            content = local.file.next.content
            percent = 20
        }
    }
}
"""

EDGE = f"""
remotecfg {{
    url = sys.env("FLEET_URL")
    id = sys.env("NAME")
    poll_frequency = "{POLL}s"
    basic_auth {{
        username = "store"
        password = "secret"
    }}
    tls_config {{ ca_file = "tls/ca.crt" }}
    verify {{ period = "{PERIOD}s" }}
}}
"""


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 240
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.5)
    raise AssertionError(f"timed out waiting until {description}")


class Backend(http.server.ThreadingHTTPServer):
    """Records the item IDs in uncompressed OTLP requests that have the right token."""

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BackendHandler)
        self.items: set[str] = set()
        self.is_down = False


class BackendHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Backend

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # Tests kill edges.
            super().handle()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status = 503 if self.server.is_down else 200 if self.headers["Authorization"] == "right" else 401
        if status == 200:
            self.server.items.update(re.findall(r"<item [\w -]+>", body.decode("latin-1")))
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Balancer(socketserver.ThreadingTCPServer):
    """Sends each connection to a random gateway that accepts it."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, ports: list[int]) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.ports = ports

    def finish_request(self, request: Any, _address: object) -> None:
        for port in random.sample(self.ports, len(self.ports)):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as upstream:
                while readable := select.select([request, upstream], [], [], 60)[0]:
                    if not (data := readable[0].recv(65536)):
                        break
                    (upstream if readable[0] is request else request).sendall(data)
                return


class Node:
    """A Corten process. Its configuration reads `NAME` and `PORT` from the environment."""

    def __init__(self, bed: "FleetBed", name: str, arguments: list[str]) -> None:
        self.bed, self.name = bed, name
        self.port, admin_port = free_ports(2)
        self.admin = f"127.0.0.1:{admin_port}"
        self.output = bed.directory / f"{name}.out"
        self.arguments = [*arguments, f"--storage.path={name}", f"--server.http.listen-addr={self.admin}"]
        self.start()
        bed.callback(self.kill)

    def start(self) -> None:
        variables = {**os.environ, **self.bed.variables, "NAME": self.name, "PORT": str(self.port)}
        with self.output.open("a") as output:
            command = [self.bed.corten, "run", *self.arguments]
            self.process = subprocess.Popen(command, cwd=self.bed.directory, env=variables, stderr=output)
        wait_until(f"{self.name} is ready", lambda: self.request("/-/ready"))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def request(self, path: str) -> bytes:
        with urllib.request.urlopen(f"http://{self.admin}{path}", timeout=60) as response:
            return bytes(response.read())

    def has_logged(self, pattern: str) -> bool:
        return re.search(pattern, self.output.read_text()) is not None


class FleetBed(contextlib.ExitStack):
    """A temporary directory with certificates. It stops its processes and servers on exit."""

    def __init__(self, corten: str) -> None:
        super().__init__()
        self.corten = corten
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.variables: dict[str, str] = {}
        self.gateways: list[Node] = []
        subprocess.run([CERTIFICATES, "IP:127.0.0.1"], cwd=self.directory, check=True, capture_output=True)
        for name, text in {"gateway": GATEWAY, "edge": EDGE, "next": ""}.items():
            self.write(name, text)

    def write(self, name: str, text: str) -> None:
        (self.directory / "new").write_text(text)
        (self.directory / "new").replace(self.directory / f"{name}.alloy")

    def serve(self, server: socketserver.TCPServer) -> str:
        """Starts a server, and returns its address."""
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.server_close)
        self.callback(server.shutdown)
        return f"127.0.0.1:{server.server_address[1]}"

    def start_gateways(self, count: int) -> None:
        gossip = [f"127.0.0.1:{port}" for port in free_ports(count)]
        for index, address in enumerate(gossip):
            cluster = [
                "--cluster.enabled",
                "--cluster.insecure-gossip",
                f"--cluster.node-name=gateway-{index}",
                f"--cluster.listen-addr={address}",
                f"--cluster.peer-listen-addr=127.0.0.1:{free_ports(1)[0]}",
                f"--cluster.join-addresses={gossip[0]}",
            ]
            self.gateways.append(Node(self, f"gateway-{index}", ["gateway.alloy", *(cluster if count > 1 else [])]))
        self.variables["FLEET_URL"] = "https://" + self.serve(Balancer([node.port for node in self.gateways]))

    def edges(self) -> list[dict[str, Any]]:
        return list(json.loads(self.gateways[0].request("/api/v0/fleet"))[0]["edges"])

    def fleet(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.corten, "fleet", *arguments, f"--server={self.gateways[0].admin}"]
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True, check=False)
