"""kafka_log recovers from a deleted topic, a replaced broker, blocked tenants and a decommissioned node.

The tests share one gateway, and one broker with mutual TLS and SCRAM.
"""

import shutil

import pytest

from e2e.harness import Certificates, Cluster, run
from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import PASSWORD, TIMEOUT, USER, Brokers
from e2e.kafka.support import eventually, lags
from e2e.kafka.traffic import (
    KINDS,
    Backend,
    create_gateway,
    items_per_request,
    send,
    tenant,
)

pytestmark = [pytest.mark.suite("kafka-recovery", part="kafka"), pytest.mark.needs(KAFKA, "openssl")]
# Samples would need a Prometheus server.
SENT_KINDS = [kind for kind in KINDS if kind != "series"]
TOPIC = "corten.otelcol.exporter.otlphttp.out"


class RecoveryBed:
    def __init__(self, testbed):
        self.testbed, self.backend, self.sent = testbed, Backend(testbed), 0
        self.certificates = Certificates(testbed.directory / "tls")
        self.brokers = Brokers(testbed, certificates=self.certificates)
        self.main = self.gateway("main").start()

    def gateway(self, name, password=PASSWORD, trusts_ca=True):
        settings = f"""
replication_factor = 1
min_insync_replicas = 1
window_size = "8KiB"
tls {{
    ca_file = "{self.certificates.ca_file if trusts_ca else ""}"
    cert_file = "{self.certificates.cert_file}"
    key_file = "{self.certificates.key_file}"
}}
authentication {{
    sasl {{
        mechanism = "SCRAM-SHA-512"
        username = "{USER}"
        password = "{password}"
    }}
}}
"""
        return create_gateway(self.testbed, name, [self.brokers[0].secure_address], self.backend.url, settings)

    def send(self, requests):
        for _ in range(requests):
            for kind in SENT_KINDS:
                eventually(lambda kind=kind: send(self.main, kind, self.sent) // 100 == 2, f"{kind} are accepted")
            self.sent += 1

    def expect_delivery(self, requests=5):
        """Sends more requests, and waits for all items so far, except those of blocked tenants."""
        self.send(requests)
        kinds = [kind for kind in SENT_KINDS if tenant(kind) not in self.backend.blocked_tenants]
        for kind in kinds:
            count = self.sent * items_per_request(kind)
            eventually(lambda kind=kind, count=count: self.backend.stored(kind) == count, f"{count} {kind} arrive")
        assert self.backend.errors[:5] == []


@pytest.fixture(scope="module")
def bed(module_testbed):
    bed = RecoveryBed(module_testbed)
    bed.expect_delivery()
    return bed


def stop_and_delete_data(gateway):
    assert gateway.stop(60) == 0
    shutil.rmtree(gateway.storage)


def test_deleted_topic(bed):
    bed.brokers.tool("TopicCommand", f"--topic={TOPIC}", "--delete")
    # The new topic grows past the offsets of the old one.
    bed.send(bed.sent + 10)
    bed.expect_delivery()


def test_replaced_broker(bed):
    bed.brokers[0].destroy()
    bed.brokers[0].start()
    bed.expect_delivery()


def test_blocked_tenant(bed):
    bed.backend.blocked_tenants = {tenant("metrics"), tenant("profiles")}
    duplicates = bed.backend.duplicates()
    bed.expect_delivery(60)
    stop_and_delete_data(bed.main)
    bed.main.start()
    bed.expect_delivery(10)
    bed.backend.blocked_tenants = set()
    bed.expect_delivery(0)
    assert bed.backend.duplicates() == duplicates
    bed.expect_delivery()


def test_foreign_messages(bed):
    bed.brokers.tool("ConsoleProducer", f"--topic={TOPIC}", input="not an envelope\n" * 100)
    eventually(lambda: bed.main.metric("corten_kafka_log_invalid_messages_total") == 100, "the messages are counted")
    bed.expect_delivery()


def test_broker_restart(bed):
    bed.backend.is_down = True
    bed.send(20)
    bed.brokers[0].kill()
    bed.backend.is_down = False
    bed.brokers[0].start(wait=False)
    bed.expect_delivery()


@pytest.mark.parametrize(
    ("options", "error"),
    [({"password": "outdated"}, "uthentication"), ({"trusts_ca": False}, "certificate")],
    ids=["password", "ca"],
)
def test_invalid_credentials(bed, options, error):
    gateway = bed.gateway("invalid", **options).start()
    assert send(gateway, "logs", 0) == 503
    eventually(lambda: "unhealthy" in gateway.request("/api/v0/web/components/kafka_log").text, "kafka_log fails")
    eventually(lambda: error in gateway.output(), "the cause is logged")
    assert gateway.stop(60) == 0
    bed.expect_delivery()


def test_decommission(bed, corten):
    stop_and_delete_data(bed.main)
    leaving = bed.gateway("leaving")
    for node in Cluster([bed.main, leaving], bed.testbed.directory / "cluster-key"):
        node.flags["cluster.join-addresses"] = bed.main.address
        node.start()
    bed.backend.is_down = True

    def has_copies():
        bed.send(2)
        return leaving.metric("corten_kafka_log_read_items_total", topic=TOPIC) > 0

    eventually(has_copies, "the second node holds copies")
    bed.send(20)
    run(corten, "cluster", "decommission", f"--server={leaving.url}", timeout=TIMEOUT)
    leaving.kill()
    shutil.rmtree(leaving.storage)
    eventually(lambda: sum(lags(bed.main, topic=TOPIC)) > 0, "the backlog is reported as lag")
    bed.backend.is_down = False
    eventually(lambda: lags(bed.main, topic=TOPIC) == [0], "the lag is 0")
    bed.expect_delivery()
