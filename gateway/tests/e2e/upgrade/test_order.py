"""Upgrades a cluster while Prometheus is down, and checks that it then stores every sample.

Prometheus has no out-of-order window, so old and new nodes must wait for each other's backlogs. That includes an
old node that hangs until the new ones have taken over its series.
"""

import signal

import pytest

from e2e.prometheus.clients import wait_for
from e2e.prometheus.tier import Tier

pytestmark = [pytest.mark.suite("upgrade", part="upgrade"), pytest.mark.needs("prometheus")]


def freeze_last_node(tier):
    *others, node = tier.nodes
    # A client that waited for the frozen node would send no sample to its successors.
    tier.send_to(others)
    tier.wait_for_new_samples()
    tier.stop_prometheus()
    node.send_signal(signal.SIGSTOP)
    for target, count in enumerate(tier.targets.scrapes):
        tier.interrupted |= {("scraped", target, count - 1), ("scraped", target, count)}
    wait_for(lambda: others[0].metric("corten_cluster_ring_members") == 2, "the node has left the ring")
    tier.wait_for_new_samples()
    node.send_signal(signal.SIGCONT)
    wait_for(lambda: others[0].metric("corten_cluster_ring_members") == 3, "the node has returned")
    tier.wait_for_new_samples()
    tier.prometheus.start()


def test_mixed_versions_keep_samples_in_order(testbed, corten, released):
    tier = Tier(testbed, binary=released)
    with tier.under_load():
        for node in tier.nodes:
            tier.wait_for_new_samples()
            tier.stop_prometheus()
            tier.wait_for_new_samples()
            tier.restart(node, corten)
            tier.wait_for_new_samples()
            tier.prometheus.start()
            for _ in range(8):
                tier.wait_for_new_samples()
            if node is tier.nodes[1]:
                freeze_last_node(tier)
    tier.assert_all_stored()
