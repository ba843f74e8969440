"""Runs one example of a chart with a small mock cluster and a backend that accepts everything.

It needs new network, mount and PID namespaces, and reads the container's description as JSON from its standard input.
Usage: python -m e2e.kubernetes.example_container PATH_OF_CORTEN DIRECTORY_WITH_CERTIFICATES
"""

import json
import re
import socket
import ssl
import sys
import threading
import time
from pathlib import Path

from e2e.harness import Response, Testbed, http, run, wait_until
from e2e.kubernetes.cluster import configure_network
from e2e.kubernetes.mock_api import MockApiServer

ADMIN_URL = "http://127.0.0.1:12345"
SERVICE_ACCOUNT = "/run/secrets/kubernetes.io/serviceaccount"
# A component that starts healthy may fail within this time.
SETTLE_SECONDS = 5
HEALTHY_SECONDS = 30
# The container has no databases, so their components are unhealthy.
DATABASE_PORTS = (":3306", ":5432")


class MockServices(MockApiServer):
    """Also stands in for every backend."""

    def __call__(self, request):
        if request.method != "GET":
            if b"grant_type=" in request.body:
                return {"access_token": "1234", "token_type": "Bearer", "expires_in": 3600}
            # An empty EC2 response must still be XML.
            body = "<None/>" if request.body.startswith(b"Action=") else ""
            return Response(200, body, {"Content-Type": request.headers.get("Content-Type", "text/plain")})
        if request.target.endswith("/config/v1/rules"):
            return {}
        return [] if request.target.endswith("/discovery") else super().__call__(request)


def create_cluster(secrets):
    """Returns a cluster with one node, one pod and the secrets."""
    api = MockServices()
    addresses, endpoints = [{"type": "InternalIP", "address": "127.0.0.1"}], {"kubeletEndpoint": {"Port": 10250}}
    api.set(
        "/api/v1/nodes", {"metadata": {"name": "one"}, "status": {"addresses": addresses, "daemonEndpoints": endpoints}}
    )
    for namespace in ("default", "kube-system"):
        api.set("/api/v1/namespaces", {"metadata": {"name": namespace, "uid": namespace}})

    container = {"name": "main", "image": "web:1", "ports": [{"name": "http", "containerPort": 80}]}
    state = {
        "name": "main",
        "ready": True,
        "restartCount": 0,
        "image": "web:1",
        "imageID": "",
        "state": {"running": {}},
    }
    status = {
        "phase": "Running",
        "podIP": "127.0.0.1",
        "containerStatuses": [{**state, "containerID": "containerd://1"}],
    }
    status["conditions"] = [{"type": "Ready", "status": "True"}]
    metadata = {"name": "web", "namespace": "default", "uid": "1", "labels": {"app": "web"}}
    api.set(
        "/api/v1/pods", {"metadata": metadata, "spec": {"nodeName": "one", "containers": [container]}, "status": status}
    )

    for name, data in secrets.items():
        # Covers every namespace that the examples use.
        for namespace in ("default", "monitoring", "mysql", "postgresql", "staging", "tempo"):
            api.set("/api/v1/secrets", {"metadata": {"name": name, "namespace": namespace}, "data": data})
    return api


