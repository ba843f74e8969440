"""The pods, host logs and applications on the agents' hosts, and the record of the items that they created."""

import itertools
import json
import math
import random
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from e2e.harness import Testbed, Tool
from e2e.harness.programs import E2E
from e2e.kubernetes.cluster import ACCOUNT, ApiServer, collection_path
from e2e.ordinary_day.container_log import ContainerLog
from e2e.ordinary_day.deployment import TIMEOUT
from e2e.ordinary_day.hosts import Host
from e2e.ordinary_day.items import TENANTS, Item, Kind, Origin
from e2e.ordinary_day.scrape_targets import (
    HANG_SECONDS,
    METRICS_PORT,
    ScrapeTarget,
    TargetServer,
)

SDKS = Tool.venv("ordinary-day", E2E / "requirements.txt", "pyroscope-io==1.4.0")
TOKEN = "discovery-token"
# One pod for each of these response times, in seconds, runs all day.
STEADY_PODS = (0, 0, 0.5, 2, 4)
SHORT_LIVED_PODS = 8
LIFETIME_SECONDS = (30, 90)
LINES_PER_SECOND = (1, 2, 5, 10)


def start_kubernetes(testbed: Testbed) -> tuple[ApiServer, str]:
    """Returns the API server, and a kubeconfig that can only list and watch pods."""
    api = ApiServer(testbed)
    api.tokens[TOKEN] = f"{ACCOUNT},2"
    api.start()
    api.create(*({"kind": "Namespace", "metadata": {"name": tenant}} for tenant in TENANTS))
    api.grant({"apiGroups": [""], "resources": ["pods"], "verbs": ["list", "watch"]})
    return api, api.write_kubeconfig("corten.conf", token=TOKEN).read_text()


class Workload:
    def __init__(self, testbed: Testbed, seed: int, api: ApiServer, hosts: list[Host], server: TargetServer) -> None:
        self.testbed, self.seed, self.api, self.hosts, self.server = testbed, seed, api, hosts, server
        self.created: dict[Item, Origin] = {}
        self.logs: list[ContainerLog] = []
        self.stopping = threading.Event()
        self.executor = ThreadPoolExecutor(max_workers=64)
        self.tasks: list[Future] = []
        self.hung_target = server.add(TENANTS[0], HANG_SECONDS)

    def spawn(self, task: Callable, *arguments: object) -> None:
        self.tasks.append(self.executor.submit(task, *arguments))

    def start(self) -> None:
        self.testbed.callback(self.executor.shutdown)
        self.testbed.callback(self.stopping.set)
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
        command = [
            *host.prefix,
            SDKS.path / "bin/python",
            "-B",
            "-m",
            "e2e.ordinary_day.application",
            name,
            tenant,
            protocol,
        ]
        with journal.open("a") as output:
            options = {"environment": {"PYTHONPATH": E2E.parent}, "stdin": subprocess.PIPE, "stdout": output}
            process = self.testbed.process(*command, name=name, **options)
        self.stopping.wait()
        process.popen.stdin.close()
        assert process.wait(TIMEOUT) == 0, process.output()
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
        path = collection_path(pod)
        uid = self.api.request("POST", path, pod).json()["metadata"]["uid"]
        time.sleep(start_delay)
        directory = host.var_log / f"pods/{target.tenant}_{name}_{uid}"
        log = ContainerLog(directory / "app")
        self.logs.append(log)
        log.write(self.record_line(f"{name} started", target.tenant), is_split=False)
        status = {"phase": "Running", "podIP": target.instance.partition(":")[0]}
        self.api.request("PATCH", f"{path}/{name}/status", {"status": status})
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
        self.api.delete(pod)
        time.sleep(2)
        shutil.rmtree(directory)
