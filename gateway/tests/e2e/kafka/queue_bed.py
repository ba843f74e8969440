"""Gateways, backends and clients for the tests of a queue, which is either the local WAL or Kafka."""

import collections
import json
import re
import shutil
import signal
import time
from collections.abc import Callable, Iterable
from typing import Any

from e2e.harness import Node, Request, Response, Testbed
from e2e.harness.wire import field, label, sample, snappy, unsnap
from e2e.kafka.brokers import Brokers
from e2e.kafka.support import JSON, REMOTE_WRITE, Prometheus, eventually, post

ITEM = re.compile(rb"<([a-z-]+) (\d+)>")
SERIES = 40
STREAMS = tuple("abcdefgh")


class ItemBackend:
    """Records numbered lines and spans, and forwards remote write to a real Prometheus."""

    def __init__(self, prometheus: Prometheus) -> None:
        self.prometheus = prometheus
        self.is_down = False
        self.blocked_nodes: set[str] = set()
        # The response to requests that contain the stream "bad".
        self.bad_response: Response | None = None
        self.streams: dict[str, list[int]] = collections.defaultdict(list)

    def __call__(self, request: Request) -> Response:
        if self.is_down or request.headers["X-Node"] in self.blocked_nodes or request.path.startswith("/wrong"):
            return Response(503)
        if request.path == "/api/v1/write":
            return self.prometheus.forward(request)

        items = ITEM.findall(unsnap(request.body) if "loki" in request.path else request.body)
        if (response := self.bad_response) and any(stream == b"bad" for stream, _ in items):
            return response
        for stream, number in items:
            self.streams[stream.decode()].append(int(number))
        return Response(200)