def create_root(root, corten, authority, chart_files):
    """Builds a root directory with the contents of the image and the chart's mounts."""
    run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", root)
    for name in (
        "dev",
        "host",
        "proc",
        "root",
        "sys",
        "tmp",
        "usr",
        "var/lib/alloy",
        "var/lib/docker/containers",
        "var/log/journal",
    ):
        (root / name).mkdir(parents=True)
    links = {name: f"usr/{name}" for name in ("bin", "lib", "lib64", "sbin")}
    for name, target in (
        links | {"var/run": "/run", "host/proc": "/proc", "host/sys": "/sys", "host/root": "/"}
    ).items():
        (root / name).symlink_to(target)
    for name, source in {
        "corten": corten,
        **{f"dev/{name}": f"/dev/{name}" for name in ("null", "urandom", "zero")},
    }.items():
        (root / name).touch()
        run("mount", "--bind", source, root / name)
    run("mount", "--bind", "-o", "ro", "/usr", root / "usr")
    run("mount", "-t", "proc", "proc", root / "proc")
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", root / "sys")

    files = {
        "/etc/resolv.conf": "nameserver 127.0.0.1\nsearch default.svc.cluster.local\noptions ndots:1\n",
        "/etc/hosts": "127.0.0.1 localhost\n",
        "/etc/nsswitch.conf": "hosts: files dns\n",
        "/etc/passwd": "root:x:0:0:root:/root:/bin/sh\n",
        "/etc/ssl/certs/ca-certificates.crt": authority,
        f"{SERVICE_ACCOUNT}/ca.crt": authority,
        f"{SERVICE_ACCOUNT}/token": "token",
        f"{SERVICE_ACCOUNT}/namespace": "default",
        "/var/log/pods/default_web_1/main/0.log": "2026-01-01T00:00:00Z stdout F a line\n",
    }
    for name, text in (files | chart_files).items():
        path = root / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def serve_dns():
    """Resolves every name to 127.0.0.1."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 53))
        while True:
            query, client = server.recvfrom(4096)
            end = query.index(b"\0", 12) + 5
            is_address = query[end - 4 : end - 2] == b"\0\1"
            header = query[:2] + b"\x81\x80\0\1" + (b"\0\1" if is_address else b"\0\0") + b"\0\0\0\0"
            answer = b"\xc0\x0c\0\1\0\1\0\0\0\x1e\0\4\x7f\0\0\1" if is_address else b""
            server.sendto(header + query[12:end] + answer, client)


def find_problems():
    problems = http(f"{ADMIN_URL}/api/v0/status").json().get("problems", [])
    messages = [f"{problem['component']}: {problem['message']}" for problem in problems]
    return [message for message in messages if not any(port in message for port in DATABASE_PORTS)]


def check(testbed, container):
    # A pod has a second interface. This one is not connected.
    configure_network(
        "link set lo up",
        "link add name eth0 up type veth peer name unused",
        "address add 10.0.0.1/24 dev eth0",
        "link set unused up",
    )
    root = testbed.directory / "root"
    create_root(root, testbed.corten, (testbed.directory / "ca.pem").read_text(), container["files"])
    threading.Thread(target=serve_dns, daemon=True).start()

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(testbed.directory / "cert.pem", testbed.directory / "key.pem")
    testbed.backend(create_cluster(container["secrets"]), port=443, tls=tls)
    config = container["files"][container["arguments"][1]]
    own_ports = re.findall(r'(?:endpoint\s*=\s*"0\.0\.0\.0:|listen_port\s*=\s*"?)(\d+)', config)
    for port in {"80", "10250", *re.findall(r"https?://[a-z0-9.-]+:(\d+)", config)} - {"443", *own_ports}:
        testbed.backend(MockServices(), port=int(port), tls=tls)

    command = ["chroot", root, "/corten", *container["arguments"]]
    if container["capabilities"]:
        kept = ",".join(f"+{name.lower()}" for name in container["capabilities"])
        command = ["setpriv", "--no-new-privs", f"--bounding-set=-all,{kept}", *command]
    environment = {"HOME": "/root", "PATH": "/usr/bin:/usr/sbin", "TMPDIR": "/tmp"}
    environment |= {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": 443, **container["environment"]}
    testbed.process(*command, name="corten", environment=environment, ready=f"{ADMIN_URL}/-/ready", start_seconds=60)

    time.sleep(SETTLE_SECONDS)
    seconds = HEALTHY_SECONDS - SETTLE_SECONDS
    wait_until(lambda: not find_problems(), "all components are healthy", seconds, interval=0.5, details=find_problems)


if __name__ == "__main__":
    with Testbed(*map(Path, sys.argv[1:])) as testbed:
        check(testbed, json.load(sys.stdin))
