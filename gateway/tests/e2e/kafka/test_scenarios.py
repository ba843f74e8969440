"""Tests the Kafka components with ACLs, retention, missing and recreated topics, slow partitions and large records.

The tests share two real brokers. Broker 2 is behind a proxy that adds latency.
"""

import contextlib
import json
import signal
import time

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewPartitions

from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import Brokers, finish
from e2e.kafka.proxy import FETCH, LIST_OFFSETS, BrokerProxy
from e2e.kafka.scenario import EARLIEST, Scenario, items, logs, traces
from e2e.kafka.support import eventually

pytestmark = [pytest.mark.suite("kafka-scenarios", part="kafka"), pytest.mark.needs(KAFKA)]
BROKER_SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "auto.create.topics.enable": "false",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
BY_TEAM = 'topic_from_attribute = "team"'
BY_TRACE = "partition_traces_by_id = true"
FIRST, SECOND = items("first"), items("second")


@pytest.fixture(scope="module")
def proxy():
    with BrokerProxy() as proxy:
        yield proxy
        proxy.shutdown()


@pytest.fixture(scope="module")
def brokers(module_testbed, proxy):
    brokers = Brokers(module_testbed, 2, BROKER_SETTINGS, start=False)
    proxy.broker_port = brokers[1].port
    brokers[1].settings["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{proxy.server_address[1]}"
    brokers.start()
    # Broker 1 coordinates all groups.
    brokers.create_topic("__consumer_offsets", [[1]])
    return brokers


@pytest.fixture
def bed(testbed, brokers, request):
    return Scenario(testbed, brokers, request.node.name.removeprefix("test_"))


def test_missing_topic_duplicates_no_other(bed):
    bed.create()
    bed.start(bed.exporter(BY_TEAM))
    bed.send(logs(**{bed.name: FIRST, "missing": SECOND}))
    bed.expect_log("cannot write to topic", "missing")
    bed.expect_delivered(1)
    bed.create("missing")
    bed.expect_delivered(2)
    bed.expect_stored(SECOND, "missing")
    bed.expect_stored(FIRST)


def test_denied_topic_stays_queued(bed):
    bed.create()
    bed.create("allowed")
    others = items("other", 40)
    with bed.denied():
        bed.start(bed.exporter(BY_TEAM))
        bed.send(logs(**{bed.name: FIRST}))
        # A request that keeps failing while others succeed is a candidate for a dead letter.
        for item in others:
            bed.send(logs(allowed=[item]))
            time.sleep(0.5)
        assert bed.ledger("dead_lettered") == 0
    bed.expect_delivered(41)
    bed.expect_stored(FIRST)
    bed.expect_stored(others, "allowed")


def test_denied_topic_is_reported(bed):
    bed.create()
    with bed.denied():
        bed.start(bed.exporter() + bed.receiver(encoding="otlp_proto"))
        bed.send(logs(shop=FIRST))
        bed.expect_log("otelcol.exporter.kafka", "authorization failed")
        bed.expect_receiver_health("authorization failed")
    bed.expect_received(FIRST)


def test_added_partitions_are_read(bed):
    bed.create()
    bed.create("otlp_spans")
    output = "\n".join(f"{kind} = [otelcol.exporter.otlphttp.out.input]" for kind in ("logs", "traces"))
    bed.start(bed.receiver(EARLIEST + '\ntraces { encoding = "otlp_json" }', output=output))
    sent = []
    # Each signal has its own group member, and only one of them leads the group.
    for partition in range(2):
        for topic in (bed.name, "otlp_spans"):
            if partition:
                finish(bed.admin.create_partitions([NewPartitions(topic, 2)]))
                eventually(lambda topic=topic: 1 in bed.metadata(topic).partitions, "the partition exists")
            sent += items(f"{topic}{partition}")
            bed.produce([traces(sent[-1:])], topic, partition=partition)
            bed.expect_received(sent)


def test_unassigned_topic_starts_a_rebalance(bed):
    other_topic = f"{bed.name}_other"
    bed.create()
    bed.create(other_topic)
    bed.produce(FIRST)
    # This leader omits the topic, as one does whose coordinator has outdated metadata.
    config = bed.kafka.client_config | {"group.id": bed.name, "topic.blacklist": f"^{bed.name}$"}
    with contextlib.closing(Consumer(config)) as leader:
        leader.subscribe([other_topic])

        def has_joined(times):
            leader.poll(0)
            return bed.node.output().count("joined the consumer group") >= times

        eventually(lambda: leader.poll(0) is None and leader.assignment(), "the leader has joined")
        bed.start(bed.receiver(EARLIEST + '\ngroup_rebalance_strategy = "range"'))
        eventually(lambda: has_joined(2), "the receiver has joined again")
        bed.expect_log("no group member reads", bed.name)
    bed.expect_received(FIRST)


def test_large_request_is_written_once(bed):
    bed.create(partitions=3)
    bed.start(bed.exporter(BY_TRACE))
    bed.send(traces([item + "n" * 10_000 for item in items("span", 305)]), "traces")
    bed.expect_delivered(305)
    bed.expect_stored(items("span", 305))


def test_many_slow_partitions_are_written_once(bed):
    bed.create(partitions=120, replicas=(2,))
    bed.start(bed.exporter(BY_TRACE))
    bed.send(traces(items("span", 600)), "traces")
    bed.expect_delivered(600)
    bed.expect_stored(items("span", 600))


def test_leader_moves_before_first_offset(bed, proxy):
    bed.create(replicas=(2, 1))
    bed.produce(FIRST)
    plan = bed.node.directory / "reassignment.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": bed.name, "partition": 0, "replicas": [1]}]}))
    with proxy.hold(LIST_OFFSETS, bed.name) as arrived:
        bed.start(bed.receiver())
        eventually(arrived.is_set, "the offset is requested")
        bed.kafka.tool("reassign.ReassignPartitionsCommand", f"--reassignment-json-file={plan}", "--execute")
        eventually(lambda: bed.metadata().partitions[0].leader == 1, "the leader has moved")
    bed.expect_received(FIRST)


