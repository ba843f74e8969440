"""Sends numbered items through a gateway that is killed, and finds them in a backend's data."""

import contextlib
import gzip
import http.client
import http.server
import itertools
import json
import os
import re
import threading
import time
import urllib.request
from collections.abc import Callable, Iterable
from email.message import Message
from pathlib import Path

from processes import ProcessTest, free_port, get

TOOLS = Path(os.environ["TOOLS"])
ITEMS = 1200
REQUEST_ITEMS = 20
KILL_EVERY = 300
SIGNALS = ("logs", "metrics", "traces")
RETRY = 'retry_on_failure { max_interval = "200ms" }'
JVM = "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1"
START = time.time_ns()


def call(method: str, url: str, body: object = None) -> str:
    """Sends JSON and returns the body of the response."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    with urllib.request.urlopen(request, timeout=60) as response:
        return response.read().decode()


def block(name: str, *lines: str) -> str:
    return "\n".join([f"{name} {{", *lines, "}\n"])


def exporter(kind: str, url: str, *lines: str, label: str = "test") -> str:
    return block(f'otelcol.exporter.{kind} "{label}"', *lines, RETRY, f'client {{ endpoint = "{url}" }}')


def output(signals: Iterable[str], *components: str) -> str:
    inputs = ", ".join(f"otelcol.{component}.input" for component in components)
    return block("output", *(f"{signal} = [{inputs}]" for signal in signals))


def attributes(values: dict[str, str]) -> list[object]:
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]


def item(signal: str, number: int, **values: str) -> dict[str, object]:
    """An item that contains `item-SIGNAL-NUMBER` once."""
    name, now = f"item-{signal}-{number}", str(START + number * 1000)
    if signal == "logs":
        return {"timeUnixNano": now, "body": {"stringValue": f'{name} "é"\n\\'}, "attributes": attributes(values)}
    if signal == "metrics":
        point = {"timeUnixNano": now, "asDouble": 1.5, "attributes": attributes({"item": name} | values)}
        return {"name": "load", "gauge": {"dataPoints": [point]}}
    return {
        "traceId": "1" * 32,
        "spanId": f"{number + 1:016x}",
        "name": name,
        "kind": 3,
        "startTimeUnixNano": now,
        "endTimeUnixNano": str(int(now) + 5000),
        "attributes": attributes({"peer.service": "db"} | values),
        "events": [{"name": "retry", "timeUnixNano": now}],
    }


def numbers(signal: str, text: str) -> list[int]:
    return sorted(map(int, re.findall(rf"item-{signal}-(\d+)", text)))


class StoreTest(ProcessTest):
    def gateway(self, config: str, outputs: str = "") -> None:
        """Starts the gateway under test, with an OTLP receiver if there are outputs."""
        self.admin, self.otlp = free_port(), free_port()
        if outputs:
            config += block('otelcol.receiver.otlp "test"', f'http {{ endpoint = "127.0.0.1:{self.otlp}" }}', outputs)
        (self.directory / f"{self.admin}.alloy").write_text(config)
        self.launch()

    def launch(self) -> None:
        flags = f"--storage.path={self.admin}", f"--server.http.listen-addr=127.0.0.1:{self.admin}", "--stability.level=experimental"
        self.process = self.start(self.admin, os.environ["CORTEN"], "run", f"{self.admin}.alloy", *flags)
        self.wait_until(lambda: self.page("/-/ready"), "readiness")

    def kill_and_restart(self) -> None:
        self.process.kill()
        self.process.wait()
        self.launch()

    def page(self, path: str) -> str:
        return get(f"http://127.0.0.1:{self.admin}{path}")

    def metric(self, name: str) -> float:
        """The sum of a metric's series."""
        return sum(map(float, re.findall(rf"^{name}{{.*}} (\S+)$", self.page("/metrics"), re.MULTILINE)))

    def send(self, signal: str, items: Iterable[object]) -> None:
        kind, entries = {"logs": ("Logs", "logRecords"), "metrics": ("Metrics", "metrics"), "traces": ("Spans", "spans")}[signal]
        resource = {"resource": {"attributes": attributes({"service.name": "shop"})}, f"scope{kind}": [{entries: list(items)}]}
        call("POST", f"http://127.0.0.1:{self.otlp}/v1/{signal}", {f"resource{kind}": [resource]})

    def drain(self) -> None:
        self.wait_until(lambda: self.metric("corten_queue_items") == 0, "empty queues")

    def send_with_kills(self, *signals: str, **values: str) -> None:
        """Sends `ITEMS` of each signal, and kills the gateway directly after some acknowledgements."""
        for end in range(REQUEST_ITEMS, ITEMS + 1, REQUEST_ITEMS):
            for signal in signals:
                self.send(signal, (item(signal, number, **values) for number in range(end - REQUEST_ITEMS, end)))
            if end % KILL_EVERY == 0:
                self.kill_and_restart()
            elif end % KILL_EVERY == 2 * KILL_EVERY // 3:
                # A slow backend would otherwise confirm nothing between two kills.
                self.drain()
        self.drain()
        self.assertEqual(self.metric("corten_dead_letter_items"), 0, self.log.read_text()[-3000:])

    def expect_all(self, read: Callable[[], str], *signals: str) -> None:
        """Waits until the backend has every item."""
        self.wait_until(lambda: all(set(numbers(signal, read())) == set(range(ITEMS)) for signal in signals), "all items")
        for signal in signals:
            print(f"[{signal}: {ITEMS} stored, {len(numbers(signal, read())) - ITEMS} duplicates]", end=" ", flush=True)

    def deliver(self, signal: str, items: Iterable[object]) -> float:
        """Sends items, waits for their outcome, and returns the number of new dead letters."""
        before = self.metric("corten_dead_letter_items")
        self.send(signal, items)
        self.drain()
        return self.metric("corten_dead_letter_items") - before

    def serve(self, respond: Callable[[str, Message, str], tuple[int, str]]) -> str:
        """Starts a server that passes one path, header set and body at a time to `respond`, and returns its URL."""
        lock = threading.Lock()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if self.headers["Content-Encoding"] == "gzip":
                    body = gzip.decompress(body)
                with lock:
                    status, text = respond(self.path, self.headers, body.decode())
                with contextlib.suppress(ConnectionError):
                    self.send_response_only(status)
                    self.end_headers()
                    self.wfile.write(text.encode())

            do_PUT = do_POST

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def lose_responses(self, url: str) -> str:
        """Starts a proxy that responds with 504 after it has forwarded each of the first two writes, and returns its URL."""
        writes = itertools.count()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                with contextlib.closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=60)) as server:
                    server.request(self.command, self.path, self.rfile.read(int(self.headers["Content-Length"] or 0)), dict(self.headers))
                    response = server.getresponse()
                    self.send_response_only(504 if self.command != "GET" and next(writes) < 2 else response.status)
                    del response.headers["Transfer-Encoding"]
                    for name, value in response.getheaders():
                        self.send_header(name, value)
                    self.end_headers()
                    self.wfile.write(response.read())

            do_POST = do_PUT = do_GET

        proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        self.addCleanup(proxy.shutdown)
        return f"http://127.0.0.1:{proxy.server_port}"

    def files(self, pattern: str) -> str:
        return "".join(path.read_text(errors="replace") for path in self.directory.glob(pattern))
