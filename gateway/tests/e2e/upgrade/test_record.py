"""Records the stored data of a release, for the tests in gateway/tests/runtime/storage/releases.rs.

Each tenant is brought into one state of delivery, and the process is then killed.
Aggregation windows close, and Cloudflare is polled, only on a host whose clock is later than that of the recording.

Needs the `confluent-kafka` package, git and openssl. DIRECTORY has the configuration files, and gets the archives.
Usage: PYTHONPATH=gateway/tests/e2e:gateway/tests/e2e/prometheus python3 record.py PATH_OF_CORTEN DIRECTORY [ARCHIVE...]
"""

import contextlib
import http.server
import json
import subprocess
import sys
import threading
from pathlib import Path

import file_scenarios
import kafka_scenarios
import queue_scenarios
import source_scenarios
import state_scenarios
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
    node = recording.start_node("recorded", *free_ports(1), FLEET_SERVER=f"http://127.0.0.1:{fleet.server_port}")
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
        recording.add_files(archive, "logs/*")


def main():
    corten, directory = (Path(argument).resolve() for argument in sys.argv[1:3])
    archives = {
        "wal.zip": (record_wal, ["config.alloy"]),
        "kafka.zip": (kafka_scenarios.record_kafka, ["config.alloy", "kafka_log.alloy"]),
        "members.zip": (record_members, ["config.alloy"]),
        "agent.zip": (record_agent, ["agent.alloy"]),
        "queues.zip": (queue_scenarios.record_queues, ["queues.alloy", "outputs.alloy"]),
        "paused.zip": (queue_scenarios.record_paused, ["outputs.alloy"]),
        "endpoints.zip": (queue_scenarios.record_endpoints, ["endpoints.alloy"]),
        "checkpoint.zip": (queue_scenarios.record_checkpoint, ["checkpoint.alloy", "outputs.alloy"]),
        "kafka_endpoints.zip": (kafka_scenarios.record_kafka_endpoints, ["endpoints.alloy", "kafka_log.alloy"]),
        "consumer.zip": (kafka_scenarios.record_consumer, ["consumer.alloy", "outputs.alloy"]),
        "sampler.zip": (state_scenarios.record_sampler, ["sampler.alloy", "outputs.alloy"]),
        "outgoing.zip": (state_scenarios.record_outgoing, ["sampler.alloy", "outputs.alloy"]),
        "stateful.zip": (state_scenarios.record_stateful, ["stateful.alloy", "outputs.alloy"]),
        "tenants.zip": (state_scenarios.record_tenants, ["tenants.alloy", "outputs.alloy"]),
        "files.zip": (file_scenarios.record_files, ["files.alloy", "outputs.alloy"]),
        "modules.zip": (file_scenarios.record_modules, ["modules.alloy", "outputs.alloy"]),
        "labels.zip": (file_scenarios.record_labels, ["promtail.yaml"]),
        "import.zip": (file_scenarios.record_import, ["import.alloy"]),
        "sources.zip": (source_scenarios.record_sources, ["sources.alloy", "outputs.alloy"]),
    }
    for name in sys.argv[3:] or archives:
        record, files = archives[name]
        configuration = "".join((directory / file).read_text() for file in files)
        with contextlib.ExitStack() as stack:
            record(Recording(stack, corten, configuration), directory / name)


if __name__ == "__main__":
    main()
