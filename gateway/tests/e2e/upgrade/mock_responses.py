"""A server with fixed responses. An archive can store them, so that the tests can serve them too."""

import http.server
import json
import threading
from typing import Any


class MockApi(http.server.ThreadingHTTPServer):
    """Sends the newest response whose patterns all occur in the request's URL or body, and otherwise 503."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), MockApiHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.responses: list[dict[str, Any]] = []
        self.requests: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def serve(self, patterns: list[str], body: object) -> None:
        self.responses.insert(0, {"patterns": patterns, "body": body if isinstance(body, str) else json.dumps(body)})


class MockApiHandler(http.server.BaseHTTPRequestHandler):
    server: MockApi

    def do_GET(self) -> None:
        request = f"{self.path} {self.rfile.read(int(self.headers['Content-Length'] or 0)).decode()}"
        self.server.requests.append(request)
        responses = list(self.server.responses)
        bodies = [response["body"] for response in responses if all(text in request for text in response["patterns"])]
        body = bodies[0].encode() if bodies else b""
        self.send_response(200 if bodies else 503)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_: object) -> None:
        pass
