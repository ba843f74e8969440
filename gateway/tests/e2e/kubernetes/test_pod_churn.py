"""Checks that Corten stores as many scrapes as Prometheus while pods change, and reports the CPU time of both.

Prometheus runs in agent mode, so that both discover, scrape, write a WAL and use remote write.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import math
import random
import shutil
import signal
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from backends.backend_servers import Backend, Prometheus
from databases import SCRAPE_SECONDS, read_scrapes
from hosts import POD_NETWORK, create_bridge
from items import TENANTS
from kubernetes.cluster import Cluster
from pods import Usage, pod
from ports import free_ports
from prometheus.tier import require
from scrape_targets import METRICS_PORT, ScrapeTarget
from workload import start_kubernetes

CONFIGURATION = """
discovery.kubernetes "pods" {{
  role            = "pod"
  kubeconfig_file = "{directory}/kubeconfig"
}}
discovery.relabel "pods" {{
  targets = discovery.kubernetes.pods.targets
  rule {{
    source_labels = ["__meta_kubernetes_pod_phase"]
    regex         = "Running"
    action        = "keep"
  }}
}}
prometheus.scrape "pods" {{
  targets         = discovery.relabel.pods.output
  scrape_interval = "{interval}s"
  forward_to      = [prometheus.remote_write.store.receiver]
}}
prometheus.remote_write "store" {{
  endpoint {{ url = "{url}" }}
}}
"""


def create_corten(binary: str, directory: Path, url: str) -> Backend:
    config, [port] = directory / "config.alloy", free_ports(1)
    config.write_text(CONFIGURATION.format(directory=directory, interval=SCRAPE_SECONDS, url=url))
    command = [binary, "run", config, f"--storage.path={directory}/wal", f"--server.http.listen-addr=127.0.0.1:{port}"]
    return Backend(command, port, directory / "corten.log")


def create_agent(binary: str, directory: Path, url: str) -> Backend:
    config, [port] = directory / "agent.yml", free_ports(1)
    job = {
        "job_name": "pods",
        "scrape_interval": f"{SCRAPE_SECONDS}s",
        "kubernetes_sd_configs": [{"role": "pod", "kubeconfig_file": f"{directory}/kubeconfig"}],
        "relabel_configs": [{"source_labels": ["__meta_kubernetes_pod_phase"], "regex": "Running", "action": "keep"}],
    }
    config.write_text(json.dumps({"scrape_configs": [job], "remote_write": [{"url": url}]}))
    command = [binary, "--agent", f"--config.file={config}", f"--storage.agent.path={directory}/agent"]
    return Backend([*command, f"--web.listen-address=127.0.0.1:{port}"], port, directory / "agent.log")


class PodMetricsServer:
    """Serves all pods from one thread, because thousands of Python threads would overload the host."""

    def __init__(self) -> None:
        self.addresses = POD_NETWORK.hosts()
        self.targets: dict[str, ScrapeTarget] = {}
        loop = asyncio.new_event_loop()
        loop.run_until_complete(asyncio.start_server(self.serve, "0.0.0.0", METRICS_PORT, backlog=4096))
        threading.Thread(target=loop.run_forever, daemon=True).start()

    def add(self, response_seconds: float) -> ScrapeTarget:
        address = str(next(self.addresses))
        self.targets[address] = ScrapeTarget(f"{address}:{METRICS_PORT}", response_seconds=response_seconds)
        return self.targets[address]

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        target = self.targets[writer.get_extra_info("sockname")[0]]
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            while await reader.readuntil(b"\r\n\r\n"):
                await asyncio.sleep(target.response_seconds)
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 8\r\n\r\nready 1\n")


class ChurningPods:
    def __init__(self, cluster: Cluster, count: int, seed: int) -> None:
        self.cluster, self.generator, self.numbers = cluster, random.Random(seed), itertools.count()
        self.server, self.executor = PodMetricsServer(), ThreadPoolExecutor(8)
        self.running = [self.executor.submit(self.create, *self.draw()) for _ in range(count)]
        for creation in self.running:
            creation.result()

    def draw(self) -> tuple[int, ScrapeTarget]:
        return next(self.numbers), self.server.add(response_seconds=self.generator.choice((0, 0, 0.1, 0.5, 2)))

    def create(self, number: int, target: ScrapeTarget) -> tuple[dict, ScrapeTarget]:
        manifest = pod(number, 1)
        manifest["metadata"]["namespace"] = TENANTS[0]
        manifest["status"]["podIP"] = target.instance.partition(":")[0]
        self.cluster.create(manifest)
        target.started = time.time()
        return manifest, target

    def delete(self, manifest: dict, target: ScrapeTarget) -> None:
        target.stopped = time.time()
        self.cluster.delete(manifest)

    def churn(self, count: int, rate: float) -> None:
        """Alternately deletes a random pod and creates a new one."""
        began, changes = time.monotonic(), []
        for index in range(count):
            if index % 2:
                changes.append(self.executor.submit(self.create, *self.draw()))
                self.running.append(changes[-1])
            else:
                creation = self.running.pop(self.generator.randrange(len(self.running)))
                changes.append(self.executor.submit(self.delete, *creation.result()))
            time.sleep(max(0, began + (index + 1) / rate - time.monotonic()))
        for change in changes:
            change.result()


def has_scraped(store: Backend, targets: list[ScrapeTarget], since: float) -> bool:
    time.sleep(5)  # The query is expensive.
    scrapes = read_scrapes(store)
    return all(any(timestamp > since for timestamp, _ in scrapes[target.instance]) for target in targets)


def count_scrapes(store: Backend, targets: list[ScrapeTarget], began: float, ended: float) -> list[int]:
    """Omits the first interval of a new target, because Prometheus delays discovery by up to ten seconds."""
    scrapes, counts = read_scrapes(store), []
    for target in targets:
        start, end = max(target.started + SCRAPE_SECONDS, began), min(target.stopped, ended)
        counts.append(sum(start <= timestamp < end and up == "1" for timestamp, up in scrapes[target.instance]))
    return counts


def compare(options: argparse.Namespace, directory: Path) -> None:
    create_bridge()
    cluster, kubeconfig = start_kubernetes(directory)
    (directory / "kubeconfig").write_text(kubeconfig)
    pods = ChurningPods(cluster, options.pods, options.seed)
    stores, scrapers = {}, {}
    for name, create, binary in (("Corten", create_corten, options.corten), ("Prometheus", create_agent, options.prometheus)):
        (directory / name).mkdir()
        stores[name] = store = Prometheus(directory / name)
        store.command[0] = options.prometheus
        store.start()
        scrapers[name] = create(binary, directory, f"http://127.0.0.1:{store.port}{store.write_path}")
        scrapers[name].start()

    def wait_for_scrapes(since: float) -> None:
        running = [creation.result()[1] for creation in pods.running]
        for name, store in stores.items():
            require(f"{name} has scraped every pod", lambda store=store: has_scraped(store, running, since))

    wait_for_scrapes(0)
    usage = {name: Usage(scraper.process) for name, scraper in scrapers.items()}
    began, before = time.time(), {name: usage[name].seconds() for name in usage}
    changes = round(options.seconds * options.changes)
    pods.churn(changes, options.changes)
    ended, cpu = time.time(), {name: usage[name].seconds() - before[name] for name in usage}
    wait_for_scrapes(ended)

    targets = list(pods.server.targets.values())
    counts = {name: count_scrapes(store, targets, began, ended) for name, store in stores.items()}
    print(f"{options.pods} pods, {changes / (ended - began):.1f} changes a second, {ended - began:.0f} s")
    print(f"{'':12}{'scrapes':>10}{'CPU s':>10}{'peak MB':>10}")
    for name, scraper in scrapers.items():
        print(f"{name:12}{sum(counts[name]):10}{cpu[name]:10.1f}{usage[name].megabytes():10.0f}")
        scraper.kill()
        stores[name].kill()
    cluster.end()

    differences = [ours - theirs for ours, theirs in zip(counts["Corten"], counts["Prometheus"], strict=True)]
    if outliers := [f"{target.instance} ({gap:+})" for target, gap in zip(targets, differences, strict=True) if abs(gap) > 1]:
        raise SystemExit(f"{len(outliers)} targets differ by more than one scrape, such as {', '.join(outliers[:5])}")
    # Different scrape offsets favour each scraper equally often. The limit is four standard deviations.
    if abs(sum(differences)) > 4 * math.sqrt(sum(map(abs, differences))):
        raise SystemExit(f"the totals differ by {sum(differences):+} scrapes, which is more than scrape offsets explain")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten")
    parser.add_argument("prometheus")
    parser.add_argument("--pods", type=int, default=2000)
    parser.add_argument("--changes", type=float, default=5, help="pods created or deleted per second")
    parser.add_argument("--seconds", type=float, default=120)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    # The first process of a PID namespace ignores the signals for which it has no handler.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    directory = Path(tempfile.mkdtemp(prefix="pod-churn-"))
    print(f"logs and data are in {directory}")
    compare(options, directory)
    shutil.rmtree(directory)
    print("passed")


if __name__ == "__main__":
    main()
