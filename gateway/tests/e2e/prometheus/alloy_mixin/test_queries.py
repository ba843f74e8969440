"""Checks that a Prometheus stores the series that Alloy's mixin queries, which names.tsv lists.

With the mixin's `rendered` directory, also runs every dashboard query, and makes every alert fire.
"""

import argparse
import json
import re
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from alert_faults import ALERTS_BY_FAULT
from monitored_nodes import HERE, MonitoredNodes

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


def wait_for_results(nodes: MonitoredNodes, queries: set[str], seconds: int) -> None:
    deadline = time.monotonic() + seconds
    while queries := {query for query in queries if not nodes.query(query)}:
        assert time.monotonic() < deadline, "no result for:\n" + "\n".join(sorted(queries))
        time.sleep(3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten")
    parser.add_argument("mixin", nargs="?", type=Path)
    parser.add_argument("--pending-period", help="replaces the alerts' `for` of up to 15 minutes, such as 30s")
    arguments = parser.parse_args()

    with tempfile.TemporaryDirectory() as directory, MonitoredNodes(arguments.corten, Path(directory)) as nodes:
        queries, rules = set(listed_selectors()), []
        if arguments.mixin:
            queries |= read_dashboards(arguments.mixin)
            rules = copy_rules(arguments.mixin, nodes.directory, arguments.pending_period)
            for fault, alerts in ALERTS_BY_FAULT.items():
                job = fault.__name__
                fault(nodes, job)
                queries |= {f'ALERTS{{alertname="{alert}",job="{job}",alertstate="firing"}}' for alert in alerts}
        nodes.start_node("healthy", (HERE / "healthy.alloy").read_text(), member="a")
        nodes.start_prometheus(rules)
        wait_for_results(nodes, queries, 1500 if rules and not arguments.pending_period else 300)

        false_alerts = nodes.query('last_over_time(ALERTS{job="healthy",alertstate="firing"}[1h])')
        assert not false_alerts, f"alerts fired without a fault: {false_alerts}"
        exposed = [name for name in ABSENT if nodes.query(name)]
        assert not exposed, f"names.tsv lists {exposed} as absent"
    print(f"{len(queries)} passed, 0 failed")


if __name__ == "__main__":
    main()
