"""Records the positions of sources that read from an API or from the journal.

Each source has delivered items, and unread ones. A source that lost its position would repeat the former, or miss
the latter.
"""

import json
import os
import re
import time
from pathlib import Path
from typing import Any

from e2e.prometheus.clients import wait_for
from e2e.upgrade.file_scenarios import append_lines
from e2e.upgrade.recording import Recording, build_otlp

# All entries of a source have the same time, so only the count in a position separates the delivered ones from the rest.
TIME = "2026-01-01T00:00:00.000000001Z"
MILLISECONDS = 1_767_225_600_000

JOURNALCTL = """#!/bin/sh
for argument; do
  case $argument in
    --cursor=*) cursor=${argument#*=} ;;
    --output=*) format=${argument#*=} ;;
  esac
done
sed -n "/${cursor:-.}/,\\$p" "journal/entries.$format"
exec tail --pid="$PPID" --follow /dev/null
"""
AWS_ENVIRONMENT = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_EC2_METADATA_DISABLED": "true"}
IDENTITY = "<Response><GetCallerIdentityResult><Account>123456789012</Account></GetCallerIdentityResult></Response>"


def build_pod(name: str, instance: str, previous: str | None = None) -> dict[str, Any]:
    status = {"name": "app", "image": "app", "imageID": "app", "ready": True, "restartCount": 0}
    status |= {"containerID": f"containerd://{instance}", "state": {"running": {}}}
    if previous:
        status["lastState"] = {"terminated": {"containerID": f"containerd://{previous}", "exitCode": 1}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "uid": f"{name}-uid", "resourceVersion": "1"},
        "spec": {"containers": [{"name": "app", "image": "app"}]},
        "status": {"phase": "Running", "podIP": "127.0.0.1", "containerStatuses": [status]},
    }


def build_list(kind: str, version: int, items: list[dict[str, Any]]) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": f"{kind}List", "metadata": {"resourceVersion": str(version)}, "items": items}


