"""Checks `receiver_creator` and `k8s_events` against kube-apiserver and Redis. Start it with `run`."""

import json
import os
from pathlib import Path

from harness import Gateway, Json, attributes
from install_chart import HOST, PROCESSES, expect, get, run, start, start_control_plane

ACCESS = {"auth_type": "kubeConfig"}
PREFIX = "io.opentelemetry.discovery"


def create(kind: str, metadata: Json, **fields: object) -> None:
    run("kubectl create -f -", text=json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata} | fields))


def append(log: Path, line: str) -> None:
    with log.open("a") as file:
        file.write(f"2026-01-01T00:00:00.000000000Z stdout F {line}\n")


def start_pod(name: str, config: str = "collection_interval: 1s") -> Path:
    """Does the kubelet's work. The container logs a line before its status is reported."""
    hints = {"enabled": "true", "scraper": "redis", "config": config}
    metadata = {"name": name, "annotations": {f"{PREFIX}.metrics/{key}": value for key, value in hints.items()}}
    container = {"name": "main", "image": "redis"}
    create("Pod", metadata, spec={"nodeName": "node", "containers": [container | {"ports": [{"containerPort": 6379}]}]})
    log = Path(f"/var/log/pods/default_{name}_{get('default', f'pod/{name}')['metadata']['uid']}/main/0.log")
    log.parent.mkdir(parents=True)
    append(log, f"{name} started")
    running = container | {"containerID": f"containerd://{name}", "state": {"running": {}}}
    status = {"phase": "Running", "podIP": HOST, "containerStatuses": [running]}
    run(f"kubectl patch pod {name} --subresource=status -p", json.dumps({"status": status}))
    return log


def check_annotations() -> None:
    old = start_pod("old")
    discovery = {"enabled": True, "default_annotations": {f"{PREFIX}.logs/enabled": "true"}}
    receivers = {"receiver_creator": {"watch_observers": ["k8s_observer"], "discovery": discovery}}
    gateway = Gateway(12345, receivers, receivers, {"k8s_observer": ACCESS | {"node": "node"}})

    def lines() -> list[str]:
        # A kill can repeat a delivery, but only a second read has another time.
        reads = {(it["body"]["stringValue"], it["observedTimeUnixNano"]) for it in gateway.records}
        return sorted(line for line, _ in reads)

    def health() -> str:
        return gateway.health("receiver_creator.default")

    expect("an existing pod is scraped", lambda: gateway.value("redis.clients.connected", "old", "default"))
    new = start_pod("new", "endpoint: 127.0.0.1:6379")
    expect("only a new pod's log is read from the start", lambda: lines() == ["new started"])
    expect("another host is refused", lambda: "1 of 4" in health() and "pod's address" in health())
    run("kubectl annotate --overwrite pod new", f"{PREFIX}.metrics/config=endpoint: '`endpoint`'")
    expect("a corrected annotation applies", lambda: gateway.value("redis.clients.connected", "new"))
    gateway.kill()
    append(old, "old continues")
    append(new, "new continues")
    gateway.process = gateway.start()
    expected = ["new continues", "new started", "old continues"]
    expect("a kill loses and repeats no line", lambda: lines() == expected)
    run("kubectl delete pod old --force")
    expect("a deleted pod's receivers stop", lambda: health() == "running 2 receivers")
    start_pod("third")
    expect("its positions are reused", lambda: lines() == [*expected, "third started"])
    gateway.process.terminate()
    assert gateway.process.wait(timeout=60) == 0


def check_events() -> None:
    def emit(name: str) -> None:
        create("Event", {"name": name}, involvedObject={"kind": "Pod", "namespace": "default"}, type="Warning")

    emit("before")
    gateway = Gateway(12346, {}, {"k8s_events": ACCESS | {"namespaces": ["default"]}})
    expect("the watch starts", lambda: "reading" in gateway.health("k8s_events.default"))
    emit("first")
    expect("an event arrives", lambda: gateway.records)
    gateway.kill()
    run("kubectl delete event before")
    emit("second")
    gateway.process = gateway.start()
    names = {"first", "second"}
    expect("the watch resumes", lambda: {attributes(it)["k8s.event.name"] for it in gateway.records} == names)


if __name__ == "__main__":
    os.environ["KUBECONFIG"] = os.path.abspath("kubeconfig")
    os.environ["HOME"] = os.getcwd()
    run("mount -t tmpfs none /var/log")
    with PROCESSES:
        start_control_plane()
        start(["redis-server", "--protected-mode", "no"])
        create("ServiceAccount", {"name": "default"})
        check_annotations()
        check_events()
