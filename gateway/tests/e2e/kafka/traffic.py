"""Clients that send numbered items of every family, and a backend that records their arrival."""

import collections
import http.server
import json
import random
import re
import threading
import time

from tier import Tier, request
from wire import field, label, sample, snappy, unsnap

# The receiver of each kind of data.
KINDS = {"logs": "otlp", "traces": "otlp", "metrics": "otlp", "lines": "loki", "series": "push", "profiles": "pyroscope"}
ORDERED = ("metrics", "lines")
KEYS = 8  # series, streams or traces in each request
ITEM = re.compile(rb"<(\w+) (\d+) (\d+)>")
STARTED = int(time.time() * 1000)


def items_per_request(kind: str) -> int:
    return 1 if kind == "profiles" else KEYS


def tenant(kind: str) -> str:
    return f"team-{kind}"


def profile(number: int) -> bytes:
    """Every 50th profile exceeds the brokers' default message size."""
    return f"<profiles 0 {number}>".encode() + random.Random(number).randbytes(100 if number % 50 else 1_500_000)


def encode(kind: str, number: int) -> tuple[str, bytes, dict[str, str]]:
    """Returns the path, body and headers of a request."""
    if kind == "profiles":
        return "/ingest?name=app", profile(number), {}
    if kind == "series":
        labels = (label("__name__", "load") + label("key", str(key)) for key in range(KEYS))
        body = snappy(b"".join(field(1, series + sample(number, STARTED + number)) for series in labels))
        return "/api/v1/metrics/write", body, {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    now, groups = str((STARTED + number) * 10**6), []
    for key in range(KEYS):
        item = f"<{kind} {key} {number}>"
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": f"app{key}"}}]}
        span = {"name": item, "traceId": f"{number * KEYS + key + 1:032x}", "spanId": "1" * 16}
        metric = {"name": "load", "description": item, "gauge": {"dataPoints": [{"timeUnixNano": now, "asInt": "1"}]}}
        by_kind = {
            "lines": {"stream": {"key": str(key)}, "values": [[now, item]]},
            "logs": {"resource": resource, "scopeLogs": [{"logRecords": [{"body": {"stringValue": item}}]}]},
            "traces": {"resource": resource, "scopeSpans": [{"spans": [span]}]},
            "metrics": {"resource": resource, "scopeMetrics": [{"metrics": [metric]}]},
        }
        groups.append(by_kind[kind])
    root = {"lines": "streams", "logs": "resourceLogs", "traces": "resourceSpans", "metrics": "resourceMetrics"}[kind]
    path = "/loki/api/v1/push" if kind == "lines" else f"/v1/{kind}"
    return path, json.dumps({root: groups}).encode(), {"Content-Type": "application/json"}


def send(tier: Tier, gateway: str, kind: str, number: int) -> int:
    path, body, headers = encode(kind, number)
    return request(tier.port(f"{gateway} {KINDS[kind]}"), path, body, headers | {"X-Scope-OrgID": tenant(kind)})[0]


class Client(threading.Thread):
    """Sends each request to a random gateway until one acknowledges it."""

    def __init__(self, tier: Tier, gateways: list[str], kind: str) -> None:
        super().__init__(daemon=True)
        self.tier, self.gateways, self.kind = tier, gateways, kind
        self.acknowledged = 0
        self.limit = 0

    def run(self) -> None:
        while True:
            if self.acknowledged < self.limit:
                self.acknowledged += send(self.tier, random.choice(self.gateways), self.kind, self.acknowledged) // 100 == 2
            time.sleep(0.1)


class Backend(http.server.ThreadingHTTPServer):
    """Records items, and forwards remote write to a real Prometheus."""

    request_queue_size = 128

    def __init__(self, tier: Tier) -> None:
        super().__init__(("127.0.0.1", tier.port("backend")), BackendHandler)
        self.prometheus = tier.port("prometheus")
        self.is_down = False
        self.blocked_tenants: set[str] = set()
        self.lock = threading.Lock()
        self.arrivals: dict[str, collections.Counter[tuple[int, int]]] = {kind: collections.Counter() for kind in KINDS}
        self.errors: list[str] = []

    def record(self, body: bytes, sent_as: str) -> None:
        with self.lock:
            for found in ITEM.finditer(body):
                kind, key, number = found[1].decode(), int(found[2]), int(found[3])
                if sent_as != tenant(kind):
                    self.errors.append(f"{found[0]!r} has the tenant {sent_as}")
                if kind in ORDERED and number > 0 and (key, number - 1) not in self.arrivals[kind]:
                    self.errors.append(f"{found[0]!r} overtook its predecessor")
                if kind == "profiles" and body != profile(number):
                    self.errors.append(f"{found[0]!r} is corrupt")
                self.arrivals[kind][key, number] += 1

    def stored(self, kind: str) -> int:
        """The number of distinct items."""
        if kind != "series":
            return len(self.arrivals[kind])
        response = json.loads(request(self.prometheus, "/api/v1/query?query=sum(count_over_time(load[1h]))")[1])
        return sum(int(series["value"][1]) for series in response["data"]["result"])


class BackendHandler(http.server.BaseHTTPRequestHandler):
    server: Backend

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        body, status, text = self.rfile.read(length), 200, ""
        if self.server.is_down or self.headers["X-Scope-OrgID"] in self.server.blocked_tenants or len(body) < length:
            status = 503
        elif self.path == "/api/v1/write":
            status, text = request(self.server.prometheus, self.path, body, dict(self.headers))
        else:
            self.server.record(unsnap(body) if "loki" in self.path else body, self.headers["X-Scope-OrgID"])
        try:
            self.send_response(status or 503)
            self.send_header("Content-Length", str(len(text.encode())))
            self.end_headers()
            self.wfile.write(text.encode())
        except ConnectionError:
            pass  # The gateway was killed.

    def log_message(self, *_: object) -> None:
        pass
