"""Runs one seeded scenario, and compares the web UI and the commands with what the backends stored.

Usage: main.py CORTEN CHROMIUM SEED [DIRECTORY FOR SCREENSHOTS]
"""

import sys
import time
from collections.abc import Iterator
from pathlib import Path

import action_checks
import figure_checks
import incident_checks
import verdict_checks
from aggregation.servers import Testbed
from browser import Browser
from deployment import Deployment
from plan import SERVICES, TENANTS, ScenarioPlan
from session import OperatorSession
from tabs import BrowserTab


def run_phases(session: OperatorSession) -> Iterator[str]:
    """Yields the name of each phase at its end."""
    deployment, random = session.deployment, session.deployment.plan.random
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
    yield "Why missing?"
    verdict_checks.check_live_samples(session)
    yield "Live"
    verdict_checks.check_verdict_after_reload(session)

    # The figures can be compared exactly once the scrapes have stopped.
    deployment.is_scraping = False
    deployment.queue_bytes = f"{incident_checks.QUEUE_BYTES}B"
    verdict_checks.check_copied_block(session)
    yield "reloads"
    figure_checks.check_tenants(session, session.phone, deployment.nodes)
    figure_checks.check_cost(session)
    figure_checks.check_delivery_totals(session, session.desktop)
    figure_checks.check_prometheus_samples(session)
    yield "figures"

    incident_checks.check_outage(session)
    figure_checks.check_tenants(session, session.desktop, deployment.nodes)
    yield "outage"
    for tab in [session.desktop, session.phone]:
        node, other = random.sample(deployment.nodes, 2)
        action_checks.check_dead_letters(session, tab, node, other)
        action_checks.check_queue_actions(session, tab, node)
    figure_checks.check_delivery_totals(session, session.phone)
    yield "actions"
    incident_checks.check_killed_node(session)
    yield "killed node"


def main(corten: str, chromium: str, seed: str, screenshots: str = "") -> None:
    started = time.monotonic()
    with Testbed(corten) as testbed:
        browser = Browser(chromium)
        testbed.callback(browser.close)
        deployment = Deployment(testbed, ScenarioPlan(int(seed)))
        directory = Path(screenshots) if screenshots else None
        tabs = [BrowserTab(browser, name, width, directory) for name, width in [("desktop", 1280), ("phone", 390)]]
        session = OperatorSession(deployment, *tabs)
        for phase in run_phases(session):
            print(f"seed {seed}: {phase}, after {time.monotonic() - started:.0f} s", flush=True)
        for tab in tabs:
            session.expect(f"layout on the {tab.name}", tab.layout_faults, set())
        if session.failures:
            raise SystemExit(f"seed {seed}: {len(session.failures)} of {session.comparison_count} comparisons failed")
    print(f"seed {seed}: all {session.comparison_count} comparisons agree")


if __name__ == "__main__":
    main(*sys.argv[1:])
