"""Tests the Kafka components under operational faults, with two real brokers. Broker 2 is behind a proxy.

Arguments after the first two select tests by name.
"""

import contextlib
import json
import signal
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewPartitions
from fixture import EARLIEST, Fixture, finish, items, logs, traces
from proxy import FETCH, LIST_OFFSETS, BrokerProxy
from tier import running_tier, until

BROKER_SETTINGS = """
offsets.topic.num.partitions=1
auto.create.topics.enable=false
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
"""
BY_TEAM = 'topic_from_attribute = "team"'
BY_TRACE = "partition_traces_by_id = true"
FIRST, SECOND = items("first"), items("second")

Scenario = Callable[[Fixture], None]
CONCURRENT: list[Scenario] = []
EXCLUSIVE: list[Scenario] = []  # These stop a broker.


@CONCURRENT.append
def missing_topic_duplicates_no_other(test: Fixture) -> None:
    test.create()
    test.start(test.exporter(BY_TEAM))
    test.send(logs(**{test.name: FIRST, "missing": SECOND}))
    test.expect_log("cannot write to topic", "missing")
    test.expect_delivered(1)
    test.create("missing")
    test.expect_delivered(2)
    test.expect_stored(SECOND, "missing")
    test.expect_stored(FIRST)


@CONCURRENT.append
def denied_topic_stays_queued(test: Fixture) -> None:
    test.create()
    test.create("allowed")
    others = items("other", 40)
    with test.denied():
        test.start(test.exporter(BY_TEAM))
        test.send(logs(**{test.name: FIRST}))
        # A request that keeps failing while others succeed is a candidate for a dead letter.
        for item in others:
            test.send(logs(allowed=[item]))
            time.sleep(0.5)
        assert test.ledger("dead_lettered") == 0
    test.expect_delivered(41)
    test.expect_stored(FIRST)
    test.expect_stored(others, "allowed")


@CONCURRENT.append
def denied_topic_is_reported(test: Fixture) -> None:
    test.create()
    with test.denied():
        test.start(test.exporter() + test.receiver(encoding="otlp_proto"))
        test.send(logs(shop=FIRST))
        test.expect_log("otelcol.exporter.kafka", "authorization failed")
        test.expect_receiver_health("authorization failed")
    test.expect_received(FIRST)


@CONCURRENT.append
def added_partitions_are_read(test: Fixture) -> None:
    test.create()
    test.create("otlp_spans")
    output = "\n".join(f"{kind} = [otelcol.exporter.otlphttp.out.input]" for kind in ("logs", "traces"))
    test.start(test.receiver(EARLIEST + '\ntraces { encoding = "otlp_json" }', output=output))
    sent = []
    # Each signal has its own group member, and only one of them leads the group.
    for partition in range(2):
        for topic in (test.name, "otlp_spans"):
            if partition:
                finish(test.admin.create_partitions([NewPartitions(topic, 2)]))
                until("the partition exists", lambda topic=topic: 1 in test.metadata(topic).partitions)
            sent += items(f"{topic}{partition}")
            test.produce([traces(sent[-1:])], topic, partition=partition)
            test.expect_received(sent)


@CONCURRENT.append
def unassigned_topic_starts_a_rebalance(test: Fixture) -> None:
    other_topic = f"{test.name}_other"
    test.create()
    test.create(other_topic)
    test.produce(FIRST)
    # This leader omits the topic, as one does whose coordinator has outdated metadata.
    config = test.client_config | {"group.id": test.name, "topic.blacklist": f"^{test.name}$"}
    with contextlib.closing(Consumer(config)) as leader:
        leader.subscribe([other_topic])

        def has_joined(times: int) -> bool:
            leader.poll(0)
            return test.tier.log(test.name).count("joined the consumer group") >= times

        until("the leader has joined", lambda: leader.poll(0) is None and leader.assignment())
        test.start(test.receiver(EARLIEST + '\ngroup_rebalance_strategy = "range"'))
        until("the receiver has joined again", lambda: has_joined(2))
        test.expect_log("no group member reads", test.name)
    test.expect_received(FIRST)


@CONCURRENT.append
def large_request_is_written_once(test: Fixture) -> None:
    test.create(partitions=3)
    test.start(test.exporter(BY_TRACE))
    test.send(traces([item + "n" * 10_000 for item in items("span", 305)]), "traces")
    test.expect_delivered(305)
    test.expect_stored(items("span", 305))


