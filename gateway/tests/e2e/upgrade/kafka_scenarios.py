"""Records the messages of `kafka_log`, and the position of a Kafka source."""

import base64
import contextlib
import json
import re
import socket
import struct
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from e2e.harness import Node, free_port
from e2e.prometheus.clients import wait_for
from e2e.upgrade.queue_scenarios import queue_for_endpoints
from e2e.upgrade.recording import Recording


def read_commit(broker, topic, partition):
    """Sends an OffsetFetch request of version 1. The client library reads past the end of a commit's metadata."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    request = struct.pack(">hhih", 9, 1, 0, 0) + name + struct.pack(">i", 1) + name + struct.pack(">ii", 1, partition)
    with socket.create_connection(tuple(broker.rsplit(":", 1)), 30) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = stream.read(int.from_bytes(stream.read(4), "big"))
    # The correlation ID, the number of topics, the topic, the number of partitions and the partition come first.
    entry = response[4 + 4 + len(name) + 4 + 4 :]
    offset, length = struct.unpack_from(">qh", entry)
    assert entry[-2:] == bytes(2), f"failed to read the commit of {topic}: {response!r}"
    return {"offset": offset, "metadata": entry[10 : 10 + max(length, 0)].decode()} if offset >= 0 else None


def read_partition(broker, topic, partition):
    """Returns the messages of a partition, and the commit of the topic's consumer group."""

    def encode(data):
        return None if data is None else base64.b64encode(data).decode()

    consumer = Consumer({"bootstrap.servers": broker, "group.id": topic, "enable.auto.commit": False})
    with contextlib.closing(consumer):
        start = TopicPartition(topic, partition, 0)
        _, end = consumer.get_watermark_offsets(start, 30)
        consumer.assign([start])
        messages = [
            {
                "key": encode(message.key()),
                "value": encode(message.value()),
                "headers": {name: encode(value) for name, value in message.headers() or []},
                "timestamp": message.timestamp()[1],
            }
            for message in (consumer.poll(30) for _ in range(end))
        ]
    return {"messages": messages, "commit": read_commit(broker, topic, partition)}


class MockBroker:
    """librdkafka's mock broker. It lives as long as its client, and creates each topic that is requested."""

    def __init__(self) -> None:
        self.client = Producer({"test.mock.num.brokers": 1})
        [broker] = self.client.list_topics(timeout=30).brokers.values()
        self.address = f"{broker.host}:{broker.port}"

    def create_topic(self, name: str) -> None:
        self.client.list_topics(name, timeout=30)

    def read_topics(self) -> str:
        topics = {
            name: [read_partition(self.address, name, partition) for partition in sorted(topic.partitions)]
            for name, topic in self.client.list_topics(timeout=30).topics.items()
        }
        return json.dumps(topics)


def start_with_topics(recording: Recording, broker: MockBroker, destinations: int) -> Node:
    node = recording.start_node(BROKER=broker.address)

    def logged_topics() -> set[str]:
        return set(re.findall(r"destination=\S+ topic=(\S+)", node.output()))

    def count_readers() -> int:
        return node.output().rpartition("starting Corten")[2].count("partitions=")

    wait_for(lambda: len(logged_topics()) == destinations, "the node logs the topics of its destinations")
    for topic in logged_topics():
        broker.create_topic(topic)
        broker.create_topic(f"{topic}-held")
    assert node.stop() == 0
    node.start()
    wait_for(lambda: count_readers() >= destinations, "the node reads its topics")
    return node


def record_kafka(recording: Recording, path: Path) -> None:
    broker = MockBroker()
    node = start_with_topics(recording, broker, 4)
    recording.queue_data(node)
    recording.park_data(node)
    recording.reject_data(node)
    recording.interrupt_requests(node)
    with recording.finish(node, path) as archive:
        archive.writestr("topics.json", broker.read_topics())


def record_kafka_endpoints(recording: Recording, path: Path) -> None:
    """Records the list of endpoints in Kafka, and the node's local copies of their messages."""
    broker = MockBroker()
    broker.create_topic("corten.endpoints")
    node = start_with_topics(recording, broker, 2)
    queue_for_endpoints(recording, node)
    with recording.finish(node, path) as archive:
        archive.writestr("topics.json", broker.read_topics())
        recording.add_storage(archive)


def record_outbox(recording: Recording, path: Path) -> None:
    """Records UDP messages that arrived while Kafka was down."""
    broker = MockBroker()
    node = start_with_topics(recording, broker, 2)
    assert node.stop() == 0
    node.environment["BROKER"] = f"127.0.0.1:{free_port()}"
    node.start()

    with socket.socket(type=socket.SOCK_DGRAM) as client:
        for line in recording.number_items("none/syslog-outbox"):
            client.sendto(f"<14>1 - host app - - - {line}".encode(), ("127.0.0.1", node.ports["loki"]))
    wait_for(lambda: node.metric("corten_queue_items") == 2, "the lines are in the outbox")
    with recording.finish(node, path) as archive:
        archive.writestr("topics.json", broker.read_topics())
        recording.add_storage(archive)


def record_consumer(recording: Recording, path: Path) -> None:
    """Records a position that is ahead of the group's commit."""
    broker = MockBroker()

    def produce(condition: str) -> None:
        for line in recording.number_items(f"none/kafka-{condition}"):
            broker.client.produce("lines", line, partition=0)
        broker.client.flush(30)

    def read_offset() -> int:
        commit = read_commit(broker.address, "lines", 0)
        return commit["offset"] if commit else 0

    produce("valid")
    node = recording.start_node(BROKER=broker.address)
    recording.require_valid_items()
    wait_for(lambda: read_offset() == 2, "the group has a commit")
    time.sleep(8)
    produce("down")
    wait_for(lambda: node.metric("corten_queue_items"), "the lines are queued", interval=0.005)

    def produce_unread() -> None:
        assert read_offset() == 2, f"the node committed its position before it was killed; record {path.name} again"
        produce("unread")

    with recording.finish(node, path, produce_unread, settle_seconds=0) as archive:
        archive.writestr("topics.json", broker.read_topics())
        recording.add_storage(archive)
