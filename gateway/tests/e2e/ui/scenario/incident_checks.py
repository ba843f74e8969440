"""Compares the problems, queues and forecast with the state of an outage, and checks the pages without a node."""

import math
import os
import re
import time
from collections import Counter
from collections.abc import Callable

from e2e.harness import wait_until
from e2e.ui.scenario.backends import LOKI, OTLP
from e2e.ui.scenario.deployment import ClusterNode
from e2e.ui.scenario.figure_checks import check_tenants, run_status, run_top
from e2e.ui.scenario.plan import TENANTS
from e2e.ui.scenario.session import OperatorSession
from e2e.ui.scenario.tabs import BrowserTab, TableRow, parse_count, parse_quantity

QUEUE_BYTES = 256 * 1024
SECONDARY = "otelcol.exporter.otlphttp.secondary"
# By the first letter of the unit, which the pages abbreviate and the commands do not.
SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400}


def read_queues(tab: BrowserTab, node: ClusterNode, table: int) -> list[TableRow]:
    """Returns the failing exporter's rows in the cluster's table (0) or the node's (1)."""
    tab.visit(f"{node.url}/queues")
    return [row for row in tab.tables()[table][1] if row["Destination"] == SECONDARY]


def parse_time_range(text: str) -> tuple[float, float]:
    """Returns the range of seconds that a rounded duration stands for."""
    parts = [(int(number), SECONDS[unit]) for number, unit in re.findall(r"(\d+) ([smhd])", text)]
    if not parts:
        return (0, 0) if text == "full" else (math.inf, math.inf)
    seconds = sum(number * unit for number, unit in parts)
    return seconds, seconds and seconds + parts[-1][1]


def read_forecasts(tab: BrowserTab, node: ClusterNode) -> dict[str, tuple[float, float]]:
    """Returns the time until the first tenant's queue is full, from every place that shows it."""
    row = next(row for row in read_queues(tab, node, 1) if row["Tenant"] == TENANTS[0])
    tab.visit(node.url)
    texts = {
        "Queues": row["Capacity"],
        "overview": tab.text(".figures > div:nth-child(4) dd:not(.note)"),
        "corten status": "".join(re.findall(r"outage of ([^,\n]*)", run_status(node))),
        "corten top": "".join(re.findall(r"outage of ([^,\n]*)", run_top(node))),
    }
    samples = node.samples("corten_queue_time_to_full_seconds")
    seconds = next(it.value for it in samples if {SECONDARY, TENANTS[0]} <= set(it.labels.values()))
    return {"metric": (seconds, seconds)} | {place: parse_time_range(text) for place, text in texts.items()}


def check_outage(session: OperatorSession) -> None:
    deployment, tab = session.deployment, session.desktop
    primary, secondary = deployment.backends
    first, second, third = deployment.nodes
    queued: Counter[str] = Counter()

    # Neither a tap nor a selection may stop the refresh.
    session.phone.visit(third.url)
    session.phone.click("//table[contains(@class, 'accounts')]//td[2]", 2)

    primary.failing_paths, secondary.failing_paths = {LOKI}, {LOKI, OTLP}
    second.request(f"/api/v0/queues/pause?component={SECONDARY}", method="POST")
    for node, tenant in [(first, TENANTS[0]), (first, TENANTS[1]), (second, TENANTS[0])]:
        lines = deployment.new_lines("outage", deployment.plan.random.randint(10, 99))
        assert node.push_otlp(tenant, lines)
        queued[tenant] += len(lines)
    deployment.push_streams()

    def compare_totals() -> tuple[object, object]:
        rows = read_queues(tab, third, 0)
        return sum(parse_count(row["Items title"]) for row in rows), queued.total()

    def read_page(url: str, selector: str) -> str:
        tab.visit(url)
        return tab.text(selector)

    session.expect_eventually("queued items of the cluster", compare_totals)
    session.expect_text(
        "state of the cluster's queue",
        lambda: " ".join(row["State"] for row in read_queues(tab, third, 0)),
        "secondary is down",
        "paused",
        second.name,
    )
    tab.screenshot("outage-queues")

    def compare_errors() -> tuple[object, object]:
        errors = {row["Tenant"]: re.findall(r"\[(team-\d+)\]", row["State"]) for row in read_queues(tab, first, 1)}
        return errors, {tenant: [tenant] for tenant in TENANTS}

    session.expect_eventually("errors of the tenants' queues", compare_errors)

    def compare_problems(read: Callable[[], list[str]]) -> tuple[object, object]:
        # A problem must name the endpoint whose error it quotes.
        problems = [it for it in read() if "loki.write.both" in it]
        quoted = {name for it in problems for name in re.findall(r"(\w+) is down", it) if it.count(name) > 1}
        return quoted, {primary.name, secondary.name}

    session.expect_eventually(
        "endpoints on the overview", compare_problems, lambda: read_page(third.url, ".problems > li").splitlines()
    )
    tab.screenshot("outage-overview")
    session.expect_eventually(
        "endpoints in corten status", compare_problems, lambda: run_status(third, "--cluster").splitlines()
    )
    session.expect_text("problems on the overview", lambda: tab.text(".problems"), first.name, second.name, "paused")
    session.expect_text(
        "component on another node",
        lambda: read_page(f"{third.url}/component/{SECONDARY}", "main"),
        first.name,
        "secondary is down",
    )
    tab.screenshot("outage-component")
    session.expect_text(
        "verdict in an outage",
        lambda: read_page(f"{third.url}/missing?q=service_name%3Dcheckout", "main"),
        "is delayed",
        SECONDARY,
    )

    check_forecast(session, first)

    session.phone.call("Page.bringToFront")
    session.expect_text(
        "the overview that was open before the outage", lambda: session.phone.text(".problems"), "secondary is down"
    )
    session.phone.screenshot("outage-overview")
    read_queues(session.phone, first, 0)
    session.phone.screenshot("outage-queues")

    primary.failing_paths, secondary.failing_paths = set(), set()
    tab.visit(f"{second.url}/queues")
    tab.stop_refreshing()
    tab.submit("//button[starts-with(., 'Resume')]")
    session.expect_eventually(
        "lines after the outage", lambda: (secondary.stored_lines("outage"), primary.stored_lines("outage"))
    )
    session.expect_eventually(
        "capacity after the outage",
        lambda: ([row for row in read_queues(tab, first, 1) if row["Capacity"] == "full"], []),
    )