@CONCURRENT.append
def many_slow_partitions_are_written_once(test: Fixture) -> None:
    test.create(partitions=120, replicas=(2,))
    test.start(test.exporter(BY_TRACE))
    test.send(traces(items("span", 600)), "traces")
    test.expect_delivered(600)
    test.expect_stored(items("span", 600))


@CONCURRENT.append
def leader_moves_before_first_offset(test: Fixture) -> None:
    test.create(replicas=(2, 1))
    test.produce(FIRST)
    plan = test.tier.directory / "reassignment.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": test.name, "partition": 0, "replicas": [1]}]}))
    with test.proxy.hold(LIST_OFFSETS, test.name) as arrived:
        test.start(test.receiver())
        until("the offset is requested", arrived.is_set)
        options = [f"--bootstrap-server={test.brokers[0]}", f"--reassignment-json-file={plan}", "--execute"]
        test.tier.tool("org.apache.kafka.tools.reassign.ReassignPartitionsCommand", *options)
        until("the leader has moved", lambda: test.metadata().partitions[0].leader == 1)
    test.expect_received(FIRST)


@CONCURRENT.append
def records_written_during_a_failed_offset_lookup_are_read(test: Fixture) -> None:
    test.create(replicas=(2,))
    test.produce(FIRST)
    with test.proxy.hold(LIST_OFFSETS, test.name):
        test.start(test.receiver('initial_offset = "latest"'))
        test.expect_log("failed to look up initial offsets")
        test.produce(SECOND)
    test.expect_received(SECOND)


@CONCURRENT.append
def header_name_is_not_utf8(test: Fixture) -> None:
    test.create(partitions=2)
    test.produce(items("odd"), partition=0, headers=[(b"gr\xf6\xdfe", b"1")])
    test.produce(FIRST, partition=0)
    test.produce(SECOND, partition=1)
    test.start(test.receiver())
    test.expect_received(items("odd") + FIRST + SECOND)


@CONCURRENT.append
def retention_resumes_at_oldest_record(test: Fixture) -> None:
    test.create(replicas=(2,))
    with test.proxy.hold(FETCH, test.name) as arrived:
        test.start(test.receiver(arguments=""))
        until("the consumer fetches", arrived.is_set)
        test.produce(FIRST)
    test.expect_received(FIRST)
    with test.proxy.hold(FETCH, test.name) as arrived:
        until("the consumer fetches again", arrived.is_set)
        test.produce(items("deleted", 10) + items("kept", 90))
        finish(test.admin.delete_records([TopicPartition(test.name, 0, 11)]))
    test.expect_received(FIRST + items("kept", 90))


@CONCURRENT.append
def limited_tenant_delays_no_other(test: Fixture) -> None:
    test.create()
    test.backend.status_by_tenant["loud"] = 429
    for number in range(30):
        for tenant in ("loud", "quiet"):
            test.produce([items(tenant, 30)[number]], headers={"X-Scope-OrgID": tenant})
    test.start(test.receiver())
    test.expect_received(items("quiet", 30))


@CONCURRENT.append
def topic_is_in_request_metadata(test: Fixture) -> None:
    test.create()
    test.produce(FIRST, headers={"team": SECOND[0]})
    processor = 'otelcol.processor.attributes "add" {\noutput { logs = [otelcol.exporter.otlphttp.out.input] }\n'
    for key in ("kafka.topic", "team"):
        processor += f'action {{\nkey = "{key}"\naction = "insert"\nfrom_context = "metadata.{key}"\n}}\n'
    test.start(test.receiver(output="logs = [otelcol.processor.attributes.add.input]") + processor + "}\n")
    test.expect_received(FIRST + SECOND)
    assert test.name.encode() in test.backend.accepted[0]


@CONCURRENT.append
def undecodable_records_are_skipped(test: Fixture) -> None:
    test.create()
    test.produce([value for item in items("valid", 500) for value in ("{", None, logs(shop=[item]))])
    test.start(test.receiver(encoding="otlp_json"))
    test.expect_received(items("valid", 500))


@CONCURRENT.append
def receiver_resumes_after_restart(test: Fixture) -> None:
    test.create()
    test.produce(FIRST)
    test.start(test.receiver())
    test.expect_received(FIRST)
    test.stop()
    test.produce(SECOND)
    test.start(test.receiver(arguments=""))
    test.expect_received(FIRST + SECOND)


