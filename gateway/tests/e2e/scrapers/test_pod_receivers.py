"""Checks `receiver_creator` and `k8s_events` against kube-apiserver and Redis. Start it with `run`."""

import json
import os
import signal
import socket
import struct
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


def start_pod(name: str, config: str = "collection_interval: 1s", scraper: str = "redis", port: int = 6379, **spec: object) -> Path:
    """Does the kubelet's work. The container logs a line before its status is reported."""
    hints = {"enabled": "true", "scraper": scraper, "config": config}
    metadata = {"name": name, "annotations": {f"{PREFIX}.metrics/{key}": value for key, value in hints.items()}}
    container = {"name": "main", "image": "redis"}
    create("Pod", metadata, spec={"nodeName": "node", "containers": [container | {"ports": [{"containerPort": port}]}]} | spec)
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
    gateway.process.send_signal(signal.SIGSTOP)
    unread = [f"old ends {number:05}" for number in range(10_000)]
    for line in unread:
        append(old, line)
    old.unlink()
    run("kubectl delete pod old --force")
    gateway.process.send_signal(signal.SIGCONT)
    expected += unread
    expect("a deleted pod's unread lines arrive", lambda: lines() == expected)
    expect("a deleted pod's receivers stop", lambda: health() == "running 2 receivers")
    start_pod("third")
    expect("its positions are reused", lambda: lines() == [*expected, "third started"])
    gateway.process.terminate()
    assert gateway.process.wait(timeout=60) == 0


def accept_scrape(scraper: str, config: str) -> socket.socket:
    """Starts a pod and returns the first connection to it."""
    with socket.create_server((HOST, 0)) as server:
        server.settimeout(60)
        start_pod(scraper, config, scraper, server.getsockname()[1])
        connection, _ = server.accept()
    connection.settimeout(60)
    return connection


def check_confinement() -> None:
    run("kubectl delete pods --all --force")
    os.environ.update(PGPASSWORD="private", PGAPPNAME="private")
    Path(".pgpass").write_text("*:*:*:*:private")
    receivers = {"receiver_creator": {"watch_observers": ["k8s_observer"], "discovery": {"enabled": True}}}
    gateway = Gateway(12347, receivers, receivers, {"k8s_observer": ACCESS})

    def expect_failure(description: str, message: str) -> None:
        expect(description, lambda: message in gateway.status())
        run("kubectl delete pods --all --force")

    with accept_scrape("postgresql", "{username: a, password: '', tls: {insecure: true}}") as connection:
        received = connection.recv(4096)
        cleartext_password_request = struct.pack("!cii", b"R", 8, 3)
        connection.sendall(cleartext_password_request)
        received += connection.recv(4096)
    assert b"user" in received and b"private" not in received, received
    expect_failure("a pod does not receive Corten's credentials", "failed to query PostgreSQL")
    for scraper in ("httpcheck", "nginx"):
        with accept_scrape(scraper, "collection_interval: 1h") as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:12347/-/ready\r\nContent-Length: 0\r\n\r\n")
    expect("httpcheck follows no redirect", lambda: gateway.value("httpcheck.status", "3xx"))
    expect_failure("nginx follows no redirect", "returned 302")
    start_pod("host", hostNetwork=True)
    expect_failure("the node is not scraped", "hostNetwork")
    start_pod("logs")
    run(f"kubectl annotate pod logs {PREFIX}.logs/enabled=true", f"{PREFIX}.logs/config=resource: {{a: EXPR(env('PGPASSWORD'))}}")
    expect_failure("the environment is not readable", "`env()` cannot be used")
    gateway.kill()


def check_events() -> None:
    def emit(name: str) -> None:
        create("Event", {"name": name}, involvedObject={"kind": "Pod", "namespace": "default"}, type="Warning")

    emit("before")
    gateway = Gateway(12346, {}, {"k8s_events": ACCESS | {"namespaces": ["default"]}})
    expect("the watch starts", lambda: "reading" in gateway.health("k8s_events.default"))
    emit("first")
    expect("an event arrives", lambda: gateway.records)
    expect("the queue is empty", lambda: gateway.queued() == 0)
    gateway.is_down = True
    emit("queued")
    expect("an event is queued during an outage", gateway.queued)
    gateway.kill()
    gateway.is_down = False
    run("kubectl delete event before")
    emit("second")
    gateway.process = gateway.start()
    names = {"first", "queued", "second"}
    expect("the watch resumes", lambda: {attributes(it)["k8s.event.name"] for it in gateway.records} == names)
    assert len({it["observedTimeUnixNano"] for it in gateway.records}) == len(names), "an event was read twice"


if __name__ == "__main__":
    os.environ["KUBECONFIG"] = os.path.abspath("kubeconfig")
    os.environ["HOME"] = os.getcwd()
    run("mount -t tmpfs none /var/log")
    with PROCESSES:
        start_control_plane()
        start(["redis-server", "--protected-mode", "no"])
        expect("the namespace admits pods", lambda: get("default", "serviceaccount/default"))
        check_annotations()
        check_confinement()
        check_events()
