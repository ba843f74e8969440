"""Compares Cost, Tenants, the overview, `corten status` and `corten top` with the stored data."""

import csv
import re
from collections import Counter
from collections.abc import Callable

from requests.utils import quote

from e2e.harness import run, wait_until
from e2e.ui.scenario.backends import (
    LOKI,
    OTLP,
    REMOTE_WRITE,
    STALENESS_MARKER,
    Backend,
    StoredItem,
)
from e2e.ui.scenario.deployment import ClusterNode, Deployment
from e2e.ui.scenario.plan import TENANTS
from e2e.ui.scenario.session import OperatorSession
from e2e.ui.scenario.tabs import BrowserTab, TableRow, parse_count, parse_quantity

# An estimate may differ by this fraction, unless the page marks it as resting on too few batches.
ESTIMATE_TOLERANCE = 0.5


def stored_by_destination(deployment: Deployment) -> dict[str, set[StoredItem]]:
    prefixes = {REMOTE_WRITE: "prometheus.remote_write.", LOKI: "loki.write.both#", OTLP: "otelcol.exporter.otlphttp."}
    return {
        prefix + backend.name: backend.stored(path)
        for backend in deployment.backends
        for path, prefix in prefixes.items()
    }


def run_status(node: ClusterNode, *flags: str) -> str:
    return run(*node.cli("status", *flags), check=False).stdout


def run_top(node: ClusterNode, *flags: str) -> str:
    """Returns the first screen."""
    top = node.testbed.process(*node.cli("top", *flags), name="top")
    first_screen = re.compile(r"(?ms).*?^[\d.]+ \w+ queued on disk.*?\n")
    match = wait_until(lambda: first_screen.match(top.output()), "corten top prints a screen", details=top.output)
    top.kill()
    return match[0]


def check_delivery_totals(session: OperatorSession, tab: BrowserTab) -> None:
    """The delivered and queued items of each destination."""
    deployment = session.deployment
    node = deployment.nodes[1]

    def read_page() -> dict[str, tuple[int, int]]:
        tab.visit(node.url)
        rows = [row for _, rows in tab.tables("table.accounts") for row in rows]
        return {
            row["Destination"]: (parse_count(row["= delivered title"]), parse_count(row["+ queued title"]))
            for row in rows
        }

    def parse_command(text: str) -> dict[str, tuple[int, int]]:
        rows = re.findall(r"^(\S+) +(?:logs|metrics) +\d+ +(\d+) +(\d+) +\d+ +\d+$", text, re.MULTILINE)
        return {name: (int(delivered), int(queued)) for name, delivered, queued in rows}

    def compare(read: Callable[[], dict[str, tuple[int, int]]]) -> tuple[object, object]:
        shown = read()
        expected = {name: (len(items), 0) for name, items in stored_by_destination(deployment).items()}
        return {name: shown.get(name) for name in expected}, expected

    session.expect_eventually("delivery on the overview", compare, read_page)
    tab.screenshot("overview")
    session.expect_eventually(
        "delivery in corten status", compare, lambda: parse_command(run_status(node, "--cluster"))
    )
    session.expect_eventually("delivery in corten top", compare, lambda: parse_command(run_top(node, "--cluster")))


def check_prometheus_samples(session: OperatorSession) -> None:
    """Prometheus itself returns every recorded sample, so the other checks can count the records."""

    def compare(backend: Backend) -> tuple[object, object]:
        recorded = [item for item in backend.stored(REMOTE_WRITE) if not item.content.startswith(STALENESS_MARKER)]
        series = backend.query('{team!=""}[2h]')
        return Counter((item.tenant, item.labels) for item in recorded), {
            (it["metric"]["team"], frozenset(it["metric"].items())): len(it["values"]) for it in series
        }

    for backend in session.deployment.backends:
        session.expect_eventually(f"samples in {backend.name}", compare, backend)


def read_cost_table(rows: list[TableRow], stored: Counter[str]) -> dict[str, float]:
    """Returns the items of each row. An acceptable estimate is replaced with the stored count."""
    shown: Counter[str] = Counter()
    for row in rows:
        items, actual = round(parse_quantity(row["Items"])), stored[row["Name"]]
        is_close = abs(items - actual) <= actual * ESTIMATE_TOLERANCE or row["Basis"].startswith("too few batches (")
        shown[row["Name"]] += actual if row["Basis"] != "exact" and actual and is_close else items
    return dict(shown)


def check_cost(session: OperatorSession) -> None:
    deployment = session.deployment

    def compare(tab: BrowserTab, destination: str) -> tuple[object, object]:
        tab.visit(f"{deployment.nodes[2].url}/cost?destination={quote(destination)}")
        tables, stored = dict(tab.tables()), stored_by_destination(deployment)
        items = stored[destination]
        expected = {
            "Destinations": Counter({name: len(items) for name, items in stored.items()}),
            "Tenants": Counter(item.tenant for item in items),
            "Services": Counter(item.label("job") or item.label("service_name") or item.label("app") for item in items),
            "Metrics": Counter(item.label("__name__") for item in items if item.label("__name__")),
        }
        actual: dict[str, object] = {name: read_cost_table(tables.get(name, []), it) for name, it in expected.items()}
        bases = {row["Basis"] for name in ["Destinations", "Tenants"] for row in tables.get(name, [])}
        stored_labels = {name for item in items for name, _ in item.labels} | {"service.name"}
        actual |= {"Basis": bases, "Unsent labels": {row["Name"] for row in tables.get("Labels", [])} - stored_labels}
        return actual, {**expected, "Basis": {"exact"}, "Unsent labels": set()}

    for destination in stored_by_destination(deployment):
        tab = session.phone if destination.endswith("secondary") else session.desktop
        session.expect_eventually(f"Cost of {destination}", compare, tab, destination)
        if destination.startswith("prometheus"):
            tab.screenshot("cost")


def check_tenants(session: OperatorSession, tab: BrowserTab, live_nodes: list[ClusterNode]) -> None:
    """The accepted and refused log lines of each tenant, in the page, JSON and CSV."""
    node, is_complete = live_nodes[0], len(live_nodes) == len(session.deployment.nodes)
    expected = {
        tenant: (sum(it.accepted[tenant] for it in live_nodes), sum(it.refused[tenant] for it in live_nodes))
        for tenant in TENANTS
    }

    def read_page() -> dict[str, tuple[int, int]]:
        tab.visit(f"{node.url}/tenants")
        rows = [row for _, rows in tab.tables("table.tenants") for row in rows]
        return {row["Tenant"]: (parse_count(row["Log records"]), parse_count(row["Refused items"])) for row in rows}

    def read_json() -> dict[str, tuple[int, int]]:
        tenants = node.request("/api/v0/tenants").json()["tenants"]
        return {
            name: (it.get("logs", {}).get("items", 0), sum(it.get("refused", {}).values()))
            for name, it in tenants.items()
        }

    def read_csv() -> dict[str, tuple[int, int]]:
        rows = csv.DictReader(node.request("/api/v0/tenants.csv").text.splitlines())
        return {row["tenant"]: (int(row["logs_items"]), int(row["refused_items"])) for row in rows}

    def compare(read: Callable[[], dict[str, tuple[int, int]]]) -> tuple[object, object]:
        return {tenant: counts for tenant, counts in read().items() if any(counts)}, expected

    session.expect_eventually("the Tenants page", compare, read_page)
    tab.screenshot("tenants" if is_complete else "tenants-incomplete")
    session.expect_eventually("tenants as JSON", compare, read_json)
    if is_complete:
        session.expect_eventually("tenants as CSV", compare, read_csv)
