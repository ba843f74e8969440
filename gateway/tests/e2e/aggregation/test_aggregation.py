"""Compares prometheus.aggregate's output in one Prometheus server with the raw samples in another.

Usage: check.py PATH_OF_CORTEN [SCENARIO...]
"""

import math
import random
import signal
import subprocess
import sys
import time
import urllib.error
from collections.abc import Callable
from pathlib import Path

import cramjam
import wire
from oracle import GAUGE_FUNCTIONS, check_totals, check_windows
from servers import (
    LoadBalancer,
    Node,
    Prometheus,
    Testbed,
    call,
    form_cluster,
    free_port,
    remote_write,
    wait_until,
)
from workload import PODS, Deployment, run_otlp_job

# In seconds.
SCRAPE_INTERVAL = 3
INTERVAL = 5
DELAY = 15
# A cluster adds this to the delay.
OUTBOX_DELAY = 1


def rule(selector: str, metric_type: str, *arguments: str) -> str:
    lines = [f"match = `{selector}`", f'type = "{metric_type}"', 'without = ["instance", "pod", "cpu"]', *arguments]
    return "\n".join(["rule {", *lines, "}", ""])


RULES = "".join([
    rule('{__name__=~".+_total"}', "counter"),
    rule('{__name__=~"app_latency.*|batch_duration"}', "histogram"),
    *(
        rule("app_depth", "gauge", f'function = "{name}"', f'suffix = ":{name}"', "keep_input = true")
        for name in GAUGE_FUNCTIONS
    ),
    rule("app_depth", "gauge"),
])
AGGREGATION = f'interval = "{INTERVAL}s"\ndelay = "{DELAY}s"\nreplica_label = "replica"\n{RULES}'


def window_ends(start: float, end: float, interval: int = INTERVAL) -> range:
    return range(math.ceil(start / interval) * interval, int(end), interval)


class Pipeline:
    """Pods -> the raw Prometheus -> a load balancer -> Corten -> the aggregated Prometheus."""

    def __init__(
        self,
        testbed: Testbed,
        node_count: int = 1,
        exporter_port: int | None = None,
        prepare: Callable[[Node], None] = lambda _: None,
    ) -> None:
        self.testbed = testbed
        self.aggregated = Prometheus(testbed, "aggregated")
        url = self.aggregated.write_url
        self.nodes = [Node(testbed, f"node-{number}", AGGREGATION, url) for number in range(node_count)]
        if node_count > 1:
            form_cluster(testbed, self.nodes)
        for node in self.nodes[:3]:
            prepare(node)
            node.start()
        self.balancer = LoadBalancer(testbed, self.nodes)

        self.deployment = Deployment()
        address = f"127.0.0.1:{testbed.serve(self.deployment.scrape)}"
        self.targets = [
            {"targets": [address], "labels": {"pod": str(pod), "__metrics_path__": f"/{pod}"}} for pod in range(PODS)
        ]
        if exporter_port:
            self.targets.append({"targets": [f"127.0.0.1:{exporter_port}"]})

        self.raw = self.start_scraper("raw")
        wait_until("all pods are aggregated", lambda: self.aggregated.value("app_depth:count") == PODS)
        self.started = time.time()
        self.deployment.is_working = True

    def start_scraper(self, replica: str) -> Prometheus:
        keep = {"source_labels": ["__name__"], "regex": "app_.*|node_cpu_seconds_total", "action": "keep"}
        return Prometheus(self.testbed, replica, {
            "global": {"scrape_interval": f"{SCRAPE_INTERVAL}s", "external_labels": {"replica": replica}},
            "scrape_configs": [{"job_name": "app", "static_configs": self.targets}],
            "remote_write": [{
                "url": f"http://127.0.0.1:{self.balancer.port}/{replica}",
                "write_relabel_configs": [keep],
                # Shards split each histogram over several requests.
                "queue_config": {"min_shards": 3, "max_shards": 3, "batch_send_deadline": "1s", "max_backoff": "200ms"},
            }],
        })

    def finish(self) -> range:
        """Stops the work, waits for its last window, and returns the ends of all windows."""
        self.deployment.is_working = False
        stopped = time.time()

        def has_final_values() -> bool:
            return sum(samples[-1][0] > stopped for _, samples in self.raw.samples("app_depth")) == PODS

        # On a busy host scrapes time out, and a pod's last increase appears much later.
        wait_until("every pod is scraped again", has_final_values)
        end = time.time() + INTERVAL
        wait_for_outputs(self.aggregated, end)
        return window_ends(self.started, end)


