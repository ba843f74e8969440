"""Records the kinds of queues and records that wal.zip lacks."""

import base64
import gzip
import json
import time
from pathlib import Path

from e2e.harness import Node, run
from e2e.harness.wire import field, label
from e2e.prometheus.clients import wait_for, write_request
from e2e.upgrade.recording import NO_DRAIN, Recording, build_request, encode_series

# The tests use the same window, so that the hashes do not expire.
DEDUPLICATION = {"storage.deduplication-window": "876000h"}

LOKI_SOURCE = """
loki.source.api "in" {
	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("LOKI_PORT"))
	}

	forward_to = [loki.write.LABEL.receiver]
}
"""
REMOVED_DESTINATION = """
loki.write "removed" {
	endpoint {
		url = sys.env("BACKEND") + "/loki/api/v1/push?removed"
	}
}
"""


def build_batch(recording: Recording, protocol: str, source: str, count: int) -> tuple[str, dict[str, str], bytes]:
    recording.sent[source] += count
    return build_request(protocol, [(source, number) for number in range(count)])


def queue_replicas(recording: Recording, node: Node) -> None:
    """Queues alternating requests of the two replicas of an HA pair."""
    for number in range(3):
        for replica in "ab":
            source = f"none/write-replica_{replica}"
            labels = label("cluster", "main") + label("__replica__", replica)
            series = encode_series("load", source, number, 1_767_225_600_000 + number, labels)
            recording.post(node, "write", None, write_request(series))
            recording.sent[source] += 1


def record_queues(recording: Recording, path: Path) -> None:
    """Records compressed records, HA replicas, a local tenant, a capped dead letter, request hashes and the ledger."""
    node = recording.start_node(DEDUPLICATION)

    # Corten compresses a large record that it has converted, and stores a compressed request as it arrived.
    recording.post(node, "logs", "compressed", build_batch(recording, "logs", "compressed/logs-snappy", 100))
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "gzip"}
    body = encode_logs(recording.number_items("compressed/logs-gzip", 100))
    recording.post(node, "logs", "compressed", ("/v1/logs", headers, gzip.compress(body)))

    queue_replicas(recording, node)

    url, headers, body = build_batch(recording, "logs", "none/logs-local", 2)
    headers["Authorization"] = f"Basic {base64.b64encode(b'alice:secret').decode()}"
    recording.post(node, "login", None, (url, headers, body))
    # This receiver retains no headers, so the hash of a request does not depend on the port.
    recording.save_request("repeated", "login", (url, headers, body))

    recording.post(node, "logs", "partial", build_batch(recording, "logs", "partial/logs-capped", 20))
    wait_for(lambda: recording.dead_letters(node), "the dead letter is stored")

    rows = node.request("/metrics").text.splitlines()
    accepted = [row for row in rows if row.startswith("corten_ledger_items_total{") and '"accepted"' in row]
    with recording.finish(node, path) as archive:
        archive.writestr("ledger.json", json.dumps(accepted))
        recording.add_storage(archive)


def record_paused(recording: Recording, path: Path) -> None:
    """Records a paused queue and an orphaned one."""
    file = recording.config
    outputs = file.read_text()
    file.write_text(outputs + LOKI_SOURCE.replace("LABEL", "removed") + REMOVED_DESTINATION)
    node = recording.start_node(NO_DRAIN)
    recording.send(node, "orphaned", ["loki-down"])
    assert node.stop() == 0

    file.write_text(outputs + LOKI_SOURCE.replace("LABEL", "out"))
    node.start()
    recording.send(node, "paused", ["loki-down"])
    run(node.binary, "queue", "pause", "loki.write.out", f"--server={node.address}")
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def record_accounts(recording: Recording, path: Path) -> None:
    """Records a backlog that was set aside, because its endpoint got another URL and tenant."""
    current = recording.config.read_text()
    recording.config.write_text(current.replace("current", "earlier"))
    node = recording.start_node(NO_DRAIN)
    recording.send(node, "current", ["loki-aside"])
    assert node.stop() == 0

    recording.config.write_text(current)
    node.start()
    recording.send(node, "current", ["loki-down"])
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def queue_for_endpoints(recording: Recording, node: Node) -> None:
    recording.send(node, "none", ["write-east", "write-west"])
    recording.sent["none/write-east_relabeled"] = recording.sent.pop("none/write-east")


def record_endpoints(recording: Recording, path: Path) -> None:
    """Records a list of endpoints, and samples that have passed their rules."""
    node = recording.start_node()
    queue_for_endpoints(recording, node)
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def encode_logs(lines: list[str]) -> bytes:
    records = (field(2, field(5, field(1, line.encode()))) for line in lines)
    return field(1, field(2, b"".join(records)))


def record_checkpoint(recording: Recording, path: Path) -> None:
    """Records a backlog that has moved from the segments to RocksDB, after a clean shutdown."""
    node = recording.start_node({**NO_DRAIN, "memory.budget": "32MiB"})
    while not any(node.storage.glob("store/*.sst")):
        for tenant in ("first", "second"):
            lines = [line.ljust(64 << 10) for line in recording.number_items(f"{tenant}/logs-down")]
            request = ("/v1/logs", {"Content-Type": "application/x-protobuf"}, encode_logs(lines))
            recording.post(node, "logs", tenant, request)
        time.sleep(0.1)
    with recording.finish(node, path, is_graceful=True) as archive:
        recording.add_storage(archive)
