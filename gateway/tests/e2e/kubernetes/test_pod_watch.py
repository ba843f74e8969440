"""Measures a gateway's CPU time and memory while it watches the pods of a large cluster with churn.

Usage: PYTHONPATH=gateway/tests/e2e python3 pods.py PATH_OF_CORTEN [--pods 5000] [--containers 1] [--restarts 16] [--seconds 60] [--attributes]
"""

import argparse
import contextlib
import itertools
import os
import subprocess
import tempfile
import time
import urllib.request

from cluster import free, until
from standin import Standin

PODS = "/api/v1/pods"
NODES = 100
TICKS = os.sysconf("SC_CLK_TCK")


def pod(number, count, phase="Running"):
    """Returns a realistic pod with `count` containers, including settings, probes, conditions and managed fields."""
    name = f"shop-{number // 50}-{number:x}"
    labels = {"app.kubernetes.io/name": f"shop-{number // 50}", "app.kubernetes.io/part-of": "shop", "tier": "web"}
    metadata = {"name": name, "namespace": f"team-{number % 40}", "uid": f"{number:032x}", "labels": labels}
    metadata["annotations"] = {"prometheus.io/scrape": "true", "checksum/config": f"{number:064x}"}
    metadata["creationTimestamp"] = "2026-01-01T00:00:00Z"
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"shop-{number // 50}-5d4f", "uid": "u"}
    metadata["ownerReferences"] = [{**owner, "controller": True, "blockOwnerDeletion": True}]
    managed = {"manager": "kubelet", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    fields = {f"f:field-{at}": {".": {}, "f:name": {}, "f:value": {}} for at in range(40)}
    metadata["managedFields"] = [{**managed, "fieldsV1": {"f:spec": fields}}]
    containers, statuses = [], []
    for at in range(count):
        part, port = f"part-{at}", 8080 + at
        environment = [{"name": f"SETTING_{name}", "value": "something that is set"} for name in range(10)]
        probe = {"httpGet": {"path": "/ready", "port": port, "scheme": "HTTP"}, "periodSeconds": 10}
        container = {"name": part, "image": f"registry.example/shop/{part}:1.2.3", "env": environment}
        ports = [{"name": "http", "containerPort": port, "protocol": "TCP"}]
        containers.append({**container, "ports": ports, "readinessProbe": probe, "livenessProbe": probe})
        status = {"name": part, "image": container["image"], "imageID": f"sha256:{port:064x}", "restartCount": 0}
        running = phase == "Running"
        state = {"running": {"startedAt": "2026-01-01T00:00:05Z"}} if running else {"waiting": {}}
        statuses.append({**status, "ready": running, "containerID": f"containerd://{number:064x}", "state": state})
    status = {"phase": phase, "containerStatuses": statuses, "hostIP": f"10.1.0.{number % NODES}"}
    status["conditions"] = [{"type": kind, "status": "True"} for kind in ("Initialized", "Ready", "PodScheduled")]
    if phase == "Running":
        status["podIP"] = f"10.{2 + number // 62500 % 200}.{number // 250 % 250}.{number % 250}"
    spec = {"nodeName": f"node-{number % NODES}", "restartPolicy": "Always", "containers": containers}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}


class Usage:
    """The resource usage of a process."""

    def __init__(self, process):
        self.folder = f"/proc/{process.pid}"

    def seconds(self):
        with open(f"{self.folder}/stat") as file:
            fields = file.read().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / TICKS

    def megabytes(self):
        """Returns the peak memory use."""
        with open(f"{self.folder}/status") as file:
            line = next(line for line in file if line.startswith("VmHWM"))
        return int(line.split()[1]) * 1024 / 1e6


def configuration(file, attributes):
    text = f'discovery.kubernetes "pods" {{\n\trole            = "pod"\n\tkubeconfig_file = "{file}"\n}}\n'
    if attributes:
        text += 'otelcol.processor.k8sattributes "all" {\n\tauth_type = "kubeConfig"\n\n\toutput { }\n}\n'
    return text


def kubeconfig(url):
    return (
        f'{{"apiVersion": "v1", "kind": "Config", "current-context": "c", "clusters": [{{"name": "c", "cluster": '
        f'{{"server": "{url}"}}}}], "users": [], "contexts": [{{"name": "c", "context": {{"cluster": "c", "user": ""}}}}]}}'
    )


def replace(standin, running, number, count):
    """Replaces a pod, with the sequence of events that a real cluster sends."""
    old = pod(running.pop(0), count)
    old["metadata"]["deletionTimestamp"] = "2026-01-01T01:00:00Z"
    standin.set(PODS, old)
    standin.set(PODS, old, "DELETED")
    standin.set(PODS, pod(number, count, "Pending"))
    standin.set(PODS, pod(number, count))
    running.append(number)


def measure(arguments, folder):
    standin, numbers = Standin(), itertools.count()
    running = [next(numbers) for _ in range(arguments.pods)]
    for number in running:
        standin.set(PODS, pod(number, arguments.containers))
    url = f"http://127.0.0.1:{standin.server.server_port}"
    config = configuration(f"{folder}/kubeconfig", arguments.attributes)
    for name, text in (("kubeconfig", kubeconfig(url)), ("config.alloy", config)):
        with open(f"{folder}/{name}", "w") as file:
            file.write(text)
    admin = free()
    command = [arguments.corten, "run", f"{folder}/config.alloy", f"--storage.path={folder}/data"]
    command += [f"--server.http.listen-addr=127.0.0.1:{admin}"]
    environment = {**os.environ, "KUBECONFIG": f"{folder}/kubeconfig", "NO_PROXY": "127.0.0.1"}
    with open(f"{folder}/log", "w") as log:
        gateway = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
    try:
        usage = Usage(gateway)
        health = f"http://127.0.0.1:{admin}/api/v0/web/components"  # which does not show what it has found

        def has_found():
            with contextlib.suppress(OSError):
                return b'"found ' in urllib.request.urlopen(health, timeout=10).read()

        until("the pods are found", has_found)
        print(f"{arguments.pods} pods are found after {usage.seconds():.2f} s of processor time", flush=True)
        begin, before = time.monotonic(), usage.seconds()
        for second in range(arguments.seconds):
            for _ in range(arguments.restarts):
                replace(standin, running, next(numbers), arguments.containers)
            time.sleep(max(0, begin + second + 1 - time.monotonic()))
        took, used = time.monotonic() - begin, usage.seconds() - before
        print(
            f"{arguments.restarts * arguments.seconds / took:.0f} restarts a second: {100 * used / took:.1f} % of a core, "
            f"{usage.megabytes():.0f} MB at most, {standin.watches[PODS]} open watches of pods"
        )
    finally:
        gateway.kill()
        gateway.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("corten")
    parser.add_argument("--pods", type=int, default=5000)
    parser.add_argument("--containers", type=int, default=1, help="in each pod")
    parser.add_argument("--restarts", type=int, default=16, help="of pods, each second")
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--attributes", action="store_true", help="with k8sattributes beside it")
    with tempfile.TemporaryDirectory() as folder:
        measure(parser.parse_args(), folder)


if __name__ == "__main__":
    os.environ["NO_PROXY"] = "127.0.0.1"
    main()
