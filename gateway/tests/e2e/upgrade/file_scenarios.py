"""Records the file positions that agent.zip lacks, cached modules and the labels of converted components."""

import gzip
import os
import re
import subprocess
from pathlib import Path

from ports import free_ports
from recording import Recording
from tier import require

COLLECTOR_QUEUE = Path(__file__).resolve().parents[3] / "components/otelcol/shared/src/storage/queue_import/collector-0.158.gz"
MODULE = """declare "tail" {
	argument "path" { }

	argument "forward_to" { }

	loki.source.file "log" {
		targets    = [{__path__ = argument.path.value}]
		forward_to = argument.forward_to.value
	}
}
"""


def append_lines(recording: Recording, file: str, condition: str, tenant: str = "none") -> None:
    """Appends to a log, or adds a member to a gzip file."""
    path = Path("logs", file)
    path.parent.mkdir(exist_ok=True)
    lines = recording.number_items(f"{tenant}/{path.stem}-{condition}")
    with (gzip.open if path.suffix == ".gz" else open)(path, "at") as log:
        log.writelines(f"{line}\n" for line in lines)


def record_files(recording: Recording, path: Path) -> None:
    """Records positions in archives, held lines, and the positions and queues of the items of a `foreach`."""
    logs = [f"{foreach}_{item}.log" for foreach in ("listed", "labelled", "numbered") for item in "bc"]
    for file in [*logs, "loki_first.gz", "filelog.gz"]:
        append_lines(recording, file, "valid")
    held = Path("logs/held.log")
    held.write_text("item:none/\nheld-deleted/\n0;\n")
    recording.derived.append("none/held-deleted/0")

    file = recording.directory / "config.alloy"
    configuration = file.read_text()
    file.write_text(re.sub(r'(?s)loki.source.file "numbered" \{.*?\}', "", configuration))
    node = recording.start_node("recorded", *free_ports(1), "--storage.drain-timeout=0s")
    require("the first lines arrive", lambda: recording.count_stored("none") == 12)
    node.stop()
    file.write_text(configuration)
    node.start()
    recording.require_valid_items()
    for log in logs:
        append_lines(recording, log, "down")
    require("lines are queued", lambda: node.metric("corten_queue_items{") == 2 * len(logs))
    require("the held lines are backed up", lambda: any(Path("recorded/held_lines").glob("*.json")))

    def write_unread_lines() -> None:
        held.unlink()
        # The new targets precede the old ones, which would change their numbers.
        for log in [*logs, "labelled_a.log", "numbered_a.log", "loki_second.gz", "filelog.gz"]:
            append_lines(recording, log, "unread")

    with recording.finish(node, path, write_unread_lines) as archive:
        recording.add_storage(archive)
        recording.add_files(archive, "logs/*")


def record_modules(recording: Recording, path: Path) -> None:
    """Records cached modules, and positions inside them. In the tests, neither module can be fetched."""
    recording.api.serve(["/tail.alloy"], MODULE)
    Path("repository").mkdir()
    Path("repository/tail.alloy").write_text(MODULE)
    git = ["git", "-C", "repository", "-c", "user.name=Corten", "-c", "user.email=corten@example.invalid"]
    for arguments in (["init", "--initial-branch=main"], ["add", "."], ["commit", "--message=Add the module"]):
        subprocess.check_call(git + arguments)

    logs = ["http.log", "git.log"]
    for log in logs:
        append_lines(recording, log, "valid")
    node = recording.start_node("recorded", *free_ports(1), PATH=os.defpath)
    recording.require_valid_items()

    def write_unread_lines() -> None:
        for log in logs:
            append_lines(recording, log, "unread")

    with recording.finish(node, path, write_unread_lines) as archive:
        recording.add_storage(archive)
        recording.add_files(archive, "logs/*")


def record_labels(recording: Recording, path: Path) -> None:
    """Records a converted client whose label differs from the generated one."""
    file = recording.directory / "config.alloy"
    configuration = file.read_text()
    file.write_text(re.sub(r"(?s)  - url: http://added.*?(?=  - url)", "", configuration))
    append_lines(recording, "promtail.log", "down", "kept")
    flags = ("--config.format=promtail", "--config.extra-args=-config.expand-env", "--storage.drain-timeout=0s")
    node = recording.start_node("recorded", *free_ports(1), *flags)
    require("lines are queued", lambda: node.metric("corten_queue_items{") == 2)
    node.stop()
    file.write_text(configuration)
    node.start()
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)
        recording.add_files(archive, "logs/*")


def record_import(recording: Recording, path: Path) -> None:
    """Records the import of a Collector's queue, which a full queue has stopped among the named items."""
    # The file has offsets, so a name must be as long as the text that it replaces.
    queue = re.sub(rb"unsent 1(\d\d)", rb"item:a/\1;", gzip.decompress(COLLECTOR_QUEUE.read_bytes()))
    recording.derived += [f"a/{number:02}" for number in range(100)]
    Path("collector").mkdir()
    Path("collector/exporter_otlphttp__logs").write_bytes(queue)
    node = recording.start_node("recorded", *free_ports(1))
    require("the queue is full", lambda: node.metric("corten_queue_items{") == 150)
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)
        recording.add_files(archive, "collector/*")
