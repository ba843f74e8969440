"""The chart runs the unchanged files of examples/deployment, and loses no data in upgrades and a scale-in."""

import contextlib
from pathlib import Path
from typing import Any

import pytest

from e2e.harness import run
from e2e.kubernetes.cluster import ApiServer
from e2e.real_kubelet.commands import (
    EXAMPLES,
    NODE,
    create_namespace,
    expect,
    helm,
    run_on_node,
)
from e2e.real_kubelet.markers import REAL_KUBELET
from e2e.real_kubelet.numbered_items import (
    BACKEND_URL,
    NumberingClient,
    RecordingBackend,
)

pytestmark = REAL_KUBELET

DEPLOYMENT = EXAMPLES / "deployment"
GATEWAY_NAME = "corten.tier.svc.cluster.local"
GATEWAY_PORTS = {
    "otlp-http": 4318,
    "agent-otlp": 14318,
    "remote-write": 19009,
    "loki": 13100,
    "profiles": 14040,
    "fleet": 14320,
}
BACKEND_PATHS = {
    "REMOTE_WRITE_URL": "/metrics/push",
    "LOKI_PUSH_URL": "/loki/push",
    "OTLP_LOGS_URL": "",
    "OTLP_TRACES_URL": "",
}
# See node-init.sh.
AGENT_ADDRESS = f"{NODE}:24318"
# The examples use relative paths, and the image's working directory is the root.
TLS_VOLUME = {"name": "tls", "secret": {"secretName": "tls"}}
TLS_MOUNT = {"name": "tls", "mountPath": "/tls"}
ROLLOUT_STATUS = "kubectl --namespace=tier rollout status statefulset/corten --timeout=60s"
FLEET_FILES = ("agent.alloy", "next.alloy")
GATEWAY_CONFIG = (DEPLOYMENT / "gateway.alloy").read_text()
TIER: dict[str, Any] = {
    "config": GATEWAY_CONFIG,
    "env": [{"name": name, "value": BACKEND_URL + path} for name, path in BACKEND_PATHS.items()],
    "extraVolumes": [TLS_VOLUME, {"name": "fleet", "configMap": {"name": "fleet"}}],
    "extraVolumeMounts": [
        TLS_MOUNT,
        *({"name": "fleet", "mountPath": f"/{name}", "subPath": name} for name in FLEET_FILES),
    ],
    "ports": [{"name": name, "port": port} for name, port in GATEWAY_PORTS.items()],
}
AGENTS: dict[str, Any] = {
    "config": (DEPLOYMENT / "managed.alloy").read_text(),
    "daemonSet": {"hostNetwork": True},
    "envFrom": [{"configMapRef": {"name": "hybrid"}}],
    "extraVolumes": [TLS_VOLUME],
    "extraVolumeMounts": [TLS_MOUNT],
    "mode": "daemonset",
    "ports": None,
}


def create_tls_secret(api: ApiServer, namespace: str, name: str) -> None:
    files = (f"--from-file={api.directory}/tls/{file}" for file in ("ca.crt", f"{name}.crt", f"{name}.key"))
    api.run(f"kubectl --namespace={namespace} create secret generic tls", *files)


def install_tier(api: ApiServer, corten: Path) -> None:
    create_namespace(api, "tier", "restricted")
    create_tls_secret(api, "tier", "gateway")
    key = run(corten, "cluster", "key").stdout
    api.run("kubectl --namespace=tier create secret generic corten-key --from-file=key=/dev/stdin", text=key)
    api.run(
        "kubectl --namespace=tier create configmap fleet", *(f"--from-file={DEPLOYMENT / name}" for name in FLEET_FILES)
    )
    helm(api, "install", "tier", TIER)


def install_agents(api: ApiServer) -> None:
    create_namespace(api, "agents", "privileged")
    create_tls_secret(api, "agents", "edge")
    variables = (DEPLOYMENT / "hybrid.env").read_text().replace("localhost", GATEWAY_NAME)
    api.run("kubectl --namespace=agents create configmap hybrid --from-env-file=/dev/stdin", text=variables)
    helm(api, "install", "agents", AGENTS)


class SystemLog:
    """A file with the owner and mode of Ubuntu's auth.log."""

    def __init__(self) -> None:
        run_on_node("install --owner=104 --group=4 --mode=640 /dev/null /var/log/auth.log")
        self.lines = 0

    def append(self) -> None:
        run_on_node(f"printf '<auth %d>\\n' {{{self.lines}..{self.lines + 99}}} >>/var/log/auth.log")
        self.lines += 100


def check_typo_changes_nothing(api: ApiServer) -> None:
    def snapshot() -> list[Any]:
        return [api.get("tier", "configmap/corten")["data"], api.get("tier", "statefulset/corten")["spec"]]

    before = snapshot()
    with pytest.raises(ChildProcessError, match="pre-upgrade hooks failed"):
        helm(api, "upgrade", "tier", TIER | {"config": GATEWAY_CONFIG.replace("scrape_interval", "scrape_intervall")})
    log = api.run("kubectl --namespace=tier logs --selector=app.kubernetes.io/name=corten-validation --tail=-1")
    assert "scrape_intervall" in log
    assert snapshot() == before


def check_delivery(backend: RecordingBackend, kind: str, sent: set[int], failures: int) -> None:
    expect(lambda: sent <= backend.stored(kind).keys(), f"all {len(sent)} items of the kind {kind} are stored")
    stored = backend.stored(kind)
    print(f"{kind}: {stored.total() - len(stored)} duplicates, {failures} failed requests")


def test_hybrid_deployment_loses_no_acknowledged_item(api, testbed, corten):
    backend = RecordingBackend(testbed)
    run(EXAMPLES / "edge/certificates.sh", f"DNS:{GATEWAY_NAME}", cwd=api.directory)
    install_tier(api, corten)
    system_log = SystemLog()
    system_log.append()
    expect(lambda: api.run(ROLLOUT_STATUS), "three gateways are ready")
    install_agents(api)
    expect(lambda: backend.stored("auth"), "the agent fetches its configuration and reads a file of syslog:adm")
    expect(lambda: b"node_cpu_seconds_total" in backend.content("/metrics"), "the node's metrics arrive")

    service = api.get("tier", "service/corten")["spec"]["clusterIP"]
    clients = [NumberingClient("record", f"{service}:4318", "logs"), NumberingClient("span", AGENT_ADDRESS, "traces")]
    with contextlib.ExitStack() as stack:
        for client in clients:
            stack.callback(client.stop)
        expect(lambda: all(client.acknowledged for client in clients), "the Service and the agent accept OTLP")
        check_typo_changes_nothing(api)

        changed = TIER | {"config": GATEWAY_CONFIG.replace('"15s"', '"20s"')}
        helm(api, "upgrade", "tier", changed)
        system_log.append()
        expect(lambda: api.run(ROLLOUT_STATUS), "all gateways have restarted")

        api.run("kubectl --namespace=tier scale statefulset/corten --replicas=2")
        system_log.append()
        expect(
            lambda: not api.run("kubectl --namespace=tier get pod/corten-2 --ignore-not-found"), "a gateway is removed"
        )

    for client in clients:
        check_delivery(backend, client.kind, client.acknowledged, client.failures)
    check_delivery(backend, "auth", set(range(system_log.lines)), 0)
    selected = (
        api.get("tier", "pods --selector=app.kubernetes.io/name=corten")["items"] + api.get("agents", "pods")["items"]
    )
    assert not [pod["metadata"]["name"] for pod in selected if pod["status"]["containerStatuses"][0]["restartCount"]]
    api.run("kubectl delete namespace tier agents --wait=false")
