"""Upgrades three nodes from the last release, one at a time, with a backlog in Kafka, and then rolls them back."""

import re

import pytest

from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import Brokers
from e2e.kafka.queue_bed import SERIES, STREAMS, QueueBed
from e2e.kafka.support import eventually

pytestmark = [pytest.mark.suite("kafka-upgrade", part="upgrade"), pytest.mark.needs(KAFKA, "prometheus")]
NODES = range(3)


def send_requests(bed, first):
    """Sends five requests through each node, and returns the next number."""
    numbers = range(first, first + 5 * len(NODES))
    for number in numbers:
        bed.send_lines(STREAMS, [number], number % len(NODES))
        # The 120 requests span the four hours before the start. Samples in the future would be refused.
        bed.send_samples([2 * number], number % len(NODES))
    return numbers.stop


def is_balanced(bed):
    """Whether each node has four partitions of both topics."""
    logs = (node.output().rpartition("starting Corten")[2] for node in bed.nodes)
    return all(list(dict(re.findall(r"topic=(\S+) partitions=(\d+)", log)).values()) == ["4", "4"] for log in logs)


def roll(bed, binary, sent):
    """Replaces the nodes during an outage, so that each version reads the other's messages and commits."""
    bed.backend.is_down = True
    sent = send_requests(bed, sent)
    for node in NODES:
        # The old version keeps its copies if it stops during a rebalance, and they arrive twice.
        eventually(lambda: is_balanced(bed), "the rebalance ends")
        bed.stop(node)
        bed.nodes[node].binary = binary
        bed.start(node)
        sent = send_requests(bed, sent)
    return sent


def test_upgrade_and_rollback_deliver_the_backlog(testbed, corten, released):
    bed = QueueBed(testbed, Brokers(testbed), "upgrade")
    bed.pipelines = [bed.lines_pipeline, bed.samples_pipeline]
    bed.prometheus.start()
    for node in NODES:
        bed.nodes[node].binary = released
        bed.start(node)

    sent = roll(bed, corten, 0)
    bed.until_queued(sent * (len(STREAMS) + SERIES))
    bed.backend.is_down = False
    bed.expect_items(STREAMS, range(sent))
    bed.expect_samples(sent)

    sent = roll(bed, released, sent)
    bed.backend.is_down = False
    eventually(lambda: all(set(bed.backend.streams[name]) == set(range(sent)) for name in STREAMS), "all lines arrive")
    bed.expect_samples(sent)
