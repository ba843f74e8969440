"""The HTTP server that stands in for a backend, a scrape target or an API."""

import contextlib
import gzip
import json
import socket
import ssl
import sys
import threading
import urllib.parse
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Self

import cramjam
import trustme

from .ports import free_port

TLS_HANDSHAKE = b"\x16"
DECOMPRESSORS = {"gzip": gzip.decompress, "snappy": cramjam.snappy.decompress_raw, "zstd": cramjam.zstd.decompress}


@dataclass
class Request:
    """`target` is the path and query as sent. `query` has the last value of each parameter, and `queries` all."""

    method: str
    target: str
    headers: Message
    body: bytes
    client: tuple[str, int]

    def __post_init__(self) -> None:
        url = urllib.parse.urlsplit(self.target)
        self.path = urllib.parse.unquote(url.path)
        self.queries = urllib.parse.parse_qs(url.query, keep_blank_values=True)
        self.query = {name: values[-1] for name, values in self.queries.items()}
        self.tenant = self.headers.get("X-Scope-OrgID", "")

    def decompressed(self) -> bytes:
        return bytes(DECOMPRESSORS.get(self.headers["Content-Encoding"], bytes)(self.body))


@dataclass
class Response:
    """A body is bytes, a string, an iterator of bytes that is streamed, or a value that is sent as JSON."""

    status: int = 200
    body: object = b""
    headers: Mapping[str, str] = field(default_factory=dict)


# Returns a Response, or the body of a response with status 200. None is an empty body.
# A handler that raises a ConnectionError closes the connection without a response.
Handler = Callable[[Request], object]


class Certificates:
    """A CA, and a certificate for loopback and `hosts` that servers and clients can use."""

    def __init__(self, directory: Path, *hosts: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.ca_file, self.cert_file, self.key_file = (str(directory / f"{name}.pem") for name in ("ca", "cert", "key"))
        authority = trustme.CA()
        issued = authority.issue_cert("127.0.0.1", "localhost", *hosts)
        authority.cert_pem.write_to_path(self.ca_file)
        issued.cert_chain_pems[0].write_to_path(self.cert_file)
        issued.private_key_pem.write_to_path(self.key_file)

    def server_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=self.ca_file)
        context.load_cert_chain(self.cert_file, self.key_file)
        return context


class MockBackend:
    """Passes each complete request to `handler`, in the thread of its connection, and keeps it in `requests`.

    With `tls`, the same port also serves HTTPS. As a proxy, it serves the requests itself and forwards nothing.
    An exception in the handler fails the test.
    """

    def __init__(
        self,
        handler: Handler | None = None,
        *,
        host: str = "127.0.0.1",
        port: int | None = None,
        tls: ssl.SSLContext | None = None,
        keep_requests: bool = True,
    ) -> None:
        self.handler = handler or (lambda _: None)
        self.host, self.port, self.tls, self.keep_requests = host, port or free_port(), tls, keep_requests
        self.address = f"{host}:{self.port}"
        self.url, self.tls_url = f"http://{self.address}", f"https://{self.address}"
        self.requests: list[Request] = []
        self.errors: list[BaseException] = []
        self.connections: set[socket.socket] = set()
        self.listener: Listener | None = None

    def start(self) -> Self:
        self.listener = Listener((self.host, self.port), Connection)
        self.listener.backend = self
        threading.Thread(target=self.listener.serve_forever, args=(0.1,), daemon=True).start()
        return self

    def stop(self) -> None:
        """Closes the port and the connections, until the next start."""
        if listener := self.listener:
            self.listener = None
            listener.shutdown()
            listener.server_close()
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.stop()
        if self.errors:
            raise self.errors[0]


class Listener(ThreadingHTTPServer):
    request_queue_size = 4096
    backend: MockBackend

    def handle_error(self, *_: object) -> None:
        # Clients are killed with their connections open.
        if not isinstance(sys.exception(), OSError):
            self.backend.errors.append(sys.exception())


class Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Listener

    def setup(self) -> None:
        backend = self.server.backend
        if backend.tls and self.request.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE:
            self.request = backend.tls.wrap_socket(self.request, server_side=True)
        backend.connections.add(self.request)
        super().setup()

    def finish(self) -> None:
        self.server.backend.connections.discard(self.request)
        super().finish()

    def do_CONNECT(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.setup()
        self.close_connection = False

    def do_GET(self) -> None:
        backend = self.server.backend
        request = Request(self.command, self.path, self.headers, self.read_body(), self.client_address)
        if backend.keep_requests:
            backend.requests.append(request)
        response = backend.handler(request)
        self.respond(response if isinstance(response, Response) else Response(200, response))

    do_DELETE = do_HEAD = do_OPTIONS = do_PATCH = do_POST = do_PUT = do_GET

    def read_body(self) -> bytes:
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.read_exactly(int(self.headers.get("Content-Length", "0")))
        chunks = []
        while chunk := self.read_exactly(int(self.rfile.readline() or b"0", 16) + len(b"\r\n"))[:-2]:
            chunks.append(chunk)
        return b"".join(chunks)

    def read_exactly(self, length: int) -> bytes:
        if len(data := self.rfile.read(length)) < length:
            raise ConnectionResetError
        return data

    def respond(self, response: Response) -> None:
        body, headers = response.body, {}
        if not isinstance(body, bytes | str | Iterator | None):
            body, headers["Content-Type"] = json.dumps(body), "application/json"
        if isinstance(body, Iterator):
            headers["Connection"] = "close"
        else:
            body = body.encode() if isinstance(body, str) else body or b""
            body, headers["Content-Length"] = [body], str(len(body))

        self.send_response(response.status)
        for name, value in {**headers, **response.headers}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.writelines(body)

    def log_message(self, *_: object) -> None:
        pass
