"""A real kube-apiserver with etcd. Its suites need the KUBERNETES tool and a "net" namespace."""

import base64
import json
import os
from pathlib import Path

from e2e.harness import Certificates, free_ports, http, run, wait_until
from e2e.harness.programs import KUBERNETES

# Endpoints cannot have loopback addresses.
HOST = "192.0.2.1"
BRIDGE = "pods"
ACCOUNT = "system:serviceaccount:default:corten"
ADMIN_TOKEN = "admin"
GROUPS = {
    "apps/v1": ("DaemonSet", "Deployment", "ReplicaSet", "StatefulSet"),
    "batch/v1": ("Job",),
    "discovery.k8s.io/v1": ("EndpointSlice",),
    "networking.k8s.io/v1": ("Ingress",),
    "rbac.authorization.k8s.io/v1": ("ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"),
}
VERSIONS = {kind: version for version, kinds in GROUPS.items() for kind in kinds}
CLUSTER_SCOPED = (
    "ClusterRole", "ClusterRoleBinding", "CustomResourceDefinition", "Namespace", "Node", "PersistentVolume",
    "StorageClass",
)  # fmt: skip


def configure_network(*commands, prefix=()):
    """Runs commands of `ip`. `prefix` enters another namespace."""
    run(*prefix, "ip", "-batch", "-", input="\n".join(commands))


def create_bridge(testbed):
    """Gives the suite's network namespace the address HOST, until the testbed ends."""
    # Without a fixed MAC address, the bridge changes it when an interface joins.
    configure_network(
        f"link add name {BRIDGE} up address 02:00:00:00:00:01 type bridge", f"address add {HOST}/24 dev {BRIDGE}"
    )
    testbed.callback(configure_network, f"link delete {BRIDGE}")


def format_kubeconfig(cluster, user):
    return json.dumps({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": user}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
    })  # fmt: skip


def plural_of(kind):
    name = kind.lower()
    return name if name in ("endpoints", "podlogs") else name + ("es" if name.endswith("s") else "s")


def collection_path(manifest):
    """Also fills in the manifest's default version and namespace."""
    kind = manifest["kind"]
    version = manifest.setdefault("apiVersion", VERSIONS.get(kind, "v1"))
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    scope = "" if kind in CLUSTER_SCOPED else f"/namespaces/{manifest['metadata'].setdefault('namespace', 'default')}"
    return f"{root}{scope}/{plural_of(kind)}"


def object_path(manifest):
    return f"{collection_path(manifest)}/{manifest['metadata']['name']}"


