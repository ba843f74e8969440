"""prometheus.aggregate's output in one Prometheus server matches the raw samples in another.

It does so through restarts, scaling, crashes, a lost quorum, a withdrawal, a full WAL and a backlog. The applications
use the official Python clients.
"""

import functools
import math
import random
import signal
import time

import pytest
import requests
from cramjam import snappy

from e2e.aggregation.oracle import GAUGE_FUNCTIONS, check_totals, check_windows
from e2e.aggregation.servers import (
    AggregatingNode,
    LoadBalancer,
    Prometheus,
    remote_write,
    render_config,
)
from e2e.aggregation.workload import PODS, Deployment, run_otlp_job
from e2e.harness import Cluster, free_port, run, wait_until, wire
from e2e.harness.programs import E2E

pytestmark = [pytest.mark.suite("aggregation", part="cluster"), pytest.mark.needs("prometheus")]
wait = functools.partial(wait_until, seconds=180, interval=0.25)

SMALL_WAL = {"storage.budget": "16MiB"}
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

    def __init__(self, testbed, node_count=1, exporter_port=None, is_routing=True, **options):
        """A receiver that routes sends its input to other nodes, and refuses it without quorum."""
        self.testbed = testbed
        self.aggregated = Prometheus(testbed, "aggregated")
        config = render_config(AGGREGATION, self.aggregated.write_url, is_routing)
        self.nodes = [AggregatingNode(testbed, f"node-{number}", config, **options) for number in range(node_count)]
        if node_count > 1:
            Cluster(self.nodes, testbed.directory / "key")
        for node in self.nodes[:3]:
            node.start()
        self.balancer = LoadBalancer(testbed, self.nodes)

        self.deployment = Deployment()
        address = testbed.backend(self.deployment.scrape, keep_requests=False).address
        self.targets = [
            {"targets": [address], "labels": {"pod": str(pod), "__metrics_path__": f"/{pod}"}} for pod in range(PODS)
        ]
        if exporter_port:
            self.targets.append({"targets": [f"127.0.0.1:{exporter_port}"]})

        self.raw = self.start_scraper("raw")
        wait(lambda: self.aggregated.value("app_depth:count") == PODS, "all pods are aggregated")
        self.started = time.time()
        self.deployment.is_working = True

    def start_scraper(self, replica: str) -> Prometheus:
        keep = {"source_labels": ["__name__"], "regex": "app_.*|node_cpu_seconds_total", "action": "keep"}
        return Prometheus(self.testbed, replica, {
            "global": {"scrape_interval": f"{SCRAPE_INTERVAL}s", "external_labels": {"replica": replica}},
            "scrape_configs": [{"job_name": "app", "static_configs": self.targets}],
            "remote_write": [{
                "url": f"{self.balancer.url}/{replica}",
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
        wait(has_final_values, "every pod is scraped again")
        end = time.time() + INTERVAL
        wait_for_outputs(self.aggregated, end)
        return window_ends(self.started, end)


def wait_for_outputs(aggregated: Prometheus, end: float) -> None:
    def has_arrived() -> bool:
        outputs = aggregated.samples('{job="app"}')
        return bool(outputs) and all(samples[-1][0] >= end for _, samples in outputs)

    wait(has_arrived, "the last window is stored")


@pytest.mark.needs("prometheus-node-exporter")
def test_restarting_pods_and_replica_failover(testbed):
    """Restarting pods, retries, the node exporter, short OTLP jobs, and an HA pair with a failover."""
    port = free_port()
    collectors = ["--collector.disable-defaults", "--collector.cpu"]
    testbed.process("prometheus-node-exporter", f"--web.listen-address=127.0.0.1:{port}", *collectors, ready=port)
    pipeline = Pipeline(testbed, exporter_port=port)
    raw, aggregated = pipeline.raw, pipeline.aggregated
    pipeline.start_scraper("standby")
    jobs = range(1, 21)
    for number in jobs:
        run_otlp_job(pipeline.nodes[0].ports["otlp"], number)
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


def test_kills_and_reloads(testbed):
    """50 kills and 50 reloads of one node."""
    pipeline = Pipeline(testbed)
    (node,) = pipeline.nodes
    generator = random.Random(1)
    for number in range(50):
        time.sleep(generator.uniform(0.3, 1.5))
        node.reload(render_config(rule(f"unused_{number}", "counter") + AGGREGATION, pipeline.aggregated.write_url))
        time.sleep(generator.uniform(0, 1))
        node.kill()
        node.start()

    check_windows(pipeline.raw, pipeline.aggregated, pipeline.finish())
    assert node.metric("corten_ledger_items_total", outcome="dropped") == 0
    assert node.metric("corten_ledger_items_total", outcome="dead_lettered") == 0
    # After a kill, the exporter repeats the requests that were in flight.
    redelivered = node.component_metric("corten_redelivered_items_total", "remote_write")
    assert pipeline.aggregated.rejected_requests() <= redelivered


def test_rolling_restart_and_scaling(testbed):
    """A rolling restart of three nodes, then scaling to five and to two."""
    pipeline = Pipeline(testbed, node_count=5)
    old, new = pipeline.nodes[:3], pipeline.nodes[3:]
    restarts = [step for node in old for step in (node.stop, node.start)]
    for step in [*restarts, *(node.start for node in new), *(node.stop for node in old)]:
        step()
        time.sleep(4)

    check_windows(pipeline.raw, pipeline.aggregated, pipeline.finish())
    assert pipeline.aggregated.rejected_requests() == 0


def test_owner_crash(testbed):
    """An owner crashes and stays down. Its later return changes no total."""
    pipeline = Pipeline(testbed, node_count=3)
    raw, aggregated = pipeline.raw, pipeline.aggregated
    time.sleep(DELAY + 3 * INTERVAL)
    owner = max(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))

    # The crash loses up to a second of input in the node's outboxes. The next sample of a counter
    # makes up for that unless its pod restarts, which is the documented limit.
    restart_probability, pipeline.deployment.restart_probability = pipeline.deployment.restart_probability, 0
    time.sleep(2 * SCRAPE_INTERVAL)

    # Each window releases all input, and without input the owner would have no dead letters.
    released = owner.ledger("aggregated")
    wait(lambda: owner.ledger("aggregated") > released, "a window closes")
    wait(lambda: owner.component_metric("corten_queue_items", "prometheus.aggregate") > 0, "the owner holds input")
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


def test_outage_of_all_nodes(testbed):
    """All nodes crash, and later stop, for longer than the delay. They return one at a time."""
    pipeline = Pipeline(testbed, node_count=3)
    time.sleep(DELAY)
    for end in (AggregatingNode.kill, AggregatingNode.stop):
        for node in pipeline.nodes:
            end(node)
        for node, seconds in zip(pipeline.nodes, (DELAY + INTERVAL, DELAY, 0), strict=True):
            time.sleep(seconds)
            node.start()
        wait_for_outputs(pipeline.aggregated, time.time() - DELAY)

    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0
    assert not any(node.ledger("dead_lettered") for node in pipeline.nodes)


def test_lost_quorum(testbed):
    """Two of three nodes crash. The third accepts input, and emits nothing until they return."""
    pipeline = Pipeline(testbed, node_count=3, is_routing=False)
    *others, survivor = sorted(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))
    time.sleep(DELAY)
    for node in others:
        node.kill()
    wait(lambda: survivor.metric("corten_cluster_no_quorum"), "quorum is lost")

    lost_at = time.time()
    accepted = survivor.ledger("accepted")
    time.sleep(DELAY + 2 * INTERVAL)
    assert all(samples[-1][0] < lost_at for _, samples in pipeline.aggregated.samples('{job="app"}'))
    assert survivor.ledger("accepted") > accepted

    for node in others:
        node.start()
    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0


@pytest.mark.needs("cc")
def test_owner_withdrawal(testbed):
    """An owner withdraws, because the others cannot connect to it, and later returns."""
    library = testbed.directory / "faults.so"
    run("cc", "-shared", "-fPIC", "-o", library, E2E / "prometheus/faults.c")
    pipeline = Pipeline(testbed, node_count=3, environment={"LD_PRELOAD": library, "FAULTS": testbed.directory})
    owner = max(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))
    time.sleep(DELAY)
    fault = testbed.directory / f"port-{owner.flags['cluster.peer-listen-addr'].split(':')[1]}"
    fault.touch()
    wait(lambda: owner.metric("corten_cluster_withdrawn"), "the owner has withdrawn")
    wait_for_outputs(pipeline.aggregated, time.time())
    assert owner.metric("corten_aggregate_output_series") == 0

    fault.unlink()
    wait(lambda: owner.metric("corten_aggregate_output_series"), "the owner has returned")
    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0
    assert owner.ledger("dead_lettered") == 0


def fill_wal(node: AggregatingNode, name: str) -> None:
    """Sends incompressible series until even a small request is refused."""
    generator = random.Random(1)
    for size in (50_000, 1000, 10):
        for _ in range(1000):
            labels = wire.label("__name__", name) + wire.label("id", generator.randbytes(size).hex())
            series = wire.field(1, labels + wire.sample(1, int(time.time() * 1000)))
            try:
                remote_write(node.write_url, snappy.compress_raw(series))
            except requests.HTTPError as error:
                assert error.response.status_code in (429, 503)
                break
        else:
            pytest.fail("the WAL does not fill up")


def test_full_wal(testbed):
    """The backend hangs until the WAL is full, and the node crashes in that state."""
    pipeline = Pipeline(testbed, flags=SMALL_WAL)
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


def test_full_wal_of_an_owner(testbed):
    """An owner whose WAL is full withdraws, and its totals move to the other nodes."""
    pipeline = Pipeline(testbed, node_count=3, is_routing=False, flags=SMALL_WAL)
    owner = max(pipeline.nodes, key=lambda node: node.metric("corten_aggregate_output_series"))
    pipeline.aggregated.process.send_signal(signal.SIGSTOP)
    fill_wal(owner, "unmatched")
    wait(lambda: owner.metric("corten_cluster_withdrawn"), "the owner has withdrawn")
    wait(lambda: owner.metric("corten_aggregate_output_series") == 0, "its totals have moved")
    time.sleep(DELAY)
    pipeline.aggregated.process.send_signal(signal.SIGCONT)

    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0
    assert owner.ledger("dead_lettered") == 0


def test_full_wal_without_quorum(testbed):
    """Input that waits for a majority fills its share of the WAL. Other series pass, and no input is lost."""
    pipeline = Pipeline(testbed, node_count=3, is_routing=False, flags=SMALL_WAL)
    survivor, *others = pipeline.nodes
    time.sleep(DELAY)
    for node in others:
        node.kill()
    wait(lambda: survivor.metric("corten_cluster_no_quorum"), "quorum is lost")
    fill_wal(survivor, "matched_total")

    series = wire.field(1, wire.label("__name__", "unmatched") + wire.sample(1, int(time.time() * 1000)))
    remote_write(survivor.write_url, snappy.compress_raw(series))
    wait(lambda: pipeline.aggregated.value("unmatched"), "the unmatched series is stored")
    survivor.request("/-/ready")

    # After a shorter absence, the first two nodes would continue without waiting for the third.
    time.sleep(DELAY)
    for node in others:
        node.start()
    pipeline.finish()
    assert check_totals(pipeline.raw, pipeline.aggregated) == 0


def test_backlog_of_an_edge_node(testbed):
    """An edge node delivers the last hour at once, with the default interval and delay."""
    raw = Prometheus(testbed, "raw")
    aggregated = Prometheus(testbed, "aggregated")
    central = AggregatingNode(testbed, "central", render_config(RULES, aggregated.write_url))
    edge = AggregatingNode(testbed, "edge", render_config("", central.write_url)).start()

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
        compressed = snappy.compress_raw(request)
        remote_write(raw.write_url, compressed)
        remote_write(edge.write_url, compressed)

    central.start()
    wait_for_outputs(aggregated, end)
    check_windows(raw, aggregated, window_ends(start, end + 1, 60))
    assert aggregated.rejected_requests() == 0
