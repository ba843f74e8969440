"""Compares the figures, verdicts and actions of three nodes with two backends' data, through an outage and a kill.

ARGS="2 3 4" selects the seeds, and PICTURES=DIR saves screenshots.
"""

import os

import pytest

from e2e.ui.browser import Browser
from e2e.ui.scenario import (
    action_checks,
    figure_checks,
    incident_checks,
    verdict_checks,
)
from e2e.ui.scenario.deployment import Deployment
from e2e.ui.scenario.plan import SERVICES, TENANTS, ScenarioPlan
from e2e.ui.scenario.session import OperatorSession
from e2e.ui.scenario.tabs import BrowserTab

pytestmark = [pytest.mark.suite("ui", part="protocols"), pytest.mark.needs("chromium", "prometheus")]


@pytest.mark.parametrize("seed", os.environ.get("ARGS", "").split() or ["1"])
def test_pages_and_commands_agree_with_the_backends(testbed, seed):
    browser = Browser(testbed)
    deployment = Deployment(testbed, ScenarioPlan(int(seed)))
    session = OperatorSession(deployment, BrowserTab(browser, "desktop", 1280), BrowserTab(browser, "phone", 390))
    random = deployment.plan.random
    deployment.is_scraping = True
    deployment.reload()
    deployment.push_streams()
    for node in deployment.nodes:
        for tenant in TENANTS:
            assert node.push_otlp(
                tenant, deployment.new_lines("steady", random.randint(1, 200)), random.choice(SERVICES)
            )

    verdict_checks.check_live_lines(session)
    verdict_checks.check_stream_verdicts(session)
    verdict_checks.check_stored_series(session)
    verdict_checks.check_series_verdicts(session)
    verdict_checks.check_target_verdicts(session)
    verdict_checks.check_live_samples(session)
    verdict_checks.check_verdict_after_reload(session)

    # The figures can be compared exactly once the scrapes have stopped.
    deployment.is_scraping = False
    deployment.queue_bytes = f"{incident_checks.QUEUE_BYTES}B"
    verdict_checks.check_copied_block(session)
    figure_checks.check_tenants(session, session.phone, deployment.nodes)
    figure_checks.check_cost(session)
    figure_checks.check_delivery_totals(session, session.desktop)
    figure_checks.check_prometheus_samples(session)

    incident_checks.check_outage(session)
    figure_checks.check_tenants(session, session.desktop, deployment.nodes)
    for tab in [session.desktop, session.phone]:
        node, other = random.sample(deployment.nodes, 2)
        action_checks.check_dead_letters(session, tab, node, other)
        action_checks.check_queue_actions(session, tab, node)
    figure_checks.check_delivery_totals(session, session.phone)
    incident_checks.check_killed_node(session)
