"""Installs the Helm chart into a kube-apiserver, and checks admission, RBAC, upgrades and the preStop handoff.

The controller manager creates the pods. There is no kubelet, so two of them run as processes for the preStop hook.
"""

import base64
import json
import os

import pytest

from e2e.harness import REPOSITORY, http, run, wait_until
from e2e.harness.node import parse_metrics
from e2e.harness.programs import KUBERNETES
from e2e.kubernetes.cluster import BRIDGE, configure_network, start_control_plane

pytestmark = [
    pytest.mark.suite("chart-install", part="kubernetes"),
    pytest.mark.needs(KUBERNETES),
    pytest.mark.namespaces("net"),
]

CHART = REPOSITORY / "examples/kubernetes/corten"
ADDRESSES = ("192.0.2.10", "192.0.2.11")
PULL_SECRETS = [{"name": "registry"}]
# With routing, the owner of the log stream would queue the backlog, and not the pod that receives it.
BACKEND_DOWN = """
otelcol.receiver.otlp "in" {
  http { endpoint = "0.0.0.0:4318" }
  clustering { enabled = false }
  output { logs = [otelcol.exporter.otlphttp.down.input] }
}
otelcol.exporter.otlphttp "down" {
  client { endpoint = "http://127.0.0.1:1" }
}
"""
ALL_FEATURES = {
    "admin": {"auth": {"existingSecret": "mine"}},
    "autoscaling": {"enabled": True, "targetUtilization": "600m"},
    "extraVolumes": [{"name": "tls", "secret": {"secretName": "tls"}}],
    "extraVolumeMounts": [{"name": "tls", "mountPath": "/etc/corten/tls"}],
    "ipv6": True,
    "networkPolicy": {"enabled": True},
    "podSecurityContext": {"runAsUser": None, "fsGroup": None},
    "ports": [{"name": "otlp", "port": 4317, "appProtocol": "grpc"}],
    "rbac": {
        "extraRules": [{"apiGroups": [""], "resources": ["limitranges"], "verbs": ["get"]}],
        "namespaces": ["default"],
        "secretNamespaces": ["features"],
    },
    "service": {
        "type": "LoadBalancer",
        "ipFamilyPolicy": "PreferDualStack",
        "externalTrafficPolicy": "Local",
        "loadBalancerSourceRanges": ["192.0.2.0/24"],
    },
}


def expect(condition, subject):
    return wait_until(condition, subject, 120, interval=1)


def patch(api, namespace, arguments, **content):
    api.run(f"kubectl -n {namespace} patch {arguments} -p", json.dumps(content))


def install(api, namespace, level, pods, values):
    api.run(f"kubectl create namespace {namespace}")
    api.run(f"kubectl label namespace {namespace} pod-security.kubernetes.io/enforce={level}")
    api.run(f"helm -n {namespace} install -f - corten", CHART, text=json.dumps(values))
    expect(
        lambda: len(api.get(namespace, "pods")["items"]) == pods, f"{pods} pods in {namespace} pass the {level} level"
    )
    patch(api, namespace, "serviceaccount/corten", imagePullSecrets=PULL_SECRETS)
    upgrade(api, namespace, values)


def upgrade(api, namespace, values):
    """Upgrades a release, and completes the pod of its hook in place of a kubelet."""
    (api.testbed.directory / "values.json").write_text(json.dumps(values))
    command = ["helm", "-n", namespace, "upgrade", "-f", "values.json", "corten", CHART]
    helm = api.testbed.process(*command, environment=api.environment)
    pending = "pods -l app.kubernetes.io/name=corten-validation --field-selector=status.phase=Pending"
    pod = expect(lambda: api.get(namespace, pending)["items"], f"the pod of the hook in {namespace} is admitted")[0]
    assert pod["spec"].get("imagePullSecrets") == PULL_SECRETS, "the hook lacks the ServiceAccount's pull secrets"
    patch(api, namespace, f"pod/{pod['metadata']['name']} --subresource=status", status={"phase": "Succeeded"})
    assert helm.wait() == 0, helm.output()


