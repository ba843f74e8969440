"""Tests the Kafka components against two real brokers.

Each line arrives once through a killed gateway, a rebalance, a frozen broker and a leader change. The tests also cover
all codecs, SCRAM over mutual TLS, invalid credentials, a changed CA file, consumer group metrics and shutdown.
"""

import collections
import json
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pytest
from confluent_kafka import ElectionType, Producer
from confluent_kafka.admin import AdminClient

from e2e.harness import Response, run, wait_until
from e2e.harness.node import parse_metrics
from e2e.harness.programs import KAFKA
from e2e.harness.wire import fields, unsnap
from e2e.kafka import configurations
from e2e.kafka.brokers import PASSWORD, Brokers
from e2e.kafka.support import JSON, post

pytestmark = [pytest.mark.suite("kafka", part="kafka"), pytest.mark.needs(KAFKA, "openssl")]
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
LINES = 2000  # for each codec
PARTITIONS = 6
TIMEOUT = 90  # seconds
# Kubernetes kills a pod after this time.
STOP_SECONDS = 30

wait = partial(wait_until, seconds=TIMEOUT)


class MockLoki:
    """Keeps the entries that arrive through each pipeline.

    A retried request has the same timestamps, so Loki deduplicates it. A record that was read twice has two timestamps.
    """

    def __init__(self, testbed):
        self.entries, self.lock = collections.defaultdict(set), threading.Lock()
        self.url = testbed.backend(self.store, keep_requests=False).url + "/loki/api/v1/push"

    def store(self, request):
        with self.lock:
            for stream in fields(unsnap(request.body), 1):
                pipeline = re.search(r'pipeline="(\w+)"', fields(stream, 1)[0].decode())[1]
                for entry in fields(stream, 2):
                    line = fields(entry, 2)[0].decode()
                    # Lines that pass through OTLP are wrapped in JSON.
                    line = json.loads(line)["body"] if pipeline == "otlp" else line
                    self.entries[pipeline].add((fields(entry, 1)[0], line))
        return Response(204)

    def lines(self, pipeline):
        with self.lock:
            return collections.Counter(line for _, line in self.entries[pipeline])


def self_signed(directory, name):
    """Unlike the certificates of the harness, this one is not valid for localhost."""
    cert, key = directory / f"{name}.crt", directory / f"{name}.key"
    options = f"req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN={name} -addext subjectAltName=IP:127.0.0.1"
    run("openssl", *options.split(), "-keyout", key, "-out", cert)
    return SimpleNamespace(ca_file=cert, cert_file=cert, key_file=key)


@pytest.fixture(scope="module")
def certificates(module_testbed):
    return self_signed(module_testbed.directory, "kafka")


