"""Prometheus stores the series that Alloy's mixin queries, which names.tsv lists.

The alloy-mixin suite also runs every dashboard query of the mixin, and makes each of its alerts fire.
`MIXIN=DIR` is Alloy's directory operations/alloy-mixin/rendered, at the commit that names.tsv gives.
`ARGS=--pending-period=30s` replaces the alerts' `for` of up to 15 minutes.
"""

import argparse
import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.harness import wait_until
from e2e.prometheus.alloy_mixin.alert_faults import ALERTS_BY_FAULT
from e2e.prometheus.alloy_mixin.monitored_nodes import HERE, MonitoredNodes

pytestmark = pytest.mark.needs("prometheus")

ROWS = [line.split("\t") for line in (HERE / "names.tsv").read_text().splitlines() if not line.startswith("#")]
ABSENT = {name for name, state, *_ in ROWS if state == "absent"}
METRIC_NAME = re.compile(r"\b(?:alloy|cluster_(?!name)|go|http|loki|otelcol|prometheus|rpc)\w*_\w+(?=\s*[{\[),>])")
VARIABLES = {"__rate_interval": "2m", "groupby": "instance"}


def find_queries(node: object) -> Iterator[str]:
    """The queries of a dashboard's panels and variables that read Alloy's own metrics."""
    if isinstance(node, list):
        for child in node:
            yield from find_queries(child)
    elif isinstance(node, dict):
        for key, value in node.items():
            if key in ("expr", "query") and isinstance(value, str) and METRIC_NAME.search(value):
                yield value.strip()
            else:
                yield from find_queries(value)


def to_promql(query: str) -> str:
    """Selects all values of each of Grafana's variables."""
    query = re.sub(r'=~?"\$\{?\w+\}?"', '=~".*"', query)
    query = re.sub(r"\$\{?(\w+)\}?", lambda variable: VARIABLES[variable[1]], query)
    if values := re.fullmatch(r"label_values\((.*),\s*(\w+)\)", query, re.DOTALL):
        return f"{values[1]} unless on ({values[2]}) vector(0)"
    return query


def read_dashboards(mixin: Path) -> set[str]:
    dashboards = [json.loads(file.read_text()) for file in mixin.glob("dashboards/*.json")]
    queries = set(find_queries(dashboards))
    unlisted = set(METRIC_NAME.findall(" ".join(queries))) - {name for name, *_ in ROWS}
    assert queries and not unlisted, f"found {len(queries)} queries; names.tsv lacks {sorted(unlisted)}"
    supported = {query for query in queries if ABSENT.isdisjoint(METRIC_NAME.findall(query))}
    print(f"{len(queries) - len(supported)} of {len(queries)} dashboard queries read metrics that are listed as absent")
    return {to_promql(query) for query in supported}


def copy_rules(mixin: Path, directory: Path, pending_period: str | None) -> list[Path]:
    alerts, copies = set(), []
    for file in mixin.glob("alerts/*.yaml"):
        rules = file.read_text()
        alerts.update(re.findall(r'"alert": "(\w+)"', rules))
        copies.append(directory / file.name)
        copies[-1].write_text(re.sub(r'"for": ".*"', f'"for": "{pending_period}"', rules) if pending_period else rules)
    unmatched = alerts ^ {alert for names in ALERTS_BY_FAULT.values() for alert in names}
    assert not unmatched, f"alerts without a fault, or faults without an alert: {unmatched}"
    return copies


def listed_selectors() -> Iterator[str]:
    for name, state, *labels in ROWS:
        if state == "present":
            yield name + '{job="healthy"' + "".join(f',{label}!=""' for label in labels) + "}"


def assert_results(nodes, queries, rules, seconds):
    """Adds a healthy deployment. Its listed metrics and `queries` must each have a result at some time."""
    nodes.start_node("healthy", (HERE / "healthy.alloy").read_text(), member="a")
    prometheus = nodes.start_prometheus(rules)
    pending = {*listed_selectors(), *queries}

    def have_results():
        pending.difference_update([query for query in pending if prometheus.query(query)])
        return not pending

    wait_until(have_results, "every query has a result", seconds, interval=3, details=lambda: sorted(pending))
    false_alerts = prometheus.query('last_over_time(ALERTS{job="healthy",alertstate="firing"}[1h])')
    assert not false_alerts, "alerts fired without a fault"
    assert not [name for name in ABSENT if prometheus.query(name)], "names.tsv lists these metrics as absent"


@pytest.mark.suite("prometheus", part="protocols")
def test_listed_metrics(testbed):
    assert_results(MonitoredNodes(testbed), queries=[], rules=[], seconds=300)


@pytest.mark.suite("alloy-mixin")
@pytest.mark.manual("Needs a checkout of Alloy. The prometheus suite checks the names and labels without one.")
@pytest.mark.timeout(3600)
def test_dashboards_and_alerts(testbed, arguments):
    assert os.environ.get("MIXIN"), "set MIXIN to the directory operations/alloy-mixin/rendered of Alloy"
    mixin = Path(os.environ["MIXIN"])
    parser = argparse.ArgumentParser()
    parser.add_argument("--pending-period")
    pending_period = parser.parse_args(arguments).pending_period

    nodes, queries = MonitoredNodes(testbed), read_dashboards(mixin)
    rules = copy_rules(mixin, testbed.directory, pending_period)
    for fault, alerts in ALERTS_BY_FAULT.items():
        job = fault.__name__
        fault(nodes, job)
        queries |= {f'ALERTS{{alertname="{alert}",job="{job}",alertstate="firing"}}' for alert in alerts}
    assert_results(nodes, queries, rules, 300 if pending_period else 1500)
