"""Upgrades three nodes one at a time with a backlog in Kafka, and rolls them back with another.

The third argument is the absolute path of the old binary.
"""

import re
import sys

from queue_bed import SERIES, QueueBed, running_bed
from queues import STREAMS
from tier import running_tier, until

NODES = range(3)


def send_requests(bed: QueueBed, first: int) -> int:
    """Sends five requests through each node, and returns the next number."""
    numbers = range(first, first + 5 * len(NODES))
    for number in numbers:
        bed.send_lines(STREAMS, [number], number % len(NODES))
        bed.send_samples([4 * number], number % len(NODES))
    return numbers.stop


def is_balanced(bed: QueueBed) -> bool:
    """Whether each node has four partitions of both topics."""
    logs = (bed.tier.log(bed.process(node)).rpartition("starting Corten")[2] for node in NODES)
    return all(list(dict(re.findall(r"topic=(\S+) partitions=(\d+)", log)).values()) == ["4", "4"] for log in logs)


def roll(bed: QueueBed, binary: str, sent: int) -> int:
    """Replaces the nodes during an outage, so that each version reads the other's messages and commits."""
    bed.backend.is_down = True
    bed.tier.corten = binary
    sent = send_requests(bed, sent)
    for node in NODES:
        # The old version keeps its copies if it stops during a rebalance, and they arrive twice.
        until("the rebalance ends", lambda: is_balanced(bed))
        bed.stop(node)
        bed.start(node)
        sent = send_requests(bed, sent)
    return sent


def check_upgrade(bed: QueueBed, old: str, new: str) -> None:
    bed.pipelines = [bed.lines_pipeline, bed.samples_pipeline]
    bed.tier.corten = old
    bed.start_prometheus()
    for node in NODES:
        bed.start(node)

    sent = roll(bed, new, 0)
    bed.until_queued(sent * (len(STREAMS) + SERIES))
    bed.backend.is_down = False
    bed.expect_items(STREAMS, range(sent))
    bed.expect_samples(sent)

    sent = roll(bed, old, sent)
    bed.backend.is_down = False
    until("all lines arrive", lambda: all(set(bed.backend.streams[stream]) == set(range(sent)) for stream in STREAMS))
    bed.expect_samples(sent)


def main() -> None:
    new, jars, old = sys.argv[1:]
    with running_tier(new, jars) as tier:
        tier.start_kafka(1)
        with running_bed(tier, "upgrade", uses_kafka=True) as bed:
            check_upgrade(bed, old, new)


if __name__ == "__main__":
    main()
