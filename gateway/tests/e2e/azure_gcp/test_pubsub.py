"""Tests the Pub/Sub sources against a mock subscription, through kills, backpressure and invalid messages."""

import base64
import gzip
import json
import re
import threading
import time
from collections import Counter

import pytest

from e2e.azure_gcp.gateway import MARKERS, create_gateway, wait
from e2e.discovery import google_api
from e2e.discovery.cloud_api import CloudApi
from e2e.harness import Node, Request, Response
from e2e.harness.wire import double, field, unsnap

pytestmark = MARKERS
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
        # A gateway to kill on the next call of a method.
        self.victims: dict[str, Node] = {}

    def publish(self, data: bytes, attributes: dict[str, str], key: str = "") -> None:
        with self.lock:
            name, encoded = str(len(self.deadlines)), base64.b64encode(data).decode()
            self.messages[name] = {"messageId": name, "data": encoded, "attributes": attributes, "orderingKey": key}
            self.deadlines[name] = 0

    def handle(self, request: Request) -> object:
        method, body = request.path.removeprefix(f"/v1/{SUBSCRIPTION}:"), json.loads(request.body)
        with self.lock:
            self.calls[method] += 1
            if self.calls[method] == 2:
                return google_api.error(429, "quota exceeded")
            if victim := self.victims.pop(method, None):
                victim.popen.kill()
            now = time.monotonic()
            if method == "pull":
                due = [name for name in self.messages if self.deadlines[name] < now][: body["maxMessages"]]
                self.deadlines |= dict.fromkeys(due, now + 10)
                received = [{"ackId": name, "message": self.messages[name]} for name in due]
                return {"receivedMessages": received} if due else {}
            for name in body["ackIds"]:
                if method == "acknowledge":
                    self.messages.pop(name, None)
                else:
                    self.deadlines[name] = now + body["ackDeadlineSeconds"]
            return {}


class Backend:
    def __init__(self, testbed):
        self.is_up, self.stored = True, []
        self.url = testbed.backend(self.store).url

    def store(self, request):
        if not self.is_up:
            return Response(503)
        body = unsnap(request.body) if request.path == "/loki" else request.body
        self.stored += [int(number) for number in re.findall(rb"item_(\d+)_", body)]
        return Response(200, b"", {"Content-Type": "application/x-protobuf"})


@pytest.fixture
def subscription():
    return Subscription()


@pytest.fixture
def backend(testbed):
    return Backend(testbed)


@pytest.fixture
def environment(testbed, subscription):
    handler = google_api.authenticated(subscription.handle, "pubsub")
    return google_api.variables(CloudApi(testbed, handler, "pubsub.googleapis.com"))


def collector_config(backend, queued=True, **settings):
    """A Collector configuration also tests the converter."""
    receiver = {"subscription": SUBSCRIPTION, "flow_control": {"max_outstanding_messages": 50}} | settings
    exporter = {"endpoint": backend.url, "compression": "none", "sending_queue": {"enabled": queued}}
    pipelines = {signal: {"receivers": ["googlecloudpubsub"], "exporters": ["otlphttp"]} for signal in SIGNALS}
    components = {"receivers": {"googlecloudpubsub": receiver}, "exporters": {"otlphttp": exporter}}
    return json.dumps(components | {"service": {"pipelines": pipelines}})


def test_acknowledged_messages_survive_kills(testbed, subscription, backend, environment):
    backend.is_up = False
    node = create_gateway(testbed, collector_config(backend), environment, "otelcol")
    for kill in range(6):
        subscription.victims["acknowledge"] = node.start()
        for number in range(kill * 300, (kill + 1) * 300):
            signal = SIGNALS[number % 3]
            data = gzip.compress(otlp(signal, b"item_%d_" % number))
            subscription.publish(data, attributes(signal) | {"content-encoding": "gzip"})
        if kill % 2:
            subscription.victims["pull"] = node
        node.wait(90)
        subscription.victims.clear()
    backend.is_up = True
    node.start()
    wait(lambda: not subscription.messages and set(backend.stored) == set(range(1800)), "all items arrive")


def test_backpressure_extends_deadlines_and_keeps_order(testbed, subscription, backend, environment):
    backend.is_up = False
    for number in range(20):
        subscription.publish(b"item_%d_" % number, {"content-type": "text/plain"}, "key")
    create_gateway(testbed, collector_config(backend, queued=False), environment, "otelcol").start()
    wait(lambda: subscription.calls["modifyAckDeadline"], "a deadline is extended")
    assert len(subscription.messages) == 20
    backend.is_up = True
    wait(lambda: not subscription.messages, "all messages are acknowledged")
    assert backend.stored == list(range(20))


def test_invalid_messages_are_acknowledged_only_on_request(testbed, subscription, backend, environment):
    subscription.publish(b"\xff", attributes("logs"))
    subscription.publish(b"no attributes", {})
    subscription.publish(otlp("logs", b"item_2_"), attributes("logs"))
    node = create_gateway(testbed, collector_config(backend), environment, "otelcol").start()
    wait(lambda: backend.stored == [2] and set(subscription.messages) == {"0", "1"}, "item 2 arrives")
    assert node.stop(90) == 0
    node.config.write_text(collector_config(backend, ignore_encoding_error=True))
    node.start()
    wait(lambda: not subscription.messages, "all messages are acknowledged")


def test_gcplog(testbed, subscription, backend, environment):
    subscription.publish(b'{"textPayload": "item_1_"}', {})
    config = f"""
        loki.source.gcplog "test" {{
            pull {{
                project_id   = "p"
                subscription = "s"
            }}
            forward_to = [loki.write.test.receiver]
        }}
        loki.write "test" {{
            endpoint {{ url = "{backend.url}/loki" }}
        }}
    """
    create_gateway(testbed, config, environment).start()
    wait(lambda: backend.stored == [1] and not subscription.messages, "the entry arrives")
