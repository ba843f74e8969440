"""Compares "Why missing?", Live and `corten tap` with the scraped, pushed and stored data."""

import itertools
import re
import subprocess

from requests.utils import quote

from e2e.harness import wait_until
from e2e.ui.scenario.backends import LOKI, Backend
from e2e.ui.scenario.deployment import TOKEN, TOKEN_LABEL, ClusterNode
from e2e.ui.scenario.plan import (
    BACKENDS,
    BULK_METRIC,
    METRICS,
    TENANTS,
    Labels,
    RelabelRule,
    find_causes,
    follow_route,
    render_selector,
)
from e2e.ui.scenario.session import OperatorSession
from e2e.ui.scenario.tabs import BrowserTab

ARRIVES = "arrives"

# The component and number of a rule, ARRIVES, or the text of any other verdict.
Verdict = tuple[str, int] | str


def parse_verdict(text: str) -> Verdict:
    if rule := re.search(r"Rule (\d+) of (\S+) (drops|aggregates|relabels)", text):
        return rule[2], int(rule[1])
    return ARRIVES if "It was seen at this destination" in text else text


def search(node: ClusterNode, tab: BrowserTab, query: str) -> None:
    tab.visit(f"{node.url}/missing?q={quote(query)}")


def read_verdicts(tab: BrowserTab, signal: str, backend: Backend) -> set[Verdict]:
    destination = re.compile(rf"{signal} to (\S+\.|\S+, endpoint \d \(){backend.name}")
    return {parse_verdict(text) for text in tab.texts("#verdicts > li") if destination.search(text)}


def is_shown_as_good(tab: BrowserTab) -> bool:
    return bool(tab.texts(".verdict.good"))


def check_stored_series(session: OperatorSession) -> None:
    """Validates the model that supplies the rule numbers, and waits for the first aggregated samples."""
    plan = session.deployment.plan

    def compare(backend: Backend) -> tuple[object, object]:
        outputs = [follow_route(plan.series_route(backend.name), series) for series in plan.scraped_series()]
        stored = [it for tenant in TENANTS for it in backend.stored_series({"team": tenant})]
        return {frozenset(it.items()) for it in stored}, {frozenset(it.items()) for it in outputs if it}

    for backend in session.deployment.backends:
        session.expect_eventually(f"series in {backend.name}", compare, backend)


def check_series_verdict(session: OperatorSession, tab: BrowserTab, series: Labels, names: list[str]) -> None:
    deployment, wanted = session.deployment, {name: series[name] for name in names}
    node = next(session.search_nodes)

    def compare() -> tuple[object, object]:
        search(node, tab, render_selector(wanted))
        actual: dict[str, object] = {}
        expected: dict[str, object] = {}
        for backend in deployment.backends:
            is_stored = backend.stored_series(wanted)
            causes = find_causes(deployment.plan.series_route(backend.name), series, wanted)
            verdicts = read_verdicts(tab, "metrics", backend)
            actual[backend.name] = verdicts
            # If one rule changes the series and a later one drops it, either is a true answer.
            expected[backend.name] = {ARRIVES} if is_stored else (verdicts & causes or causes or None)
        actual["headline is green"] = is_shown_as_good(tab)
        expected["headline is green"] = all(verdicts == {ARRIVES} for verdicts in expected.values())
        return actual, expected

    session.expect_eventually(f"verdict on {render_selector(wanted)}", compare)


def check_series_verdicts(session: OperatorSession) -> None:
    """Searches for a series that arrives, and for one that each rule removes, at each backend."""
    plan, names = session.deployment.plan, ["__name__", "pod", "zone"]
    candidates = [series for series in plan.scraped_series() if series["__name__"] in METRICS]
    plan.random.shuffle(candidates)
    tabs = itertools.cycle([session.desktop, session.phone])
    checked: set[tuple[str, frozenset[tuple[str, int]]]] = set()
    for series in candidates:
        wanted = {name: series[name] for name in names}
        causes = {name: find_causes(plan.series_route(name), series, wanted) for name in BACKENDS}
        outcomes = {(name, frozenset(it)) for name, it in causes.items() if len(it) <= 1}
        if not outcomes <= checked:
            checked |= outcomes
            check_series_verdict(session, next(tabs), series, names)
    session.desktop.screenshot("series-verdict")
    session.phone.screenshot("series-verdict")


def check_stream_verdicts(session: OperatorSession) -> None:
    deployment, tab = session.deployment, session.desktop

    def compare(node: ClusterNode, wanted: Labels) -> tuple[object, object]:
        deployment.push_streams()
        search(node, tab, render_selector(wanted))
        causes = find_causes(deployment.plan.stream_route(), wanted, wanted)
        stored = [any(wanted.items() <= item.labels for item in it.stored(LOKI)) for it in deployment.backends]
        verdicts = [read_verdicts(tab, "logs", backend) for backend in deployment.backends]
        return (verdicts, is_shown_as_good(tab)), ([{ARRIVES} if it else causes or None for it in stored], all(stored))

    # Each label of a dropped stream also occurs in one that arrives.
    for stream in deployment.plan.streams[:: len(TENANTS)]:
        wanted = {"app": stream["app"], "level": stream["level"]}
        session.expect_eventually(f"verdict on {render_selector(wanted)}", compare, next(session.search_nodes), wanted)


