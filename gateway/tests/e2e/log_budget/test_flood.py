"""A cluster keeps the log budget of two tenants in VictoriaLogs through a five-minute flood and a kill.

In `routed`, one of three nodes receives ten times the budget, and is killed. In `spread`, there are five nodes whose
receivers do not route, and 40 services that send each batch to the next node.

Tenant 1 uses stage.budget, and tenant 2 otelcol.processor.log_budget. A limiter before VictoriaLogs allows each twice
its budget. The overflow goes to other projects of the same VictoriaLogs, without a limit.

ARGS: --seconds SECONDS, --styles STYLE STYLE.
"""

import argparse
import collections
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

from e2e.harness import Cluster, Request, Response, wait_until
from e2e.harness.programs import VICTORIA_LOGS
from e2e.log_budget.pipelines import disable_routing, render_budgets
from e2e.log_budget.protocols import PATHS, decode_lines, encode_request, post
from e2e.log_budget.servers import (
    NODE_OPTIONS,
    VictoriaLogs,
    report_checks,
    wait_until_quiet,
)
from e2e.log_budget.styles import (
    KINDS,
    RARE_ERROR_KINDS,
    RETRY_KIND,
    STYLES,
    read_line_id,
    render_line,
)

pytestmark = [pytest.mark.suite("log-budget", part="cluster"), pytest.mark.needs(VICTORIA_LOGS)]

BUDGET = 30_000
PROTOCOLS = {"1": "loki", "2": "otlp"}
DOWN_SECONDS = 5
# Lines from this long before the kill to this long after it are outside the checks of latency and volume.
KILL_MARGINS = (5, 30)


class SentLine(NamedTuple):
    tenant: str
    role: str
    time: float
    size: int


class SenderPlan(NamedTuple):
    service: str
    style: str
    role: str
    node: int
    budgets: float


def plan_senders(flood_style: str, is_spread: bool) -> list[SenderPlan]:
    flood = SenderPlan("checkout", flood_style, "flood", 0, 2 if is_spread else 10)
    plans = [flood, flood._replace(role="rare", budgets=0.005)]
    if not is_spread:
        return plans + [SenderPlan(style, style, "quiet", index % 3, 0.08) for index, style in enumerate(STYLES)]
    # The fair share is 0.028 of the budget.
    for index, (role, budgets) in enumerate([("quiet", 0.015)] * 9 + [("busy", 0.045)] * 30):
        plans.append(SenderPlan(f"{role}-{index}", STYLES[index % len(STYLES)], role, index, budgets))
    return plans


