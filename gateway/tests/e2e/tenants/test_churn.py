"""Checks that resource use stays flat while tenants, series, targets, files and connections change.

It runs for 45 minutes; `ARGS=--minutes=10` is shorter.
"""

import argparse
import csv
import io
import json
import statistics
import time

import psutil
import pytest

from e2e.tenants.pipeline import Client, Gateway

pytestmark = [pytest.mark.suite("tenant-churn", part="tenants"), pytest.mark.optimised, pytest.mark.timeout(0)]

STEP_SECONDS = 4
STEPS_PER_MINUTE = 60 // STEP_SECONDS

# Each step adds one tenant, target and file, which stay for this many steps.
LIFETIME_STEPS = 4
PERMANENT_TENANTS = ["shop", "payments"]
USAGE_LABELS = 250

# Minutes until the first tenant is released. Aggregates stay for twice baseline_expiry, which is at least ten minutes.
WARM_UP, WARM_UP_WITH_AGGREGATES = 4, 24

# The growth that counts as flat: a factor, and an amount for noise. Tenants are released a few at a time, with 160 series each.
TOLERANCES = {"MiB": (1.05, 4), "threads": (1, 3), "CPU %": (1.25, 0.2), "KB/s written": (1.2, 0), "series": (1.05, 800), "open files": (1, 10)}


def run_step(gateway, step, transient_metric):
    """Returns the number of spans sent."""
    live = range(max(step - LIFETIME_STEPS + 1, 0), step + 1)
    tenants = PERMANENT_TENANTS + [f"preview-{number}" for number in live]
    for tenant in tenants:
        with Client(gateway) as client:
            client.send_span(tenant, f"GET /{step}")
            client.send_log(tenant)
            client.send_sample(tenant, "aggregated" if tenant in PERMANENT_TENANTS else transient_metric, f"pod-{step}")

    groups = [{"targets": [gateway.backend], "labels": {"instance": f"pod-{number}"}} for number in live]
    (gateway.inputs / "targets.new").write_text(json.dumps(groups))
    (gateway.inputs / "targets.new").replace(gateway.inputs / "targets.json")

    (gateway.inputs / f"{step - LIFETIME_STEPS}.log").unlink(missing_ok=True)
    for number in live:
        with (gateway.inputs / f"{number}.log").open("a") as file:
            file.write(f"file {number} at step {step}\n")
    return len(tenants)


def without_usage(series):
    """Usage series stay until another tenant needs their label."""
    return [one for one in series if not one.name.startswith("corten_tenant_")]


def check_totals(gateway, steps, spans):
    # A long run has more live tenants than labels, and only the busiest get one.
    with Client(gateway) as client:
        for _ in range(100):
            client.send_span(f"preview-{steps - 1}", "GET /")
            spans += 1
    time.sleep(20)
    assert [one for one in without_usage(gateway.samples()) if one.labels.get("tenant") == "preview-0"] == []
    billed = {one.labels["tenant"] for one in gateway.samples("corten_tenant_accepted_items_total")}
    assert len(billed - {"", "(other)"}) == min(steps + len(PERMANENT_TENANTS), USAGE_LABELS)
    assert gateway.metric("corten_tenant_accepted_items_total", tenant=f"preview-{steps - 1}")
    assert gateway.delivered("otlphttp", "traces") == spans
    assert gateway.metric("otelcol_exporter_sent_spans_total") == spans

    usage = csv.DictReader(io.StringIO(gateway.request("/api/v0/tenants.csv", timeout=120).text))
    assert sum(int(row["traces_items"]) for row in usage) == spans, "usage was lost"


def find_growth(rows):
    """Compares the first third with the last."""
    count = len(rows) // 3
    grown = []
    for name, (factor, noise) in TOLERANCES.items():
        early, late = (statistics.median(row[name] for row in part) for part in (rows[:count], rows[-count:]))
        print(f"{name}: {early:.1f}, then {late:.1f}")
        if late > factor * early + noise:
            grown.append(name)
    return grown


def test_resource_use_is_flat_after_the_first_expiry(testbed, arguments):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=45, help="at least 10; below 30, only permanent tenants have aggregates")
    options = parser.parse_args(arguments)
    assert options.minutes >= 10, "--minutes must be at least 10"
    metric, warm_up = ("aggregated", WARM_UP_WITH_AGGREGATES) if options.minutes >= 30 else ("plain", WARM_UP)

    gateway = testbed.adopt(Gateway(testbed, idle_timeout="40s", baseline_expiry="10m", polls=True))
    print("minute", *(f"{name:>12}" for name in TOLERANCES), flush=True)
    first = previous = gateway.read()
    steps, spans, rows = options.minutes * STEPS_PER_MINUTE, 0, []
    for step in range(steps):
        spans += run_step(gateway, step, metric)
        time.sleep(max(first.seconds + (step + 1) * STEP_SECONDS - time.monotonic(), 0))
        if (step + 1) % STEPS_PER_MINUTE:
            continue

        now = gateway.read()
        written = (now.written_bytes - previous.written_bytes) / (now.seconds - previous.seconds) / 1000
        files = psutil.Process(gateway.pid).num_fds()
        values = [now.mebibytes, now.threads, now.cpu_percent(previous), written, len(without_usage(gateway.samples())), files]
        rows.append(dict(zip(TOLERANCES, values, strict=True)))
        print(f"{len(rows):6}", *(f"{value:12.1f}" for value in values), flush=True)
        previous = now

    grown = find_growth(rows[warm_up:])
    check_totals(gateway, steps, spans)
    assert not grown, f"still growing after the first expiry: {', '.join(grown)}"