@pytest.fixture(scope="module")
def brokers(module_testbed, certificates):
    settings = {
        "auto.leader.rebalance.enable": "false",
        "offsets.topic.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 500,
    }
    brokers = Brokers(module_testbed, 2, settings, certificates=certificates)
    # Broker 2, which is frozen later, coordinates all groups and leads the topic "faults".
    spread = [[1], [2]] * (PARTITIONS // 2)
    topics = {"__consumer_offsets": [[2, 1]], "faults": [[2, 1]] * 2, "lines": spread, "otlp_logs": spread}
    for name, replicas in topics.items():
        brokers.create_topic(name, replicas)
    return brokers


def produce(brokers, numbers):
    for codec in CODECS:
        lines = [f"{codec} {number}" for number in numbers]
        # Java frames Snappy differently than librdkafka does.
        if codec == "snappy" and numbers.start > 0:
            text = "\n".join(lines) + "\n"
            brokers.tool("ConsoleProducer", "--topic=lines", "--compression-codec", codec, input=text)
            continue
        producer = Producer(brokers.client_config | {"compression.codec": codec, "enable.idempotence": True})
        for index, line in enumerate(lines):
            producer.produce("lines", line, partition=index % PARTITIONS)
        assert producer.flush(TIMEOUT) == 0


def expect_metric(node, name, total, **labels):
    """Waits until prometheus.exporter.kafka has series with these labels, and they have this sum."""

    def values():
        page = node.request("/api/v0/component/prometheus.exporter.kafka.lag/metrics", timeout=10).text
        samples = parse_metrics(page, name + "{")
        return [sample.value for sample in samples if labels.items() <= sample.labels.items()]

    wait(lambda: (found := values()) and sum(found) == total, f"the sum of {name} {labels} is {total}", details=values)


def test_each_line_arrives_once_through_a_kill_and_a_rebalance(testbed, brokers, certificates):
    loki = MockLoki(testbed)
    config = configurations.group_configuration(brokers, certificates, loki)
    total, half = LINES * len(CODECS), LINES // 2

    # These records are written before the group exists.
    produce(brokers, range(half))
    first = testbed.node(config)
    wait(lambda: loki.lines("plain"), "some lines are in Loki")
    first.kill()
    first.start()
    # Taking over a partition without a committed offset would read some lines again.
    for group in ("plain", "safe"):
        expect_metric(first, "kafka_consumergroup_current_offset", total // 2, consumergroup=group)

    # A second gateway takes over partitions while lines are being written.
    with ThreadPoolExecutor() as pool:
        writer = pool.submit(produce, brokers, range(half, LINES))
        second = testbed.node(config)
        writer.result()
    pipelines = ("plain", "safe", "otlp")
    for pipeline in pipelines:
        wait(lambda pipeline=pipeline: len(loki.lines(pipeline)) >= total, f"all lines arrive through {pipeline}")

    expected = {f"{codec} {number}" for codec in CODECS for number in range(LINES)}
    for pipeline in pipelines:
        lines = loki.lines(pipeline)
        assert sorted(expected ^ set(lines))[:5] == [], pipeline
        assert lines.total() == total, (pipeline, lines.most_common(5))
    for group in ("plain", "safe"):
        for name, value in (("current_offset", total), ("uncommitted_offsets", 0), ("members", 2)):
            expect_metric(first, f"kafka_consumergroup_{name}", value, consumergroup=group)
    expect_metric(first, "kafka_topic_partition_current_offset", total, topic="lines")
    assert first.stop(STOP_SECONDS) == 0
    assert second.stop(STOP_SECONDS) == 0


def test_invalid_credentials_are_reported_and_a_new_ca_file_is_loaded(testbed, brokers, certificates):
    ca, rotated = f'ca_file = "{certificates.ca_file}"', self_signed(testbed.directory, "other").ca_file
    untrusted, joined = "certificate verify failed", "consuming 2 partitions as corten-"
    logins = {
        "password": ("127.0.0.1", "wrong", [ca], "invalid credentials"),
        "host": ("localhost", PASSWORD, [ca], untrusted),
        "server_name": ("localhost", PASSWORD, [ca, 'server_name = "127.0.0.1"'], joined),
        "other_name": ("127.0.0.1", PASSWORD, [ca, 'server_name = "other.test"'], "other.test"),
        "system": ("127.0.0.1", PASSWORD, [], untrusted),
        "insecure": ("localhost", PASSWORD, ["insecure_skip_verify = true"], joined),
        "rotated": ("127.0.0.1", PASSWORD, [f'ca_file = "{rotated}"'], untrusted),
    }
    config = configurations.wrong_password_configuration(brokers, certificates)
    for name, login in logins.items():
        config += configurations.login_configuration(brokers, certificates, name, *login[:3])
    node = testbed.node(config)

    def expect(component, health):
        wait(lambda: health in node.request(f"/api/v0/web/components/{component}").text, f"{component} has {health!r}")

    for name, login in logins.items():
        expect(f"loki.source.kafka.{name}", login[3])
    rotated.write_bytes(b"\xef\xbb\xbf" + certificates.ca_file.read_bytes().replace(b"\n", b"\r\n"))
    expect("loki.source.kafka.rotated", joined)
    for component in ("prometheus.scrape", "otelcol.receiver.kafkametrics"):
        expect(f"{component}.password", "invalid credentials")
    assert node.stop(STOP_SECONDS) == 0


def test_frozen_brokers_cause_no_duplicates_and_do_not_block_shutdown(testbed, brokers):
    loki, sent = MockLoki(testbed), 0
    node = testbed.node(configurations.faults_configuration(brokers, loki), ports=["otlp"])
    for broker in brokers:
        testbed.callback(broker.send_signal, signal.SIGCONT)

    def expect_partitions(name, total):
        expect_metric(node, f"kafka_topic_partition_{name}", total, topic="faults")

    def send():
        nonlocal sent
        records = [{"body": {"intValue": sent + number}} for number in range(20)]
        body = json.dumps({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})
        assert post(node.ports["otlp"], "/v1/logs", body, JSON) == 200
        sent += len(records)

    def send_during(event, action):
        """Sends lines before, during and after an action, and checks that each arrives once."""
        send()
        with ThreadPoolExecutor() as pool:
            running = pool.submit(action)
            wait(lambda: send() or running.done(), f"{event} is complete")
            running.result()
        send()
        wait(lambda: len(loki.lines("faults")) == sent, f"all lines are in Loki after {event}")
        assert loki.lines("faults").total() == sent, event
        expect_partitions("current_offset", sent)

    def freeze():
        brokers[1].send_signal(signal.SIGSTOP)
        expect_partitions("leader_is_preferred", 0)

    def restore_leader():
        brokers[1].send_signal(signal.SIGCONT)
        expect_metric(node, "kafka_topic_partition_under_replicated_partition", 0)
        # The shared client may still wait for the frozen broker.
        admin = AdminClient(brokers.client_config)
        admin.elect_leaders(ElectionType.PREFERRED).result()
        expect_partitions("leader_is_preferred", 2)

    send_during("the start", lambda: expect_partitions("in_sync_replica", 4))
    send_during("the freeze of the leader and coordinator", freeze)
    send_during("the leader change", restore_leader)
    for broker in brokers:
        broker.send_signal(signal.SIGSTOP)
    assert node.stop(STOP_SECONDS) == 0