def test_records_written_during_a_failed_offset_lookup_are_read(bed, proxy):
    bed.create(replicas=(2,))
    bed.produce(FIRST)
    with proxy.hold(LIST_OFFSETS, bed.name):
        bed.start(bed.receiver('initial_offset = "latest"'))
        bed.expect_log("failed to look up initial offsets")
        bed.produce(SECOND)
    bed.expect_received(SECOND)


def test_header_name_is_not_utf8(bed):
    bed.create(partitions=2)
    bed.produce(items("odd"), partition=0, headers=[(b"gr\xf6\xdfe", b"1")])
    bed.produce(FIRST, partition=0)
    bed.produce(SECOND, partition=1)
    bed.start(bed.receiver())
    bed.expect_received(items("odd") + FIRST + SECOND)


def test_retention_resumes_at_oldest_record(bed, proxy):
    bed.create(replicas=(2,))
    with proxy.hold(FETCH, bed.name) as arrived:
        bed.start(bed.receiver(arguments=""))
        eventually(arrived.is_set, "the consumer fetches")
        bed.produce(FIRST)
    bed.expect_received(FIRST)
    with proxy.hold(FETCH, bed.name) as arrived:
        eventually(arrived.is_set, "the consumer fetches again")
        bed.produce(items("deleted", 10) + items("kept", 90))
        finish(bed.admin.delete_records([TopicPartition(bed.name, 0, 11)]))
    bed.expect_received(FIRST + items("kept", 90))


def test_limited_tenant_delays_no_other(bed):
    bed.create()
    bed.status_by_tenant["loud"] = 429
    for number in range(30):
        for tenant in ("loud", "quiet"):
            bed.produce([items(tenant, 30)[number]], headers={"X-Scope-OrgID": tenant})
    bed.start(bed.receiver())
    bed.expect_received(items("quiet", 30))


