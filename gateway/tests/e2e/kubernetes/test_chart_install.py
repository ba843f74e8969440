"""Installs the Helm chart into a kube-apiserver, in a new network namespace.

The controller manager creates the pods. There is no kubelet, so two of them run as processes for the preStop hook.
Usage: install_chart.py PATH_OF_CORTEN
"""

import base64
import contextlib
import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

CHART = Path(__file__).resolve().parents[4] / "examples/kubernetes/corten"
HOST = "192.0.2.1"
PROCESSES = contextlib.ExitStack()
PULL_SECRETS = [{"name": "registry"}]
BACKEND_DOWN = """
otelcol.receiver.otlp "in" {
  http { endpoint = "0.0.0.0:4318" }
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


def run(command: str, *more: str, text: str = "") -> str:
    result = subprocess.run([*command.split(), *more], input=text, capture_output=True, text=True, check=False)
    if result.returncode:
        raise OSError(f"{command} failed: {result.stdout}{result.stderr}")
    return result.stdout


def start(command: list[str]) -> subprocess.Popen[bytes]:
    with open("processes.log", "ab") as log:
        process = PROCESSES.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
    PROCESSES.callback(process.kill)
    return process


def expect(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                print(f"ok: {description}", flush=True)
                return
        time.sleep(1)
    sys.exit(f"{Path('processes.log').read_text()[-4000:]}\nFAILED: {description}")


def get(namespace: str, name: str) -> Any:
    return json.loads(run(f"kubectl -n {namespace} get {name} -o json"))


def start_control_plane() -> None:
    for command in ("link set lo up", "link add pods type bridge", f"addr add {HOST}/24 dev pods", "link set pods up"):
        run(f"ip {command}")
    token = secrets.token_hex()
    Path("tokens").write_text(f"{token},admin,1,system:masters\n")
    run("openssl genrsa -out accounts.key 2048")
    start(["etcd", "--unsafe-no-fsync"])
    start([
        "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--cert-dir=.", f"--advertise-address={HOST}",
        "--token-auth-file=tokens", "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/24,fd00::/112",
        "--service-account-issuer=test", "--service-account-key-file=accounts.key",
        "--service-account-signing-key-file=accounts.key",
    ])
    run(f"kubectl config set-cluster test --server=https://{HOST}:6443 --certificate-authority=apiserver.crt")
    run(f"kubectl config set-credentials admin --token={token}")
    run("kubectl config set-context test --cluster=test --user=admin")
    run("kubectl config use-context test")
    expect(run("kube-apiserver --version").strip() + " is ready", lambda: run("kubectl get --raw /readyz"))
    start([
        "kube-controller-manager", "--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0",
        "--controllers=statefulset,daemonset,horizontalpodautoscaling,job,serviceaccount",
    ])
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node"}}
    run("kubectl create -f -", text=json.dumps(node))


def install(namespace: str, level: str, pods: int, values: dict[str, Any]) -> None:
    run(f"kubectl create namespace {namespace}")
    run(f"kubectl label namespace {namespace} pod-security.kubernetes.io/enforce={level}")
    run(f"helm -n {namespace} install -f - corten", str(CHART), text=json.dumps(values))
    expect(f"{namespace}: {pods} pods pass the {level} level", lambda: len(get(namespace, "pods")["items"]) == pods)
    run(f"kubectl -n {namespace} patch serviceaccount/corten -p", json.dumps({"imagePullSecrets": PULL_SECRETS}))
    upgrade(namespace, values)


def upgrade(namespace: str, values: dict[str, Any]) -> None:
    """Upgrades a release, and completes the pod of its hook in place of a kubelet."""
    Path("values.json").write_text(json.dumps(values))
    helm = start(["helm", "-n", namespace, "upgrade", "-f", "values.json", "corten", str(CHART)])
    pending = "pods -l app.kubernetes.io/name=corten-validation --field-selector=status.phase=Pending"
    expect(f"{namespace}: the pod of the upgrade hook is admitted", lambda: get(namespace, pending)["items"])
    pod = get(namespace, pending)["items"][0]
    assert pod["spec"].get("imagePullSecrets") == PULL_SECRETS, "the hook lacks the ServiceAccount's pull secrets"
    name = pod["metadata"]["name"]
    run(f"kubectl -n {namespace} patch pod/{name} --subresource=status -p", json.dumps({"status": {"phase": "Succeeded"}}))
    expect(f"{namespace}: the upgrade succeeds", lambda: helm.poll() == 0)


def check_permissions() -> None:
    for namespace, request, expected in [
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
    ]:
        command = f"kubectl auth can-i {request} --as=system:serviceaccount:{namespace}:corten"
        found = subprocess.run(command.split(), capture_output=True, text=True, check=False).stdout.strip()
        assert found == expected, f"{command}: {found}"
    print("ok: RBAC")


def start_pod(number: int, token: str) -> Callable[[], None]:
    """Runs a pod's command line in a network namespace, and returns a function that terminates it as a kubelet does."""
    name, address = f"corten-{number}", f"192.0.2.1{number}"
    container = get("tier", f"pod/{name}")["spec"]["containers"][0]
    pid = start(["unshare", "--net", "sleep", "900"]).pid
    link = f"pod{pid}"
    expect(f"{name} has a network", lambda: os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"))
    enter = f"nsenter --target {pid} --net"
    run(f"ip link add name {link} up master pods type veth peer name eth0 netns {pid}")
    for command in ("link set lo up", f"addr add {address}/24 dev eth0", "link set eth0 up"):
        run(f"{enter} ip {command}")
    arguments = " ".join(container["args"])
    for old, new in {
        "$(POD_NAME)": name, "$(POD_IP)": address, "/var/lib/corten": name, "/etc/corten/cluster/": "",
        "/etc/corten/": "", "=corten-cluster": "=192.0.2.10,192.0.2.11",
    }.items():
        arguments = arguments.replace(old, new)
    stateful_set = next(one["value"] for one in container["env"] if one["name"] == "CORTEN_CLUSTER_STATEFULSET")
    enter += f" env CORTEN_ADMIN_TOKEN={token} CORTEN_CLUSTER_STATEFULSET={stateful_set} KUBECONFIG=pod-kubeconfig"
    process = start(f"{enter} corten {arguments}".split())

    def terminate() -> None:
        run(enter, *container["lifecycle"]["preStop"]["exec"]["command"])
        process.terminate()
        assert process.wait(120) == 0, f"{name} failed to stop"
        run(f"ip link delete {link}")
        run(f"ip neighbour flush to {address}")

    return terminate


def write_pod_kubeconfig() -> None:
    """The pods use the chart's service account, so that its role is tested too."""
    config = json.loads(run("kubectl config view --raw --flatten -o json"))
    config["users"][0]["user"] = {"token": run("kubectl -n tier create token corten").strip()}
    Path("pod-kubeconfig").write_text(json.dumps(config))


def check_handoff() -> None:
    secret = get("tier", "secret/corten-admin")["data"]
    values = {"config": BACKEND_DOWN, "drainTimeout": "1s"}
    upgrade("tier", values)
    assert get("tier", "secret/corten-admin")["data"] == secret, "the upgrade changed the admin token"
    Path("config.alloy").write_text(get("tier", "configmap/corten")["data"]["config.alloy"])
    Path("key").write_text(run("corten cluster key"))
    token = base64.b64decode(secret["token"]).decode()
    login = base64.b64encode(f"admin:{token}".encode()).decode()

    def fetch(url: str, body: bytes | None = None) -> str:
        headers = {"Content-Type": "application/json", "Authorization": f"Basic {login}"}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(f"http://{url}", body, headers), timeout=30) as response:
            return response.read().decode()

    def states() -> list[str]:
        return [peer["state"] for peer in json.loads(fetch("192.0.2.11:12345/api/v0/cluster"))["peers"]]

    def queued(address: str) -> float:
        rows = re.findall(r"^corten_queue_items\{.*\} (.+)$", fetch(f"{address}:12345/metrics"), re.MULTILINE)
        return sum(map(float, rows))

    def start_with_backlog() -> Callable[[], None]:
        terminate = start_pod(1, token)
        expect("the pods form a cluster", lambda: states() == ["participant"] * 2)
        logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "line"}}] * 7}]}]}
        expect("a pod accepts data", lambda: fetch("192.0.2.11:4318/v1/logs", json.dumps(logs).encode()))
        return terminate

    def set_disruption(status: str) -> None:
        patch = {"status": {"conditions": [{"type": "DisruptionTarget", "status": status}]}}
        run("kubectl -n tier patch pod/corten-1 --subresource=status -p", json.dumps(patch))

    write_pod_kubeconfig()
    start_pod(0, token)
    start_with_backlog()()
    expect("a stop by the kubelet moves the backlog to the other pod", lambda: queued("192.0.2.10") == 7)

    # Without a kubelet, a deleted pod would disappear before its hook runs.
    run("kubectl -n tier patch pod/corten-1 -p", json.dumps({"metadata": {"finalizers": ["example.com/test"]}}))
    terminate = start_with_backlog()
    run("kubectl -n tier delete pod/corten-1 --wait=false")
    terminate()
    assert queued("192.0.2.10") == 7, "a restart moved the backlog"
    print("ok: a restart keeps the backlog")

    terminate = start_with_backlog()
    set_disruption("True")
    terminate()
    expect("an eviction moves the backlog to the other pod", lambda: queued("192.0.2.10") == 21)

    set_disruption("False")
    terminate = start_with_backlog()
    run("kubectl -n tier scale statefulset/corten --replicas=1")
    terminate()
    expect("a scale-in moves the backlog to the other pod", lambda: queued("192.0.2.10") == 28)


def main() -> None:
    if sys.argv[-1] != "--in-namespace":
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, "-B", *sys.argv, "--in-namespace"])
    corten = Path(sys.argv[1]).resolve()
    with tempfile.TemporaryDirectory() as work, PROCESSES:
        os.chdir(work)
        Path("corten").symlink_to(corten)
        os.environ.update(HOME=work, KUBECONFIG=f"{work}/kubeconfig", PATH=f"{work}:{os.environ['PATH']}", NO_PROXY="*")
        start_control_plane()
        install("tier", "restricted", 3, {})
        install("features", "restricted", 3, ALL_FEATURES)
        assert get("features", "statefulset/corten")["spec"]["replicas"] == 3, "the upgrade overrode the autoscaler"
        host = {"mountHost": True, "hostNetwork": True, "hostPID": True}
        agents = {"mode": "daemonset", "daemonSet": host, "ports": None, "tolerations": [{"operator": "Exists"}]}
        install("agents", "privileged", 1, agents)
        check_permissions()
        check_handoff()


if __name__ == "__main__":
    main()
