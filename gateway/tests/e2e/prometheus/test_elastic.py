"""Prometheus stores every sample while a cluster scales from five nodes to two and back.

The cluster scales while Prometheus is down, until none of the original disks is left. One more node leaves while
Prometheus catches up. The last node hands off its data on SIGTERM, and the others on command.
"""

import pytest

from e2e.prometheus.tier import Tier

pytestmark = [pytest.mark.suite("elastic", part="cluster"), pytest.mark.needs("prometheus")]


def test_scaling_during_an_outage(testbed):
    tier = Tier(testbed, 5)
    nodes = tier.nodes
    nodes[4].flags["cluster.handoff-timeout"] = "1m"
    with tier.under_load():
        tier.wait_for_new_samples()
        tier.stop_prometheus()
        tier.wait_for_new_samples()
        tier.wait_for_backlogs()
        tier.remove(nodes[4:])
        tier.remove(nodes[2:4])
        for node in nodes[2:]:
            node.start()
            tier.wait_for_new_samples()
        # These two hold the inherited queues, which therefore move a second time.
        tier.remove(nodes[:2])
        tier.prometheus.start()
        tier.remove(nodes[4:])
    tier.assert_all_stored()