def test_topic_is_in_request_metadata(bed):
    bed.create()
    bed.produce(FIRST, headers={"team": SECOND[0]})
    processor = 'otelcol.processor.attributes "add" {\noutput { logs = [otelcol.exporter.otlphttp.out.input] }\n'
    for key in ("kafka.topic", "team"):
        processor += f'action {{\nkey = "{key}"\naction = "insert"\nfrom_context = "metadata.{key}"\n}}\n'
    bed.start(bed.receiver(output="logs = [otelcol.processor.attributes.add.input]") + processor + "}\n")
    bed.expect_received(FIRST + SECOND)
    assert bed.name.encode() in bed.accepted[0]


def test_undecodable_records_are_skipped(bed):
    bed.create()
    bed.produce([value for item in items("valid", 500) for value in ("{", None, logs(shop=[item]))])
    bed.start(bed.receiver(encoding="otlp_json"))
    bed.expect_received(items("valid", 500))


def test_receiver_resumes_after_restart(bed):
    bed.create()
    bed.produce(FIRST)
    bed.start(bed.receiver())
    bed.expect_received(FIRST)
    bed.stop()
    bed.produce(SECOND)
    bed.start(bed.receiver(arguments=""))
    bed.expect_received(FIRST + SECOND)


def test_unauthorized_backend_loses_nothing(bed):
    bed.create()
    bed.status_by_tenant["shop"] = 401
    bed.produce(FIRST, headers={"X-Scope-OrgID": "shop"})
    bed.start(bed.receiver())
    eventually(lambda: bed.rejected, "the backend rejects a request")
    bed.status_by_tenant.clear()
    bed.produce(SECOND)
    bed.expect_received(FIRST + SECOND)


def test_tls_mismatch_blocks_neither_pipelines_nor_shutdown(bed):
    bed.create()
    bed.start(bed.exporter() + bed.receiver("tls { insecure_skip_verify = true }"))
    bed.expect_receiver_health("SSL")
    bed.send(logs(shop=FIRST))
    bed.expect_delivered(1)
    bed.stop()


def test_deleted_topic_does_not_block_reload(bed):
    bed.create()
    bed.produce(FIRST)
    bed.start(bed.receiver())
    bed.expect_received(FIRST)
    bed.delete()
    bed.node.reload(bed.receiver(EARLIEST + '\nheartbeat_interval = "1s"'))
    bed.create()
    bed.produce(items("new", 5))
    bed.expect_received(FIRST + items("new", 5))
    bed.stop()


def test_loki_source_reads_recreated_topic(bed):
    bed.create()
    bed.produce(items("old", 5))
    bed.start(bed.loki_source())
    bed.expect_received(items("old", 5))
    bed.stop()
    bed.delete()
    bed.create()
    # The new topic grows past the offset in the WAL.
    bed.produce(items("new", 10))
    bed.start(bed.loki_source())
    bed.expect_received(items("old", 5) + items("new", 10))


def test_running_clients_use_recreated_topic(bed):
    bed.create()
    bed.start(bed.exporter() + bed.receiver(encoding="otlp_proto"))
    for count, item in enumerate(items("old", 3), 1):
        bed.send(logs(shop=[item]))
        bed.expect_received(items("old", count))
    bed.delete()
    bed.create()
    for item in items("new", 10):
        bed.send(logs(shop=[item]))
    bed.expect_received(items("old", 3) + items("new", 10))


def recreate_topic_unnoticed(bed, consumer, frozen_seconds=0):
    """The new topic passes the consumer's offset while the consumer is frozen."""
    bed.create()
    bed.produce(items("old", 3))
    bed.start(consumer)
    bed.expect_received(items("old", 3))
    bed.node.send_signal(signal.SIGSTOP)
    bed.delete()
    bed.create()
    bed.produce(items("new", 10))
    time.sleep(frozen_seconds)
    bed.node.send_signal(signal.SIGCONT)
    bed.expect_received(items("old", 3) + items("new", 10))


