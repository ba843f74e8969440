"""Mocks of the systems that sources read from: the Kubernetes and Docker APIs, and Kafka."""

import json
import queue
from collections.abc import Iterator
from functools import cache

from confluent_kafka import Producer

from e2e.harness import Request, Response, Testbed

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


class ApiServer:
    """Serves one pod and one container. Watches and logs stay open, and receive the input."""

    def __init__(self, testbed: Testbed) -> None:
        # The chunks for the latest open response, by the last element of its path.
        self.streams: dict[str, queue.Queue[bytes]] = {}
        self.address = testbed.backend(self.handle, keep_requests=False).address

    def kubeconfig(self) -> str:
        cluster = {"name": "mock", "cluster": {"server": f"http://{self.address}"}}
        context = {"name": "mock", "context": {"cluster": "mock"}}
        return json.dumps({"clusters": [cluster], "contexts": [context], "current-context": "mock"})

    def handle(self, request: Request) -> object:
        name = request.path.rpartition("/")[2]
        if name in ("log", "logs") or request.query.get("watch") == "true":
            return Response(200, self.stream(name), {"Content-Type": "application/json"})
        items = {"metadata": {"resourceVersion": "1"}, "items": [POD] if name == "pods" else []}
        return {"pod": POD, "json": CONTAINER, "version": {"ApiVersion": "1.44"}}.get(name, items)

    def stream(self, name: str) -> Iterator[bytes]:
        chunks = self.streams[name] = queue.Queue()
        while True:
            yield chunks.get()
            chunks.task_done()


@cache
def kafka_producer() -> Producer:
    """Returns a producer that runs librdkafka's mock broker."""
    config = {"test.mock.num.brokers": 1, "log_level": 3, "compression.type": "lz4", "message.max.bytes": 1 << 26}
    return Producer(config)


def kafka_broker(topic: str) -> str:
    """Creates the topic and returns the broker's address."""
    (broker,) = kafka_producer().list_topics(topic, timeout=10).brokers.values()
    return f"{broker.host}:{broker.port}"


def produce(topic: str, lines: bytes) -> None:
    for line in lines.splitlines():
        kafka_producer().produce(topic, line, partition=0)
    kafka_producer().flush(60)
