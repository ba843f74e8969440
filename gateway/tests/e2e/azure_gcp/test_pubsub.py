"""Tests the Pub/Sub sources against a mock subscription."""

import base64
import gzip
import json
import re
import subprocess
import threading
import time
from collections import Counter

import google_api
from cloud_test import CloudTest
from mock_api import Request, Response
from wire import double, field, unsnap

SUBSCRIPTION = "projects/p/subscriptions/s"
SIGNALS = ("logs", "metrics", "traces")


def otlp(signal: str, name: bytes) -> bytes:
    """Encodes a request with one item."""
    items = {
        "logs": field(5, field(1, name)),
        "metrics": field(1, name) + field(5, field(1, double(4, 1))),
        "traces": field(1, b"t" * 16) + field(2, b"s" * 8) + field(5, name),
    }
    return field(1, field(2, field(2, items[signal])))


def attributes(signal: str) -> dict[str, str]:
    return {"ce-type": f"org.opentelemetry.otlp.{signal}.v1", "content-type": "application/protobuf"}


class Subscription:
    """Redelivers messages whose deadline has passed."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.messages: dict[str, object] = {}
        self.deadlines: dict[str, float] = {}
        self.calls: Counter[str] = Counter()
        # A process to kill on the next call of a method.
        self.victims: dict[str, subprocess.Popen[bytes]] = {}

    def publish(self, data: bytes, attributes: dict[str, str], key: str = "") -> None:
        with self.lock:
            name = str(len(self.deadlines))
            self.messages[name] = {"messageId": name, "data": base64.b64encode(data).decode(), "attributes": attributes, "orderingKey": key}
            self.deadlines[name] = 0

    def handle(self, request: Request) -> object:
        method, body = request.path.removeprefix(f"/v1/{SUBSCRIPTION}:"), json.loads(request.body)
        with self.lock:
            self.calls[method] += 1
            if self.calls[method] == 2:
                return google_api.error(429, "quota exceeded")
            if victim := self.victims.pop(method, None):
                victim.kill()
            now = time.monotonic()
            if method == "pull":
                due = [name for name in self.messages if self.deadlines[name] < now][: body["maxMessages"]]
                self.deadlines |= dict.fromkeys(due, now + 10)
                return {"receivedMessages": [{"ackId": name, "message": self.messages[name]} for name in due]} if due else {}
            for name in body["ackIds"]:
                if method == "acknowledge":
                    self.messages.pop(name, None)
                else:
                    self.deadlines[name] = now + body["ackDeadlineSeconds"]
            return {}


class PubsubTest(CloudTest):
    def setUp(self) -> None:
        super().setUp()
        self.subscription = Subscription()
        self.environment |= google_api.variables(self.serve(google_api.authenticated(self.subscription.handle, "pubsub"), "pubsub.googleapis.com"))
        self.backend, self.is_up = self.serve(self.store), True
        self.stored: list[int] = []

    def store(self, request: Request) -> Response:
        if not self.is_up:
            return Response(503)
        body = unsnap(request.body) if request.path == "/loki" else request.body
        self.stored += [int(number) for number in re.findall(rb"item_(\d+)_", body)]
        return Response(200, b"", {"Content-Type": "application/x-protobuf"})

    def collector(self, *, queued: bool = True, **settings: object) -> subprocess.Popen[bytes]:
        """Runs a Collector configuration, which also tests the converter."""
        config = {
            "receivers": {"googlecloudpubsub": {"subscription": SUBSCRIPTION, "flow_control": {"max_outstanding_messages": 50}} | settings},
            "exporters": {"otlphttp": {"endpoint": self.backend.url, "compression": "none", "sending_queue": {"enabled": queued}}},
            "service": {"pipelines": {signal: {"receivers": ["googlecloudpubsub"], "exporters": ["otlphttp"]} for signal in SIGNALS}},
        }
        return self.gateway(json.dumps(config), "--config.format=otelcol")

    def test_acknowledged_messages_survive_kills(self) -> None:
        self.is_up = False
        for kill in range(6):
            process = self.subscription.victims["acknowledge"] = self.collector()
            for number in range(kill * 300, (kill + 1) * 300):
                signal = SIGNALS[number % 3]
                self.subscription.publish(gzip.compress(otlp(signal, b"item_%d_" % number)), attributes(signal) | {"content-encoding": "gzip"})
            if kill % 2:
                self.subscription.victims["pull"] = process
            process.wait(90)
            self.subscription.victims.clear()
        self.is_up = True
        self.collector()
        self.wait_until(lambda: not self.subscription.messages and set(self.stored) == set(range(1800)), "all items")

    def test_backpressure_extends_deadlines_and_keeps_order(self) -> None:
        self.is_up = False
        for number in range(20):
            self.subscription.publish(b"item_%d_" % number, {"content-type": "text/plain"}, "key")
        self.collector(queued=False)
        self.wait_until(lambda: self.subscription.calls["modifyAckDeadline"], "an extension")
        self.assertEqual(len(self.subscription.messages), 20)
        self.is_up = True
        self.wait_until(lambda: not self.subscription.messages, "acknowledgements")
        self.assertEqual(self.stored, list(range(20)))

    def test_invalid_messages_are_acknowledged_only_on_request(self) -> None:
        self.subscription.publish(b"\xff", attributes("logs"))
        self.subscription.publish(b"no attributes", {})
        self.subscription.publish(otlp("logs", b"item_2_"), attributes("logs"))
        process = self.collector()
        self.wait_until(lambda: self.stored == [2] and set(self.subscription.messages) == {"0", "1"}, "the valid message")
        process.terminate()
        self.assertEqual(process.wait(90), 0)
        self.collector(ignore_encoding_error=True)
        self.wait_until(lambda: not self.subscription.messages, "acknowledgements")

    def test_gcplog(self) -> None:
        self.subscription.publish(b'{"textPayload": "item_1_"}', {})
        source = 'loki.source.gcplog "test" {\npull {\nproject_id = "p"\nsubscription = "s"\n}\nforward_to = [loki.write.test.receiver]\n}\n'
        self.gateway(source + f'loki.write "test" {{\nendpoint {{ url = "{self.backend.url}/loki" }}\n}}')
        self.wait_until(lambda: self.stored == [1] and not self.subscription.messages, "the entry")
