"""No pair of a query and a rule that `corten validate` accepts has another result with the rule.

Corten writes the same samples to two Prometheus servers, and applies all rules for one of them. The results are
compared here, so that the check does not depend on `corten compare`.

Prometheus rejects a whole request if two of its series collide. The rules that may cause that run on a second node,
which logs those errors, so that they cannot affect the other pairs.

ARGS: --seed 1 selects the pairs, and --rules 160 is the number of rules, each with five queries.
"""

import argparse
import json
import math
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import cramjam
import pytest

from e2e.aggregation.servers import Prometheus, remote_write
from e2e.harness import Testbed, free_port, http, wait_until, wire
from e2e.harness.programs import PROMETHEUS_3
from e2e.query_cost.generated_metrics import (
    HISTORY,
    INTERVAL,
    GeneratedMetric,
    InputSeries,
)
from e2e.query_cost.query_commands import (
    NODE_FLAGS,
    RECEIVERS,
    TOLERANCE,
    format_block,
    format_pipelines,
    validate,
)

pytestmark = [pytest.mark.suite("query-pairs", part="backends"), pytest.mark.needs(PROMETHEUS_3)]

QUERIES_PER_RULE = 5
SETTINGS = f'interval = "{INTERVAL}s"\ndelay = "10s"'
# The queries are evaluated in this period, in seconds since the first sample.
EVALUATION_START, EVALUATION_END = HISTORY + 2 * INTERVAL, HISTORY + 4 * INTERVAL
# With a smaller share of accepted pairs that have data, the check would prove little.
ACCEPTED_SHARE_MIN = 0.2

# The value of each series, or None if Prometheus rejects the query.
QueryResult = dict[str, float] | None


@dataclass
class QueryPair:
    rule: str
    query: str
    elapsed: float


def format_source(port: int) -> str:
    return f"""
        prometheus.receive_http "generated" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port    = {port}
            }}
            forward_to = {RECEIVERS}
        }}
    """


def start_node(
    testbed: Testbed, name: str, metrics: list[GeneratedMetric], full: Prometheus, reduced: Prometheus
) -> int:
    """Returns the port that receives remote write."""
    port = free_port()
    rules = [metric.rule for metric in metrics] + [format_block("rule", match="clock", type="gauge", by=["job"])]
    config = format_source(port) + format_pipelines(rules, full.write_url, reduced.write_url, SETTINGS)
    testbed.node(config, name=name, flags=NODE_FLAGS)
    return port


def send_samples(port: int, metrics: list[GeneratedMetric], start: float) -> None:
    """Sends a sample of each series for every second."""
    # The timestamp of this series shows which windows a backend has stored.
    clock = InputSeries({"__name__": "clock", "instance": "a", "job": str(port)}, 1, True, math.inf, 0)
    all_series = [series for metric in metrics for series in metric.series] + [clock]
    labels = [b"".join(wire.label(*pair) for pair in sorted(series.labels.items())) for series in all_series]
    for elapsed in range(EVALUATION_END + 3 * INTERVAL):
        time.sleep(max(0, start + elapsed - time.time()))
        timestamp = int((start + elapsed) * 1000)
        samples = (wire.sample(series.value(elapsed), timestamp) for series in all_series)
        body = b"".join(wire.field(1, head + sample) for head, sample in zip(labels, samples, strict=True))
        remote_write(f"http://127.0.0.1:{port}/api/v1/metrics/write", cramjam.snappy.compress_raw(body))


def find_verdict(testbed: Testbed, pair: QueryPair) -> str:
    queries = testbed.directory / "queries.json"
    group = {"name": "generated", "query_offset": "1m", "rules": [{"record": "generated", "expr": pair.query}]}
    queries.write_text(json.dumps({"groups": [group]}))
    config = format_pipelines([pair.rule], "http://127.0.0.1:1", "http://127.0.0.1:2", SETTINGS)
    result = validate(testbed.corten, queries, config)
    if result.errors:
        return "refused"
    return "not judged" if "cannot judge" in result.warnings else "accepted"


def evaluate(backend: Prometheus, query: str, at: float) -> QueryResult:
    response = http(f"{backend.url}/api/v1/query", params={"query": query, "time": at}, timeout=60, check=False)
    if not response.ok:
        # A 400 would be an invalid query, and so a bug in the generator.
        assert response.status_code == 422, f"{query}: {response.text}"
        return None
    data = response.json()["data"]
    result = [{"metric": {}, "value": data["result"]}] if data["resultType"] == "scalar" else data["result"]
    return {json.dumps(series["metric"], sort_keys=True): float(series["value"][1]) for series in result}


def results_agree(one: QueryResult, other: QueryResult) -> bool:
    if one is None or other is None:
        return one is other
    return one.keys() == other.keys() and all(
        math.isclose(value, other[series], rel_tol=TOLERANCE) or (math.isnan(value) and math.isnan(other[series]))
        for series, value in one.items()
    )


def test_accepted_rules_change_no_result(testbed, arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rules", type=int, default=160)
    options = parser.parse_args(arguments)

    generator = random.Random(options.seed)
    metrics = [GeneratedMetric(number, generator) for number in range(options.rules)]
    pairs = [
        QueryPair(metric.rule, metric.generate_query(), generator.uniform(EVALUATION_START, EVALUATION_END))
        for metric in metrics
        for _ in range(QUERIES_PER_RULE)
    ]
    groups = {
        "regular": [metric for metric in metrics if not metric.may_collide],
        "colliding": [metric for metric in metrics if metric.may_collide],
    }

    outcomes: Counter[tuple[str, str]] = Counter()
    full, reduced = (Prometheus(testbed, name, binary=PROMETHEUS_3.path) for name in ("full", "reduced"))
    ports = {name: start_node(testbed, name, group, full, reduced) for name, group in groups.items()}

    start = time.time()
    with ThreadPoolExecutor() as pool:
        senders = [pool.submit(send_samples, ports[name], group, start) for name, group in groups.items()]
        verdicts = [find_verdict(testbed, pair) for pair in pairs]
    for sender in senders:
        sender.result()
    arrived = f"count(timestamp(clock) > {start + EVALUATION_END + INTERVAL}) == {len(groups)}"
    wait_until(lambda: full.query(arrived) and reduced.query(arrived), "both backends have the last window", 180)

    for pair, verdict in zip(pairs, verdicts, strict=True):
        one, other = (evaluate(backend, pair.query, start + pair.elapsed) for backend in (full, reduced))
        outcome = "differ" if not results_agree(one, other) else "agree" if one else "have no data"
        outcomes[verdict, outcome] += 1
        if (verdict, outcome) == ("accepted", "differ"):
            print(f"{pair.query}\n{pair.rule}\n  without the rule: {one}\n  with the rule:    {other}\n")

    print(
        f"seed {options.seed}: {len(pairs)} pairs, {len(metrics)} rules, {sum(len(it.series) for it in metrics)} series"
    )
    for verdict in "accepted", "refused", "not judged":
        counts = ", ".join(f"{outcomes[verdict, outcome]} {outcome}" for outcome in ("agree", "differ", "have no data"))
        print(f"{verdict}: {counts}")
    assert not outcomes["accepted", "differ"], "validate accepts rules that change a result"
    assert outcomes["accepted", "agree"] >= ACCEPTED_SHARE_MIN * len(pairs), "too few pairs are accepted and have data"
