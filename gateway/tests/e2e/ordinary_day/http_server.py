"""The common parts of the suite's own HTTP servers."""

import contextlib
import http.client
import http.server
import threading


class BackgroundServer(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def start(self) -> None:
        threading.Thread(target=self.serve_forever, daemon=True).start()


class RequestHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with contextlib.suppress(ConnectionResetError, BrokenPipeError):  # Clients time out and restart.
            super().handle()

    def read_body(self) -> bytes:
        return self.rfile.read(int(self.headers["Content-Length"]))

    def respond(self, status: int, body: bytes = b"", content_type: str = "text/plain") -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def forward(self, port: int, body: bytes) -> tuple[int, bytes, str]:
        """Sends this request to a local port, and returns the arguments of `respond`."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            return response.status, response.read(), response.getheader("Content-Type", "text/plain")
