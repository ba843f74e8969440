"""Compares "Why missing?", Live and `corten tap` with the scraped, pushed and stored data."""

import itertools
import re
import subprocess
import urllib.parse

from aggregation.servers import wait_until
from backends import LOKI, Backend
from deployment import TOKEN, TOKEN_LABEL
from plan import (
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
from session import OperatorSession
from tabs import BrowserTab

ARRIVES = "arrives"

# The component and number of a rule, ARRIVES, or the text of any other verdict.
Verdict = tuple[str, int] | str


def parse_verdict(text: str) -> Verdict:
    if rule := re.search(r"Rule (\d+) of (\S+) (drops|aggregates|relabels)", text):
        return rule[2], int(rule[1])
    return ARRIVES if "It was seen at this destination" in text else text


def search(session: OperatorSession, tab: BrowserTab, query: str) -> None:
    node = session.deployment.nodes[session.comparison_count % 3]
    tab.visit(f"{node.url}/missing?{urllib.parse.urlencode({'q': query})}")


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

    def compare() -> tuple[object, object]:
        search(session, tab, render_selector(wanted))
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

    def compare(wanted: Labels) -> tuple[object, object]:
        deployment.push_streams()
        search(session, tab, render_selector(wanted))
        causes = find_causes(deployment.plan.stream_route(), wanted, wanted)
        stored = [any(wanted.items() <= item.labels for item in it.stored(LOKI)) for it in deployment.backends]
        verdicts = [read_verdicts(tab, "logs", backend) for backend in deployment.backends]
        return (verdicts, is_shown_as_good(tab)), ([{ARRIVES} if it else causes or None for it in stored], all(stored))

    # Each label of a dropped stream also occurs in one that arrives.
    for stream in deployment.plan.streams[:: len(TENANTS)]:
        wanted = {"app": stream["app"], "level": stream["level"]}
        session.expect_eventually(f"verdict on {render_selector(wanted)}", compare, wanted)


def check_target_verdicts(session: OperatorSession) -> None:
    plan, tab = session.deployment.plan, session.desktop
    for target in plan.targets:
        if causes := find_causes(plan.target_route(), target, {}):
            search(session, tab, target["instance"])
            scrapers = session.deployment.targets[target["pod"]].scrapers
            session.expect(
                f"verdict on {target['pod']}", ({parse_verdict(tab.text("h1:not(main > h1)"))}, scrapers), (causes, [])
            )
            session.expect("a token is shown", TOKEN in tab.text(), False)

    search(session, tab, render_selector({"__param_module": plan.largest["pod"]}))
    session.expect("a scraped target is reported as unscraped", "not been scraped" in tab.text(".verdict"), False)
    # A search that matches hidden values would reveal them one character at a time.
    for query in [TOKEN[:-1], f'{{{TOKEN_LABEL}=~"{TOKEN[:-1]}."}}']:
        search(session, tab, query)
        session.expect(f"targets that {query} finds", "pod=" in tab.text(), False)

    # The allowlist of metric names would drop all of these, but never receives them.
    for query in [
        "192.0.2.1:9100",
        "/var/log/absent.log",
        "no-such-service",
        '{service_name="absent"}',
        "absent_total",
    ]:
        search(session, tab, query)
        session.expect(
            f"verdict on {query}", (re.findall(r"Rule \d+ of \S+", tab.text()), is_shown_as_good(tab)), ([], False)
        )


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
        search(session, session.desktop, render_selector(wanted))
        verdicts = [read_verdicts(session.desktop, "metrics", backend) for backend in deployment.backends]
        session.expect("arrivals after a reload that drops the series", [it for it in verdicts if ARRIVES in it], [])
        return verdicts, [{("prometheus.relabel.trim", len(plan.series_rules))}] * 2

    session.expect_eventually("verdict after a reload", compare)


def read_live_items(tab: BrowserTab) -> list[str]:
    return tab.texts("#batches > li:not([hidden]) .item:not([hidden])")


def check_live_samples(session: OperatorSession) -> None:
    """Filters for the last sample of the largest scrape, and for a label whose value is a prefix of another."""
    deployment, plan, tab = session.deployment, session.deployment.plan, session.desktop
    node = deployment.scraper_of(plan.largest)
    last_sample = f'{METRICS[-1]}{{pod="{plan.largest["pod"]}"}}'
    tap = subprocess.Popen(
        node.command("tap", "prometheus.scrape.pods", "--count=1", f"--selector={last_sample}"),
        stdout=subprocess.PIPE,
        text=True,
    )
    deployment.testbed.callback(tap.kill)

    def compare(metric: str, label: str, value: str) -> tuple[object, object]:
        shown = {(item.split()[0], *re.findall(r"pod=(\S+)", item)) for item in read_live_items(tab)}
        targets = [it for it in plan.scraped_targets() if it[label] == value and deployment.scraper_of(it) is node]
        return shown, {(metric, target["pod"]) for target in targets}

    tab.visit(f"{node.url}/live/prometheus.scrape.pods")
    tab.fill("[name=label]", last_sample)
    session.expect_eventually(f"Live with {last_sample}", compare, METRICS[-1], "pod", plan.largest["pod"])
    tab.screenshot("live-samples")
    printed = tap.communicate(timeout=90)[0]
    session.expect(
        "corten tap",
        (re.findall(r"pod-\d+", printed), METRICS[-1] in printed, BULK_METRIC in printed),
        ([plan.largest["pod"]], True, False),
    )

    tab.fill("[name=label]", "__name__=workers team=team-1")
    session.expect_eventually("Live with two labels", compare, "workers", "team", "team-1")
    tab.fill("[name=label]", '{pod="pod"}')
    session.expect_text("Live without a match", lambda: tab.text("#watched"), "Nothing in them matches")
    session.expect("Live without a match", read_live_items(tab), [])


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

    wait_until("a line passes the copied block", lambda: stored_passwords() != {b"masked"})
    session.expect("stored passwords", stored_passwords(), {b"masked", b"hidden"})
