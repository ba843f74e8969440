"""Records the stored data of a release, for the tests in gateway/tests/runtime/storage/releases.rs.

Each tenant is brought into one state of delivery, and the process is then killed.
The aggregation window closes only on a host whose clock is later than that of the recording.

Needs the `confluent-kafka` package. DIRECTORY has the .alloy files, and gets wal.zip, kafka.zip, members.zip and agent.zip.
Usage: PYTHONPATH=gateway/tests/e2e:gateway/tests/e2e/prometheus python3 record.py PATH_OF_CORTEN DIRECTORY [ARCHIVE...]
"""

import base64
import contextlib
import http.server
import json
import re
import socket
import struct
import subprocess
import sys
import threading
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from ports import free_ports
from recording import BackendHandler, Recording
from tier import require
from wire import field

MOVING_SERIES = [f"write-{number}" for number in range(8)]


class FleetHandler(BackendHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        body = field(1, self.server.configuration) if self.path.endswith("/GetConfig") else b""
        self.send_response(200)
        self.send_header("Content-Type", "application/proto")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def record_wal(recording, path):
    admins = free_ports(2)

    # The series that move to the new node wait for the backlog of the old one, which it then inherits.
    departing = recording.start_member("departing", admins[0], admins[0])
    recording.send(departing, "moved", MOVING_SERIES)
    recording.send(departing, "moved", ["loki-down"])
    node = recording.start_member("recorded", admins[1], admins[0])

    def has_waiting_series():
        recording.send(node, "moved", MOVING_SERIES, 1)
        return node.metric("corten_queue_waiting_items{")

    require("series wait for the other node", has_waiting_series)
    subprocess.check_call([recording.corten, "cluster", "decommission", f"--server=http://127.0.0.1:{departing.port}"])
    departing.stop()
    recording.send(node, "moved", MOVING_SERIES)
    recording.send(node, "moved", ["loki-down"])

    recording.open_second_queue(node)
    recording.queue_data(node)
    recording.park_data(node)
    recording.reject_data(node)
    recording.interrupt_requests(node)
    recording.aggregate(node)

    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def record_members(recording, path):
    """Records one of three members."""
    admins = free_ports(3)
    node, *_ = [recording.start_member(name, admin, admins[0]) for name, admin in zip(("recorded", "second", "third"), admins)]
    saved = recording.directory / "recorded/cluster-epoch.json"
    require("the members are saved", lambda: saved.exists() and len(json.loads(saved.read_text())["roster"]["voters"]) == 2)
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def record_agent(recording, path):
    """Records file positions and the fleet cache. Each log has delivered, queued and unread lines."""
    fleet = http.server.ThreadingHTTPServer(("127.0.0.1", 0), FleetHandler)
    fleet.configuration = path.with_name("fleet.alloy").read_bytes()
    threading.Thread(target=fleet.serve_forever, daemon=True).start()
    logs = recording.directory / "logs"
    logs.mkdir()
    names = [f"{reader}_{kind}" for reader in ("loki", "filelog", "fleet") for kind in ("appended", "rotated")]

    def write_lines(condition):
        for name in names:
            source = f"agent/{name}-{condition}"
            with open(logs / f"{name}.log", "a") as log:
                log.writelines(f"item:{source}/{recording.sent[source] + line};\n" for line in range(50))
            recording.sent[source] += 50

    def rotate(date):
        for log in list(logs.glob("*_rotated.log")):
            log.rename(f"{log}-{date}")

    def is_delivered():
        return recording.count_stored("agent") == recording.sent.total()

    write_lines("valid")
    with contextlib.chdir(recording.directory):
        server = f"http://127.0.0.1:{fleet.server_port}"
        node = recording.start_node("recorded", *free_ports(1), "--stability.level=experimental", FLEET_SERVER=server)
    require("the first files are delivered", is_delivered)
    rotate("20260101")
    write_lines("valid")
    require("the second files are delivered", is_delivered)
    write_lines("down")
    require("lines are queued", lambda: node.metric("corten_queue_items{") == 50 * len(names))

    def write_unread_lines():
        write_lines("unread")
        rotate("20260102")
        write_lines("unread")

    with recording.finish(node, path, write_unread_lines) as archive:
        recording.add_storage(archive)
        # Extracting them in this order keeps the order of their modification times.
        for log in sorted(logs.iterdir(), key=lambda log: log.stat().st_mtime_ns):
            archive.write(log, f"logs/{log.name}")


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
    if entry[-2:] != bytes(2):
        raise SystemExit(f"failed to read the commit of {topic}: {response!r}")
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


def record_kafka(recording, path):
    # librdkafka's mock broker lives as long as this client, and creates each topic that is requested.
    owner = Producer({"test.mock.num.brokers": 1})
    [address] = owner.list_topics(timeout=30).brokers.values()
    broker = f"{address.host}:{address.port}"
    node = recording.start_node("recorded", *free_ports(1), BROKER=broker)

    def logged_topics():
        return set(re.findall(r"destination=\S+ topic=(\S+)", node.log.read_text()))

    require("the node logs the topics of its four destinations", lambda: len(logged_topics()) == 4)
    for topic in logged_topics():
        for name in (topic, f"{topic}-held"):
            owner.list_topics(name, timeout=30)
    node.stop()
    node.start()
    require("the node reads its topics", lambda: node.log.read_text().rpartition("starting Corten")[2].count("partitions=") >= 4)

    recording.queue_data(node)
    recording.park_data(node)
    recording.reject_data(node)
    recording.interrupt_requests(node)
    with recording.finish(node, path) as archive:
        topics = {
            name: [read_partition(broker, name, partition) for partition in sorted(topic.partitions)]
            for name, topic in owner.list_topics(timeout=30).topics.items()
        }
        archive.writestr("topics.json", json.dumps(topics))


def main():
    corten, directory = (Path(argument).resolve() for argument in sys.argv[1:3])
    archives = {
        "wal.zip": (record_wal, ["config.alloy"]),
        "kafka.zip": (record_kafka, ["config.alloy", "kafka_log.alloy"]),
        "members.zip": (record_members, ["config.alloy"]),
        "agent.zip": (record_agent, ["agent.alloy"]),
    }
    for name in sys.argv[3:] or archives:
        record, files = archives[name]
        configuration = "".join((directory / file).read_text() for file in files)
        with contextlib.ExitStack() as stack:
            record(Recording(stack, corten, configuration), directory / name)


if __name__ == "__main__":
    main()