def wait_for_outputs(aggregated: Prometheus, end: float) -> None:
    def has_arrived() -> bool:
        outputs = aggregated.samples('{job="app"}')
        return bool(outputs) and all(samples[-1][0] >= end for _, samples in outputs)

    wait_until("the last window is stored", has_arrived)


def pods(testbed: Testbed) -> None:
    """Restarting pods, retries, the node exporter, short OTLP jobs, and an HA pair with a failover."""
    port = free_port()
    testbed.spawn("exporter", [
        "prometheus-node-exporter", f"--web.listen-address=127.0.0.1:{port}",
        "--collector.disable-defaults", "--collector.cpu",
    ])
    pipeline = Pipeline(testbed, exporter_port=port)
    raw, aggregated = pipeline.raw, pipeline.aggregated
    pipeline.start_scraper("standby")
    jobs = range(1, 21)
    for number in jobs:
        run_otlp_job(pipeline.nodes[0].otlp_port, number)
    time.sleep(30)

    # The replicas see different last values of a pod that restarts, so neither could be the oracle.
    pipeline.deployment.restart_probability = 0
    failover = time.time()
    time.sleep(3 * SCRAPE_INTERVAL)
    pipeline.balancer.discarded_path = "/raw"
    time.sleep(DELAY + 2 * SCRAPE_INTERVAL)
    pipeline.finish()

    ends = window_ends(pipeline.started, failover)
    check_windows(raw, aggregated, ends)
    assert check_totals(raw, aggregated) == 0
    count = 'count({__name__=~"app_[a-z_]+"})'
    assert raw.value(count) == PODS * aggregated.value(count)
    median = "histogram_quantile(0.5, sum by (le) (rate(app_latency_bucket[1m])))"
    # At the current time, the range would hold different samples, because the outputs trail by the delay.
    medians = raw.value(median, ends[-1]), aggregated.value(median, ends[-1])
    assert math.isclose(*medians, rel_tol=0.05), medians

    assert aggregated.value("batch_items_total") == sum(jobs)
    assert aggregated.value("histogram_count(batch_duration)") == sum(jobs)
    assert aggregated.value("histogram_sum(batch_duration)") == sum(sum(range(number + 1)) for number in jobs)
    assert aggregated.rejected_requests() == 0
    assert pipeline.nodes[0].ledger("aggregated") > 0 == pipeline.nodes[0].ledger("dropped")


def kills(testbed: Testbed) -> None:
    """50 kills and 50 reloads of one node."""
    pipeline = Pipeline(testbed)
    (node,) = pipeline.nodes
    generator = random.Random(1)
    for number in range(50):
        time.sleep(generator.uniform(0.3, 1.5))
        node.configure(rule(f"unused_{number}", "counter") + AGGREGATION)
        call(node.admin_port, "/-/reload", b"")
        time.sleep(generator.uniform(0, 1))
        node.kill()
        node.start()

    check_windows(pipeline.raw, pipeline.aggregated, pipeline.finish())
    assert node.metric('corten_ledger_items_total.*outcome="dropped"') == 0
    assert node.metric('corten_ledger_items_total.*outcome="dead_lettered"') == 0
    # After a kill, the exporter repeats the requests that were in flight.
    assert pipeline.aggregated.rejected_requests() <= node.metric("corten_redelivered_items_total.*remote_write")


def scaling(testbed: Testbed) -> None:
    """A rolling restart of three nodes, then scaling to five and to two."""
    pipeline = Pipeline(testbed, node_count=5)
    old, new = pipeline.nodes[:3], pipeline.nodes[3:]
    restarts = [step for node in old for step in (node.stop, node.start)]
    for step in [*restarts, *(node.start for node in new), *(node.stop for node in old)]:
        step()
        time.sleep(4)

    check_windows(pipeline.raw, pipeline.aggregated, pipeline.finish())
    assert pipeline.aggregated.rejected_requests() == 0


