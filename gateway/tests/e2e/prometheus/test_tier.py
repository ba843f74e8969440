"""Three nodes store every sample in Debian's Prometheus through an outage and rolling restarts."""

import pytest

from e2e.prometheus.tier import Tier

pytestmark = [pytest.mark.suite("tier-prometheus", part="cluster"), pytest.mark.needs("prometheus")]


def restart_nodes(tier):
    for node in tier.nodes:
        tier.restart(node)
        tier.wait_for_new_samples()


def test_rolling_restarts_during_and_after_an_outage(testbed):
    tier = Tier(testbed)
    with tier.under_load():
        tier.wait_for_new_samples()
        tier.stop_prometheus()
        tier.wait_for_new_samples()
        restart_nodes(tier)
        tier.wait_for_backlogs()
        tier.prometheus.start()
        restart_nodes(tier)
    tier.assert_all_stored()
