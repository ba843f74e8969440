"""Checks what real backends store, and how many requests they get, with outages and bad clients."""

import collections
import random
import tempfile
import time
import unittest
from pathlib import Path

from backend_servers import Cortex, Nginx, Prometheus, VictoriaLogs, VictoriaMetrics
from gateway_clients import DELTA, Gateway, encode_series, now_milliseconds

MINUTE = 60_000
# The seconds in which data must arrive if nothing holds it back, and if it waits for the default backoff.
PROMPT = 15
AFTER_BACKOFF = 90
# It is incompressible, so nginx's rule for large requests applies to every request that contains it.
LARGE_TEXT = random.Random(1).randbytes(20_000).hex()


def each_tick(count):
    """Yields a number and the time in milliseconds, twice a second."""
    for tick in range(count):
        yield tick, now_milliseconds()
        time.sleep(0.5)


class DeliveryTest(unittest.TestCase):
    def start(self, backend_type):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.backend = backend_type(directory)
        self.proxy = Nginx(directory, self.backend.port)
        self.gateway = Gateway(directory, self.backend, self.proxy)
        for server in (self.backend, self.proxy, self.gateway):
            self.addCleanup(server.kill)
            server.start()

    def expect(self, read, expected, seconds=PROMPT):
        deadline = time.monotonic() + seconds
        while read() != expected and time.monotonic() < deadline:
            time.sleep(0.5)
        self.assertEqual(read(), expected, self.describe())

    def describe(self):
        reasons = collections.Counter(letter["reason"] for letter in self.gateway.dead_letters())
        statuses = collections.Counter(self.proxy.statuses())
        return f"\nresponses: {statuses}\ndead letters: {reasons}\n{self.gateway.log.read_text()[-2000:]}"

    def expect_stored(self, *names, tenant=None, seconds=PROMPT):
        """Waits until the backend has all acknowledged items with these names."""
        sent = {key: count for key, count in self.gateway.sent.items() if key[0] in names and tenant in (None, key[1])}
        self.assertTrue(sent)
        self.expect(lambda: {key: self.backend.count(*key) for key in sent}, sent, seconds)

    def expect_dead_letter_items(self, items):
        self.expect(self.gateway.queued_items, 0)
        self.assertEqual(sum(letter["items"] for letter in self.gateway.dead_letters()), items, self.describe())

    def assert_requests(self, factor, extra=0, tenant=None):
        """Checks that the backend got at most `factor` requests for each of a client, plus `extra`."""
        sent = self.gateway.requests[tenant] if tenant else self.gateway.requests.total()
        self.assertLessEqual(len(self.proxy.statuses(tenant)), factor * sent + extra, self.describe())


