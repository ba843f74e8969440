"""Checks what real backends store, and how many requests they get, with outages and bad clients.

Corten sends to Prometheus, Cortex, VictoriaMetrics and VictoriaLogs through nginx, with default queue and retry
settings. The tests query the backend, and count the requests in nginx's log. Cortex and VictoriaLogs have two tenants.

`TESTS=outage` selects a scenario, and `TESTS=Prometheus` a backend.
"""

import collections
import random
import time

import pytest

from e2e.backends.backend_servers import (
    Cortex,
    Nginx,
    Prometheus,
    VictoriaLogs,
    VictoriaMetrics,
)
from e2e.backends.gateway_clients import DELTA, Gateway, encode_series, now_milliseconds
from e2e.harness import wait_until

pytestmark = [pytest.mark.suite("backends", part="backends"), pytest.mark.needs("nginx")]

MINUTE = 60_000
# The seconds in which data must arrive if nothing holds it back, and if it waits for the default backoff.
PROMPT = 15
AFTER_BACKOFF = 90
# It is incompressible, so nginx's rule for large requests applies to every request that contains it.
LARGE_TEXT = random.Random(1).randbytes(20_000).hex()
LARGE_LABELS = {f"text{start}": LARGE_TEXT[start : start + 2000] for start in range(0, len(LARGE_TEXT), 2000)}


def each_tick(count):
    """Yields a number and the time in milliseconds, twice a second."""
    for tick in range(count):
        yield tick, now_milliseconds()
        time.sleep(0.5)


class DeliveryBed:
    def __init__(self, testbed, backend_type):
        self.backend = testbed.adopt(backend_type(testbed.directory))
        self.proxy = testbed.adopt(Nginx(testbed.directory, self.backend.port))
        self.gateway = testbed.adopt(Gateway(testbed, self.backend, self.proxy))

    def expect(self, read, expected, seconds=PROMPT):
        subject = f"the value is {expected}"
        wait_until(lambda: read() == expected, subject, seconds, interval=0.5, details=lambda: f"{read()}; {self.describe()}")
        # A count can pass through the expected value.
        assert read() == expected, self.describe()

    def describe(self):
        reasons = collections.Counter(letter["reason"] for letter in self.gateway.dead_letters())
        statuses = collections.Counter(self.proxy.statuses())
        return f"responses: {statuses}; dead letters: {reasons}"

    def expect_stored(self, *names, tenant=None, seconds=PROMPT):
        """Waits until the backend has all acknowledged items with these names."""
        sent = {key: count for key, count in self.gateway.sent.items() if key[0] in names and tenant in (None, key[1])}
        assert sent
        self.expect(lambda: {key: self.backend.count(*key) for key in sent}, sent, seconds)

    def expect_dead_letter_items(self, items):
        self.expect(self.gateway.queued_items, 0)
        assert sum(letter["items"] for letter in self.gateway.dead_letters()) == items, self.describe()

    def assert_requests(self, factor, extra=0, tenant=None):
        """Checks that the backend got at most `factor` requests for each of a client, plus `extra`."""
        sent = self.gateway.requests[tenant] if tenant else self.gateway.requests.total()
        assert len(self.proxy.statuses(tenant)) <= factor * sent + extra, self.describe()


@pytest.fixture
def bed(request, testbed):
    return DeliveryBed(testbed, request.param)


def against(*backend_types):
    cases = [pytest.param(one, marks=pytest.mark.needs(one.tool)) for one in backend_types]
    return pytest.mark.parametrize("bed", cases, indirect=True)


@against(Prometheus, Cortex, VictoriaMetrics, VictoriaLogs)
def test_everything_is_stored_through_outages_and_restarts(bed):
    is_for_logs = isinstance(bed.backend, VictoriaLogs)
    clients = (Gateway.push_lines, Gateway.export_logs) if is_for_logs else (Gateway.write, Gateway.export_sums)
    faults = {2: "503", 6: "401", 10: "500", 14: "500-to-a-third", 24: None}
    for tick, now in each_tick(26):
        if tick in faults:
            bed.proxy.set_fault(faults[tick])
        if tick == 8:
            assert bed.backend.stop() == 0
            bed.backend.start()
        if tick == 12:
            bed.gateway.kill()
            bed.gateway.start()
        for tenant in bed.backend.tenants:
            for send in clients:
                send(bed.gateway, send.__name__, 10 * int(tenant), now, tenant)

    bed.expect_stored(*(send.__name__ for send in clients), seconds=AFTER_BACKOFF)
    bed.expect(bed.gateway.queued_items, 0, AFTER_BACKOFF)
    assert bed.gateway.dead_letters() == []
    assert {500, 503} <= set(bed.proxy.statuses())
    bed.assert_requests(2, 50)


