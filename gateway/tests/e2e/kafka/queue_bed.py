"""Gateways, backends and clients for the tests of a queue, which is either the local WAL or Kafka."""

import collections
import contextlib
import http.server
import json
import re
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from tier import Tier, request, until
from wire import field, label, sample, snappy, unsnap

JSON = {"Content-Type": "application/json"}
REMOTE_WRITE = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
ITEM = re.compile(rb"<([a-z-]+) (\d+)>")
SERIES = 40

# Responses to requests that contain the stream "bad".
THROTTLED = (429, "Per stream rate limit exceeded (limit: 3MB/sec) while attempting to ingest for stream '{job=\"bad\"}'")
FAILED = (500, "internal error")
REJECTED = (400, "invalid line")


class ItemBackend(http.server.ThreadingHTTPServer):
    """Records numbered lines and spans, and forwards remote write to a real Prometheus."""

    request_queue_size = 128

    def __init__(self, prometheus: int) -> None:
        super().__init__(("127.0.0.1", 0), ItemHandler)
        self.prometheus = prometheus
        self.is_down = False
        self.blocked_nodes: set[str] = set()
        self.bad_response: tuple[int, str] | None = None
        self.streams: dict[str, list[int]] = collections.defaultdict(list)

    def respond(self, path: str, body: bytes, node: str) -> tuple[int, str]:
        if self.is_down or node in self.blocked_nodes or path.startswith("/wrong"):
            return 503, ""
        if path == "/api/v1/write":
            return request(self.prometheus, path, body, REMOTE_WRITE)

        items = ITEM.findall(unsnap(body) if "loki" in path else body)
        if (response := self.bad_response) and any(stream == b"bad" for stream, _ in items):
            return response
        for stream, number in items:
            self.streams[stream.decode()].append(int(number))
        return 200, ""


class ItemHandler(http.server.BaseHTTPRequestHandler):
    server: ItemBackend

    def do_POST(self) -> None:
        length = int(self.headers["Content-Length"])
        # A gateway can be killed during a request.
        with contextlib.suppress(ConnectionError):
            if len(body := self.rfile.read(length)) == length:
                status, text = self.server.respond(self.path, body, self.headers["X-Node"])
                self.send_response(status or 503)
                self.send_header("Content-Length", str(len(text.encode())))
                self.end_headers()
                self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        pass