class SourceData:
    """The entries of every source, and the responses that serve them."""

    def __init__(self, recording: Recording) -> None:
        self.recording, self.api = recording, recording.api
        self.entries: dict[str, list[str]] = {}
        # CloudWatch's checkpoint is never more than an hour behind.
        self.event_milliseconds = (int(time.time()) - 600) * 1000
        self.api.serve(["/apis"], {"groups": []})
        self.api.serve(["/api/v1 "], {"resources": [{"name": "events", "namespaced": True}]})
        self.api.serve(["GetCallerIdentity"], IDENTITY)
        self.api.serve(["/containers/c0ffee/json"], {"Config": {"Tty": True}, "State": {"Running": True}})
        Path("journal").mkdir()
        Path("journal/journalctl").write_text(JOURNALCTL)
        Path("journal/journalctl").chmod(0o755)

    def add(self, condition: str) -> None:
        for source in ("docker", "pod", "events", "objects", "journal", "journald", "s3", "cloudwatch"):
            self.entries.setdefault(source, []).extend(self.recording.number_items(f"none/{source}-{condition}"))
        append_lines(self.recording, "creator_web.log", condition)
        self.serve_container_logs()
        self.serve_events("events")
        self.serve_events("objects")
        self.write_journal()
        self.serve_bucket()
        self.serve_log_group()

    def serve_container_logs(self) -> None:
        for source, url in (("docker", "/containers/c0ffee/logs"), ("pod", "/pods/web/log")):
            self.api.serve([url], "".join(f"{TIME} {line}\n" for line in self.entries[source]))

    def serve_pods(self, *pods: dict[str, Any]) -> None:
        self.api.serve(["/api/v1/pods?"], build_list("Pod", 1, list(pods)))
        self.api.serve(["/api/v1/pods?", "watch=true"], "")
        self.api.serve(["/pods/web "], pods[-1])

    def restart_container(self) -> None:
        """Makes the log that the position refers to the previous one, and lists a new pod before the known one."""
        self.serve_pods(build_pod("new", "first"), build_pod("web", "second", "first"))
        append_lines(self.recording, "creator_new.log", "unread")
        lines = self.recording.number_items("none/restarted-unread")
        self.api.serve(["/pods/web/log", "follow=true"], "".join(f"{TIME} {line}\n" for line in lines))

    def serve_events(self, namespace: str) -> None:
        """Only a watch returns the events. The first has the version 11."""
        url, watch = f"/namespaces/{namespace}/events?", []
        for version, line in enumerate(self.entries[namespace], 11):
            metadata = {"name": f"event-{version}", "namespace": namespace, "resourceVersion": str(version)}
            event = {"apiVersion": "v1", "kind": "Event", "metadata": metadata, "message": line}
            event |= {"involvedObject": {"name": "web", "namespace": namespace}, "lastTimestamp": TIME}
            watch.append(json.dumps({"type": "ADDED", "object": event}) + "\n")
        self.api.serve([url], build_list("Event", 10, []))
        for seen in range(len(watch) + 1):
            self.api.serve([url, f"resourceVersion={10 + seen}"], "".join(watch[seen:]))

    def write_journal(self) -> None:
        def build_entries(source: str) -> list[dict[str, str]]:
            return [
                {
                    "__CURSOR": f"s={'1a' * 8}{'2b' * 8};i={number:x};b={'3c' * 8}{'4d' * 8};m=5e;t={MILLISECONDS * 1000:x};x=6f",
                    "__REALTIME_TIMESTAMP": str(MILLISECONDS * 1000),
                    "MESSAGE": line,
                }
                for number, line in enumerate(self.entries[source], 1)
            ]

        exported = ("".join(f"{name}={value}\n" for name, value in entry.items()) for entry in build_entries("journal"))
        Path("journal/entries.export").write_text("".join(f"{entry}\n" for entry in exported))
        Path("journal/entries.json").write_text("".join(f"{json.dumps(entry)}\n" for entry in build_entries("journald")))

    def serve_bucket(self) -> None:
        listing = ""
        for index, line in enumerate(self.entries["s3"]):
            source, _, number = line.removeprefix("item:").removesuffix(";").rpartition("/")
            key = f"2026/logs_{index}.json"
            self.api.serve([key], build_otlp("logs", [(source, number)]).decode())
            listing += f"<Contents><Key>{key}</Key><LastModified>{TIME}</LastModified></Contents>"
        self.api.serve(["list-type=2"], f"<ListBucketResult><IsTruncated>false</IsTruncated>{listing}</ListBucketResult>")

    def serve_log_group(self) -> None:
        times = dict.fromkeys(("timestamp", "ingestionTime"), self.event_milliseconds)
        lines = enumerate(self.entries["cloudwatch"])
        events = [{"eventId": str(index), "logStreamName": "web", "message": line, **times} for index, line in lines]
        self.api.serve(["logGroupName"], {"events": events})

    def list_ranges(self) -> list[str]:
        return re.findall(r"/logs/received\?start=[^&]+", "\n".join(self.api.requests))

    def serve_last_range(self, condition: str) -> None:
        """Serves the range of Cloudflare's logs that the source keeps requesting. Later ranges fail."""
        lines = self.recording.number_items(f"none/cloudflare-{condition}")
        self.api.serve(self.list_ranges()[-1:], "".join(json.dumps({"RayID": line}) + "\n" for line in lines))


def record_sources(recording: Recording, path: Path) -> None:
    data = SourceData(recording)
    data.add("valid")
    data.serve_pods(build_pod("web", "first"))
    endpoints = dict.fromkeys(("AWS_ENDPOINT_URL_CLOUDWATCH_LOGS", "AWS_ENDPOINT_URL_STS"), recording.api.url)
    node = recording.start_node(PATH=f"journal:{os.defpath}", **AWS_ENVIRONMENT, **endpoints)
    wait_for(data.list_ranges, "the source requests a range of the zone")
    data.serve_last_range("valid")
    recording.require_valid_items()

    def add_unread_entries() -> None:
        data.add("unread")
        data.restart_container()
        data.serve_last_range("unread")

    with recording.finish(node, path, add_unread_entries) as archive:
        archive.writestr("responses.json", json.dumps(recording.api.responses))
        recording.add_storage(archive)
        recording.add_files(archive, "logs/*")
        recording.add_files(archive, "journal/*")
