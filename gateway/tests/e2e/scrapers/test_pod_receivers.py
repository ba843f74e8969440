"""`receiver_creator` and `k8s_events` work against kube-apiserver, and annotations cannot reach beyond their pod."""

import signal
import socket
import struct
from pathlib import Path

import pytest

from e2e.harness import run
from e2e.harness.programs import KUBERNETES
from e2e.kubernetes.cluster import HOST, start_control_plane
from e2e.scrapers.gateway import (
    KUBECONFIG_AUTH,
    SERVERS,
    Gateway,
    attributes,
    expect,
    scrapers_suite,
)

pytestmark = scrapers_suite(KUBERNETES, SERVERS)
PREFIX = "io.opentelemetry.discovery"


@pytest.fixture(scope="module")
def control_plane(module_testbed):
    run("mount", "-t", "tmpfs", "none", "/var/log")
    api = start_control_plane(module_testbed)
    module_testbed.process(SERVERS.path / "bin/redis-server", "--protected-mode", "no", ready=6379)
    expect("the namespace admits pods", lambda: api.get("default", "serviceaccount/default"))
    return api


@pytest.fixture
def api(control_plane):
    control_plane.run("kubectl delete pods --all --force")
    return control_plane


def append(log, line):
    with log.open("a") as file:
        file.write(f"2026-01-01T00:00:00.000000000Z stdout F {line}\n")


def start_pod(api, name, config="collection_interval: 1s", scraper="redis", port=6379, **spec):
    """Does the kubelet's work, and returns the log file. The container logs a line before its status is reported."""
    hints = {"enabled": "true", "scraper": scraper, "config": config}
    metadata = {"name": name, "annotations": {f"{PREFIX}.metrics/{key}": value for key, value in hints.items()}}
    container = {"name": "main", "image": "redis"}
    spec |= {"nodeName": "node", "containers": [container | {"ports": [{"containerPort": port}]}]}
    api.create({"kind": "Pod", "metadata": metadata, "spec": spec})
    path = f"/api/v1/namespaces/default/pods/{name}"
    log = Path(f"/var/log/pods/default_{name}_{api.request('GET', path).json()['metadata']['uid']}/main/0.log")
    log.parent.mkdir(parents=True)
    append(log, f"{name} started")
    running = container | {"containerID": f"containerd://{name}", "state": {"running": {}}}
    status = {"phase": "Running", "podIP": HOST, "containerStatuses": [running]}
    api.request("PATCH", f"{path}/status", {"status": status})
    return log


def test_annotations_start_and_stop_receivers(testbed, api):
    old = start_pod(api, "old")
    discovery = {"enabled": True, "default_annotations": {f"{PREFIX}.logs/enabled": "true"}}
    receivers = {"receiver_creator": {"watch_observers": ["k8s_observer"], "discovery": discovery}}
    observer = {"k8s_observer": KUBECONFIG_AUTH | {"node": "node"}}
    gateway = Gateway(testbed, receivers, receivers, observer, environment=api.environment)

    def lines():
        # A kill can repeat a delivery, but only a second read has another time.
        reads = {(it["body"]["stringValue"], it["observedTimeUnixNano"]) for it in gateway.records}
        return sorted(line for line, _ in reads)

    def health():
        return gateway.health("receiver_creator.default")

    expect("an existing pod is scraped", lambda: gateway.value("redis.clients.connected", "old", "default"))
    new = start_pod(api, "new", "endpoint: 127.0.0.1:6379")
    expect("only a new pod's log is read from the start", lambda: lines() == ["new started"])
    expect("another host is refused", lambda: "1 of 4" in health() and "pod's address" in health())
    api.run("kubectl annotate --overwrite pod new", f"{PREFIX}.metrics/config=endpoint: '`endpoint`'")
    expect("a corrected annotation applies", lambda: gateway.value("redis.clients.connected", "new"))
    gateway.kill()
    append(old, "old continues")
    append(new, "new continues")
    gateway.start()
    expected = ["new continues", "new started", "old continues"]
    expect("a kill loses and repeats no line", lambda: lines() == expected)
    gateway.send_signal(signal.SIGSTOP)
    unread = [f"old ends {number:05}" for number in range(10_000)]
    for line in unread:
        append(old, line)
    old.unlink()
    api.run("kubectl delete pod old --force")
    gateway.send_signal(signal.SIGCONT)
    expected += unread
    expect("a deleted pod's unread lines arrive", lambda: lines() == expected)
    expect("a deleted pod's receivers stop", lambda: health() == "running 2 receivers")
    start_pod(api, "third")
    expect("its positions are reused", lambda: lines() == [*expected, "third started"])
    assert gateway.stop(60) == 0


