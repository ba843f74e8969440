"""Corten stores as many scrapes as Prometheus while pods change. Also reports the CPU time of both.

Prometheus runs in agent mode, so that both discover, scrape, write a WAL and use remote write.
ARGS: --pods 2000, --changes 5 (pods created or deleted each second), --seconds 120, --seed 1.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import math
import random
import resource
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.backends.backend_servers import Backend, Prometheus
from e2e.harness import Process, Testbed, free_port, wait_until
from e2e.harness.programs import KUBERNETES, PROMETHEUS_3
from e2e.kubernetes.cluster import ApiServer
from e2e.kubernetes.manifests import realistic_pod
from e2e.kubernetes.usage import peak_megabytes
from e2e.ordinary_day.databases import SCRAPE_SECONDS, read_scrapes
from e2e.ordinary_day.hosts import POD_NETWORK, create_site_network
from e2e.ordinary_day.items import TENANTS
from e2e.ordinary_day.scrape_targets import METRICS_PORT, ScrapeTarget
from e2e.ordinary_day.workload import start_kubernetes

pytestmark = [
    pytest.mark.suite("pod-churn", part="kubernetes"),
    pytest.mark.needs(KUBERNETES, PROMETHEUS_3),
    pytest.mark.namespaces("net", "pid"),
    pytest.mark.optimised,
]

CONFIGURATION = """
discovery.kubernetes "pods" {{
  role            = "pod"
  kubeconfig_file = "{kubeconfig}"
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


def start_corten(testbed: Testbed, kubeconfig: str, url: str) -> Process:
    return testbed.node(CONFIGURATION.format(kubeconfig=kubeconfig, interval=SCRAPE_SECONDS, url=url))


def start_agent(testbed: Testbed, kubeconfig: str, url: str) -> Process:
    config, address = testbed.directory / "agent.yml", f"127.0.0.1:{free_port()}"
    job = {
        "job_name": "pods",
        "scrape_interval": f"{SCRAPE_SECONDS}s",
        "kubernetes_sd_configs": [{"role": "pod", "kubeconfig_file": kubeconfig}],
        "relabel_configs": [{"source_labels": ["__meta_kubernetes_pod_phase"], "regex": "Running", "action": "keep"}],
    }
    config.write_text(json.dumps({"scrape_configs": [job], "remote_write": [{"url": url}]}))
    flags = ["--agent", f"--config.file={config}", f"--web.listen-address={address}"]
    return testbed.process(PROMETHEUS_3.path, *flags, name="agent", ready=f"http://{address}/-/ready")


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
    def __init__(self, api: ApiServer, count: int, seed: int) -> None:
        self.api, self.generator, self.numbers = api, random.Random(seed), itertools.count()
        self.server, self.executor = PodMetricsServer(), ThreadPoolExecutor(8)
        self.running = [self.executor.submit(self.create, *self.draw()) for _ in range(count)]
        for creation in self.running:
            creation.result()

    def draw(self) -> tuple[int, ScrapeTarget]:
        return next(self.numbers), self.server.add(response_seconds=self.generator.choice((0, 0, 0.1, 0.5, 2)))

    def create(self, number: int, target: ScrapeTarget) -> tuple[dict, ScrapeTarget]:
        manifest = realistic_pod(number, 1)
        manifest["metadata"]["namespace"] = TENANTS[0]
        manifest["status"]["podIP"] = target.instance.partition(":")[0]
        self.api.create(manifest)
        target.started = time.time()
        return manifest, target

    def delete(self, manifest: dict, target: ScrapeTarget) -> None:
        target.stopped = time.time()
        self.api.delete(manifest)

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
    scrapes = read_scrapes(store)
    return all(any(timestamp > since for timestamp, _ in scrapes[target.instance]) for target in targets)


def count_scrapes(store: Backend, targets: list[ScrapeTarget], began: float, ended: float) -> list[int]:
    """Omits the first interval of a new target, because Prometheus delays discovery by up to ten seconds."""
    scrapes, counts = read_scrapes(store), []
    for target in targets:
        start, end = max(target.started + SCRAPE_SECONDS, began), min(target.stopped, ended)
        counts.append(sum(start <= timestamp < end and up == "1" for timestamp, up in scrapes[target.instance]))
    return counts


@pytest.mark.timeout(0)
def test_corten_stores_as_many_scrapes_as_prometheus(testbed, arguments):
    parser = argparse.ArgumentParser()
    for name, default in {"pods": 2000, "changes": 5.0, "seconds": 120.0, "seed": 1}.items():
        parser.add_argument(f"--{name}", type=type(default), default=default)
    options = parser.parse_args(arguments)
    # Both scrapers keep a connection to every pod.
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))

    create_site_network(testbed)
    api, credentials = start_kubernetes(testbed)
    kubeconfig = testbed.directory / "kubeconfig"
    kubeconfig.write_text(credentials)
    pods = ChurningPods(api, options.pods, options.seed)
    stores, scrapers = {}, {}
    for name, start_scraper in (("Corten", start_corten), ("Prometheus", start_agent)):
        (testbed.directory / name).mkdir()
        stores[name] = store = testbed.adopt(Prometheus(testbed.directory / name))
        scrapers[name] = start_scraper(testbed, str(kubeconfig), store.url + store.write_path)

    def wait_for_scrapes(since: float) -> None:
        running = [creation.result()[1] for creation in pods.running]
        for name, store in stores.items():
            # The query is expensive.
            wait_until(
                lambda store=store: has_scraped(store, running, since), f"{name} has scraped every pod", 120, interval=5
            )

    wait_for_scrapes(0)
    began, cpu_before = time.time(), {name: scraper.cpu_seconds() for name, scraper in scrapers.items()}
    changes = round(options.seconds * options.changes)
    pods.churn(changes, options.changes)
    ended, cpu = time.time(), {name: scraper.cpu_seconds() - cpu_before[name] for name, scraper in scrapers.items()}
    wait_for_scrapes(ended)

    targets = list(pods.server.targets.values())
    counts = {name: count_scrapes(store, targets, began, ended) for name, store in stores.items()}
    print(f"\n{options.pods} pods, {changes / (ended - began):.1f} changes a second, {ended - began:.0f} s")
    print(f"{'':12}{'scrapes':>10}{'CPU s':>10}{'peak MB':>10}")
    for name, scraper in scrapers.items():
        print(f"{name:12}{sum(counts[name]):10}{cpu[name]:10.1f}{peak_megabytes(scraper):10.0f}")

    differences = [ours - theirs for ours, theirs in zip(counts["Corten"], counts["Prometheus"], strict=True)]
    outliers = {target.instance: gap for target, gap in zip(targets, differences, strict=True) if abs(gap) > 1}
    assert not outliers, f"{len(outliers)} targets differ by more than one scrape"
    # Different scrape offsets favour each scraper equally often. The limit is four standard deviations.
    assert abs(sum(differences)) <= 4 * math.sqrt(sum(map(abs, differences)))
