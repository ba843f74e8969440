"""The pods, host logs and applications on the agents' hosts, and the record of the items that they created."""

import itertools
import json
import math
import random
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from container_log import ContainerLog
from hosts import Host
from items import TENANTS, Item, Kind, Origin
from kubernetes.cluster import ACCOUNT, HOST, Cluster
from prometheus.tier import TIMEOUT
from scrape_targets import HANG_SECONDS, METRICS_PORT, ScrapeTarget, TargetServer

TOKEN = "discovery-token"
# One pod for each of these response times, in seconds, runs all day.
STEADY_PODS = (0, 0, 0.5, 2, 4)
SHORT_LIVED_PODS = 8
LIFETIME_SECONDS = (30, 90)
LINES_PER_SECOND = (1, 2, 5, 10)


def start_kubernetes(directory: Path) -> tuple[Cluster, str]:
    """Returns the cluster, and a kubeconfig that can only list and watch pods."""
    cluster = Cluster(directory, (directory / "kubernetes.log").open("w"))
    cluster.save_token(TOKEN)
    cluster.start()
    name = {"name": "corten"}
    rule = {"apiGroups": [""], "resources": ["pods"], "verbs": ["list", "watch"]}
    binding = {"roleRef": {"kind": "ClusterRole", **name}, "subjects": [{"kind": "User", "name": ACCOUNT}]}
    cluster.create(
        *({"kind": "Namespace", "metadata": {"name": tenant}} for tenant in TENANTS),
        {"kind": "ClusterRole", "metadata": name, "rules": [rule]},
        {"kind": "ClusterRoleBinding", "metadata": name, **binding},
    )
    server = {"server": f"https://{HOST}:{cluster.port}", "certificate-authority": cluster.authority}
    kubeconfig = {
        "clusters": [{**name, "cluster": server}],
        "users": [{**name, "user": {"token": TOKEN}}],
        "contexts": [{**name, "context": {"cluster": "corten", "user": "corten"}}],
        "current-context": "corten",
    }
    return cluster, json.dumps(kubeconfig)


class Workload:
    def __init__(self, seed: int, cluster: Cluster, hosts: list[Host], server: TargetServer) -> None:
        self.seed, self.cluster, self.hosts, self.server = seed, cluster, hosts, server
        self.created: dict[Item, Origin] = {}
        self.logs: list[ContainerLog] = []
        self.stopping = threading.Event()
        self.executor = ThreadPoolExecutor(max_workers=64)
        self.tasks: list[Future] = []
        self.hung_target = server.add(TENANTS[0], HANG_SECONDS)

    def spawn(self, task: Callable, *arguments: object) -> None:
        self.tasks.append(self.executor.submit(task, *arguments))

    def start(self) -> None:
        for host, protocols in zip(self.hosts, (("grpc", "http"), ("http", "grpc")), strict=True):
            self.spawn(self.write_host_log, host)
            for tenant, protocol in zip(TENANTS, protocols, strict=True):
                self.spawn(self.run_application, host, tenant, protocol)

        self.spawn(self.run_pod, "hung", self.hosts[0], self.hung_target, math.inf)
        for index, seconds in enumerate(STEADY_PODS):
            target = self.server.add(TENANTS[index % 2], seconds)
            self.spawn(self.run_pod, f"steady-{index}", self.hosts[index // 2 % 2], target, math.inf)
        for slot in range(SHORT_LIVED_PODS):
            self.spawn(self.replace_pods, slot)

    def stop(self) -> None:
        """Stops creating items. The remaining pods keep their log files and metrics."""
        self.stopping.set()
        for task in self.tasks:
            task.result()

    def record_line(self, line: str, tenant: str) -> str:
        self.created[Item(Kind.FILE_LINE, line)] = Origin(tenant, time.time())
        return line

    def write_host_log(self, host: Host) -> None:
        numbers = itertools.count()
        with (host.var_log / "system.log").open("w", buffering=1) as file:
            while not self.stopping.wait(1):
                file.write(self.record_line(f"{host.name} {next(numbers)}", "") + "\n")

    def run_application(self, host: Host, tenant: str, protocol: str) -> None:
        name = f"app-{tenant}-on-{host.name}"
        journal = host.directory / f"{name}.jsonl"
        command = [*host.prefix, sys.executable, "-B", Path(__file__).with_name("application.py"), name, tenant, protocol]
        with journal.open("a") as output, host.directory.with_name(f"{name}.log").open("w") as log:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=log)
        self.stopping.wait()
        process.communicate(timeout=TIMEOUT)
        if process.returncode != 0:
            raise SystemExit(f"the application {name} exited with {process.returncode}")
        for kind, key, created in map(json.loads, journal.read_text().splitlines()):
            self.created[Item(Kind(kind), key)] = Origin(tenant, created)

    def replace_pods(self, slot: int) -> None:
        generator, generations = random.Random(f"{self.seed} slot {slot}"), itertools.count()
        while not self.stopping.wait(generator.uniform(0, 10)):
            target = self.server.add(generator.choice(TENANTS), generator.uniform(0, 1))
            name = f"job-{slot}-{next(generations)}"
            self.run_pod(name, generator.choice(self.hosts), target, generator.uniform(*LIFETIME_SECONDS))

    def run_pod(self, name: str, host: Host, target: ScrapeTarget, lifetime: float) -> None:
        """Follows the kubelet's order: the pod is scheduled, its container starts, and its status is reported."""
        generator = random.Random(f"{self.seed} pod {name}")
        rate, start_delay, delete_delay = generator.choice(LINES_PER_SECOND), generator.random(), generator.random()
        container = {"name": "app", "image": "app", "ports": [{"name": "metrics", "containerPort": METRICS_PORT}]}
        pod = {
            "kind": "Pod",
            "metadata": {"name": name, "namespace": target.tenant},
            "spec": {"nodeName": host.name, "containers": [container]},
        }
        path = self.cluster.path(pod)
        uid = self.cluster.ask("POST", path, pod)["metadata"]["uid"]
        time.sleep(start_delay)
        directory = host.var_log / f"pods/{target.tenant}_{name}_{uid}"
        log = ContainerLog(directory / "app")
        self.logs.append(log)
        log.write(self.record_line(f"{name} started", target.tenant), is_split=False)
        status = {"phase": "Running", "podIP": target.instance.partition(":")[0]}
        self.cluster.ask("PATCH", f"{path}/{name}/status", {"status": status}, "application/merge-patch+json")
        target.started = time.time()

        numbers = itertools.count()
        while time.time() < target.started + lifetime and not self.stopping.wait(generator.expovariate(rate)):
            log.rotate_if_due()
            log.write(self.record_line(f"{name} {next(numbers)}", target.tenant), is_split=generator.random() < 0.02)
        log.write(self.record_line(f"{name} finished", target.tenant), is_split=False)
        log.file.close()
        if self.stopping.is_set():
            return

        # The kubelet notices an exited container within a second, and removes its logs later.
        target.stopped = time.time()
        time.sleep(delete_delay)
        self.cluster.delete(pod)
        time.sleep(2)
        shutil.rmtree(directory)
