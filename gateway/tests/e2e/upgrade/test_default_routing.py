"""Finishes an upgrade and rolls one node back, with receivers that have no clustering block.

They must route only while every member announces support. Prometheus is down throughout and has no out-of-order
window, so it stores every sample only if routing starts and ends with a handover.
"""

import pytest

from e2e.prometheus.clients import wait_for
from e2e.prometheus.tier import CONFIGURATION, Tier

pytestmark = [pytest.mark.suite("upgrade", part="upgrade"), pytest.mark.needs("prometheus")]

RECEIVERS = {"prometheus.receive_http.in", "otelcol.receiver.otlp.in"}
FORWARDED = "corten_cluster_forwarded_items_total"


def reasons(node):
    """Why each receiver does not route, or None if it does."""
    return {route["component"]: route.get("reason") for route in node.request("/api/v0/cluster").json()["routing"]}


def assert_no_routing(tier, old_members):
    node = tier.nodes[0]
    wait_for(
        lambda: all((reasons(node)[receiver] or "").endswith(f": {old_members}") for receiver in RECEIVERS),
        f"the status names {old_members}",
        details=lambda: reasons(node),
    )
    tier.wait_for_new_samples()
    forwarded = node.metric(FORWARDED)
    tier.wait_for_new_samples()
    assert node.metric(FORWARDED) == forwarded, f"{node.name} routes although {old_members} announced no support"


def test_receivers_route_only_without_old_members(testbed, corten, released):
    config = CONFIGURATION.replace("clustering { enabled = true }", "", len(RECEIVERS))
    tier = Tier(testbed, config=config, binary=released)
    first, second, third = tier.nodes
    first.binary = corten
    # Without routing, only the samples of a client that stays with one node are in order.
    tier.send_to([first])

    with tier.under_load():
        assert_no_routing(tier, "node-1, node-2")
        tier.stop_prometheus()
        tier.restart(second, corten)
        tier.wait_for_ring()
        assert_no_routing(tier, "node-2")

        tier.restart(third, corten)
        tier.wait_for_ring()
        wait_for(lambda: all(reasons(node) == dict.fromkeys(RECEIVERS) for node in tier.nodes), "every node routes")
        tier.send_to(tier.nodes)
        wait_for(lambda: all(node.metric(FORWARDED) for node in tier.nodes), "every node has forwarded samples")
        tier.send_to([first])
        tier.wait_for_new_samples()

        tier.restart(third, released)
        tier.wait_for_ring()
        assert_no_routing(tier, "node-2")
        tier.prometheus.start()
        tier.wait_for_new_samples()
    tier.assert_all_stored()