@CONCURRENT.append
def unauthorized_backend_loses_nothing(test: Fixture) -> None:
    test.create()
    test.backend.status_by_tenant["shop"] = 401
    test.produce(FIRST, headers={"X-Scope-OrgID": "shop"})
    test.start(test.receiver())
    until("the backend rejects a request", lambda: test.backend.rejected)
    test.backend.status_by_tenant.clear()
    test.produce(SECOND)
    test.expect_received(FIRST + SECOND)


@CONCURRENT.append
def tls_mismatch_blocks_neither_pipelines_nor_shutdown(test: Fixture) -> None:
    test.create()
    test.start(test.exporter() + test.receiver("tls { insecure_skip_verify = true }"))
    test.expect_receiver_health("SSL")
    test.send(logs(shop=FIRST))
    test.expect_delivered(1)
    test.stop()


@CONCURRENT.append
def deleted_topic_does_not_block_reload(test: Fixture) -> None:
    test.create()
    test.produce(FIRST)
    test.start(test.receiver())
    test.expect_received(FIRST)
    test.delete()
    test.reload(test.receiver(EARLIEST + '\nheartbeat_interval = "1s"'))
    test.create()
    test.produce(items("new", 5))
    test.expect_received(FIRST + items("new", 5))
    test.stop()


@CONCURRENT.append
def loki_source_reads_recreated_topic(test: Fixture) -> None:
    test.create()
    test.produce(items("old", 5))
    test.start(test.loki_source())
    test.expect_received(items("old", 5))
    test.stop()
    test.delete()
    test.create()
    # The new topic grows past the offset in the WAL.
    test.produce(items("new", 10))
    test.start(test.loki_source())
    test.expect_received(items("old", 5) + items("new", 10))


@CONCURRENT.append
def running_clients_use_recreated_topic(test: Fixture) -> None:
    test.create()
    test.start(test.exporter() + test.receiver(encoding="otlp_proto"))
    for count, item in enumerate(items("old", 3), 1):
        test.send(logs(shop=[item]))
        test.expect_received(items("old", count))
    test.delete()
    test.create()
    for item in items("new", 10):
        test.send(logs(shop=[item]))
    test.expect_received(items("old", 3) + items("new", 10))


def recreate_topic_unnoticed(test: Fixture, consumer: str, frozen_seconds: float = 0) -> None:
    """The new topic passes the consumer's offset while the consumer is frozen."""
    test.create()
    test.produce(items("old", 3))
    test.start(consumer)
    test.expect_received(items("old", 3))
    test.tier.processes[test.name].send_signal(signal.SIGSTOP)
    test.delete()
    test.create()
    test.produce(items("new", 10))
    time.sleep(frozen_seconds)
    test.tier.processes[test.name].send_signal(signal.SIGCONT)
    test.expect_received(items("old", 3) + items("new", 10))


@CONCURRENT.append
def receiver_rewinds_recreated_topic(test: Fixture) -> None:
    recreate_topic_unnoticed(test, test.receiver())


@CONCURRENT.append
def rewind_after_metadata_refresh_duplicates_nothing(test: Fixture) -> None:
    """The refresh is overdue, so the client can fetch with the new topic ID before any fetch fails."""
    recreate_topic_unnoticed(test, test.receiver(), frozen_seconds=6)


@CONCURRENT.append
def loki_source_rewinds_recreated_topic(test: Fixture) -> None:
    recreate_topic_unnoticed(test, test.loki_source())


@CONCURRENT.append
def pattern_skips_internal_topics(test: Fixture) -> None:
    test.create()
    test.produce(FIRST)
    test.start(test.loki_source().replace(f'["{test.name}"]', f'["^(__.*|{test.name})"]'))
    test.expect_received(FIRST)
    test.expect_log("joined the consumer group", "partitions=1")


@CONCURRENT.append
def crashes_do_not_multiply_backlog(test: Fixture) -> None:
    test.create(f"{test.name}.otelcol.exporter.otlphttp.out")
    test.backend.status_by_tenant[None] = 503
    backlog = items("queued", 3)
    for count, item in enumerate(backlog, 1):
        if count > 1:
            test.tier.kill(test.name)
        test.start(test.replicated_pipeline("out"))
        test.send(logs(shop=[item]))
        until("the topic is copied", lambda count=count: sum(test.tier.metric(test.name, "corten_queue_items")) >= count)
    test.backend.status_by_tenant.clear()
    test.expect_received(backlog)


