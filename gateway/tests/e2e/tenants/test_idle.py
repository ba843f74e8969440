"""Checks that silent tenants take under 1 % of a core and write nothing, before they are released."""

import argparse
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

from pipeline import Client, Gateway, run_gateway, sum_series

CLIENTS = 8

# Covers the last span metrics, and the WAL's cleanup after them.
SETTLE_SECONDS = 90


def send_once(gateway: Gateway, numbers: range) -> None:
    with contextlib.closing(Client(gateway)) as client:
        for number in numbers:
            client.send_span(f"team-{number}", "GET /")
            client.send_sample(f"team-{number}", "aggregated", "a")


def wait_for_delivery(gateway: Gateway, tenants: int) -> None:
    outputs = [("otlphttp", '"traces"'), ("otlphttp", '"metrics"'), ("remote_write", '"metrics"')]
    for _ in range(20):
        time.sleep(30)
        series = gateway.list_series()
        delivered = [sum_series(series, "corten_ledger_", '"delivered"', *output) for output in outputs]
        if min(delivered) >= tenants and not sum_series(series, "corten_queue_items{"):
            return
    raise TimeoutError(f"the outputs of {tenants} tenants were not delivered: {delivered}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten")
    parser.add_argument("--tenants", type=int, default=10_000)
    parser.add_argument("--seconds", type=int, default=300, help="the default includes one sweep of all queues")
    options = parser.parse_args()

    with run_gateway(options.corten, idle_timeout="1h", baseline_expiry="1h") as gateway, ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda first: send_once(gateway, range(first, options.tenants, CLIENTS)), range(CLIENTS)))
        wait_for_delivery(gateway, options.tenants)
        time.sleep(SETTLE_SECONDS)

        before = gateway.read()
        time.sleep(options.seconds)
        after = gateway.read()

    percent, written = after.cpu_percent(before), after.written_bytes - before.written_bytes
    print(f"{options.tenants} silent tenants: {percent:.2f} % of a core, {written} bytes written, {after.threads} threads, {after.mebibytes:.0f} MiB")
    assert before.written_bytes, "writes to TMPDIR are not counted; use a directory on a disk"
    assert percent < 1 and written == 0


if __name__ == "__main__":
    main()
