"""Compares the effect of each button with what its page showed. The backends' data is the final evidence."""

import re

from e2e.ui.scenario.backends import OTLP
from e2e.ui.scenario.deployment import ClusterNode
from e2e.ui.scenario.plan import TENANTS
from e2e.ui.scenario.session import OperatorSession
from e2e.ui.scenario.tabs import BrowserTab, parse_count

TENANT = TENANTS[0]
CONFIRM = "//button[.='Confirm']"


def read_dead_letters(tab: BrowserTab) -> list[tuple[str, str]]:
    """Returns the backend and the line of each listed dead letter."""
    return sorted(re.findall(r"(\w+) rejects (invalid-\d+)", tab.text("section.letters tbody")))


def check_dead_letters(session: OperatorSession, tab: BrowserTab, node: ClusterNode, other: ClusterNode) -> None:
    deployment = session.deployment
    primary, secondary = deployment.backends
    letters: set[tuple[str, str]] = set()
    stored_before = {backend.name: backend.stored_lines("invalid") for backend in deployment.backends}

    def compare(viewer: BrowserTab, url: str) -> tuple[object, object]:
        viewer.visit(f"{url}/queues")
        viewer.stop_refreshing()
        return read_dead_letters(viewer), sorted(letters)

    def add_letters(viewer: BrowserTab) -> str:
        (line,) = deployment.new_lines("invalid", 1)
        node.push_otlp(TENANT, [line])
        letters.update((backend.name, line) for backend in deployment.backends)
        session.expect_eventually("dead letters", compare, viewer, node.url)
        return line

    def row(backend: str, line: str) -> str:
        return f"//tr[contains(td, '{backend} rejects {line} ')]"

    def head(backend: str) -> str:
        return f"//div[h3[contains(., 'otlphttp.{backend}')]]"

    for backend in deployment.backends:
        backend.rejects_invalid_lines = True
    first, second = add_letters(tab), add_letters(tab)
    tab.click(row("primary", first) + "//summary")
    tab.screenshot("dead-letters")
    tab.double_submit(row("primary", first) + "//button[.='Delete permanently']")
    letters.remove(("primary", first))
    assert read_dead_letters(tab) == sorted(letters), "dead letters after Delete it"

    # The page must list a letter that is rejected again, without a reload.
    tab.stop_refreshing()
    tab.submit(row("secondary", first) + "//button[.='Replay it']")
    session.expect_eventually("dead letters after a rejected replay", lambda: (read_dead_letters(tab), sorted(letters)))

    session.expect_eventually(f"dead letters on the page of {other.name}", compare, tab, other.url)
    tab.submit(row("secondary", second) + "//a")
    session.expect_text(f"a payload on the page of {other.name}", lambda: tab.text("pre"), second)

    session.expect_eventually("dead letters", compare, tab, node.url)
    tab.click(head("primary") + "//summary")
    late = add_letters(session.phone if tab is session.desktop else session.desktop)
    tab.submit(head("primary") + "//button[.='Delete permanently']")
    letters.remove(("primary", second))
    assert read_dead_letters(tab) == sorted(letters), "dead letters after a late Delete all"

    for backend in deployment.backends:
        backend.rejects_invalid_lines = False
    tab.stop_refreshing()
    tab.double_submit(row("secondary", late) + "//button[.='Replay it']")
    letters.remove(("secondary", late))
    session.expect_eventually("dead letters after Replay it", compare, tab, node.url)
    for backend in deployment.backends:
        tab.stop_refreshing()
        tab.submit(head(backend.name) + "//button[.='Replay all']")
    for backend, replayed in [(primary, {late}), (secondary, {first, second, late})]:
        expected = stored_before[backend.name] | replayed
        session.expect_eventually(
            f"replayed lines in {backend.name}",
            lambda it, lines: (it.stored_lines("invalid"), lines),
            backend,
            expected,
        )
    session.expect_text("the emptied list", tab.text, "No dead letters are stored")


def check_queue_actions(session: OperatorSession, tab: BrowserTab, node: ClusterNode) -> None:
    """Skips and drops data of one tenant and destination, while both destinations are down."""
    deployment, prefix = session.deployment, f"queued-{tab.name}"
    second_tab = session.phone if tab is session.desktop else session.desktop
    primary, secondary = deployment.backends

    def push_records(tenant: str, count: int) -> list[list[str]]:
        records = [deployment.new_lines(prefix, deployment.plan.random.randint(1, 5)) for _ in range(count)]
        for lines in records:
            assert node.push_otlp(tenant, lines)
        return records

    def review(operation: str, shown: list[list[str]]) -> None:
        tab.visit(f"{node.url}/queues")
        tab.stop_refreshing()
        tab.submit(
            "//a[.='Manage'][contains(@href, 'otlphttp%2Esecondary')][contains(concat(@href, '$'), 'team%2D1$')]"
        )
        tab.screenshot("manage")
        if operation == "skip":
            tab.fill("[name=records]", str(len(shown)))
        tab.submit(f"//form[contains(@action, '/{operation}')]//button")
        items = parse_count(tab.text().partition("permanently deletes")[2])
        assert items == sum(map(len, shown)), f"items that {operation} shows"

    for backend in deployment.backends:
        backend.failing_paths = {OTLP}
    records, other_tenant = push_records(TENANT, 30), push_records(TENANTS[1], 5)

    review("skip", records[:10])
    second_tab.visit(tab.run("location.href"))
    tab.screenshot("confirm")
    tab.double_submit(CONFIRM)
    second_tab.submit(CONFIRM)

    review("drop", records[10:])
    late = push_records(TENANT, 15)
    tab.submit(CONFIRM)
    assert parse_count(tab.text(".done")) == sum(map(len, records[10:])), "items that drop reports"

    for backend in deployment.backends:
        backend.failing_paths = set()
    for backend, kept in [(primary, records + other_tenant + late), (secondary, other_tenant + late)]:
        expected = {line for lines in kept for line in lines}
        session.expect_eventually(
            f"lines in {backend.name}", lambda it, lines: (it.stored_lines(prefix), lines), backend, expected
        )
