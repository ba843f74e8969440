"""Clients that send items with a marker such as `<span 7>`, and a backend that counts the markers in any protocol."""

import re
import threading
import time
from collections import Counter
from typing import Any

import cramjam

from e2e.harness import Request, Testbed, http
from e2e.real_kubelet.commands import HOST

BACKEND_PORT = 9000
BACKEND_URL = f"http://{HOST}:{BACKEND_PORT}"


def find_numbers(kind: str, content: bytes) -> Counter[int]:
    return Counter(map(int, re.findall(rf"<{kind} (\d+)>".encode(), content)))


class RecordingBackend:
    """Accepts OTLP/HTTP, and remote write and Loki pushes on paths that end in /push."""

    def __init__(self, testbed: Testbed) -> None:
        self.requests: list[tuple[str, bytes]] = []
        testbed.backend(self.record, host=HOST, port=BACKEND_PORT, keep_requests=False)

    def record(self, request: Request) -> None:
        # A Loki push is compressed without a Content-Encoding.
        is_snappy = request.path.endswith("/push") and request.headers["Content-Encoding"] != "gzip"
        body = bytes(cramjam.snappy.decompress_raw(request.body)) if is_snappy else request.decompressed()
        self.requests.append((request.path, body))

    def content(self, path_prefix: str = "/") -> bytes:
        return b"".join(body for path, body in self.requests if path.startswith(path_prefix))

    def stored(self, kind: str, path_prefix: str = "/") -> Counter[int]:
        return find_numbers(kind, self.content(path_prefix))


def build_request(signal: str, marker: str) -> dict[str, Any]:
    if signal == "logs":
        return {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": marker}}]}]}]}
    identifier = f"{time.time_ns():032x}"
    span = {"traceId": identifier, "spanId": identifier[16:], "name": marker}
    return {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}


class NumberingClient:
    """Sends an OTLP item every two seconds, each on a new connection, and does not retry."""

    def __init__(self, kind: str, address: str, signal: str) -> None:
        self.kind, self.address, self.signal = kind, address, signal
        self.acknowledged: set[int] = set()
        self.failures = 0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.send_until_stopped, daemon=True)
        self.thread.start()

    def send_until_stopped(self) -> None:
        while not self.stopping.wait(2):
            number = len(self.acknowledged) + self.failures
            request = build_request(self.signal, f"<{self.kind} {number}>")
            try:
                http(f"http://{self.address}/v1/{self.signal}", json=request, timeout=60)
                self.acknowledged.add(number)
            except OSError:
                self.failures += 1

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
