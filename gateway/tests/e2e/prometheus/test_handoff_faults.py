"""Prometheus stores every sample when nodes are killed or hang in the middle of a handoff.

Prometheus is down during all faults, and the disk of every departed node is deleted. Only a target's last scrape
before a peer fails may be missing.
"""

import random
import signal
import time

import pytest

from e2e.harness.wire import field, label, sample
from e2e.prometheus.clients import TIMEOUT, Client, wait_for, write_request
from e2e.prometheus.tier import SERIES, Tier

pytestmark = [pytest.mark.suite("handoff-faults", part="cluster"), pytest.mark.needs("prometheus")]

# Each node's backlog must take many chunks, so that a fault can interrupt its handoff.
LARGE_REQUESTS = 200


def fill_queues(node):
    client, start = Client([node], "write"), time.time_ns() // 1_000_000
    paddings = [label("pad", random.Random(n).randbytes(10_000).hex()) for n in range(SERIES)]
    series = [label("__name__", "large") + label("instance", str(n)) + paddings[n] for n in range(SERIES)]
    for value in range(LARGE_REQUESTS):
        client.send(write_request(b"".join(field(1, labels + sample(value, start + value)) for labels in series)))


def begin_handoff(tier, node):
    """Returns the running command once the node has handed off a part of its data."""

    def handed_off():
        return sum(one.value for one in node.samples("corten_ledger") if "handed_off" in one.labels.values())

    before = handed_off()
    words = ["cluster", "decommission", f"--server={node.address}"]
    command = tier.testbed.process(node.binary, *words, name="decommission")
    wait_for(lambda: handed_off() != before or not command.is_running(), "the handoff begins", interval=0.01)
    assert command.is_running() and node.metric("corten_queue_items"), "the handoff ended before the fault"
    return command


def exempt_last_scrapes(tier):
    """A scrape that is not yet in the WAL when its node fails is lost, because no client retries it."""
    tier.interrupted |= {("scraped", target, count - 1) for target, count in enumerate(tier.scrapes_at_fault())}


def kill_source(tier, source):
    command = begin_handoff(tier, source)
    source.kill()
    assert command.wait(TIMEOUT) != 0, "an interrupted decommission reported success"


def kill_peers(tier, source, peers):
    command = begin_handoff(tier, source)
    for peer in peers:
        peer.kill()
    exempt_last_scrapes(tier)
    for peer in peers:
        peer.start()
    command.wait(TIMEOUT)
    tier.remove([source])


def hang_peer(tier, source, peer):
    command = begin_handoff(tier, source)
    peer.send_signal(signal.SIGSTOP)
    exempt_last_scrapes(tier)
    command.wait(TIMEOUT)
    wait_for(lambda: source.metric("corten_cluster_ring_members") == 1, "the peer is removed from the ring")
    peer.send_signal(signal.SIGCONT)
    tier.remove([source])


def test_interrupted_handoffs(testbed):
    tier = Tier(testbed)
    first, second, third = tier.nodes
    with tier.under_load():
        tier.wait_for_new_samples()
        tier.stop_prometheus()
        fill_queues(first)
        kill_source(tier, third)
        third.start()
        tier.wait_for_new_samples()
        kill_peers(tier, second, [first, third])
        second.start()
        tier.wait_for_new_samples()
        hang_peer(tier, first, second)
        tier.prometheus.start()
    tier.assert_all_stored(tier.expected() | {"large": [LARGE_REQUESTS] * SERIES})
