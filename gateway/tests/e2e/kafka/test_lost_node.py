"""Deletes the disks of gateways that use kafka_log, and kills brokers, under load from all four families.

Every acknowledged item must arrive with its tenant, series and streams must stay in order, and the ledger must balance.
"""

import random
import shutil
import signal
import sys
import threading

import pytest

from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import Brokers
from e2e.kafka.support import eventually, lags, ledger
from e2e.kafka.traffic import KINDS, Backend, create_gateway, items_per_request, send

pytestmark = [pytest.mark.suite("lost-node", part="kafka"), pytest.mark.needs(KAFKA, "prometheus")]
DESTINATIONS = ("otelcol.exporter.otlphttp.out", "loki.write.out", "prometheus.remote_write.out", "pyroscope.write.out")
READ, WRITTEN = "corten_kafka_log_read_items_total", "corten_kafka_log_written_items_total"

# The small window leaves most of a backlog unread in Kafka.
SETTINGS = """
window_size = "128KiB"
partition_logs_and_traces = true
topics = {"pyroscope.write.out#main" = "small-messages"}
"""


class Client(threading.Thread):
    """Sends each request to a random gateway until one acknowledges it."""

    def __init__(self, gateways, kind):
        super().__init__(daemon=True)
        self.gateways, self.kind, self.stopped = gateways, kind, threading.Event()
        self.acknowledged = self.limit = 0

    def run(self):
        while not self.stopped.wait(0.1):
            if self.acknowledged < self.limit:
                self.acknowledged += send(random.choice(self.gateways), self.kind, self.acknowledged) // 100 == 2


class LoadedTier:
    """Three gateways, with a client for each kind of data."""

    def __init__(self, testbed, brokers):
        self.testbed, self.brokers, self.backend = testbed, brokers, Backend(testbed)
        self.backend.prometheus.start()
        self.gateways = [self.start_gateway(f"gateway-{index}") for index in range(3)]
        self.clients = [Client(self.gateways, kind) for kind in KINDS]
        for client in self.clients:
            testbed.callback(client.stopped.set)
            client.start()

    def start_gateway(self, name, settings=SETTINGS):
        return create_gateway(self.testbed, name, self.brokers.addresses, self.backend.url, settings).start()

    def load(self, requests):
        """Returns when each client has had this many more requests acknowledged. The load continues."""
        goals = {client: client.acknowledged + requests for client in self.clients}
        for client in self.clients:
            client.limit = sys.maxsize
        eventually(lambda: all(client.acknowledged >= goals[client] for client in goals), "requests are acknowledged")

    def metric(self, name):
        return sum(gateway.metric(name) for gateway in self.gateways)

    def ledger(self, component, **labels):
        return sum(ledger(gateway, component, **labels) for gateway in self.gateways)

    def verify(self):
        """Stops the load, and checks delivery, order, tenants and the ledger."""
        for client in self.clients:
            client.limit = client.acknowledged + 2
        eventually(lambda: all(client.acknowledged == client.limit for client in self.clients), "the clients finish")
        sent = {client.kind: client.acknowledged * items_per_request(client.kind) for client in self.clients}

        def stored():
            return {kind: self.backend.stored(kind) for kind in KINDS}

        eventually(lambda: stored() == sent, f"the backends have {sent}", details=stored)
        assert self.backend.errors[:10] == []
        eventually(lambda: lags(self.gateways[0]) == [0] * len(DESTINATIONS), "the lag is 0")
        eventually(lambda: self.metric("corten_queue_items") == 0, "the queues are empty")
        accepted, delivered, dropped, dead = (
            sum(self.ledger(name, outcome=outcome) for name in DESTINATIONS)
            for outcome in ("accepted", "delivered", "dropped", "dead_lettered")
        )
        print(f"ledger: {accepted=} {delivered=} {dropped=} {dead=}; {self.backend.duplicates()} duplicates")
        assert self.metric(READ) == accepted == delivered + dropped + dead
        assert self.metric(WRITTEN) == self.ledger(".in", outcome="accepted")


@pytest.fixture(scope="module")
def brokers(module_testbed):
    brokers, replicas = Brokers(module_testbed, 3), [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
    brokers.create_topic("unsafe", replicas, min_insync_replicas="1")
    brokers.create_topic("small-messages", replicas, min_insync_replicas="2", max_message_bytes="200000")
    return brokers


def test_topic_with_one_in_sync_replica_is_not_used(testbed, brokers):
    settings = SETTINGS.replace("small-messages", "unsafe")
    gateway = create_gateway(testbed, "unsafe", brokers.addresses, Backend(testbed).url, settings).start()
    message = "min.insync.replicas is 1, but must be at least 2"
    eventually(lambda: message in gateway.request("/api/v0/web/components/kafka_log").text, "the topic is reported")
    assert send(gateway, "profiles", 1) == 503
    assert gateway.stop(30) == 0


def replace(gateway):
    gateway.kill()
    shutil.rmtree(gateway.storage)
    gateway.start()


def lose_nodes_and_a_broker(tier):
    tier.load(60)
    replace(tier.gateways[0])
    tier.load(40)
    tier.backend.is_down = True
    tier.load(60)
    tier.brokers[2].kill()
    for gateway in tier.gateways:
        tier.load(20)
        replace(gateway)
    eventually(lambda: tier.metric("corten_kafka_log_lag_messages") > 0, "the lag is reported")
    tier.backend.is_down = False
    tier.load(40)
    replace(tier.gateways[1])


def add_and_remove_a_node_during_an_outage(tier):
    tier.backend.is_down = True
    tier.load(20)
    moved = tier.ledger("", reason="moved")
    extra = tier.start_gateway("extra")
    eventually(lambda: tier.ledger("", reason="moved") > moved, "the old owners remove their copies")
    eventually(lambda: extra.metric(READ), "the new node reads")
    assert extra.stop(60) == 0
    tier.backend.is_down = False


def lose_a_second_broker(tier):
    """With one broker left, a gateway refuses data unless it may use its WAL."""
    fallback = tier.start_gateway("fallback", SETTINGS + 'on_unavailable = "local_wal"')
    number = next(client.acknowledged for client in tier.clients if client.kind == "logs")
    tier.brokers[1].kill()
    assert send(tier.gateways[0], "logs", number + 1) == 503
    assert send(fallback, "logs", number) == 200
    eventually(lambda: (0, number) in tier.backend.arrivals["logs"], "the local WAL delivers")
    tier.brokers[1].start(wait=False)

    def writes_to_kafka():
        assert send(fallback, "logs", number) == 200
        return fallback.metric(WRITTEN) > 0

    eventually(writes_to_kafka, "the fallback ends")
    fallback.send_signal(signal.SIGTERM)
    tier.load(10)


def test_no_acknowledged_item_is_lost(testbed, brokers):
    tier = LoadedTier(testbed, brokers)
    # The faults accumulate: the third broker stays down.
    for fault in (lose_nodes_and_a_broker, add_and_remove_a_node_during_an_outage, lose_a_second_broker):
        fault(tier)
        tier.verify()
