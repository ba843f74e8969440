"""Checks that silent tenants take under 1 % of a core and write nothing, before they are released.

ARGS: --tenants=10000, --seconds=300.
"""

import argparse
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from e2e.harness import wait_until
from e2e.tenants.pipeline import Client, Gateway

pytestmark = [pytest.mark.suite("tenant-idle", part="tenants"), pytest.mark.optimised, pytest.mark.timeout(0)]

CLIENTS = 8

# Covers the last span metrics, and the removal of a tenant's usage counters ten minutes after its last request.
SETTLE_SECONDS = 630


def send_once(gateway, numbers):
    with Client(gateway) as client:
        for number in numbers:
            client.send_span(f"team-{number}", "GET /")
            client.send_sample(f"team-{number}", "aggregated", "a")


def test_silent_tenants_cost_nothing(testbed, arguments):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tenants", type=int, default=10_000)
    parser.add_argument("--seconds", type=int, default=300, help="the default includes one sweep of all queues")
    options = parser.parse_args(arguments)

    def delivered():
        outputs = ("otlphttp", "traces"), ("otlphttp", "metrics"), ("remote_write", "metrics")
        return [gateway.delivered(*output) for output in outputs]

    def is_delivered():
        return min(delivered()) >= options.tenants and not gateway.metric("corten_queue_items")

    gateway = testbed.adopt(Gateway(testbed, idle_timeout="1h", baseline_expiry="1h"))
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda first: send_once(gateway, range(first, options.tenants, CLIENTS)), range(CLIENTS)))
    wait_until(is_delivered, "the outputs of all tenants are delivered", 600, interval=30, details=delivered)
    time.sleep(SETTLE_SECONDS)

    before = gateway.read()
    time.sleep(options.seconds)
    after = gateway.read()

    percent, written = after.cpu_percent(before), after.written_bytes - before.written_bytes
    print(f"{options.tenants} silent tenants: {percent:.2f} % of a core, {written} bytes written, {after.threads} threads, {after.mebibytes:.0f} MiB")
    assert before.written_bytes, "writes to TMPDIR are not counted; use a directory on a disk"
    assert percent < 1
    assert written == 0
