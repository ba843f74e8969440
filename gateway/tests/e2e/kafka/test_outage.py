"""Prometheus stores every scrape of a Kafka outage, while nodes restart and targets move."""

import itertools
import json
import subprocess
import threading
import time
from collections import Counter

import pytest

from e2e.harness import Response
from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import Brokers
from e2e.kafka.support import Prometheus, eventually

pytestmark = [pytest.mark.suite("kafka-outage", part="kafka"), pytest.mark.needs(KAFKA, "prometheus")]
PATHS = [f"/{number}" for number in range(8)]


class Targets:
    """Each path is a target, whose value is the number of its scrape."""

    def __init__(self, testbed):
        self.times = {path: [] for path in PATHS}
        self.address = testbed.backend(self.handle, keep_requests=False).address

    def handle(self, request):
        times = self.times[request.path]
        times.append(time.monotonic())
        return Response(200, f"scrape_number {len(times)}\n", {"Content-Type": "text/plain; version=0.0.4"})

    def wait(self, count):
        """Waits for this many more scrapes of each target, and returns the longest gap between them in seconds."""
        starts = {path: len(times) for path, times in self.times.items()}

        def recent():
            return [self.times[path][start:] for path, start in starts.items()]

        eventually(lambda: all(len(times) >= count for times in recent()), "the targets are scraped")
        return max(later - earlier for times in recent() for earlier, later in itertools.pairwise(times))

    def scrapes(self):
        return {(path, number + 1) for path, times in self.times.items() for number in range(len(times))}


def configuration(brokers, address, prometheus):
    targets = (
        f'{{"__address__" = "{address}", "__metrics_path__" = "{path}", "instance" = "{path}"}}' for path in PATHS
    )
    return f"""
kafka_log {{
    brokers = {json.dumps(brokers.addresses)}
    partitions = 3
    replication_factor = 1
    min_insync_replicas = 1
    session_timeout = "10s"
    window_size = "4KiB"
}}
prometheus.scrape "in" {{
    targets = [{", ".join(targets)}]
    scrape_interval = "1s"
    scrape_timeout = "1s"
    clustering {{ enabled = true }}
    forward_to = [prometheus.remote_write.out.receiver]
}}
prometheus.remote_write "out" {{
    endpoint {{ url = "{prometheus.url}/api/v1/write" }}
}}
"""


def expect_stored(prometheus, scrapes):
    def samples(name):
        results = prometheus.query(f"{name}[1h]")
        return [(series["metric"]["instance"], int(value)) for series in results for _, value in series["values"]]

    def lost():
        # A scrape that times out on a busy host is stored too, but only as `up` with the value 0.
        missing = Counter(path for path, _ in scrapes - set(samples("scrape_number")))
        return missing - Counter(path for path, up in samples("up") if up == 0)

    eventually(lambda: not lost(), f"all {len(scrapes)} scrapes are stored", details=lost)


def test_scrapes_of_an_outage_are_stored(testbed):
    brokers, targets, prometheus = Brokers(testbed), Targets(testbed), Prometheus(testbed)
    first, second = testbed.cluster(configuration(brokers, targets.address, prometheus), 2, start=False)
    first.flags["cluster.join-addresses"] = second.flags["cluster.join-addresses"] = first.address

    # The outbox must not overtake a backlog in Kafka, nor be overtaken by later scrapes.
    first.start()
    targets.wait(10)
    threading.Timer(2, brokers[0].kill).start()
    assert targets.wait(15) < 1.9
    prometheus.start()

    # A kill loses the scrapes that are not on disk yet.
    before_kill = targets.scrapes()
    targets.wait(2)
    first.kill()
    in_flight = targets.scrapes() - before_kill
    first.start()
    assert targets.wait(10) < 1.9
    brokers[0].start(wait=False)
    targets.wait(20)
    expect_stored(prometheus, targets.scrapes() - in_flight)

    # The outboxes of a target's owners must be written in the order of ownership. One that is
    # handed off at a stop must not overtake a backlog in Kafka.
    earlier = targets.scrapes()
    prometheus.stop()
    targets.wait(10)
    brokers[0].kill()
    targets.wait(10)
    prometheus.start()
    second.start()
    targets.wait(15)
    assert first.stop(90) == 0
    targets.wait(5)
    first.start()
    targets.wait(15)
    brokers[0].start(wait=False)
    targets.wait(20)
    expect_stored(prometheus, targets.scrapes() - earlier)


def test_adopted_outbox_is_written_before_newer_scrapes(testbed):
    brokers, targets, prometheus = Brokers(testbed), Targets(testbed), Prometheus(testbed)
    prometheus.start()
    brokers[0].kill()
    config = configuration(brokers, targets.address, prometheus)

    lost = testbed.node(config)
    targets.wait(10)
    before_stop = targets.scrapes()
    assert lost.stop(90) == 0
    in_flight = targets.scrapes() - before_stop

    successor = testbed.node(config)
    targets.wait(5)
    subprocess.run([testbed.corten, "wal", "adopt", f"--from={lost.storage}", f"--server={successor.url}"], check=True)
    brokers[0].start(wait=False)
    targets.wait(20)
    expect_stored(prometheus, targets.scrapes() - in_flight)


def test_wal_has_format_3_until_the_outbox_is_written(testbed):
    """0.3.0 refuses that format. It would deliver the outbox ahead of the backlog in Kafka."""

    def wal_format():
        return int((node.storage / "format").read_text().split()[-1])

    brokers, targets, prometheus = Brokers(testbed), Targets(testbed), Prometheus(testbed)
    prometheus.start()
    brokers[0].kill()
    node = testbed.node(configuration(brokers, targets.address, prometheus))
    targets.wait(5)
    before_stop = targets.scrapes()
    targets.wait(2)
    assert node.stop(90) == 0
    assert wal_format() == 3

    node.start()
    targets.wait(2)
    assert wal_format() == 3
    brokers[0].start(wait=False)
    eventually(lambda: wal_format() == 2, "the format is lowered")
    expect_stored(prometheus, before_stop)