class PodProcess:
    """Runs the command line of a pod of the release `tier` in a network namespace."""

    def __init__(self, testbed, api, number, token):
        name, self.address, self.token = f"corten-{number}", ADDRESSES[number], token
        self.container = api.get("tier", f"pod/{name}")["spec"]["containers"][0]
        pid = testbed.process("unshare", "--net", "sleep", "900", name=f"{name}-sandbox").pid
        expect(lambda: os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"), f"{name} has a network")
        self.link, self.prefix = f"pod{pid}", ("nsenter", f"--target={pid}", "--net")
        configure_network(f"link add name {self.link} up master {BRIDGE} type veth peer name eth0 netns {pid}")
        configure_network(
            "link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up", prefix=self.prefix
        )

        arguments = " ".join(self.container["args"])
        for old, new in {
            "$(POD_NAME)": name,
            "$(POD_IP)": self.address,
            "/var/lib/corten": name,
            "/etc/corten/cluster/": "",
            "/etc/corten/": "",
            "=corten-cluster": "=" + ",".join(ADDRESSES),
        }.items():
            arguments = arguments.replace(old, new)
        variables = {variable["name"]: variable.get("value") for variable in self.container["env"]}
        # The pod uses the chart's service account, so that its role is tested too.
        account_token = api.run("kubectl -n tier create token corten").strip()
        environment = {
            "CORTEN_ADMIN_TOKEN": token,
            "CORTEN_CLUSTER_STATEFULSET": variables["CORTEN_CLUSTER_STATEFULSET"],
            "KUBECONFIG": api.write_kubeconfig(f"{name}.conf", token=account_token),
            "PATH": f"{testbed.directory}:{os.environ['PATH']}",
        }
        self.process = testbed.process(*self.prefix, "corten", *arguments.split(), name=name, environment=environment)

    def request(self, path):
        return http(f"http://{self.address}:12345{path}", auth=("admin", self.token))

    def queued_items(self):
        samples = parse_metrics(self.request("/metrics").text, "corten_queue_items{")
        return sum(sample.value for sample in samples)

    def terminate(self):
        """Does what a kubelet does."""
        hook = self.container["lifecycle"]["preStop"]["exec"]["command"]
        run(*self.prefix, *hook, environment=self.process.environment, cwd=self.process.log.parent)
        assert self.process.stop() == 0
        configure_network(f"link delete {self.link}", f"neighbour flush to {self.address}")


@pytest.fixture(scope="module")
def api(module_testbed):
    api = start_control_plane(module_testbed)
    install(api, "tier", "restricted", 3, {})
    install(api, "features", "restricted", 3, ALL_FEATURES)
    return api


def test_upgrade_keeps_the_replicas_of_the_autoscaler(api):
    assert api.get("features", "statefulset/corten")["spec"]["replicas"] == 3


def test_daemonset_with_host_access_installs_and_upgrades(api):
    host = {"mountHost": True, "hostNetwork": True, "hostPID": True}
    values = {"mode": "daemonset", "daemonSet": host, "ports": None, "tolerations": [{"operator": "Exists"}]}
    install(api, "agents", "privileged", 1, values)


@pytest.mark.parametrize(
    ("namespace", "action", "expected"),
    [
        ("tier", "get nodes --subresource=metrics", "yes"),
        ("tier", "get nodes --subresource=stats", "yes"),
        ("tier", "watch pods -A", "yes"),
        ("tier", "get secrets -n tier", "no"),
        ("features", "watch pods -A", "no"),
        ("features", "get limitranges -n default", "yes"),
        ("features", "get secrets -n features", "yes"),
        ("features", "get statefulset/corten -n features", "yes"),
        ("features", "get pod/corten-2 -n features", "yes"),
        ("features", "list pods -n features", "no"),
    ],
)
def test_permissions_of_the_service_account(api, namespace, action, expected):
    command = f"kubectl auth can-i {action} --as=system:serviceaccount:{namespace}:corten"
    assert run(*command.split(), environment=api.environment, check=False).stdout.strip() == expected


def test_backlog_moves_to_another_pod_except_at_a_restart(api, testbed, corten):
    secret = api.get("tier", "secret/corten-admin")["data"]
    upgrade(api, "tier", {"config": BACKEND_DOWN, "drainTimeout": "1s"})
    assert api.get("tier", "secret/corten-admin")["data"] == secret, "the upgrade changed the admin token"
    token = base64.b64decode(secret["token"]).decode()
    (testbed.directory / "config.alloy").write_text(api.get("tier", "configmap/corten")["data"]["config.alloy"])
    (testbed.directory / "key").write_text(run(corten, "cluster", "key").stdout)
    (testbed.directory / "corten").symlink_to(corten)

    def start_with_backlog():
        pod = PodProcess(testbed, api, 1, token)
        expect(
            lambda: [peer["state"] for peer in pod.request("/api/v0/cluster").json()["peers"]] == ["participant"] * 2,
            "the pods form a cluster",
        )
        logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "line"}}] * 7}]}]}
        expect(lambda: http(f"http://{pod.address}:4318/v1/logs", json=logs), "a pod accepts data")
        return pod

    def set_disruption(status):
        conditions = [{"type": "DisruptionTarget", "status": status}]
        patch(api, "tier", "pod/corten-1 --subresource=status", status={"conditions": conditions})

    survivor = PodProcess(testbed, api, 0, token)
    start_with_backlog().terminate()
    expect(lambda: survivor.queued_items() == 7, "a stop by the kubelet has moved the backlog")

    # Without a kubelet, a deleted pod would disappear before its hook runs.
    patch(api, "tier", "pod/corten-1", metadata={"finalizers": ["example.com/test"]})
    pod = start_with_backlog()
    api.run("kubectl -n tier delete pod/corten-1 --wait=false")
    pod.terminate()
    assert survivor.queued_items() == 7, "a restart moved the backlog"

    pod = start_with_backlog()
    set_disruption("True")
    pod.terminate()
    expect(lambda: survivor.queued_items() == 21, "an eviction has moved the backlog")

    set_disruption("False")
    pod = start_with_backlog()
    api.run("kubectl -n tier scale statefulset/corten --replicas=1")
    pod.terminate()
    expect(lambda: survivor.queued_items() == 28, "a scale-in has moved the backlog")