def accept_scrape(api, scraper, config):
    """Starts a pod and returns the first connection to it."""
    with socket.create_server((HOST, 0)) as server:
        server.settimeout(60)
        start_pod(api, scraper, config, scraper, server.getsockname()[1])
        connection, _ = server.accept()
    connection.settimeout(60)
    return connection


def test_annotations_are_confined_to_their_pod(testbed, api):
    (testbed.directory / ".pgpass").write_text("*:*:*:*:private")
    environment = api.environment | {"HOME": testbed.directory, "PGPASSWORD": "private", "PGAPPNAME": "private"}
    receivers = {"receiver_creator": {"watch_observers": ["k8s_observer"], "discovery": {"enabled": True}}}
    gateway = Gateway(testbed, receivers, receivers, {"k8s_observer": KUBECONFIG_AUTH}, environment=environment)

    def expect_failure(subject, message):
        expect(subject, lambda: message in gateway.status())
        api.run("kubectl delete pods --all --force")

    with accept_scrape(api, "postgresql", "{username: a, password: '', tls: {insecure: true}}") as connection:
        received = connection.recv(4096)
        cleartext_password_request = struct.pack("!cii", b"R", 8, 3)
        connection.sendall(cleartext_password_request)
        received += connection.recv(4096)
    assert b"user" in received and b"private" not in received
    expect_failure("a pod does not receive Corten's credentials", "failed to query PostgreSQL")
    redirect = f"HTTP/1.1 302 Found\r\nLocation: {gateway.url}/-/ready\r\nContent-Length: 0\r\n\r\n"
    for scraper in ("httpcheck", "nginx"):
        with accept_scrape(api, scraper, "collection_interval: 1h") as connection:
            connection.recv(4096)
            connection.sendall(redirect.encode())
    expect("httpcheck follows no redirect", lambda: gateway.value("httpcheck.status", "3xx"))
    expect_failure("nginx follows no redirect", "returned 302")
    start_pod(api, "host", hostNetwork=True)
    expect_failure("the node is not scraped", "hostNetwork")
    start_pod(api, "logs")
    config = "resource: {a: EXPR(env('PGPASSWORD'))}"
    api.run(f"kubectl annotate pod logs {PREFIX}.logs/enabled=true", f"{PREFIX}.logs/config={config}")
    expect_failure("the environment is not readable", "`env()` cannot be used")


def test_k8s_events_resumes_after_a_kill(testbed, api):
    def emit(name):
        pod = {"kind": "Pod", "namespace": "default"}
        api.create({"kind": "Event", "metadata": {"name": name}, "involvedObject": pod, "type": "Warning"})

    emit("before")
    receivers = {"k8s_events": KUBECONFIG_AUTH | {"namespaces": ["default"]}}
    gateway = Gateway(testbed, logs=receivers, environment=api.environment)
    expect("the watch starts", lambda: "reading" in gateway.health("k8s_events.default"))
    emit("first")
    expect("an event arrives", lambda: gateway.records)
    expect("the queue is empty", lambda: gateway.queued() == 0)
    gateway.is_backend_down = True
    emit("queued")
    expect("an event is queued during an outage", gateway.queued)
    gateway.kill()
    gateway.is_backend_down = False
    api.run("kubectl delete event before")
    emit("second")
    gateway.start()
    names = {"first", "queued", "second"}
    expect("the watch resumes", lambda: {attributes(it)["k8s.event.name"] for it in gateway.records} == names)
    assert len({it["observedTimeUnixNano"] for it in gateway.records}) == len(names), "an event was read twice"
