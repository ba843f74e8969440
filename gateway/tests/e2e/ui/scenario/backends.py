"""The scrape targets, and the backends that record what they store."""

import re
import struct
import threading
from dataclasses import dataclass

import cramjam

from e2e.harness import Request, Response, Testbed, free_port, http, wire
from e2e.ui.scenario.plan import Labels, render_selector

REMOTE_WRITE, LOKI, OTLP = "/api/v1/write", "/loki/api/v1/push", "/v1/logs"
PLAIN_TEXT = {"Content-Type": "text/plain"}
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
    for group in wire.fields(body if path == OTLP else bytes(cramjam.snappy.decompress_raw(body)), 1):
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


class Backend:
    """Stores logs itself, and samples in a real Prometheus, which has no tenants and hides staleness markers."""

    def __init__(self, testbed: Testbed, name: str) -> None:
        self.name, address = name, f"127.0.0.1:{free_port()}"
        self.prometheus_url = f"http://{address}"
        (testbed.directory / f"{name}.yml").write_text("{}")
        testbed.process(
            "prometheus", f"--config.file={name}.yml", f"--storage.tsdb.path={name}", f"--web.listen-address={address}",
            "--web.enable-remote-write-receiver", name=name, ready=f"{self.prometheus_url}/-/ready",
        )  # fmt: skip
        self.failing_paths: set[str] = set()
        self.rejects_invalid_lines = True
        self.lock = threading.Lock()
        self.items: dict[str, set[StoredItem]] = {REMOTE_WRITE: set(), LOKI: set(), OTLP: set()}
        self.url = testbed.backend(self.store, keep_requests=False).url

    def stored(self, path: str) -> set[StoredItem]:
        with self.lock:
            return set(self.items[path])

    def stored_lines(self, prefix: str) -> set[str]:
        """Returns the first word of each OTLP log line that has the prefix."""
        return {
            item.content.split()[0].decode() for item in self.stored(OTLP) if item.content.startswith(prefix.encode())
        }

    def query(self, query: str) -> list[dict]:
        return http(f"{self.prometheus_url}/api/v1/query", params={"query": query}, timeout=60).json()["data"]["result"]

    def stored_series(self, search: Labels) -> list[Labels]:
        return [series["metric"] for series in self.query(render_selector(search))]

    def store(self, request: Request) -> Response:
        if request.path in self.failing_paths:
            return Response(503, f"{self.name} is down for [{request.tenant}]", PLAIN_TEXT)
        items = decode_items(request.path, request.tenant, request.body)
        invalid = [item.content for item in items if item.content.startswith(b"invalid-")]
        if invalid and self.rejects_invalid_lines:
            return Response(400, f"{self.name} rejects {invalid[0].decode()}", PLAIN_TEXT)
        if request.path == REMOTE_WRITE:
            url, headers = self.prometheus_url + REMOTE_WRITE, dict(request.headers)
            if not (response := http(url, request.body, headers=headers, check=False, timeout=60)).ok:
                return Response(response.status_code, response.content, PLAIN_TEXT)
        with self.lock:
            self.items[request.path].update(items)
        return Response(204 if request.path == REMOTE_WRITE else 200, b"", {"Content-Type": "application/x-protobuf"})


class ScrapeTarget:
    def __init__(self, testbed: Testbed, series: list[Labels]) -> None:
        self.lines = [
            labels["__name__"] + render_selector({name: labels[name] for name in labels.keys() - {"__name__"}})
            for labels in series
        ]
        # The node of each scrape.
        self.scrapers: list[str] = []
        self.address = testbed.backend(self.expose, keep_requests=False).address

    def expose(self, request: Request) -> Response:
        self.scrapers.append(request.headers["X-Node"])
        value = len(self.scrapers)
        text = "".join(f"{line} {value}\n" for line in self.lines)
        return Response(200, text, {"Content-Type": "text/plain; version=0.0.4"})
