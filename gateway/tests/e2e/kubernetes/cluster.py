"""Runs kube-apiserver, etcd and a mock kubelet that serves logs and pods."""

import contextlib
import datetime
import http.server
import json
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

from ports import free_ports

PATIENCE = 60  # seconds
# Endpoints cannot have loopback addresses, so `run` adds this one to its network namespace.
HOST = "192.0.2.1"
ACCOUNT = "system:serviceaccount:default:corten"
GROUPS = {
    "apps/v1": ("DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"),
    "batch/v1": ("Job",),
    "discovery.k8s.io/v1": ("EndpointSlice",),
    "networking.k8s.io/v1": ("Ingress",),
    "rbac.authorization.k8s.io/v1": ("ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"),
}
VERSIONS = {kind: version for version, kinds in GROUPS.items() for kind in kinds}
GLOBAL = ("ClusterRole", "ClusterRoleBinding", "CustomResourceDefinition", "Namespace", "Node")


def until(what, done, patience=PATIENCE):
    """Waits until `done` returns a value, and returns it."""
    deadline = time.time() + patience
    while not (found := done()):
        if time.time() > deadline:
            raise SystemExit(f"waited in vain: {what}")
        time.sleep(0.1)
    return found


def free():
    """Returns an unused port."""
    return free_ports(1)[0]


def now():
    """Returns the current time in the kubelet's format."""
    return datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%f") + "000Z"


class Kubelet(http.server.BaseHTTPRequestHandler):
    """Serves container logs by `namespace/pod/container`, and the pods of a node."""

    protocol_version = "HTTP/1.1"
    logs = {}
    pods = []
    changed = threading.Condition()

    @classmethod
    def write(cls, container, line):
        with cls.changed:
            cls.logs.setdefault(container, []).append((now(), line))
            cls.changed.notify_all()

    def do_GET(self):
        url = urllib.parse.urlparse(self.path)
        if url.path.startswith("/containerLogs/"):
            query = dict(urllib.parse.parse_qsl(url.query))
            self.log_of(url.path.removeprefix("/containerLogs/"), query)
        elif url.path in ("/pods", "/pods/"):
            self.answer(json.dumps({"kind": "PodList", "apiVersion": "v1", "items": self.pods}).encode())
        else:
            self.answer(f'asked{{path="{url.path}"}} 1\n'.encode(), "text/plain")

    def answer(self, body, kind="application/json"):
        self.send_response(200)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_of(self, container, query):
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        # sinceTime has a resolution of one second.
        since, at = query.get("sinceTime", "")[:19], 0
        with contextlib.suppress(OSError):
            while True:
                with self.changed:
                    lines = self.logs.get(container, [])[at:]
                    if not lines and query.get("follow") == "true":
                        self.changed.wait(1)
                        continue
                at += len(lines)
                text = "".join(f"{when} {line}\n" for when, line in lines if when[:19] >= since).encode()
                if text:
                    self.wfile.write(f"{len(text):x}\r\n".encode() + text + b"\r\n")
                    self.wfile.flush()
                if query.get("follow") != "true":
                    break
            self.wfile.write(b"0\r\n\r\n")

    def log_message(self, *_):
        pass