@CONCURRENT.append
def unsafe_topic_floods_no_other(test: Fixture) -> None:
    prefix = f"{test.name}.otelcol.exporter.otlphttp"
    test.create(f"{prefix}.safe")
    test.create(f"{prefix}.unsafe", unclean_leader_election_enable="true")
    test.start(test.replicated_pipeline("safe", "unsafe"))
    test.expect_log("Kafka partitions assigned", f"{prefix}.safe")
    test.send(logs(shop=FIRST), status=503)
    test.expect_stored([], f"{prefix}.safe")


@CONCURRENT.append
def records_without_keys_use_all_partitions(test: Fixture) -> None:
    test.create(partitions=3)
    test.start(test.exporter())

    def uses_all() -> bool:
        for _ in range(5):
            test.send(logs(shop=FIRST))
        return all(test.stored())

    until("all partitions have records", uses_all)


@CONCURRENT.append
def request_is_split_to_fit_the_topic(test: Fixture) -> None:
    test.create(max_message_bytes="200000")
    test.start(test.exporter())
    test.send(traces([item + "n" * 10_000 for item in items("span", 200)]), "traces")
    test.expect_delivered(200)
    test.expect_stored(items("span", 200))


@CONCURRENT.append
def oversized_item_blocks_no_other(test: Fixture) -> None:
    test.create()
    test.start(test.exporter())
    test.send(logs(shop=[*FIRST, "n" * 1_500_000, *SECOND]))
    test.expect_delivered(2)
    until("the item is a dead letter", lambda: test.ledger("dead_lettered") == 1)
    test.expect_stored(FIRST + SECOND)


@EXCLUSIVE.append
def first_bootstrap_broker_is_frozen(test: Fixture) -> None:
    test.create()
    test.brokers.insert(0, test.tier.address("kafka2"))
    test.tier.processes["kafka2"].send_signal(signal.SIGSTOP)
    try:
        # librdkafka chooses a bootstrap broker at random.
        for count, item in enumerate(items("start", 5), 1):
            test.start(test.exporter() + test.receiver(encoding="otlp_proto"))
            test.send(logs(shop=[item]))
            test.expect_received(items("start", count))
            test.stop()
    finally:
        test.tier.processes["kafka2"].send_signal(signal.SIGCONT)


@EXCLUSIVE.append
def cluster_restart_loses_nothing(test: Fixture) -> None:
    test.create()
    test.start(test.exporter())
    test.send(logs(shop=FIRST))
    test.expect_delivered(1)
    for broker in ("kafka1", "kafka2"):
        test.tier.kill(broker)
    test.send(logs(shop=SECOND))
    for broker in ("kafka1", "kafka2"):
        test.tier.start_broker(broker)
    test.expect_delivered(2)
    # Delivery needs only broker 1. A metadata request fails if it reaches the proxy before broker 2 listens.
    until("broker 2 listens", lambda: test.tier.listens("kafka2"))
    test.expect_stored(FIRST + SECOND)


def main() -> None:
    names = {scenario.__name__ for scenario in CONCURRENT + EXCLUSIVE}
    selected = set(sys.argv[3:]) or names
    assert selected <= names, f"unknown tests: {selected - names}"
    with running_tier(*sys.argv[1:3]) as tier:
        proxy = BrokerProxy(tier.port("proxy"), tier.port("kafka2"))
        tier.settings_by_broker[2] = f"advertised.listeners=PLAINTEXT://{tier.address('proxy')}"
        tier.start_kafka(2, BROKER_SETTINGS)
        offsets = Fixture(tier, proxy, "__consumer_offsets")
        until("both brokers are registered", lambda: len(offsets.admin.list_topics(timeout=60).brokers) == 2)
        offsets.create()  # Broker 1 coordinates all groups.
        failed = []

        def run(scenario: Scenario) -> None:
            name, started, result = scenario.__name__, time.monotonic(), "ok"
            try:
                scenario(Fixture(tier, proxy, name))
            except (Exception, SystemExit):  # noqa: BLE001 - The remaining tests still run.
                failed.append(name)
                result = traceback.format_exc()
            if name in tier.processes:
                tier.kill(name)
            print(f"{name} ({time.monotonic() - started:.0f} s): {result}", flush=True)

        for scenarios, threads in ((CONCURRENT, 10), (EXCLUSIVE, 1)):
            with ThreadPoolExecutor(threads) as pool:
                list(pool.map(run, [scenario for scenario in scenarios if scenario.__name__ in selected]))
        assert not failed, failed


if __name__ == "__main__":
    main()