class RateLimiter:
    """Responds with 429 while a tenant's token bucket for bytes of lines is empty."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.lock = threading.Lock()
        self.full_at: dict[str, float] = collections.defaultdict(float)
        self.stored_at: dict[int, float] = {}
        self.statuses: collections.Counter[int] = collections.Counter()

    def admit(self, tenant: str, size: int) -> bool:
        with self.lock:
            now = time.time()
            if self.full_at[tenant] > now + 2:
                return False
            self.full_at[tenant] = max(self.full_at[tenant], now) + size / (2 * BUDGET)
            return True

    def handle(self, request: Request) -> Response:
        path, tenant, body = request.path, request.tenant, request.body
        _, label, rest = path.split("/", 2)
        lines = decode_lines(path, body) if label == "kept" else []
        status = 429
        if label == "archive" or self.admit(tenant, sum(map(len, lines))):
            target = f"/insert/{rest}?disable_message_parsing=1" if "loki" in rest else f"/insert/opentelemetry/{rest}"
            status = post(self.port, target, body, {"AccountID": tenant, "ProjectID": str(int(label == "archive"))})
        with self.lock:
            self.statuses[status] += 1
            for line in lines if status < 300 else []:
                self.stored_at.setdefault(read_line_id(line), time.time())
        return Response(status)


class LogSenders:
    """Each sender prefers one node or takes all in turn, and retries on the next until its lines are acknowledged."""

    def __init__(self, cluster: Cluster, seconds: float, is_spread: bool) -> None:
        self.nodes = cluster.nodes
        self.is_spread = is_spread
        self.start = time.time()
        self.seconds = seconds
        self.line_ids = itertools.count()
        self.acknowledged: dict[int, SentLine] = {}

    def run(self, tenant: str, plan: SenderPlan) -> None:
        service, style, role, node, budgets = plan
        rng = random.Random(f"{tenant} {service} {role}")
        kinds = {"flood": [RETRY_KIND], "rare": RARE_ERROR_KINDS}.get(role, range(len(KINDS)))
        batch_seconds = 1 if self.is_spread else 0.25
        start = self.start + rng.random() * batch_seconds * self.is_spread
        unwritten = 0.0
        for tick in range(1, int(self.seconds / batch_seconds) + 1):
            moment = start + tick * batch_seconds
            time.sleep(max(0, moment - time.time()))
            unwritten += budgets * BUDGET * batch_seconds
            lines = {}
            while unwritten > 0:
                line_id = next(self.line_ids)
                lines[line_id] = render_line(style, rng.choice(kinds), line_id, moment, rng)
                unwritten -= len(lines[line_id])
            if lines:
                body = encode_request(PROTOCOLS[tenant], service, [(moment, text) for text in lines.values()])
                self.deliver(tenant, node + tick * self.is_spread, body)
                self.acknowledged.update({key: SentLine(tenant, role, moment, len(text)) for key, text in lines.items()})

    def deliver(self, tenant: str, node: int, body: bytes) -> None:
        protocol, attempts = PROTOCOLS[tenant], itertools.count(node)

        def is_acknowledged() -> bool:
            port = self.nodes[next(attempts) % len(self.nodes)].ports[protocol]
            return post(port, PATHS[protocol], body, {"X-Scope-OrgID": tenant}) < 300

        wait_until(is_acknowledged, "a node accepts the lines", 30, interval=0.05)


def query_sample_rates(victoria, tenant, project):
    rows = victoria.rows(tenant, project, "_msg, sample_rate")
    return {read_line_id(row["_msg"]): float(row.get("sample_rate") or 1) for row in rows}


def check_tenant(tenant, senders, limiter, victoria, killed_at):
    sent = {key: line for key, line in senders.acknowledged.items() if line.tenant == tenant}
    stored, archived = (query_sample_rates(victoria, tenant, project) for project in (0, 1))
    quiet, rare = ([key for key, line in sent.items() if line.role == role] for role in ("quiet", "rare"))

    def is_outside_kill(key: int) -> bool:
        return not killed_at - KILL_MARGINS[0] < sent[key].time <= killed_at + KILL_MARGINS[1]

    delays = sorted(limiter.stored_at.get(key, float("inf")) - sent[key].time for key in quiet if is_outside_kill(key))
    delay = delays[int(0.99 * len(delays))]
    sizes = {key: sent[key].size + (len(f"sample_rate{rate:.0f}") if rate > 1 else 0) for key, rate in stored.items()}
    steady = sum(size for key, size in sizes.items() if sent[key].time > senders.start + 60 and is_outside_kill(key))
    volume = steady / (senders.seconds - 60 - sum(KILL_MARGINS)) / BUDGET
    restored = sum(stored.values()) / len(sent)
    quiet_stored, rare_stored = (sum(key in stored for key in keys) for keys in (quiet, rare))
    anywhere = sum(key in stored or key in archived for key in sent)
    return [
        ("Lines of quiet services", f"{quiet_stored} of {len(quiet)}", quiet_stored == len(quiet)),
        ("Their 99th percentile of delay", f"{delay:.1f} s", delay <= 5),
        ("Rare errors of the noisy service", f"{rare_stored} of {len(rare)}", rare_stored == len(rare)),
        ("Bytes stored, relative to the budget", f"{volume:.3f}", abs(volume - 1) <= 0.1),
        ("Sum of sample rates, relative to the lines sent", f"{restored:.3f}", abs(restored - 1) <= 0.1),
        ("Lines in the backend or the archive", f"{anywhere} of {len(sent)}", anywhere == len(sent)),
    ]


@pytest.mark.timeout(4500)
@pytest.mark.parametrize("is_spread", [False, True], ids=["routed", "spread"])
def test_budget_holds_through_a_flood_and_a_kill(testbed, arguments, is_spread):
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=int, default=300, choices=range(150, 3601), metavar="150..3600")
    parser.add_argument("--styles", nargs=2, choices=STYLES, default=["java", "go-json"], help="of each tenant's flood")
    options = parser.parse_args(arguments)

    victoria = VictoriaLogs(testbed)
    limiter = RateLimiter(victoria.port)
    config = render_budgets(testbed.backend(limiter.handle, keep_requests=False).url, BUDGET, has_archive=True)
    config, size = (disable_routing(config), 5) if is_spread else (config, 3)
    cluster = testbed.cluster(config, size, **NODE_OPTIONS)

    senders = LogSenders(cluster, options.seconds, is_spread)
    styles = zip(PROTOCOLS, options.styles, strict=True)
    plans = [(tenant, plan) for tenant, style in styles for plan in plan_senders(style, is_spread)]
    with ThreadPoolExecutor(len(plans)) as pool:
        runs = [pool.submit(senders.run, *plan) for plan in plans]
        time.sleep(options.seconds * 0.6)
        killed_at = time.time()
        cluster[0].kill()
        time.sleep(DOWN_SECONDS)
        cluster[0].start()
        for run in runs:
            run.result()

    wait_until_quiet(limiter.statuses.total, 10)
    print(f"Responses by status: {dict(limiter.statuses)}\n\n| Protocol | Check | Result | |\n|---|---|--:|---|")
    failures = []
    for tenant, protocol in PROTOCOLS.items():
        failures += report_checks(protocol, check_tenant(tenant, senders, limiter, victoria, killed_at))
    assert failures == []