class ApiServer:
    """Keeps its data across restarts. Changes to `flags` and `tokens` apply at the next start.

    `names` are further names in its certificate. A failed request or client command raises an OSError.
    """

    def __init__(self, testbed, *, host=HOST, names=(), tool=KUBERNETES):
        self.testbed, self.bin = testbed, tool.path / "bin"
        self.directory = testbed.directory / testbed.unique("kubernetes")
        self.certificates = Certificates(self.directory, host, *names)
        self.port, etcd_port, peer_port = free_ports(3)
        self.url = f"https://{host}:{self.port}"
        # The user, its ID and its group, by token.
        self.tokens = {ADMIN_TOKEN: "admin,1,system:masters"}
        self.kubeconfig = self.write_kubeconfig("admin.conf", token=ADMIN_TOKEN)
        self.environment = {
            "HOME": self.directory,
            "KUBECONFIG": self.kubeconfig,
            "PATH": f"{self.bin}:{os.environ['PATH']}",
        }

        etcd = f"http://127.0.0.1:{etcd_port}"
        testbed.process(
            self.bin / "etcd", f"--data-dir={self.directory}/etcd", "--unsafe-no-fsync", "--log-level=error",
            f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls=http://127.0.0.1:{peer_port}", "--heartbeat-interval=1000", "--election-timeout=10000",
        )  # fmt: skip
        policy = {
            "apiVersion": "audit.k8s.io/v1",
            "kind": "Policy",
            "rules": [{"level": "Metadata", "users": [ACCOUNT]}],
        }
        (self.directory / "audit-policy").write_text(json.dumps(policy))
        self.flags = {
            "advertise-address": host,
            "audit-log-path": "audit-log",
            "audit-policy-file": "audit-policy",
            "authorization-mode": "RBAC",
            # Without a controller manager, no namespace has a service account.
            "disable-admission-plugins": "ServiceAccount",
            "etcd-servers": etcd,
            "secure-port": self.port,
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-account-key-file": self.certificates.key_file,
            "service-account-signing-key-file": self.certificates.key_file,
            "service-cluster-ip-range": "10.96.0.0/24,fd00::/112",
            "tls-cert-file": self.certificates.cert_file,
            "tls-private-key-file": self.certificates.key_file,
            "token-auth-file": "tokens",
        }
        self.process = testbed.process("kube-apiserver", start=False, cwd=self.directory, ready=self.is_ready)

    def is_ready(self):
        return self.request("GET", "/readyz") and self.request("GET", "/api/v1/namespaces/default")

    def start(self):
        (self.directory / "tokens").write_text("".join(f"{token},{user}\n" for token, user in self.tokens.items()))
        self.process.command = [
            self.bin / "kube-apiserver",
            *(f"--{name}={value}" for name, value in self.flags.items()),
        ]
        self.process.start()
        return self

    def start_with_controllers(self, *controller_flags):
        del self.flags["disable-admission-plugins"]
        self.start()
        self.start_controller("kube-controller-manager", *controller_flags)
        return self

    def start_controller(self, name, *flags):
        client = (f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0")
        self.testbed.process(self.bin / name, *client, *flags)

    def write_kubeconfig(self, name, **user):
        authority = base64.b64encode(Path(self.certificates.ca_file).read_bytes()).decode()
        path = self.directory / name
        path.touch(0o600)
        path.write_text(format_kubeconfig({"server": self.url, "certificate-authority-data": authority}, user))
        return path

    def run(self, command, *more, text="", **options):
        """Returns the output of kubectl or helm. `command` is split into words, and `text` is its input."""
        result = run(*command.split(), *more, input=text, environment=self.environment, check=False, **options)
        if result.returncode:
            raise ChildProcessError(f"{command} failed: {result.stdout}{result.stderr}")
        return result.stdout

    def get(self, namespace, name):
        return json.loads(self.run(f"kubectl --namespace={namespace} get {name} --output=json"))

    def request(self, method, path, body=None, **options):
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": content_type}
        return http(
            self.url + path, method=method, json=body, headers=headers, verify=self.certificates.ca_file, **options
        )

    def create(self, *manifests):
        for manifest in manifests:
            self.request("POST", collection_path(manifest), manifest)
            if manifest["kind"] == "Pod" and "status" in manifest:
                # The API server ignores the status of a new pod.
                self.request("PATCH", f"{object_path(manifest)}/status", {"status": manifest["status"]})

    def delete(self, manifest):
        self.request("DELETE", f"{object_path(manifest)}?gracePeriodSeconds=0")

    def grant(self, *rules):
        """Gives ACCOUNT these RBAC rules."""
        name = {"name": "corten"}
        binding = {"roleRef": {"kind": "ClusterRole", **name}, "subjects": [{"kind": "User", "name": ACCOUNT}]}
        self.create(
            {"kind": "ClusterRole", "metadata": {**name}, "rules": rules},
            {"kind": "ClusterRoleBinding", "metadata": {**name}, **binding},
        )

    def define(self, group, version, kind):
        """Creates a custom resource definition that accepts any content."""
        plural, anything = plural_of(kind), {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        names = {"kind": kind, "listKind": f"{kind}List", "plural": plural, "singular": kind.lower()}
        served = {"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": anything}}
        self.create({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {"group": group, "scope": "Namespaced", "names": names, "versions": [served]},
        })  # fmt: skip
        wait_until(lambda: self.request("GET", f"/apis/{group}/{version}/{plural}"), f"{kind} is served")

    def forbidden_requests(self):
        """The requests of ACCOUNT that RBAC has denied."""
        # The last line may be incomplete.
        events = [json.loads(line) for line in (self.directory / "audit-log").read_text().split("\n")[:-1]]
        assert events, "the audit log is empty"
        return [event["requestURI"] for event in events if event.get("responseStatus", {}).get("code") == 403]


def start_control_plane(testbed):
    """Starts the bridge, an API server, the controllers that create pods, and a node without a kubelet."""
    create_bridge(testbed)
    controllers = "--controllers=statefulset,daemonset,horizontalpodautoscaling,job,serviceaccount"
    api = ApiServer(testbed).start_with_controllers(controllers)
    api.create({"kind": "Node", "metadata": {"name": "node"}})
    return api