class QueueBed:
    """One test's nodes, which are numbered from 0. Changed settings apply to the next start or reload."""

    def __init__(self, tier: Tier, name: str, uses_kafka: bool) -> None:
        self.tier = tier
        self.name = name
        self.uses_kafka = uses_kafka
        self.backend = ItemBackend(tier.port("prometheus"))
        self.pipelines: list[Callable[[int], str]] = [self.lines_pipeline]
        # The small window leaves most of a backlog unread.
        self.kafka_settings = 'window_size = "8KiB"'
        self.url = f"http://127.0.0.1:{self.backend.server_port}"
        self.exporter = "out"
        self.extra_blocks = ""
        self.decision_wait = "1h"
        self.nodes: set[int] = set()
        self.first_sample = int(time.time() * 1000) - 240 * 60_000

    def process(self, node: int) -> str:
        return f"{self.name}-{node}"

    def receiver(self, component: str, port: str, exporter: str) -> str:
        listener = f'listen_address = "127.0.0.1"\nlisten_port = {self.tier.port(port)}'
        return f'{component} "in" {{\nhttp {{\n{listener}\n}}\nforward_to = [{exporter}.receiver]\n}}\n'

    def loki_write(self, name: str, url: str) -> str:
        return f'loki.write "{name}" {{\nendpoint {{\nurl = "{url}/loki/api/v1/push"\nmax_backoff_period = "1s"\n}}\n}}\n'

    def lines_pipeline(self, node: int) -> str:
        receiver = self.receiver("loki.source.api", f"lines{node}", f"loki.write.{self.exporter}")
        return receiver + self.loki_write(self.exporter, self.url)

    def samples_pipeline(self, node: int) -> str:
        receiver = self.receiver("prometheus.receive_http", f"samples{node}", "prometheus.remote_write.out")
        endpoint = f'url = "{self.url}/api/v1/write"\nheaders = {{"X-Node" = "{node}"}}'
        return receiver + f'prometheus.remote_write "out" {{\nendpoint {{\n{endpoint}\n}}\n}}\n'

    def spans_pipeline(self, node: int) -> str:
        return f"""
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "{self.tier.address(f"spans{node}")}" }}
    output {{ traces = [otelcol.processor.tail_sampling.errors.input] }}
}}
otelcol.processor.tail_sampling "errors" {{
    decision_wait = "{self.decision_wait}"
    policy {{
        name = "errors"
        type = "status_code"
        status_code {{ status_codes = ["ERROR"] }}
    }}
    output {{ traces = [otelcol.exporter.otlphttp.out.input] }}
}}
otelcol.exporter.otlphttp "out" {{
    client {{
        endpoint = "{self.url}"
        compression = "none"
    }}
}}
"""

    def configuration(self, node: int) -> str:
        kafka_log = f"""
kafka_log {{
    brokers = {json.dumps(self.tier.brokers)}
    topic_prefix = "{self.name}"
    replication_factor = 1
    min_insync_replicas = 1
    session_timeout = "6s"
    {self.kafka_settings}
}}
"""
        return "".join(pipeline(node) for pipeline in self.pipelines) + self.extra_blocks + (kafka_log if self.uses_kafka else "")

    def start(self, node: int = 0) -> None:
        self.tier.start_gateway(self.process(node), self.configuration(node), "--storage.drain-timeout=1s")
        self.nodes.add(node)

    def stop(self, node: int = 0) -> None:
        process = self.tier.processes[self.process(node)]
        process.terminate()
        assert process.wait(60) == 0
        self.nodes.remove(node)

    def crash(self, node: int = 0, loses_disk: bool = False) -> None:
        (self.tier.destroy if loses_disk else self.tier.kill)(self.process(node))
        self.nodes.remove(node)

    def reload(self, node: int = 0) -> None:
        (self.tier.directory / f"{self.process(node)}.alloy").write_text(self.configuration(node))
        assert request(self.tier.port(self.process(node)), "/-/reload", b"")[0] == 200

    def start_prometheus(self) -> None:
        tier = self.tier
        flags = [f"--web.listen-address={tier.address('prometheus')}", f"--storage.tsdb.path={tier.directory}/{self.name}-tsdb"]
        tier.start("prometheus", "prometheus", "--config.file=/dev/null", "--web.enable-remote-write-receiver", *flags)
        until("Prometheus is ready", lambda: request(tier.port("prometheus"), "/-/ready")[0] == 200)

    def call_api(self, path: str, body: bytes | None = None, node: int = 0) -> Any:
        status, text = request(self.tier.port(self.process(node)), f"/api/v0/{path}", body)
        assert status == 200, text
        return json.loads(text)

    def metric(self, name: str, node: int | None = None) -> int:
        """The sum of a metric on one node, or on all."""
        nodes = self.nodes if node is None else [node]
        return int(sum(sum(self.tier.metric(self.process(node), name)) for node in nodes))

    def until_queued(self, items: int) -> None:
        """Waits until the nodes have this many items, and each has some of them."""

        def is_queued() -> bool:
            sizes = [self.metric("corten_queue_items", node) for node in self.nodes]
            return sum(sizes) == items and (items == 0 or all(sizes))

        until(f"{items} items are queued", is_queued)

    def dead_letters(self) -> list[dict[str, Any]]:
        return [letter for node in self.nodes for letter in self.call_api("dead-letters", node=node)]

    def send(self, port: str, path: str, body: bytes, headers: dict[str, str]) -> None:
        until("a request is acknowledged", lambda: request(self.tier.port(port), path, body, headers)[0] // 100 == 2)

    def send_lines(self, streams: Iterable[str], numbers: Iterable[int], node: int = 0, padding: str = "") -> None:
        for number in numbers:
            now = str(time.time_ns())
            body = [{"stream": {"job": stream}, "values": [[now, f"<{stream} {number}>{padding}"]]} for stream in streams]
            self.send(f"lines{node}", "/loki/api/v1/push", json.dumps({"streams": body}).encode(), JSON)

    def send_samples(self, minutes: Iterable[int], node: int = 0) -> None:
        for minute in minutes:
            point = sample(minute, self.first_sample + minute * 60_000)
            series = (field(1, label("__name__", "load") + label("key", str(key)) + point) for key in range(SERIES))
            self.send(f"samples{node}", "/api/v1/metrics/write", snappy(b"".join(series)), REMOTE_WRITE)

    def send_spans(self, name: str, traces: Iterable[int], node: int = 0) -> None:
        status = {"code": 2 if name == "error" else 0}
        spans = [{"name": f"<{name} {trace}>", "traceId": f"{trace + 1:032x}", "spanId": "1" * 16, "status": status} for trace in traces]
        self.send(f"spans{node}", "/v1/traces", json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}).encode(), JSON)

    def stored_samples(self) -> int:
        response = json.loads(request(self.tier.port("prometheus"), "/api/v1/query?query=sum(count_over_time(load[6h]))")[1])
        return sum(int(series["value"][1]) for series in response["data"]["result"])

    def expect_samples(self, requests: int) -> None:
        until("the samples are sent", lambda: self.stored_samples() == requests * SERIES or self.dead_letters())
        assert not self.dead_letters(), self.dead_letters()[:2]

    def expect_items(self, streams: Iterable[str], numbers: Iterable[int], is_ordered: bool = True) -> None:
        """Waits for these items, and checks that each arrived once and that no others did."""
        for stream in streams:
            arrived = self.backend.streams[stream]
            until(f"the items of {stream} arrive", lambda arrived=arrived: set(arrived) >= set(numbers))
            assert (arrived if is_ordered else sorted(arrived)) == list(numbers), (stream, arrived)


@contextlib.contextmanager
def running_bed(tier: Tier, test: str, uses_kafka: bool) -> Iterator[QueueBed]:
    bed = QueueBed(tier, f"{test}-{'kafka' if uses_kafka else 'wal'}", uses_kafka)
    threading.Thread(target=bed.backend.serve_forever, daemon=True).start()
    started = time.monotonic()
    try:
        yield bed
        print(f"{bed.name}: passed in {time.monotonic() - started:.0f} s", flush=True)
    except BaseException:
        queues = [request(tier.port(bed.process(node)), "/api/v0/queues")[1] for node in bed.nodes]
        print(f"{bed.name}: failed with the queues {queues}", file=sys.stderr)
        raise
    finally:
        for name in set(tier.processes) - {"kafka1"}:
            tier.kill(name)
        bed.backend.shutdown()
        bed.backend.server_close()