def check_target_verdicts(session: OperatorSession) -> None:
    plan, tab = session.deployment.plan, session.desktop
    for target in plan.targets:
        if causes := find_causes(plan.target_route(), target, {}):
            search(next(session.search_nodes), tab, target["instance"])
            scrapers = session.deployment.targets[target["pod"]].scrapers
            assert ({parse_verdict(tab.text("h1:not(main > h1)"))}, scrapers) == (causes, [])
            assert TOKEN not in tab.text()

    search(next(session.search_nodes), tab, render_selector({"__param_module": plan.largest["pod"]}))
    assert "not been scraped" not in tab.text(".verdict")
    # A search that matches hidden values would reveal them one character at a time.
    for query in [TOKEN[:-1], f'{{{TOKEN_LABEL}=~"{TOKEN[:-1]}."}}']:
        search(next(session.search_nodes), tab, query)
        assert "pod=" not in tab.text()

    # The allowlist of metric names would drop all of these, but never receives them.
    for query in [
        "192.0.2.1:9100",
        "/var/log/absent.log",
        "no-such-service",
        '{service_name="absent"}',
        "absent_total",
    ]:
        search(next(session.search_nodes), tab, query)
        assert (re.findall(r"Rule \d+ of \S+", tab.text()), is_shown_as_good(tab)) == ([], False)


def check_verdict_after_reload(session: OperatorSession) -> None:
    deployment, plan = session.deployment, session.deployment.plan
    primary, secondary = (
        {frozenset(it.items()) for it in backend.stored_series({"__name__": "up"})} for backend in deployment.backends
    )
    series = dict(plan.random.choice(sorted(primary & secondary, key=lambda it: dict(it)["pod"])))
    wanted = {"__name__": "up", "pod": series["pod"]}
    check_series_verdict(session, session.desktop, series, list(wanted))

    plan.series_rules.append(RelabelRule("drop", ("__name__", "pod"), f"up;{series['pod']}"))
    deployment.reload()

    def compare() -> tuple[object, object]:
        search(next(session.search_nodes), session.desktop, render_selector(wanted))
        verdicts = [read_verdicts(session.desktop, "metrics", backend) for backend in deployment.backends]
        assert [it for it in verdicts if ARRIVES in it] == [], "arrivals after a reload that drops the series"
        return verdicts, [{("prometheus.relabel.trim", len(plan.series_rules))}] * 2

    session.expect_eventually("verdict after a reload", compare)


def read_live_items(tab: BrowserTab) -> list[str]:
    return tab.texts("#batches > li:not([hidden]) .item:not([hidden])")


def check_live_samples(session: OperatorSession) -> None:
    """Filters for the last sample of the largest scrape, and for a label whose value is a prefix of another."""
    deployment, plan, tab = session.deployment, session.deployment.plan, session.desktop
    node = deployment.scraper_of(plan.largest)
    last_sample = f'{METRICS[-1]}{{pod="{plan.largest["pod"]}"}}'
    command = node.cli("tap", "prometheus.scrape.pods", "--count=1", f"--selector={last_sample}")
    tap = deployment.testbed.process(*command, name="tap", stdout=subprocess.PIPE, text=True)

    def compare(metric: str, label: str, value: str) -> tuple[object, object]:
        shown = {(item.split()[0], *re.findall(r"pod=(\S+)", item)) for item in read_live_items(tab)}
        targets = [it for it in plan.scraped_targets() if it[label] == value and deployment.scraper_of(it) is node]
        return shown, {(metric, target["pod"]) for target in targets}

    tab.visit(f"{node.url}/live/prometheus.scrape.pods")
    tab.fill("[name=label]", last_sample)
    session.expect_eventually(f"Live with {last_sample}", compare, METRICS[-1], "pod", plan.largest["pod"])
    tab.screenshot("live-samples")
    printed = tap.popen.communicate(timeout=90)[0]
    assert re.findall(r"pod-\d+", printed) == [plan.largest["pod"]]
    assert METRICS[-1] in printed
    assert BULK_METRIC not in printed

    tab.fill("[name=label]", "__name__=workers team=team-1")
    session.expect_eventually("Live with two labels", compare, "workers", "team", "team-1")
    tab.fill("[name=label]", '{pod="pod"}')
    session.expect_text("Live without a match", lambda: tab.text("#watched"), "Nothing in them matches")
    assert read_live_items(tab) == [], "Live without a match"


def check_live_lines(session: OperatorSession) -> None:
    deployment, tab = session.deployment, session.phone
    node = deployment.nodes[0]
    tab.visit(f"{node.url}/live/otelcol.receiver.otlp.apps")

    def compare(expected: set[tuple[str, str]]) -> tuple[object, object]:
        for tenant in TENANTS:
            for service in ["shop", "shopping-cart"]:
                node.push_otlp(tenant, [f"{deployment.new_lines('live', 1)[0]} from {tenant} in {service}."], service)
        return set(re.findall(r"from (\S+) in ([\w-]+)\.", "\n".join(read_live_items(tab)))), expected

    tab.fill("[name=label]", '{service_name="shop"} |= "live-"')
    session.expect_eventually("Live with a service", compare, {(tenant, "shop") for tenant in TENANTS})
    tab.fill("[name=tenant]", TENANTS[0])
    session.expect_eventually("Live with a tenant", compare, {(TENANTS[0], "shop")})
    tab.check_layout()
    tab.screenshot("live-lines")


def check_copied_block(session: OperatorSession) -> None:
    """Replaces the masking component with the text of its "Try a change" page."""
    deployment, tab = session.deployment, session.desktop
    tab.visit(f"{deployment.nodes[0].url}/try/loki.process.mask")
    deployment.mask_block = tab.run("document.querySelector('#block').value").replace('"masked"', '"hidden"')
    deployment.reload()
    deployment.push_streams()

    def stored_passwords() -> set[bytes]:
        return {item.content.split()[-1] for item in deployment.backends[0].stored(LOKI)}

    wait_until(lambda: stored_passwords() != {b"masked"}, "a line passes the copied block", 180)
    assert stored_passwords() == {b"masked", b"hidden"}, "stored passwords"
