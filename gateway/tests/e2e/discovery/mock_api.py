"""A mock API that serves HTTP, HTTPS and HTTP proxy requests on one loopback port."""

import json
import socket
import ssl
import subprocess
import sys
import threading
import urllib.parse
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

TLS_HANDSHAKE = b"\x16"


@dataclass
class Request:
    """A received request. `query` has the last value of each parameter, and `queries` has all values."""

    method: str
    host: str
    path: str
    query: dict[str, str]
    queries: dict[str, list[str]]
    headers: Message
    body: bytes
    raw_target: str


@dataclass
class Response:
    """A response. A body that is not a string or bytes is sent as JSON."""

    status: int = 200
    body: object = ""
    headers: dict[str, str] = field(default_factory=dict)


# Returns a Response, the body of a successful response, or None for 404.
Handler = Callable[[Request], object]


class MockApi(ThreadingHTTPServer):
    """Passes every request to `handler`. As a proxy, it serves the requests itself and forwards nothing."""

    request_queue_size = 128

    def __init__(self, handler: Handler, hosts: Sequence[str], directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), Connection)
        self.handler = handler
        self.requests: list[Request] = []
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.tls_url = f"https://127.0.0.1:{self.server_port}"
        self.ca_file = str(directory / "ca.pem")
        self.tls = issue_certificate(hosts, directory)
        # Prometheus settings, and environment variables, that send requests for a fixed host name here.
        self.proxy_settings = {"proxy_url": self.url, "tls_config": {"ca_file": self.ca_file}}
        self.proxy_variables = {"HTTPS_PROXY": self.url, "SSL_CERT_FILE": self.ca_file}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: socket.socket, client_address: tuple[str, int]) -> None:
        # Clients are killed with their connections open.
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


class Connection(BaseHTTPRequestHandler):
    """One client connection."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: MockApi

    def setup(self) -> None:
        if self.request.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE:
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_CONNECT(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.setup()
        self.close_connection = False

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        queries = urllib.parse.parse_qs(url.query, keep_blank_values=True)
        query = {name: values[-1] for name, values in queries.items()}
        body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        request = Request(self.command, self.headers["Host"], urllib.parse.unquote(url.path), query, queries, self.headers, body, self.path)
        self.server.requests.append(request)
        response = self.server.handler(request)
        if not isinstance(response, Response):
            response = Response(404, {"message": "not found"}) if response is None else Response(200, response)
        content = response.body if isinstance(response.body, str | bytes) else json.dumps(response.body)
        content = content.encode() if isinstance(content, str) else content
        self.send_response(response.status)
        for name, value in ({"Content-Type": "application/json", "Content-Length": str(len(content))} | response.headers).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    do_HEAD = do_POST = do_PUT = do_GET

    def log_message(self, *_: object) -> None:
        pass


def issue_certificate(hosts: Sequence[str], directory: Path) -> ssl.SSLContext:
    """Creates a CA and a server certificate for loopback and `hosts`."""
    names = ",".join(["IP:127.0.0.1", *(f"DNS:{host}" for host in ("localhost", *hosts))])
    signed = f"-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
    for name, options in ("ca", ""), ("server", signed):
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN={name} -keyout {name}.key -out {name}.pem"
        subprocess.run([*command.split(), *options.split()], cwd=directory, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.pem", directory / "server.key")
    return context
