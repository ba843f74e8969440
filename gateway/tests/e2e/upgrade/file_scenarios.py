"""Records the file positions that agent.zip lacks, cached modules and the labels of converted components."""

import gzip
import os
import re
from pathlib import Path

from e2e.harness import REPOSITORY, run
from e2e.prometheus.clients import wait_for
from e2e.upgrade.recording import NO_DRAIN, Recording

COLLECTOR_QUEUE = REPOSITORY / "gateway/components/otelcol/shared/src/storage/queue_import/collector-0.158.gz"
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

    file = recording.config
    configuration = file.read_text()
    file.write_text(re.sub(r'(?s)loki.source.file "numbered" \{.*?\}', "", configuration))
    node = recording.start_node(NO_DRAIN)
    wait_for(lambda: recording.count_stored("none") == 12, "the first lines arrive")
    assert node.stop() == 0
    file.write_text(configuration)
    node.start()
    recording.require_valid_items()
    for log in logs:
        append_lines(recording, log, "down")
    wait_for(lambda: node.metric("corten_queue_items") == 2 * len(logs), "lines are queued")
    wait_for(lambda: any(node.storage.glob("held_lines/*.json")), "the held lines are backed up")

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
        run(*git, *arguments, environment={"HOME": recording.directory})

    logs = ["http.log", "git.log"]
    for log in logs:
        append_lines(recording, log, "valid")
    node = recording.start_node(PATH=os.defpath)
    recording.require_valid_items()

    def write_unread_lines() -> None:
        for log in logs:
            append_lines(recording, log, "unread")

    with recording.finish(node, path, write_unread_lines) as archive:
        recording.add_storage(archive)
        recording.add_files(archive, "logs/*")


def record_labels(recording: Recording, path: Path) -> None:
    """Records a converted client whose label differs from the generated one."""
    file = recording.config
    configuration = file.read_text()
    file.write_text(re.sub(r"(?s)  - url: http://added.*?(?=  - url)", "", configuration))
    append_lines(recording, "promtail.log", "down", "kept")
    flags = {"config.format": "promtail", "config.extra-args": "-config.expand-env", **NO_DRAIN}
    node = recording.start_node(flags)
    wait_for(lambda: node.metric("corten_queue_items") == 2, "lines are queued")
    assert node.stop() == 0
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
    node = recording.start_node()
    wait_for(lambda: node.metric("corten_queue_items") == 150, "the queue is full")
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)
        recording.add_files(archive, "collector/*")