def test_receiver_rewinds_recreated_topic(bed):
    recreate_topic_unnoticed(bed, bed.receiver())


def test_rewind_after_metadata_refresh_duplicates_nothing(bed):
    """The refresh is overdue, so the client can fetch with the new topic ID before any fetch fails."""
    recreate_topic_unnoticed(bed, bed.receiver(), frozen_seconds=6)


def test_loki_source_rewinds_recreated_topic(bed):
    recreate_topic_unnoticed(bed, bed.loki_source())


def test_pattern_skips_internal_topics(bed):
    bed.create()
    bed.produce(FIRST)
    bed.start(bed.loki_source().replace(f'["{bed.name}"]', f'["^(__.*|{bed.name})"]'))
    bed.expect_received(FIRST)
    bed.expect_log("joined the consumer group", "partitions=1")


def test_crashes_do_not_multiply_backlog(bed):
    bed.create(f"{bed.name}.otelcol.exporter.otlphttp.out")
    bed.status_by_tenant[""] = 503
    backlog = items("queued", 3)
    for count, item in enumerate(backlog, 1):
        if count > 1:
            bed.node.kill()
        bed.start(bed.replicated_pipeline("out"))
        bed.send(logs(shop=[item]))
        eventually(lambda count=count: bed.node.metric("corten_queue_items") >= count, "the topic is copied")
    bed.status_by_tenant.clear()
    bed.expect_received(backlog)


def test_unsafe_topic_floods_no_other(bed):
    prefix = f"{bed.name}.otelcol.exporter.otlphttp"
    bed.create(f"{prefix}.safe")
    bed.create(f"{prefix}.unsafe", unclean_leader_election_enable="true")
    bed.start(bed.replicated_pipeline("safe", "unsafe"))
    bed.expect_log("Kafka partitions assigned", f"{prefix}.safe")
    bed.send(logs(shop=FIRST), status=503)
    bed.expect_stored([], f"{prefix}.safe")


def test_records_without_keys_use_all_partitions(bed):
    bed.create(partitions=3)
    bed.start(bed.exporter())

    def uses_all():
        for _ in range(5):
            bed.send(logs(shop=FIRST))
        return all(bed.stored())

    eventually(uses_all, "all partitions have records")


def test_request_is_split_to_fit_the_topic(bed):
    bed.create(max_message_bytes="200000")
    bed.start(bed.exporter())
    bed.send(traces([item + "n" * 10_000 for item in items("span", 200)]), "traces")
    bed.expect_delivered(200)
    bed.expect_stored(items("span", 200))


def test_oversized_item_blocks_no_other(bed):
    bed.create()
    bed.start(bed.exporter())
    bed.send(logs(shop=[*FIRST, "n" * 1_500_000, *SECOND]))
    bed.expect_delivered(2)
    eventually(lambda: bed.ledger("dead_lettered") == 1, "the item is a dead letter")
    bed.expect_stored(FIRST + SECOND)


def test_first_bootstrap_broker_is_frozen(bed):
    bed.create()
    bed.bootstrap.insert(0, bed.kafka[1].address)
    bed.kafka[1].send_signal(signal.SIGSTOP)
    try:
        # librdkafka chooses a bootstrap broker at random.
        for count, item in enumerate(items("start", 5), 1):
            bed.start(bed.exporter() + bed.receiver(encoding="otlp_proto"))
            bed.send(logs(shop=[item]))
            bed.expect_received(items("start", count))
            bed.stop()
    finally:
        bed.kafka[1].send_signal(signal.SIGCONT)


def test_cluster_restart_loses_nothing(bed):
    bed.create()
    bed.start(bed.exporter())
    bed.send(logs(shop=FIRST))
    bed.expect_delivered(1)
    for broker in bed.kafka:
        broker.kill()
    bed.send(logs(shop=SECOND))
    for broker in bed.kafka:
        broker.start(wait=False)
    bed.expect_delivered(2)
    bed.expect_stored(FIRST + SECOND)
