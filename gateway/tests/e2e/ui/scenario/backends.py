"""The scrape targets, and the backends that record what they store."""

import re
import struct
import threading
from dataclasses import dataclass

import wire
from aggregation.servers import Prometheus, Testbed
from ordinary_day.http_server import BackgroundServer, RequestHandler
from plan import Labels, render_selector

REMOTE_WRITE, LOKI, OTLP = "/api/v1/write", "/loki/api/v1/push", "/v1/logs"
STALENESS_MARKER = struct.pack("<BQ", 9, 0x7FF0000000000002)


@dataclass(frozen=True)
class StoredItem:
    """A log line, or an encoded sample. Every item is unique, so a retry adds none."""

    tenant: str
    labels: frozenset[tuple[str, str]]
    content: bytes

    def label(self, name: str) -> str:
        return dict(self.labels).get(name, "")


def nested_fields(message: bytes, *numbers: int) -> list[bytes]:
    values = [message]
    for number in numbers:
        values = [value for outer in values for value in wire.fields(outer, number)]
    return values


def decode_items(path: str, tenant: str, body: bytes) -> list[StoredItem]:
    items = []
    for group in wire.fields(body if path == OTLP else wire.unsnap(body), 1):
        if path == OTLP:
            labels = [("service_name", nested_fields(group, 1, 1, 2, 1)[0].decode())]
            contents = nested_fields(group, 2, 2, 5, 1)
        elif path == LOKI:
            labels = re.findall(r'(\w+)="([^"]*)"', wire.fields(group, 1)[0].decode())
            contents = nested_fields(group, 2, 2)
        else:
            pairs = zip(nested_fields(group, 1, 1), nested_fields(group, 1, 2), strict=True)
            labels = [(name.decode(), value.decode()) for name, value in pairs]
            contents = wire.fields(group, 2)
        items += [StoredItem(tenant, frozenset(labels), content) for content in contents]
    return items


class Backend(BackgroundServer):
    """Stores logs itself, and samples in a real Prometheus, which has no tenants and hides staleness markers."""

    def __init__(self, testbed: Testbed, name: str) -> None:
        super().__init__(("127.0.0.1", 0), BackendHandler)
        self.name = name
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.prometheus = Prometheus(testbed, name)
        self.failing_paths: set[str] = set()
        self.rejects_invalid_lines = True
        self.lock = threading.Lock()
        self.items: dict[str, set[StoredItem]] = {REMOTE_WRITE: set(), LOKI: set(), OTLP: set()}
        self.start()

    def stored(self, path: str) -> set[StoredItem]:
        with self.lock:
            return set(self.items[path])

    def stored_lines(self, prefix: str) -> set[str]:
        """Returns the first word of each OTLP log line that has the prefix."""
        return {
            item.content.split()[0].decode() for item in self.stored(OTLP) if item.content.startswith(prefix.encode())
        }

    def stored_series(self, search: Labels) -> list[Labels]:
        return [series["metric"] for series in self.prometheus.query(render_selector(search))]

    def outage_message(self, tenant: str) -> str:
        return f"{self.name} is down for [{tenant}]"


class BackendHandler(RequestHandler):
    server: Backend

    def do_POST(self) -> None:
        backend, body, tenant = self.server, self.read_body(), self.headers.get("X-Scope-OrgID", "")
        if len(body) < int(self.headers["Content-Length"]):
            return
        if self.path in backend.failing_paths:
            self.respond(503, backend.outage_message(tenant).encode())
            return
        items = decode_items(self.path, tenant, body)
        invalid = [item.content for item in items if item.content.startswith(b"invalid-")]
        if invalid and backend.rejects_invalid_lines:
            self.respond(400, f"{backend.name} rejects {invalid[0].decode()}".encode())
            return
        status, response, _ = (
            self.forward(backend.prometheus.port, body) if self.path == REMOTE_WRITE else (200, b"", "")
        )
        if status < 300:
            with backend.lock:
                backend.items[self.path].update(items)
        self.respond(status, response, "application/x-protobuf" if status < 300 else "text/plain")


class ScrapeTarget(BackgroundServer):
    def __init__(self, series: list[Labels]) -> None:
        super().__init__(("127.0.0.1", 0), TargetHandler)
        self.address = f"127.0.0.1:{self.server_port}"
        self.lines = [
            labels["__name__"] + render_selector({name: labels[name] for name in labels.keys() - {"__name__"}})
            for labels in series
        ]
        # The node of each scrape.
        self.scrapers: list[str] = []
        self.start()


class TargetHandler(RequestHandler):
    server: ScrapeTarget

    def do_GET(self) -> None:
        self.server.scrapers.append(self.headers["X-Node"])
        value = len(self.server.scrapers)
        self.respond(
            200, "".join(f"{line} {value}\n" for line in self.server.lines).encode(), "text/plain; version=0.0.4"
        )