@against(Prometheus)
def test_backlog_of_an_outage_does_not_expire(bed):
    """Prometheus rejects a sample that is an hour behind its newest, so no recent sample may go first."""
    now = now_milliseconds()
    for age in range(181, 0, -1):
        at = now - age * MINUTE
        bed.gateway.write("site", 90, at, extra_series=encode_series("pods", 10, at, hour=str(age // 60)))
        if age == 181:
            bed.expect_stored("site")
            bed.proxy.set_fault("503")
    time.sleep(10)
    bed.proxy.set_fault(None)

    bed.expect_stored("site", seconds=30)
    bed.expect(lambda: bed.backend.count("pods", "1"), 1810)
    bed.assert_requests(1, 50)


@against(Prometheus)
def test_delta_export_becomes_a_dead_letter_and_later_data_flows(bed):
    for tick, now in each_tick(12):
        if tick == 3:
            bed.gateway.export_sums("deltas", 20, now, temporality=DELTA, service="shop")
        bed.gateway.export_sums("orders", 20, now, service="shop")

    bed.expect_stored("orders")
    bed.expect_dead_letter_items(20)
    assert 500 in bed.proxy.statuses()
    bed.assert_requests(2, 20)


@against(VictoriaLogs, VictoriaMetrics)
def test_error_page_for_one_item_makes_one_dead_letter(bed):
    is_for_logs = isinstance(bed.backend, VictoriaLogs)
    send, large = (Gateway.push_lines, {"padding": LARGE_TEXT}) if is_for_logs else (Gateway.write, LARGE_LABELS)
    bed.proxy.set_fault("400-from-10-kB")
    for tick, now in each_tick(12):
        if tick == 3:
            send(bed.gateway, "blocked", 1, now, **large)
        send(bed.gateway, "orders", 5, now)

    bed.expect_stored("orders", seconds=30)
    bed.expect_dead_letter_items(1)
    bed.assert_requests(2, 20)

    bed.proxy.set_fault(None)
    bed.gateway.replay_dead_letters()
    bed.expect_stored("blocked")


@against(Cortex)
def test_full_ingester_delays_only_new_series(bed):
    bed.backend.set_limits({"ingester_limits": {"max_series": 20}})
    bed.gateway.write("known", 20, now_milliseconds() - 1000)
    bed.expect_stored("known")
    for _, now in each_tick(12):
        bed.gateway.write("new", 20, now)
        bed.gateway.write("known", 20, now)

    bed.expect_stored("known", seconds=30)
    assert bed.backend.count("new", "1") == 0
    bed.gateway.kill()
    bed.gateway.start()
    bed.backend.set_limits({"ingester_limits": {"max_series": 1000}})
    bed.expect_stored("new", seconds=AFTER_BACKOFF)
    bed.expect_dead_letter_items(0)
    bed.assert_requests(5, 100)


@pytest.mark.parametrize("burst", [2000, 1000])
@against(Cortex)
def test_rate_limit_delays_only_its_tenant(bed, burst):
    """A merged request exceeds the smaller burst size and must be split, although each request of the client fits."""
    bed.backend.set_limits({"overrides": {"1": {"ingestion_rate": 400, "ingestion_burst_size": burst}}})
    for _, now in each_tick(10):
        for tenant in bed.backend.tenants:
            bed.gateway.write("orders", 500, now, tenant)

    bed.expect_stored("orders", tenant="2")
    bed.expect_stored("orders", tenant="1", seconds=AFTER_BACKOFF)
    bed.expect_dead_letter_items(0)
    assert 429 in bed.proxy.statuses("1")
    bed.assert_requests(1, tenant="2")
    bed.assert_requests(5, 100, tenant="1")


@against(Prometheus)
def test_valid_samples_are_saved(bed):
    """Prometheus rejects a whole request for some of its samples."""
    bed.gateway.write("mixed", 50, now_milliseconds() - 1000)
    for _, now in each_tick(10):
        bed.gateway.write("mixed", 50, now, extra_series=encode_series("old", 1, now - 180 * MINUTE))

    bed.expect_stored("mixed")
    bed.expect_dead_letter_items(10)
    bed.assert_requests(5, 100)


@against(Prometheus)
def test_second_writer_delays_no_other_client(bed):
    for tick, now in each_tick(20):
        bed.gateway.write("orders", 100, now)
        for lag in (0, 1000):
            bed.gateway.write("node", 500, now - lag, host=str(tick % 5))

    bed.expect_stored("orders")
    bed.expect(lambda: bed.backend.count("node", "1") >= 20 * 500, True)
    assert 400 in bed.proxy.statuses()
    bed.assert_requests(5, 100)


@pytest.mark.parametrize("send", [Gateway.write, Gateway.export_sums])
@against(Cortex)
def test_request_above_the_series_limit_is_not_retried(bed, send):
    """Cortex stores the valid samples of a request that it rejects."""
    bed.backend.set_limits({"overrides": {"1": {"max_series_per_user": 100}}})
    send(bed.gateway, "orders", 100, now_milliseconds() - 1000)
    bed.expect(bed.gateway.queued_items, 0)
    for tick, now in each_tick(12):
        for tenant in bed.backend.tenants:
            send(bed.gateway, "orders", 100, now, tenant)
            send(bed.gateway, "jobs", 50, now, tenant, pod=str(tick))

    bed.expect_stored("orders")
    bed.expect_stored("jobs", tenant="2")
    bed.expect(bed.gateway.queued_items, 0)
    assert bed.backend.count("jobs", "1") == 0
    bed.assert_requests(1)
    letters = bed.gateway.dead_letters()
    assert {letter["tenant"] for letter in letters} == {"1"}
    assert len(letters) <= bed.gateway.requests["1"]

    bed.backend.set_limits({"overrides": {"1": {"max_series_per_user": 10_000}}})
    bed.gateway.replay_dead_letters()
    bed.expect_stored("jobs")


@against(Cortex)
def test_ha_pair_is_stored_once(bed):
    """Cortex identifies a request's replica by its first series, so a backlog must not mix the replicas."""
    for tick, now in each_tick(12):
        if tick in (2, 8):
            bed.proxy.set_fault("503" if tick == 2 else None)
        for tenant in bed.backend.tenants:
            for offset, replica in enumerate("ab"):
                bed.gateway.write("orders", 20, now + offset, tenant, cluster="eu", __replica__=replica)

    bed.expect_dead_letter_items(0)
    assert [bed.backend.count("orders", tenant) for tenant in bed.backend.tenants] == [12 * 20] * 2
    assert 202 in bed.proxy.statuses()
    bed.assert_requests(2, 20)