def check_forecast(session: OperatorSession, node: ClusterNode) -> None:
    """Fills the queues of both tenants up to `queue_bytes`."""
    deployment, tab = session.deployment, session.desktop
    started = time.monotonic()

    def push(tenant: str) -> bool:
        (line,) = deployment.new_lines("outage", 1)
        return node.push_otlp(tenant, [f"{line} {os.urandom(8192).hex()}"])

    for _ in range(8):
        assert push(TENANTS[0])
    queued_bytes = sum(parse_quantity(row["Size"]) for row in read_queues(tab, node, 1) if row["Tenant"] == TENANTS[0])

    def compare_filling() -> tuple[object, object]:
        forecasts = read_forecasts(tab, node)
        # The rate covers two minutes or less, and all of the queued data has arrived since `started`.
        latest = 1.5 * (QUEUE_BYTES - queued_bytes) / queued_bytes * max(120, time.monotonic() - started)
        earliest_end, latest_start = min(it[1] for it in forecasts.values()), max(it[0] for it in forecasts.values())
        expected = f"one time between 0 and {latest:.0f} s"
        return expected if 0 < latest_start <= min(latest, earliest_end * 1.1) else forecasts, expected

    session.expect_eventually("forecast of a half-full queue", compare_filling)

    def compare_full() -> tuple[object, object]:
        accepted = [push(tenant) for tenant in TENANTS]
        forecasts = read_forecasts(tab, node)
        return (accepted, forecasts), ([False, False], dict.fromkeys(forecasts, (0, 0)))

    for tenant in TENANTS:
        assert not all(push(tenant) for _ in range(100))
    session.expect_eventually("forecast of a full queue", compare_full)
    tab.screenshot("full-overview")

    def compare_refusals(read: Callable[[], list[str]]) -> tuple[object, object]:
        named = [sorted(set(re.findall(r"team-\d+", it))) for it in read() if "queue_bytes" in it and "team-" in it]
        return {tuple(tenants) for tenants in named}, {(tenant,) for tenant in TENANTS}

    session.expect_eventually("refusals on the overview", compare_refusals, lambda: tab.texts(".problems > li, h1"))
    session.expect_eventually("refusals in corten status", compare_refusals, lambda: run_status(node).splitlines())


def check_killed_node(session: OperatorSession) -> None:
    deployment, tab, watcher = session.deployment, session.desktop, session.phone
    killed = deployment.plan.random.choice(deployment.nodes)
    survivors = [node for node in deployment.nodes if node is not killed]
    node = survivors[0]

    def read_csv_error() -> tuple[int, str]:
        response = node.request("/api/v0/tenants.csv", check=False, timeout=60)
        return response.status_code, response.text

    def known_peers() -> set[str]:
        return {peer["name"] for it in survivors for peer in it.request("/api/v0/cluster").json()["peers"]}

    watcher.visit(killed.url)
    killed.kill()
    assert read_csv_error()[0] == 503, "CSV just after the kill"
    wait_until(lambda: killed.name not in known_peers(), "the cluster has removed the node", 180)

    for path in ["/", "/queues", "/cost", "/tenants", "/graph", "/missing?q=up"]:
        tab.visit(node.url + path)
        assert killed.name in tab.text("p.error"), path
        tab.screenshot("killed-" + (re.sub(r"\?.*|/", "", path) or "overview"))
    status, body = read_csv_error()
    assert (status, killed.name in body) == (503, True), "CSV without the node"
    assert node.request("/api/v0/tenants").json()["unreachable_nodes"] == [killed.name], "JSON without the node"
    for run in [run_status, run_top]:
        assert re.findall(r"totals without (.*)\.", run(node, "--cluster")) == [killed.name]

    check_tenants(session, tab, survivors)
    tab.visit(f"{node.url}/clustering")
    assert killed.name in tab.text("tbody")
    tab.screenshot("killed-cluster")
    watcher.call("Page.bringToFront")
    session.expect_text("a page of the killed node", lambda: watcher.text(".stale"), "Out of date")
    watcher.screenshot("stale")

    killed.start()
    deployment.wait_for_members()
    session.expect_eventually("the page after a restart", lambda: (watcher.texts(".stale"), []))
    session.expect_eventually("CSV after a restart", lambda: (read_csv_error()[0], 200))