class QueueBed:
    """One test's three nodes, which are numbered from 0. Changed settings apply to the next start or reload."""

    def __init__(self, testbed: Testbed, brokers: Brokers, name: str, uses_kafka: bool = True) -> None:
        self.kafka, self.name, self.uses_kafka = brokers, name, uses_kafka
        self.prometheus = Prometheus(testbed)
        self.backend = ItemBackend(self.prometheus)
        self.url = testbed.backend(self.backend, keep_requests=False).url
        options = {"flags": {"storage.drain-timeout": "1s"}, "ports": ["lines", "samples", "spans"], "start": False}
        self.nodes = [testbed.node("", name=f"node-{index}", **options) for index in range(3)]
        self.pipelines: list[Callable[[int], str]] = [self.lines_pipeline]
        # The small window leaves most of a backlog unread.
        self.kafka_settings = 'window_size = "8KiB"'
        self.exporter = "out"
        self.extra_blocks = ""
        self.decision_wait = "1h"
        self.first_sample = int(time.time() * 1000) - 240 * 60_000

    def receiver(self, component: str, port: int, exporter: str) -> str:
        listener = f'listen_address = "127.0.0.1"\nlisten_port = {port}'
        return f'{component} "in" {{\nhttp {{\n{listener}\n}}\nforward_to = [{exporter}.receiver]\n}}\n'

    def loki_write(self, name: str, url: str) -> str:
        endpoint = f'url = "{url}/loki/api/v1/push"\nmax_backoff_period = "1s"'
        return f'loki.write "{name}" {{\nendpoint {{\n{endpoint}\n}}\n}}\n'

    def lines_pipeline(self, node: int) -> str:
        receiver = self.receiver("loki.source.api", self.nodes[node].ports["lines"], f"loki.write.{self.exporter}")
        return receiver + self.loki_write(self.exporter, self.url)

    def samples_pipeline(self, node: int) -> str:
        port = self.nodes[node].ports["samples"]
        receiver = self.receiver("prometheus.receive_http", port, "prometheus.remote_write.out")
        endpoint = f'url = "{self.url}/api/v1/write"\nheaders = {{"X-Node" = "{node}"}}'
        return receiver + f'prometheus.remote_write "out" {{\nendpoint {{\n{endpoint}\n}}\n}}\n'

    def spans_pipeline(self, node: int) -> str:
        return f"""
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "127.0.0.1:{self.nodes[node].ports["spans"]}" }}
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
    brokers = {json.dumps(self.kafka.addresses)}
    topic_prefix = "{self.name}"
    replication_factor = 1
    min_insync_replicas = 1
    session_timeout = "6s"
    {self.kafka_settings}
}}
"""
        pipelines = "".join(pipeline(node) for pipeline in self.pipelines)
        return pipelines + self.extra_blocks + (kafka_log if self.uses_kafka else "")

    def start(self, node: int = 0) -> None:
        self.nodes[node].config.write_text(self.configuration(node))
        self.nodes[node].start()

    def stop(self, node: int = 0) -> None:
        assert self.nodes[node].stop(60) == 0

    def crash(self, node: int = 0, loses_disk: bool = False) -> None:
        self.nodes[node].kill()
        if loses_disk:
            shutil.rmtree(self.nodes[node].storage)

    def reload(self) -> None:
        self.nodes[0].reload(self.configuration(0))

    def started(self) -> list[Node]:
        """Includes a node that has exited by itself, so that requests to it fail."""
        return [node for node in self.nodes if node.popen and node.popen.returncode not in (0, -signal.SIGKILL)]

    def call_api(self, path: str, method: str = "GET") -> Any:
        return self.nodes[0].request(f"/api/v0/{path}", method=method).json()

    def metric(self, name: str) -> float:
        return sum(node.metric(name) for node in self.started())

    def until_queued(self, items: int) -> None:
        """Waits until the nodes have this many items, and each has some of them."""

        def sizes() -> list[float]:
            return [node.metric("corten_queue_items") for node in self.started()]

        def is_queued() -> bool:
            return sum(found := sizes()) == items and (items == 0 or all(found))

        eventually(is_queued, f"{items} items are queued", details=sizes)

    def dead_letters(self) -> list[dict[str, Any]]:
        return [letter for node in self.started() for letter in node.request("/api/v0/dead-letters").json()]

    def send(self, port: int, path: str, body: str | bytes, headers: dict[str, str]) -> None:
        eventually(lambda: post(port, path, body, headers) // 100 == 2, "a request is acknowledged")

    def send_lines(self, streams: Iterable[str], numbers: Iterable[int], node: int = 0, padding: str = "") -> None:
        for number in numbers:
            now = str(time.time_ns())
            body = [{"stream": {"job": job}, "values": [[now, f"<{job} {number}>{padding}"]]} for job in streams]
            self.send(self.nodes[node].ports["lines"], "/loki/api/v1/push", json.dumps({"streams": body}), JSON)

    def send_samples(self, minutes: Iterable[int], node: int = 0) -> None:
        for minute in minutes:
            point = sample(minute, self.first_sample + minute * 60_000)
            series = (field(1, label("__name__", "load") + label("key", str(key)) + point) for key in range(SERIES))
            body = snappy(b"".join(series))
            self.send(self.nodes[node].ports["samples"], "/api/v1/metrics/write", body, REMOTE_WRITE)

    def send_spans(self, name: str, traces: Iterable[int]) -> None:
        common = {"spanId": "1" * 16, "status": {"code": 2 if name == "error" else 0}}
        spans = [{"name": f"<{name} {trace}>", "traceId": f"{trace + 1:032x}"} | common for trace in traces]
        body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
        self.send(self.nodes[0].ports["spans"], "/v1/traces", body, JSON)

    def stored_samples(self) -> int:
        return self.prometheus.count_samples("load[6h]")

    def expect_samples(self, requests: int) -> None:
        eventually(lambda: self.stored_samples() == requests * SERIES or self.dead_letters(), "the samples are sent")
        assert not self.dead_letters(), self.dead_letters()[:2]

    def expect_items(self, streams: Iterable[str], numbers: Iterable[int], is_ordered: bool = True) -> None:
        """Waits for these items, and checks that each arrived once and that no others did."""
        for stream in streams:
            arrived = self.backend.streams[stream]
            eventually(lambda arrived=arrived: set(arrived) >= set(numbers), f"the items of {stream} arrive")
            assert (arrived if is_ordered else sorted(arrived)) == list(numbers), stream
