"""Replaces tenants, series, targets, files and connections, and checks that resource use is flat after the first expiry."""

import argparse
import contextlib
import csv
import io
import json
import os
import statistics
import time

from pipeline import Client, Gateway, run_gateway, sum_series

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


def run_step(gateway: Gateway, step: int, transient_metric: str) -> int:
    """Returns the number of spans sent."""
    live = range(max(step - LIFETIME_STEPS + 1, 0), step + 1)
    tenants = PERMANENT_TENANTS + [f"preview-{number}" for number in live]
    for tenant in tenants:
        with contextlib.closing(Client(gateway)) as client:
            client.send_span(tenant, f"GET /{step}")
            client.send_log(tenant)
            client.send_sample(tenant, "aggregated" if tenant in PERMANENT_TENANTS else transient_metric, f"pod-{step}")

    groups = [{"targets": [gateway.backend], "labels": {"instance": f"pod-{number}"}} for number in live]
    (gateway.directory / "targets.new").write_text(json.dumps(groups))
    (gateway.directory / "targets.new").replace(gateway.directory / "targets.json")

    (gateway.directory / f"{step - LIFETIME_STEPS}.log").unlink(missing_ok=True)
    for number in live:
        with (gateway.directory / f"{number}.log").open("a") as file:
            file.write(f"file {number} at step {step}\n")
    return len(tenants)


def without_usage(series: list[str]) -> list[str]:
    """Usage series stay until another tenant needs their label."""
    return [line for line in series if not line.startswith("corten_tenant_")]


def check_totals(gateway: Gateway, steps: int, spans: int) -> None:
    # A long run has more live tenants than labels, and only the busiest get one.
    with contextlib.closing(Client(gateway)) as client:
        for _ in range(100):
            client.send_span(f"preview-{steps - 1}", "GET /")
            spans += 1
    time.sleep(20)
    series = gateway.list_series()
    assert not [line for line in without_usage(series) if 'tenant="preview-0"' in line], "the first tenant still has series"
    billed = {line.split('tenant="')[1].split('"')[0] for line in series if line.startswith("corten_tenant_accepted_items_total")}
    assert len(billed - {"", "(other)"}) == min(steps + len(PERMANENT_TENANTS), USAGE_LABELS), f"{len(billed)} tenants have usage series"
    assert sum_series(series, "corten_tenant_accepted_items_total", f'"preview-{steps - 1}"'), "the last tenant has no usage series"
    for prefix, *parts in [("corten_ledger_", "otlphttp", '"traces"', '"delivered"'), ("otelcol_exporter_sent_spans_total",)]:
        assert sum_series(series, prefix, *parts) == spans, f"{prefix} does not add up to {spans} spans"

    usage = csv.DictReader(io.StringIO(gateway.get("/api/v0/tenants.csv")))
    assert sum(int(row["traces_items"]) for row in usage) == spans, "usage was lost"


def find_growth(rows: list[dict[str, float]]) -> list[str]:
    """Compares the first third with the last."""
    count = len(rows) // 3
    grown = []
    for name, (factor, noise) in TOLERANCES.items():
        early, late = (statistics.median(row[name] for row in part) for part in (rows[:count], rows[-count:]))
        print(f"{name}: {early:.1f}, then {late:.1f}")
        if late > factor * early + noise:
            grown.append(name)
    return grown


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten")
    parser.add_argument("--minutes", type=int, default=45, help="at least 10; below 30, only permanent tenants have aggregates")
    options = parser.parse_args()
    if options.minutes < 10:
        parser.error("--minutes must be at least 10")
    metric, warm_up = ("aggregated", WARM_UP_WITH_AGGREGATES) if options.minutes >= 30 else ("plain", WARM_UP)

    with run_gateway(options.corten, idle_timeout="40s", baseline_expiry="10m", polls=True) as gateway:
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
            files = len(os.listdir(f"/proc/{gateway.pid}/fd"))
            values = [now.mebibytes, now.threads, now.cpu_percent(previous), written, len(without_usage(gateway.list_series())), files]
            rows.append(dict(zip(TOLERANCES, values, strict=True)))
            print(f"{len(rows):6}", *(f"{value:12.1f}" for value in values), flush=True)
            previous = now

        grown = find_growth(rows[warm_up:])
        check_totals(gateway, steps, spans)
        assert not grown, f"still growing after the first expiry: {', '.join(grown)}"


if __name__ == "__main__":
    main()
