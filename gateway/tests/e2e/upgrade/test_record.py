"""Records the stored data of a release, for the tests in gateway/tests/runtime/storage/releases.rs.

Each tenant is brought into one state of delivery, and the process is then killed.
Aggregation windows close, and Cloudflare is polled, only on a host whose clock is later than that of the recording.

`ARGS=DIRECTORY` has the configuration files, and gets the archives. `CORTEN=PATH` is the binary of the release, and
`TESTS=wal.zip` selects an archive.
"""

import json
from pathlib import Path

import pytest

from e2e.harness import Response, run
from e2e.harness.wire import field
from e2e.prometheus.clients import wait_for
from e2e.upgrade import (
    file_scenarios,
    kafka_scenarios,
    queue_scenarios,
    source_scenarios,
    state_scenarios,
)
from e2e.upgrade.recording import Recording

pytestmark = [
    pytest.mark.suite("record-release"),
    pytest.mark.manual("Records the stored data of a release."),
    pytest.mark.needs("git", "openssl"),
]

MOVING_SERIES = [f"write-{number}" for number in range(8)]


def record_wal(recording, path):
    departing, node = recording.create_members("departing", "recorded")

    # The series that move to the new node wait for the backlog of the old one, which it then inherits.
    departing.start()
    recording.send(departing, "moved", MOVING_SERIES)
    recording.send(departing, "moved", ["loki-down"])
    node.start()

    def has_waiting_series():
        recording.send(node, "moved", MOVING_SERIES, 1)
        return node.metric("corten_queue_waiting_items")

    wait_for(has_waiting_series, "series wait for the other node")
    run(node.binary, "cluster", "decommission", f"--server={departing.url}")
    assert departing.stop() == 0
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
    node, *_ = [member.start() for member in recording.create_members("recorded", "second", "third")]
    saved = node.storage / "cluster-epoch.json"
    wait_for(lambda: len(json.loads(saved.read_text())["roster"]["voters"]) == 2, "the members are saved")
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def record_agent(recording, path):
    """Records file positions and the fleet cache. Each log has delivered, queued and unread lines."""

    def serve_configuration(request):
        body = field(1, path.with_name("fleet.alloy").read_bytes()) if request.path.endswith("/GetConfig") else b""
        return Response(200, body, {"Content-Type": "application/proto"})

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
    node = recording.start_node(FLEET_SERVER=recording.testbed.backend(serve_configuration).url)
    wait_for(is_delivered, "the first files are delivered")
    rotate("20260101")
    write_lines("valid")
    wait_for(is_delivered, "the second files are delivered")
    write_lines("down")
    wait_for(lambda: node.metric("corten_queue_items") == 50 * len(names), "lines are queued")

    def write_unread_lines():
        write_lines("unread")
        rotate("20260102")
        write_lines("unread")

    with recording.finish(node, path, write_unread_lines) as archive:
        recording.add_storage(archive)
        recording.add_files(archive, "logs/*")


ARCHIVES = {
    "wal.zip": (record_wal, ["config.alloy"]),
    "kafka.zip": (kafka_scenarios.record_kafka, ["config.alloy", "kafka_log.alloy"]),
    "members.zip": (record_members, ["config.alloy"]),
    "agent.zip": (record_agent, ["agent.alloy"]),
    "queues.zip": (queue_scenarios.record_queues, ["queues.alloy", "outputs.alloy"]),
    "paused.zip": (queue_scenarios.record_paused, ["outputs.alloy"]),
    "endpoints.zip": (queue_scenarios.record_endpoints, ["endpoints.alloy"]),
    "accounts.zip": (queue_scenarios.record_accounts, ["accounts.alloy"]),
    "checkpoint.zip": (queue_scenarios.record_checkpoint, ["checkpoint.alloy", "outputs.alloy"]),
    "kafka_endpoints.zip": (kafka_scenarios.record_kafka_endpoints, ["endpoints.alloy", "kafka_log.alloy"]),
    "outbox.zip": (kafka_scenarios.record_outbox, ["outbox.alloy", "outputs.alloy", "kafka_log.alloy"]),
    "consumer.zip": (kafka_scenarios.record_consumer, ["consumer.alloy", "outputs.alloy"]),
    "sampler.zip": (state_scenarios.record_sampler, ["sampler.alloy", "outputs.alloy"]),
    "outgoing.zip": (state_scenarios.record_outgoing, ["sampler.alloy", "outputs.alloy"]),
    "revisions.zip": (state_scenarios.record_revisions, ["revisions.alloy", "outputs.alloy"]),
    "stateful.zip": (state_scenarios.record_stateful, ["stateful.alloy", "outputs.alloy"]),
    "tenants.zip": (state_scenarios.record_tenants, ["tenants.alloy", "outputs.alloy"]),
    "files.zip": (file_scenarios.record_files, ["files.alloy", "outputs.alloy"]),
    "modules.zip": (file_scenarios.record_modules, ["modules.alloy", "outputs.alloy"]),
    "labels.zip": (file_scenarios.record_labels, ["promtail.yaml"]),
    "import.zip": (file_scenarios.record_import, ["import.alloy"]),
    "sources.zip": (source_scenarios.record_sources, ["sources.alloy", "outputs.alloy"]),
}


@pytest.mark.parametrize("archive", ARCHIVES)
def test_record(archive, testbed, arguments):
    assert len(arguments) == 1, "set ARGS to the release's directory in gateway/tests/runtime/storage/releases"
    directory = Path(arguments[0]).resolve()
    record, files = ARCHIVES[archive]
    configuration = "".join((directory / file).read_text() for file in files)
    record(Recording(testbed, configuration), directory / archive)