class OutageTest(DeliveryTest):
    """Everything is stored through error statuses and restarts of the gateway and the backend."""

    def check_outages(self, backend_type, *clients):
        self.start(backend_type)
        faults = {2: "503", 6: "401", 10: "500", 14: "500-to-a-third", 24: None}
        for tick, now in each_tick(26):
            if tick in faults:
                self.proxy.set_fault(faults[tick])
            if tick == 8:
                self.backend.stop()
                self.backend.start()
            if tick == 12:
                self.gateway.kill()
                self.gateway.start()
            for tenant in self.backend.tenants:
                for send in clients:
                    send(self.gateway, send.__name__, 10 * int(tenant), now, tenant)

        self.expect_stored(*(send.__name__ for send in clients), seconds=AFTER_BACKOFF)
        self.expect(self.gateway.queued_items, 0, AFTER_BACKOFF)
        self.assertEqual(self.gateway.dead_letters(), [])
        self.assertLessEqual({500, 503}, set(self.proxy.statuses()))
        self.assert_requests(2, 50)

    def test_prometheus(self):
        self.check_outages(Prometheus, Gateway.write, Gateway.export_sums)

    def test_cortex(self):
        self.check_outages(Cortex, Gateway.write, Gateway.export_sums)

    def test_victoria_metrics(self):
        self.check_outages(VictoriaMetrics, Gateway.write, Gateway.export_sums)

    def test_victoria_logs(self):
        self.check_outages(VictoriaLogs, Gateway.push_lines, Gateway.export_logs)

    def test_backlog_does_not_expire(self):
        """Prometheus rejects a sample that is an hour behind its newest, so no recent sample may go first."""
        self.start(Prometheus)
        now = now_milliseconds()
        for age in range(181, 0, -1):
            at = now - age * MINUTE
            self.gateway.write("site", 90, at, extra_series=encode_series("pods", 10, at, hour=str(age // 60)))
            if age == 181:
                self.expect_stored("site")
                self.proxy.set_fault("503")
        time.sleep(10)
        self.proxy.set_fault(None)

        self.expect_stored("site", seconds=30)
        self.expect(lambda: self.backend.count("pods", "1"), 1810)
        self.assert_requests(1, 50)


class PermanentErrorTest(DeliveryTest):
    """A record that can never be stored becomes a dead letter, and its client's later data flows."""

    def test_delta_export_to_prometheus(self):
        self.start(Prometheus)
        for tick, now in each_tick(12):
            if tick == 3:
                self.gateway.export_sums("deltas", 20, now, temporality=DELTA, service="shop")
            self.gateway.export_sums("orders", 20, now, service="shop")

        self.expect_stored("orders")
        self.expect_dead_letter_items(20)
        self.assertIn(500, self.proxy.statuses())
        self.assert_requests(2, 20)

    def check_error_page(self, backend_type, send, **large):
        self.start(backend_type)
        self.proxy.set_fault("400-from-10-kB")
        for tick, now in each_tick(12):
            if tick == 3:
                send(self.gateway, "blocked", 1, now, **large)
            send(self.gateway, "orders", 5, now)

        self.expect_stored("orders", seconds=30)
        self.expect_dead_letter_items(1)
        self.assert_requests(2, 20)

        self.proxy.set_fault(None)
        self.gateway.replay_dead_letters()
        self.expect_stored("blocked")

    def test_error_page_for_one_line(self):
        self.check_error_page(VictoriaLogs, Gateway.push_lines, padding=LARGE_TEXT)

    def test_error_page_for_one_series(self):
        labels = {f"text{start}": LARGE_TEXT[start : start + 2000] for start in range(0, len(LARGE_TEXT), 2000)}
        self.check_error_page(VictoriaMetrics, Gateway.write, **labels)


class RetryableErrorTest(DeliveryTest):
    """Data that fails with a retryable status waits, and other data flows."""

    def test_full_ingester_delays_only_new_series(self):
        self.start(Cortex)
        self.backend.set_limits({"ingester_limits": {"max_series": 20}})
        self.gateway.write("known", 20, now_milliseconds() - 1000)
        self.expect_stored("known")
        for _, now in each_tick(12):
            self.gateway.write("new", 20, now)
            self.gateway.write("known", 20, now)

        self.expect_stored("known", seconds=30)
        self.assertEqual(self.backend.count("new", "1"), 0)
        self.gateway.kill()
        self.gateway.start()
        self.backend.set_limits({"ingester_limits": {"max_series": 1000}})
        self.expect_stored("new", seconds=AFTER_BACKOFF)
        self.expect_dead_letter_items(0)
        self.assert_requests(5, 100)

    def check_rate_limit(self, burst):
        self.start(Cortex)
        self.backend.set_limits({"overrides": {"1": {"ingestion_rate": 400, "ingestion_burst_size": burst}}})
        for _, now in each_tick(10):
            for tenant in self.backend.tenants:
                self.gateway.write("orders", 500, now, tenant)

        self.expect_stored("orders", tenant="2")
        self.expect_stored("orders", tenant="1", seconds=AFTER_BACKOFF)
        self.expect_dead_letter_items(0)
        self.assertIn(429, self.proxy.statuses("1"))
        self.assert_requests(1, tenant="2")
        self.assert_requests(5, 100, tenant="1")

    def test_rate_limit_delays_only_its_tenant(self):
        self.check_rate_limit(burst=2000)

    def test_merged_request_above_the_burst_size_is_split(self):
        """Each request of the client fits the burst size, so a sender that does not merge stores everything."""
        self.check_rate_limit(burst=1000)


class RolledBackRequestTest(DeliveryTest):
    """Prometheus rejects a whole request for some of its samples."""

    def test_valid_samples_are_saved(self):
        self.start(Prometheus)
        self.gateway.write("mixed", 50, now_milliseconds() - 1000)
        for _, now in each_tick(10):
            self.gateway.write("mixed", 50, now, extra_series=encode_series("old", 1, now - 180 * MINUTE))

        self.expect_stored("mixed")
        self.expect_dead_letter_items(10)
        self.assert_requests(5, 100)

    def test_second_writer_delays_no_other_client(self):
        self.start(Prometheus)
        for tick, now in each_tick(20):
            self.gateway.write("orders", 100, now)
            for lag in (0, 1000):
                self.gateway.write("node", 500, now - lag, host=str(tick % 5))

        self.expect_stored("orders")
        self.expect(lambda: self.backend.count("node", "1") >= 20 * 500, True)
        self.assertIn(400, self.proxy.statuses())
        self.assert_requests(5, 100)


class PartlyStoredRequestTest(DeliveryTest):
    """Cortex stores the valid samples of a request that it rejects, so nothing is sent again."""

    def check_series_limit(self, send):
        self.start(Cortex)
        self.backend.set_limits({"overrides": {"1": {"max_series_per_user": 100}}})
        send(self.gateway, "orders", 100, now_milliseconds() - 1000)
        self.expect(self.gateway.queued_items, 0)
        for tick, now in each_tick(12):
            for tenant in self.backend.tenants:
                send(self.gateway, "orders", 100, now, tenant)
                send(self.gateway, "jobs", 50, now, tenant, pod=str(tick))

        self.expect_stored("orders")
        self.expect_stored("jobs", tenant="2")
        self.expect(self.gateway.queued_items, 0)
        self.assertEqual(self.backend.count("jobs", "1"), 0)
        self.assert_requests(1)
        letters = self.gateway.dead_letters()
        self.assertEqual({letter["tenant"] for letter in letters}, {"1"})
        self.assertLessEqual(len(letters), self.gateway.requests["1"])

        self.backend.set_limits({"overrides": {"1": {"max_series_per_user": 10_000}}})
        self.gateway.replay_dead_letters()
        self.expect_stored("jobs")

    def test_series_limit_with_remote_write(self):
        self.check_series_limit(Gateway.write)

    def test_series_limit_with_otlp(self):
        self.check_series_limit(Gateway.export_sums)

    def test_ha_pair_is_stored_once(self):
        """Cortex identifies a request's replica by its first series, so a backlog must not mix the replicas."""
        self.start(Cortex)
        for tick, now in each_tick(12):
            if tick in (2, 8):
                self.proxy.set_fault("503" if tick == 2 else None)
            for tenant in self.backend.tenants:
                for offset, replica in enumerate("ab"):
                    self.gateway.write("orders", 20, now + offset, tenant, cluster="eu", __replica__=replica)

        self.expect_dead_letter_items(0)
        self.assertEqual([self.backend.count("orders", tenant) for tenant in self.backend.tenants], [12 * 20] * 2)
        self.assertIn(202, self.proxy.statuses())
        self.assert_requests(2, 20)
