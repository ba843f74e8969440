"""The unchanged files of examples/deployment in two releases of the chart, through upgrades and a scale-in."""

import contextlib
from pathlib import Path
from typing import Any

from commands import (
    EXAMPLES,
    NODE,
    CheckError,
    create_namespace,
    expect,
    get,
    helm,
    is_rolled_out,
    report,
    require,
    run,
    run_on_node,
)
from numbered_items import BACKEND_URL, NumberingClient, RecordingBackend

DEPLOYMENT = EXAMPLES / "deployment"
GATEWAY_NAME = "corten.tier.svc.cluster.local"
GATEWAY_PORTS = {"otlp-http": 4318, "agent-otlp": 14318, "remote-write": 19009, "loki": 13100, "profiles": 14040, "fleet": 14320}
BACKEND_PATHS = {"REMOTE_WRITE_URL": "/metrics/push", "LOKI_PUSH_URL": "/loki/push", "OTLP_LOGS_URL": "", "OTLP_TRACES_URL": ""}
# See node-init.sh.
AGENT_ADDRESS = f"{NODE}:24318"
# The examples use relative paths, and the image's working directory is the root.
TLS_VOLUME = {"name": "tls", "secret": {"secretName": "tls"}}
TLS_MOUNT = {"name": "tls", "mountPath": "/tls"}
FLEET_FILES = ("agent.alloy", "next.alloy")
GATEWAY_CONFIG = (DEPLOYMENT / "gateway.alloy").read_text()
TIER: dict[str, Any] = {
    "config": GATEWAY_CONFIG,
    "env": [{"name": name, "value": BACKEND_URL + path} for name, path in BACKEND_PATHS.items()],
    "extraVolumes": [TLS_VOLUME, {"name": "fleet", "configMap": {"name": "fleet"}}],
    "extraVolumeMounts": [TLS_MOUNT, *({"name": "fleet", "mountPath": f"/{name}", "subPath": name} for name in FLEET_FILES)],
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


def create_tls_secret(namespace: str, name: str) -> None:
    files = (f"--from-file=tls/{file}" for file in ("ca.crt", f"{name}.crt", f"{name}.key"))
    run(f"kubectl --namespace={namespace} create secret generic tls", *files)


def install_tier(corten: Path) -> None:
    create_namespace("tier", "restricted")
    create_tls_secret("tier", "gateway")
    key = run("", corten, "cluster", "key")
    run("kubectl --namespace=tier create secret generic corten-key --from-file=key=/dev/stdin", text=key)
    run("kubectl --namespace=tier create configmap fleet", *(f"--from-file={DEPLOYMENT / name}" for name in FLEET_FILES))
    helm("install", "tier", TIER)


def install_agents() -> None:
    create_namespace("agents", "privileged")
    create_tls_secret("agents", "edge")
    variables = (DEPLOYMENT / "hybrid.env").read_text().replace("localhost", GATEWAY_NAME)
    run("kubectl --namespace=agents create configmap hybrid --from-env-file=/dev/stdin", text=variables)
    helm("install", "agents", AGENTS)


class SystemLog:
    """A file with the owner and mode of Ubuntu's auth.log."""

    def __init__(self) -> None:
        run_on_node("install --owner=104 --group=4 --mode=640 /dev/null /var/log/auth.log")
        self.lines = 0

    def append(self) -> None:
        run_on_node(f"printf '<auth %d>\\n' {{{self.lines}..{self.lines + 99}}} >>/var/log/auth.log")
        self.lines += 100


def check_typo_changes_nothing() -> None:
    def snapshot() -> list[Any]:
        return [get("tier", "configmap/corten")["data"], get("tier", "statefulset/corten")["spec"]]

    before, error = snapshot(), ""
    try:
        helm("upgrade", "tier", TIER | {"config": GATEWAY_CONFIG.replace("scrape_interval", "scrape_intervall")})
    except CheckError as failure:
        error = str(failure)
    require("an upgrade with a typo fails in the hook", "pre-upgrade hooks failed" in error)
    log = run("kubectl --namespace=tier logs --selector=app.kubernetes.io/name=corten-validation --tail=-1")
    require("the hook's log names the typo", "scrape_intervall" in log)
    require("the failed upgrade has changed nothing", snapshot() == before)


def check_delivery(backend: RecordingBackend, kind: str, sent: set[int], failures: int) -> None:
    expect(f"all {len(sent)} items of the kind {kind} are stored", lambda: sent <= backend.stored(kind).keys())
    stored = backend.stored(kind)
    report(f"{kind}: {stored.total() - len(stored)} duplicates, {failures} failed requests")


def check_hybrid(corten: Path, backend: RecordingBackend) -> None:
    run("", EXAMPLES / "edge/certificates.sh", f"DNS:{GATEWAY_NAME}")
    install_tier(corten)
    system_log = SystemLog()
    system_log.append()
    expect("three gateways are ready", lambda: is_rolled_out("tier", "statefulset"))
    install_agents()
    expect("the agent fetches its configuration and reads a file of syslog:adm", lambda: backend.stored("auth"))
    expect("the node's metrics arrive", lambda: b"node_cpu_seconds_total" in backend.content("/metrics"))

    service = get("tier", "service/corten")["spec"]["clusterIP"]
    clients = [NumberingClient("record", f"{service}:4318", "logs"), NumberingClient("span", AGENT_ADDRESS, "traces")]
    with contextlib.ExitStack() as stack:
        for client in clients:
            stack.callback(client.stop)
        expect("the Service and the agent accept OTLP", lambda: all(client.acknowledged for client in clients))
        check_typo_changes_nothing()

        changed = TIER | {"config": GATEWAY_CONFIG.replace('"15s"', '"20s"')}
        helm("upgrade", "tier", changed)
        report("ok: a valid upgrade passes the hook")
        system_log.append()
        expect("all gateways have restarted", lambda: is_rolled_out("tier", "statefulset"))

        run("kubectl --namespace=tier scale statefulset/corten --replicas=2")
        system_log.append()
        expect("a gateway is removed", lambda: not run("kubectl --namespace=tier get pod/corten-2 --ignore-not-found"))

    for client in clients:
        check_delivery(backend, client.kind, client.acknowledged, client.failures)
    check_delivery(backend, "auth", set(range(system_log.lines)), 0)
    selected = get("tier", "pods --selector=app.kubernetes.io/name=corten")["items"] + get("agents", "pods")["items"]
    require("no container has crashed", all(pod["status"]["containerStatuses"][0]["restartCount"] == 0 for pod in selected))
    run("kubectl delete namespace tier agents --wait=false")
