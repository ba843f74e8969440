"""Mocks of the systems that sources read from: the Kubernetes and Docker APIs, and Kafka."""

from __future__ import annotations

import contextlib
import http.server
import io
import json
import threading
from functools import cache
from typing import Any
from urllib.parse import urlsplit

STARTED = "2020-01-01T00:00:00Z"
STATUS = {"name": "app", "image": "app", "imageID": "app", "ready": True, "restartCount": 0}
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "pod", "namespace": "shop", "uid": "1", "resourceVersion": "1"},
    "spec": {"containers": [{"name": "app"}]},
    "status": {
        "phase": "Running",
        "podIP": "127.0.0.1",
        "containerStatuses": [STATUS | {"containerID": "cri://1", "state": {"running": {"startedAt": STARTED}}}],
    },
}
CONTAINER = {"Id": "app", "Config": {"Tty": False}, "State": {"Running": True, "StartedAt": STARTED}}


class ApiServer(http.server.ThreadingHTTPServer):
    """Serves one pod and one container. Watches and logs stay open, and receive the input."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ApiHandler)
        # Open responses, by the last element of their path.
        self.streams: dict[str, io.BufferedIOBase] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def kubeconfig(self) -> str:
        cluster = {"name": "mock", "cluster": {"server": f"http://127.0.0.1:{self.server_port}"}}
        context = {"name": "mock", "context": {"cluster": "mock"}}
        return json.dumps({"clusters": [cluster], "contexts": [context], "current-context": "mock"})


class ApiHandler(http.server.BaseHTTPRequestHandler):
    server: ApiServer

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        name = url.path.rpartition("/")[2]
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n")
        if name in ("log", "logs") or "watch=true" in url.query:
            self.server.streams[name] = self.wfile
            with contextlib.suppress(ConnectionError):
                self.rfile.read()
            if self.server.streams.get(name) is self.wfile:
                del self.server.streams[name]
            return
        items = {"metadata": {"resourceVersion": "1"}, "items": [POD] if name == "pods" else []}
        documents = {"pod": POD, "json": CONTAINER, "version": {"ApiVersion": "1.44"}}
        self.wfile.write(json.dumps(documents.get(name, items)).encode())


@cache
def kafka_producer() -> Any:
    """Returns a producer that runs librdkafka's mock broker. Only the Kafka pipelines need the package."""
    from confluent_kafka import Producer

    return Producer({"test.mock.num.brokers": 1, "log_level": 3, "compression.type": "lz4", "message.max.bytes": 1 << 26})


def kafka_broker(topic: str) -> str:
    """Creates the topic and returns the broker's address."""
    (broker,) = kafka_producer().list_topics(topic, timeout=10).brokers.values()
    return f"{broker.host}:{broker.port}"


def produce(topic: str, lines: bytes) -> None:
    for line in lines.splitlines():
        kafka_producer().produce(topic, line, partition=0)
    kafka_producer().flush(60)