def crash(testbed: Testbed) -> None:
    """An owner crashes and stays away. Its later return changes no total."""
    pipeline = Pipeline(testbed, node_count=3)
    raw, aggregated = pipeline.raw, pipeline.aggregated
    time.sleep(DELAY + 3 * INTERVAL)
    owner = max(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))

    # The crash takes up to a second of input in the node's outboxes along. The next sample of a counter
    # makes up for that unless its pod restarts, which is the documented limit.
    restart_probability, pipeline.deployment.restart_probability = pipeline.deployment.restart_probability, 0
    time.sleep(2 * SCRAPE_INTERVAL)

    # Each window releases all input, and without input the owner would have no dead letters.
    released = owner.ledger("aggregated")
    wait_until("a window closes", lambda: owner.ledger("aggregated") > released)
    wait_until("the owner holds input", lambda: owner.metric("corten_queue_items.*prometheus.aggregate") > 0)
    time.sleep(1)
    owner.kill()
    gap = (time.time() - INTERVAL - DELAY - OUTBOX_DELAY - SCRAPE_INTERVAL, time.time() + SCRAPE_INTERVAL)
    time.sleep(2 * SCRAPE_INTERVAL)
    pipeline.deployment.restart_probability = restart_probability
    time.sleep(DELAY - 2 * SCRAPE_INTERVAL)
    pipeline.finish()
    restarted = check_totals(raw, aggregated, gap)
    assert restarted > 0

    pipeline.deployment.is_working = True
    owner.start()
    time.sleep(2 * INTERVAL)
    pipeline.finish()
    assert check_totals(raw, aggregated, gap) == restarted
    assert owner.ledger("dead_lettered") > 0
    assert owner.metric("corten_aggregate_output_series") > 0
    print(f"  {restarted} series restarted from zero, and the others are exact")


def outage(testbed: Testbed) -> None:
    """All nodes crash, and later stop, for longer than the delay. They return one at a time."""
    pipeline = Pipeline(testbed, node_count=3)
    time.sleep(DELAY)
    for end in (Node.kill, Node.stop):
        for node in pipeline.nodes:
            end(node)
        for node, seconds in zip(pipeline.nodes, (DELAY + INTERVAL, DELAY, 0), strict=True):
            time.sleep(seconds)
            node.start()
        wait_for_outputs(pipeline.aggregated, time.time() - DELAY)

    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0
    assert not any(node.ledger("dead_lettered") for node in pipeline.nodes)


def disable_routing(node: Node) -> None:
    """A receiver that routes sends its input to other nodes, and refuses it without quorum."""
    node.configure(AGGREGATION, is_routing=False)


def prepare_to_fill(node: Node) -> None:
    disable_routing(node)
    node.flags.append("--storage.budget=16MiB")


def quorum(testbed: Testbed) -> None:
    """Two of three nodes crash. The third accepts input, and emits nothing until they return."""
    pipeline = Pipeline(testbed, node_count=3, prepare=disable_routing)
    *others, survivor = sorted(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))
    time.sleep(DELAY)
    for node in others:
        node.kill()
    wait_until("quorum is lost", lambda: survivor.metric("corten_cluster_no_quorum"))

    lost_at = time.time()
    accepted = survivor.ledger("accepted")
    time.sleep(DELAY + 2 * INTERVAL)
    assert all(samples[-1][0] < lost_at for _, samples in pipeline.aggregated.samples('{job="app"}'))
    assert survivor.ledger("accepted") > accepted

    for node in others:
        node.start()
    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0


def withdrawal(testbed: Testbed) -> None:
    """An owner withdraws, because the others cannot connect to it, and later returns."""
    library = testbed.directory / "faults.so"
    source = Path(__file__).parents[1] / "prometheus/faults.c"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)

    def inject_faults(node: Node) -> None:
        node.environment = [f"LD_PRELOAD={library}", f"FAULTS={testbed.directory}"]

    pipeline = Pipeline(testbed, node_count=3, prepare=inject_faults)
    owner = max(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))
    time.sleep(DELAY)
    fault = testbed.directory / f"port-{owner.peer_port}"
    fault.touch()
    wait_until("the owner has withdrawn", lambda: owner.metric("corten_cluster_withdrawn"))
    wait_for_outputs(pipeline.aggregated, time.time())
    assert owner.metric("corten_aggregate_output_series") == 0

    fault.unlink()
    wait_until("the owner has returned", lambda: owner.metric("corten_aggregate_output_series"))
    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0
    assert owner.ledger("dead_lettered") == 0


def fill_wal(node: Node, name: str) -> None:
    """Sends incompressible series until even a small request is refused."""
    generator = random.Random(1)
    for size in (50_000, 1000, 10):
        for _ in range(1000):
            labels = wire.label("__name__", name) + wire.label("id", generator.randbytes(size).hex())
            series = wire.field(1, labels + wire.sample(1, int(time.time() * 1000)))
            try:
                remote_write(node.write_port, bytes(cramjam.snappy.compress_raw(series)))
            except urllib.error.HTTPError as error:
                assert error.code in (429, 503), error
                break
        else:
            raise AssertionError("the WAL does not fill up")


