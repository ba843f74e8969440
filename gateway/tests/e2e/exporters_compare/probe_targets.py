"""The HTTP, SMTP and gRPC servers that the blackbox exporters probe, and their certificates."""

import gzip
import socketserver
import ssl

from e2e.exporters_compare.exporters import serve
from e2e.harness import Response, run

# The exporters expose subjects as labels, so these have repeated fields and characters that need escaping.
CA_SUBJECT = "/C=DE/O=Test, Inc./CN=Authority"
SUBJECT = "/C=DE/ST=B/L=Berlin/O=A+B/OU=one/OU=two/CN=localhost/emailAddress=a@b.test"


def create_ca(directory):
    command = "openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -days 300 -subj"
    run(*command.split(), CA_SUBJECT, cwd=directory)
    return str(directory / "ca.pem")


def issue_certificate(directory, days):
    """Returns a server context whose certificate is signed by the CA in `directory`."""
    (directory / "names").write_text("subjectAltName=DNS:localhost,DNS:*.test,IP:127.0.0.1")
    request = "openssl req -newkey rsa:2048 -nodes -keyout server.key -out server.csr -subj"
    run(*request.split(), SUBJECT, cwd=directory)
    sign = "openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -CAcreateserial -extfile names -out server.pem"
    run(*sign.split(), "-days", days, cwd=directory)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "server.pem", directory / "server.key")
    return context


def respond_as_site(request):
    path, _, query = request.target.partition("?")
    body, headers, status = f"hello {request.headers['Host'].split(':')[0]}\n", {}, 200
    if path == "/status":
        status = int(query)
    elif path == "/to":
        status, headers = 302, {"Location": query, "Set-Cookie": "seen=1; Path=/"}
    elif path == "/endless":
        status, headers = 302, {"Location": path}
    elif path == "/cookie" and "seen=1" not in request.headers.get("Cookie", ""):
        status = 403
    elif path == "/gzip":
        body, headers = gzip.compress(b"x" * 5000), {"Content-Encoding": "gzip"}
    elif path == "/secret" and not request.headers.get("Authorization", "").startswith("Basic dXNlcjpw"):
        status = 401
    elif path == "/agent" and not request.headers["User-Agent"].startswith("Blackbox"):
        status = 400
    elif path == "/echo":
        body = request.body + request.method.encode()
    elif path == "/chunked":
        body, headers = iter([b"5\r\nhello\r\n0\r\n\r\n"]), {"Transfer-Encoding": "chunked"}
    # Header names are case-insensitive, so X-Two has two values.
    common = {"Last-Modified": "Sun, 06 Nov 1994 08:49:37 GMT", "X-Two": "1", "X-TWO": "2"}
    return Response(status, body, headers | common)


class Mail(socketserver.StreamRequestHandler):
    """A mock SMTP server that supports the dialogue up to STARTTLS."""

    def handle(self) -> None:
        """Responds to each line."""
        self.wfile.write(b"220-welcome\r\n220 mail.test ESMTP ready\r\n")
        for line in self.rfile:
            if line.startswith(b"EHLO"):
                self.wfile.write(b"250-" + line[5:].strip() + b"\r\n250 STARTTLS\r\n")
            elif line.startswith(b"STARTTLS"):
                self.wfile.write(b"220 go\r\n")
                stream = self.server.starttls.wrap_socket(self.request, server_side=True)
                stream.sendall(b"")
                stream.recv(100)
                stream.sendall(b"250 secure\r\n")
                stream.recv(100)
                return
            else:
                return


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Encodes an HTTP/2 frame."""
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def literal(name: bytes, value: bytes) -> bytes:
    """Encodes an HPACK literal header."""
    return b"\0" + bytes([len(name)]) + name + bytes([len(value)]) + value


class Health(socketserver.StreamRequestHandler):
    """A gRPC health server. Every service is SERVING except `down`, and `gone` is unknown."""

    def handle(self) -> None:
        """Responds to each complete request."""
        try:
            self.rfile.read(24)
            self.wfile.write(frame(4, 0, 0))
            request = b""
            while head := self.rfile.read(9):
                payload = self.rfile.read(int.from_bytes(head[:3], "big"))
                kind, flags, stream = head[3], head[4], int.from_bytes(head[5:], "big")
                if kind in (4, 6) and not flags & 1:
                    self.wfile.write(frame(kind, 1, 0, payload if kind == 6 else b""))
                request += payload if kind == 0 else b""
                if kind == 0 and flags & 1:
                    self.respond(stream, request)
        except (ConnectionError, ssl.SSLError):
            pass

    def respond(self, stream: int, request: bytes) -> None:
        """Sends a response and its status."""
        kind = b"\x88" + literal(b"content-type", b"application/grpc")
        status = b"5" if b"gone" in request else b"0"
        health = b"\x08\x02" if b"down" in request else b"\x08\x01"
        self.wfile.write(frame(1, 4, stream, kind))
        if status == b"0":
            self.wfile.write(frame(0, 0, stream, b"\0" + len(health).to_bytes(4, "big") + health))
        self.wfile.write(frame(1, 5, stream, literal(b"grpc-status", status)))


class ProbedServer(socketserver.ThreadingTCPServer):
    def handle_error(self, *_):
        """Ignores errors: a failed probe disconnects early."""


def serve_tcp(testbed, handler, *, tls=None, starttls=None):
    """Starts a server and returns its port."""
    server = ProbedServer(("127.0.0.1", 0), handler)
    server.starttls = starttls
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    return serve(testbed, server)