class Cluster:
    """A cluster that can be stopped and restarted with its data."""

    def __init__(self, folder, log):
        self.folder, self.log = folder, log
        self.port, self.storage = free(), f"http://127.0.0.1:{free()}"
        self.running = None
        peers = f"http://127.0.0.1:{free()}"
        command = ["etcd", f"--data-dir={folder}/etcd", f"--listen-client-urls={self.storage}"]
        command += [f"--advertise-client-urls={self.storage}", f"--listen-peer-urls={peers}", "--log-level=error"]
        command += [f"--initial-advertise-peer-urls={peers}", f"--initial-cluster=default={peers}"]
        self.etcd = subprocess.Popen(command, stdout=log, stderr=log)

        self.key = f"{folder}/tls.key"
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=cluster"]
        command += ["-addext", f"subjectAltName=IP:127.0.0.1,IP:{HOST}", "-keyout", self.key, "-out", self.authority]
        subprocess.run(command, stderr=log, check=True)

        with open(f"{folder}/audit-policy", "w") as file:
            rules = [{"level": "Metadata", "users": [ACCOUNT]}]
            json.dump({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules}, file)

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.authority, self.key)
        self.kubelet = http.server.ThreadingHTTPServer((HOST, 0), Kubelet)
        self.kubelet.socket = tls.wrap_socket(self.kubelet.socket, server_side=True)
        self.kubelet.daemon_threads = True
        threading.Thread(target=self.kubelet.serve_forever, daemon=True).start()
        self.context = ssl._create_unverified_context()

    @property
    def url(self):
        return f"https://127.0.0.1:{self.port}"

    @property
    def authority(self):
        return f"{self.folder}/tls.crt"

    def save_token(self, token):
        """Sets the only token of ACCOUNT, from the next start."""
        with open(f"{self.folder}/tokens", "w") as file:
            file.write(f"admin,admin,1,system:masters\n{token},{ACCOUNT},2\n")

    def find_forbidden_requests(self):
        with open(f"{self.folder}/audit-log") as file:
            events = [json.loads(line) for line in file if line.endswith("\n")]
        assert events, "the audit log is empty"
        return [event["requestURI"] for event in events if event.get("responseStatus", {}).get("code") == 403]

    def start(self):
        command = [
            "kube-apiserver", f"--etcd-servers={self.storage}", f"--secure-port={self.port}",
            f"--advertise-address={HOST}", f"--tls-cert-file={self.authority}", f"--tls-private-key-file={self.key}",
            f"--token-auth-file={self.folder}/tokens", "--authorization-mode=RBAC",
            f"--audit-policy-file={self.folder}/audit-policy", f"--audit-log-path={self.folder}/audit-log",
            "--service-cluster-ip-range=10.96.0.0/24", "--disable-admission-plugins=ServiceAccount",
            "--service-account-issuer=test", f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
        ]
        self.running = subprocess.Popen(command, stdout=self.log, stderr=self.log)
        until("the API server is ready", self.is_ready)

    def is_ready(self):
        if self.running.poll() is not None:
            raise SystemExit("the API server ended, see its log")
        with contextlib.suppress(OSError):
            return self.ask("GET", "/readyz") is not None
        return False

    def stop(self):
        if self.running and self.running.poll() is None:
            self.running.kill()
            self.running.wait()

    def end(self):
        """Stops all processes."""
        self.stop()
        self.etcd.kill()
        self.etcd.wait()

    def ask(self, method, path, body=None, kind="application/json"):
        body = None if body is None else json.dumps(body).encode()
        headers = {"Authorization": "Bearer admin", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30, context=self.context) as answer:
                text = answer.read()
        except urllib.error.HTTPError as error:
            if error.code in (404, 409, 429, 500, 503) and method == "GET":
                return None
            raise SystemExit(f"{method} {path}: {error.code} {error.read().decode()[:2000]}") from None
        return json.loads(text) if text.startswith(b"{") else text.decode()

    def path(self, thing):
        """Returns the API path of an object's collection."""
        kind = thing["kind"]
        version = thing.setdefault("apiVersion", VERSIONS.get(kind, "v1"))
        root = f"/apis/{version}" if "/" in version else f"/api/{version}"
        name = kind.lower()
        plural = name if name.endswith(("endpoints", "podlogs")) else name + ("es" if name.endswith("s") else "s")
        if kind in GLOBAL:
            return f"{root}/{plural}"
        space = thing["metadata"].setdefault("namespace", "default")
        return f"{root}/namespaces/{space}/{plural}"

    def create(self, *things):
        for thing in things:
            self.ask("POST", self.path(thing), thing)
            if thing["kind"] == "Pod":
                # The API server ignores the status of a new pod.
                path = f"{self.path(thing)}/{thing['metadata']['name']}/status"
                self.ask("PATCH", path, {"status": thing["status"]}, "application/merge-patch+json")

    def replace(self, thing):
        self.ask("PUT", f"{self.path(thing)}/{thing['metadata']['name']}", thing)

    def delete(self, thing):
        self.ask("DELETE", f"{self.path(thing)}/{thing['metadata']['name']}?gracePeriodSeconds=0")

    def define(self, group, version, *kinds):
        """Creates custom resource definitions that accept any content."""
        anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        for kind in kinds:
            plural = kind.lower() if kind == "PodLogs" else f"{kind.lower()}s"
            names = {"kind": kind, "listKind": f"{kind}List", "plural": plural, "singular": kind.lower()}
            served = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": anything}}
            self.create(
                {
                    "apiVersion": "apiextensions.k8s.io/v1",
                    "kind": "CustomResourceDefinition",
                    "metadata": {"name": f"{plural}.{group}"},
                    "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": [served]},
                }
            )
            until(f"{kind} is served", lambda: self.ask("GET", f"/apis/{group}/{version}/{plural}"))