def full_wal(testbed: Testbed) -> None:
    """The backend hangs until the WAL is full, and the node crashes in that state."""
    pipeline = Pipeline(testbed, prepare=lambda node: node.flags.append("--storage.budget=16MiB"))
    (node,) = pipeline.nodes
    time.sleep(DELAY)
    pipeline.aggregated.process.send_signal(signal.SIGSTOP)
    fill_wal(node, "unmatched")
    fill_wal(node, "matched_total")
    time.sleep(DELAY + 2 * INTERVAL)
    node.kill()
    node.start()
    pipeline.aggregated.process.send_signal(signal.SIGCONT)

    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0


def full_owner(testbed: Testbed) -> None:
    """An owner whose WAL is full withdraws, and its totals move to the other nodes."""
    pipeline = Pipeline(testbed, node_count=3, prepare=prepare_to_fill)
    owner = max(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))
    pipeline.aggregated.process.send_signal(signal.SIGSTOP)
    fill_wal(owner, "unmatched")
    wait_until("the owner has withdrawn", lambda: owner.metric("corten_cluster_withdrawn"))
    wait_until("its totals have moved", lambda: owner.metric("corten_aggregate_output_series") == 0)
    time.sleep(DELAY)
    pipeline.aggregated.process.send_signal(signal.SIGCONT)

    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0
    assert owner.ledger("dead_lettered") == 0


def full_survivor(testbed: Testbed) -> None:
    """Input that waits for a majority fills its share of the WAL. Other series pass, and no input is lost."""
    pipeline = Pipeline(testbed, node_count=3, prepare=prepare_to_fill)
    survivor, *others = pipeline.nodes
    time.sleep(DELAY)
    for node in others:
        node.kill()
    wait_until("quorum is lost", lambda: survivor.metric("corten_cluster_no_quorum"))
    fill_wal(survivor, "matched_total")

    series = wire.field(1, wire.label("__name__", "unmatched") + wire.sample(1, int(time.time() * 1000)))
    remote_write(survivor.write_port, bytes(cramjam.snappy.compress_raw(series)))
    wait_until("the unmatched series is stored", lambda: pipeline.aggregated.value("unmatched"))
    call(survivor.admin_port, "/-/ready")

    # After a shorter absence, the first two nodes would continue without waiting for the third.
    time.sleep(DELAY)
    for node in others:
        node.start()
    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0


def backlog(testbed: Testbed) -> None:
    """An edge node delivers the last hour at once, with the default interval and delay."""
    raw = Prometheus(testbed, "raw")
    aggregated = Prometheus(testbed, "aggregated")
    central = Node(testbed, "central", RULES, aggregated.write_url)
    edge = Node(testbed, "edge", "", f"http://127.0.0.1:{central.write_port}/api/v1/metrics/write")
    edge.start()

    deployment = Deployment()
    deployment.is_working = True
    end = int(time.time()) // 60 * 60
    start = end - 3600 + 5
    for second in range(start, end, 15):
        request = bytearray()
        for pod in range(PODS):
            for sample in (sample for family in deployment.advance(pod).registry.collect() for sample in family.samples):
                labels = {"__name__": sample.name, "job": "app", "pod": str(pod), **sample.labels}
                encoded = b"".join(wire.label(*label) for label in sorted(labels.items()))
                request += wire.field(1, encoded + wire.sample(sample.value, second * 1000 + pod))
        compressed = bytes(cramjam.snappy.compress_raw(request))
        remote_write(raw.port, compressed, "/api/v1/write")
        remote_write(edge.write_port, compressed)

    central.start()
    wait_for_outputs(aggregated, end)
    check_windows(raw, aggregated, window_ends(start, end + 1, 60))
    assert aggregated.rejected_requests() == 0


def main() -> None:
    scenarios = {
        scenario.__name__: scenario
        for scenario in (
            pods, kills, scaling, crash, outage, quorum, withdrawal, full_wal, full_owner, full_survivor, backlog,
        )
    }
    for name in sys.argv[2:] or scenarios:
        print(f"{name}: {scenarios[name].__doc__}", flush=True)
        with Testbed(sys.argv[1]) as testbed:
            scenarios[name](testbed)
    print("passed")


if __name__ == "__main__":
    main()
