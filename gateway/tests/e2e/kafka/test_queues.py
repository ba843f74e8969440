"""Runs the same delivery tests against the local WAL and kafka_log, and then those that need replication."""

import random
import re
import time

import pytest
from confluent_kafka.admin import NewPartitions

from e2e.harness import Response
from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import Brokers, finish
from e2e.kafka.queue_bed import SERIES, STREAMS, QueueBed
from e2e.kafka.support import eventually, lags

pytestmark = [pytest.mark.suite("kafka-queues", part="kafka"), pytest.mark.needs(KAFKA, "prometheus")]
BOTH_QUEUES = pytest.mark.parametrize("bed", ["wal", "kafka"], indirect=True)
LINES = range(40)
ITEMS = len(STREAMS) * len(LINES)
MINUTES = range(0, 240, 4)

# It makes a backlog of lines larger than one fetch from Kafka, which is copied whole.
PADDING = random.Random(1).randbytes(20_000).hex()

RATE_LIMIT = "Per stream rate limit exceeded (limit: 3MB/sec) while attempting to ingest for stream '{job=\"bad\"}'"
THROTTLED, FAILED, REJECTED = Response(429, RATE_LIMIT), Response(500, "internal error"), Response(400, "invalid line")


@pytest.fixture(scope="module")
def brokers(module_testbed):
    return Brokers(module_testbed)


@pytest.fixture
def bed(testbed, brokers, request):
    topic_prefix = re.sub(r"\W", "-", request.node.name)
    return QueueBed(testbed, brokers, topic_prefix, uses_kafka=getattr(request, "param", "kafka") == "kafka")


def queue_lines(bed):
    bed.backend.is_down = True
    bed.start()
    bed.send_lines(STREAMS, LINES, padding=PADDING)
    bed.until_queued(ITEMS)
    assert bed.metric("corten_kafka_log_read_items_total") < ITEMS


def deliver_lines(bed):
    bed.backend.is_down = False
    bed.expect_items(STREAMS, LINES)
    bed.until_queued(0)
    bed.expect_items(STREAMS, LINES)


def prepare_samples(bed, kafka_settings=""):
    bed.pipelines = [bed.samples_pipeline]
    bed.kafka_settings = kafka_settings
    bed.backend.is_down = True
    bed.prometheus.start()
    bed.start()


def until_committed(bed):
    """Waits until only the compacted topic can restore the data that is left."""
    eventually(lambda: lags(bed.nodes[0]) == [0], "the offsets are committed")


@BOTH_QUEUES
def test_long_backlog_is_stored(bed):
    prepare_samples(bed)
    bed.send_samples(MINUTES)
    bed.stop()
    bed.backend.is_down = False
    bed.start()
    bed.expect_samples(len(MINUTES))


@BOTH_QUEUES
@pytest.mark.parametrize("response", [THROTTLED, FAILED], ids=["throttled", "failing"])
def test_bad_stream_delays_no_other(bed, response):
    bed.backend.bad_response = response
    bed.start()
    bed.send_lines(["bad", *STREAMS], LINES)
    eventually(lambda: all(set(bed.backend.streams[name]) == set(LINES) for name in STREAMS), "the others arrive")
    bed.until_queued(len(LINES))
    bed.backend.bad_response = None
    bed.expect_items(["bad"], LINES, is_ordered=response == THROTTLED)


@BOTH_QUEUES
def test_dead_letters_are_replayed(bed):
    bed.backend.bad_response = REJECTED
    bed.start()
    bed.send_lines(["a", "bad"], range(3))
    eventually(lambda: len(bed.dead_letters()) == 3, "the lines are dead letters")
    bed.stop()
    bed.backend.bad_response = None
    bed.start()
    bed.call_api("dead-letters/replay?all=true", "POST")
    bed.expect_items(["bad"], range(3))
    assert not bed.dead_letters()


@BOTH_QUEUES
def test_crashes_add_no_duplicates(bed):
    queue_lines(bed)
    for _ in range(2):
        bed.crash()
        bed.start()
        bed.until_queued(ITEMS)
    deliver_lines(bed)


@BOTH_QUEUES
def test_tools_cover_the_whole_backlog(bed):
    queue_lines(bed)
    bed.stop()
    assert re.search(rf"undelivered data remains.*items={ITEMS}\b", bed.nodes[0].output())
    bed.start()
    bed.until_queued(ITEMS)

    status = bed.call_api("status")
    assert status["destinations"][0]["queued"] == status["queues"][0]["items"] == ITEMS, status
    assert ("Kafka retention" in str(status["disk"])) == bed.uses_kafka, status
    assert bed.call_api("queues")["queues"][0]["items"] == ITEMS
    [skipped] = bed.call_api("queues/skip?component=loki.write.out&records=30&confirm=true", "POST")["queues"]
    [dropped] = bed.call_api("queues/drop?component=loki.write.out&confirm=true", "POST")["queues"]
    assert (skipped["records"], skipped["items"] + dropped["items"]) == (30, ITEMS), (skipped, dropped)

    bed.backend.is_down = False
    bed.send_lines(STREAMS, [100])
    bed.expect_items(STREAMS, [100])


@BOTH_QUEUES
def test_backlog_moves_to_another_exporter(bed):
    bed.extra_blocks = bed.loki_write("other", bed.url)
    bed.url += "/wrong"
    queue_lines(bed)
    bed.call_api("queues/move?component=loki.write.out&to=loki.write.other&confirm=true", "POST")
    deliver_lines(bed)


@BOTH_QUEUES
def test_backlog_follows_an_edited_url(bed):
    correct = bed.url
    bed.url = f"{correct}/wrong"
    queue_lines(bed)
    bed.stop()
    bed.url = f"{correct}/wrong-again"
    bed.start()
    bed.until_queued(ITEMS)
    bed.url = correct
    bed.reload()
    deliver_lines(bed)


@BOTH_QUEUES
def test_renamed_exporter_drains(bed):
    queue_lines(bed)
    bed.exporter = "renamed"
    bed.reload()
    deliver_lines(bed)


def test_fast_node_waits_for_a_slow_one(bed):
    prepare_samples(bed)
    bed.start(1)
    bed.send_samples(MINUTES)
    bed.until_queued(len(MINUTES) * SERIES)
    bed.backend.blocked_nodes = {"1"}
    bed.backend.is_down = False
    eventually(bed.stored_samples, "the first node delivers")
    # Its partitions stay unread for a session timeout.
    bed.crash(1, loses_disk=True)
    bed.expect_samples(len(MINUTES))


def test_out_of_order_backend_waits_for_no_node(bed):
    prepare_samples(bed)
    bed.pipelines = [lambda node: bed.samples_pipeline(node).replace("url =", "accepts_out_of_order = true\nurl =")]
    bed.reload()
    bed.start(1)
    bed.send_samples(MINUTES)
    bed.until_queued(len(MINUTES) * SERIES)
    bed.backend.blocked_nodes = {"1"}
    bed.backend.is_down = False
    eventually(lambda: bed.nodes[0].metric("corten_queue_items") == 0, "the first node delivers everything")


def add_partitions_during_a_backlog(bed):
    prepare_samples(bed, "partitions = 2")
    bed.send_samples(range(10))
    topic = re.findall(r"topic=(\S+remote_write\S+)", bed.nodes[0].output())[0]
    finish(bed.kafka.admin.create_partitions([NewPartitions(topic, 5)]))


def test_added_partitions_keep_the_order(bed):
    add_partitions_during_a_backlog(bed)
    bed.start(1)
    bed.send_samples(range(10, 20), node=1)
    bed.until_queued(20 * SERIES)
    bed.backend.is_down = False
    bed.expect_samples(20)


def test_rebalance_after_added_partitions_keeps_the_order(bed):
    add_partitions_during_a_backlog(bed)
    eventually(lambda: "partitions=5" in bed.nodes[0].output(), "the node reads the new partitions")
    bed.send_samples(range(10, 20))
    bed.until_queued(20 * SERIES)

    bed.backend.blocked_nodes = {"1"}
    bed.start(1)
    eventually(lambda: "will retry" in bed.nodes[1].output(), "the second node has samples")
    bed.backend.is_down = False
    # The first node must not use this time, which exceeds its backoff, to send newer samples.
    time.sleep(8)
    bed.backend.blocked_nodes = set()
    bed.expect_samples(20)


def test_returning_node_adds_no_duplicates(bed):
    queue_lines(bed)
    bed.crash()
    bed.start(1)
    bed.until_queued(ITEMS)
    bed.start()
    bed.until_queued(ITEMS)
    deliver_lines(bed)


def test_parked_data_survives_the_disk(bed):
    bed.kafka_settings = 'max_message_size = "16KiB"'
    bed.backend.bad_response = THROTTLED
    bed.start()
    bed.send_lines(["bad", *STREAMS], LINES)
    bed.send_lines(["bad"], [40], padding=PADDING)
    eventually(lambda: bed.metric("corten_queue_parked_items") == 41, "the stream is parked")
    until_committed(bed)

    bed.crash(loses_disk=True)
    bed.start()
    bed.send_lines(["bad"], [41])
    eventually(lambda: bed.metric("corten_queue_parked_items") == 42, "the stream is restored")
    bed.start(1)
    bed.stop()
    bed.backend.bad_response = None
    bed.send_lines(["bad"], [42], node=1)
    bed.expect_items(["bad"], range(43))
    bed.expect_items(STREAMS, LINES)


def test_dead_letters_survive_the_disk(bed):
    bed.backend.bad_response = REJECTED
    bed.start()
    bed.send_lines(["a", "bad"], range(3))
    eventually(lambda: len(bed.dead_letters()) == 3, "the lines are dead letters")
    first, second, third = sorted(bed.dead_letters(), key=lambda letter: letter["acceptedAt"])
    bed.backend.bad_response = None
    bed.call_api(f"dead-letters/replay?id={second['id']}", "POST")
    bed.expect_items(["bad"], [1])
    until_committed(bed)

    bed.crash(loses_disk=True)
    bed.start()
    eventually(lambda: bed.dead_letters() in ([first, third], [third, first]), "the other letters are restored")
    bed.backend.is_down = True
    bed.call_api("dead-letters/replay?all=true", "POST")
    bed.crash(loses_disk=True)
    bed.backend.is_down = False
    bed.start()
    bed.expect_items(["bad"], [1, 0, 2])


def test_renamed_endpoint_has_each_dead_letter_once(bed):
    bed.backend.bad_response = REJECTED
    bed.start()
    bed.send_lines(["a", "bad"], range(3))
    eventually(lambda: len(bed.dead_letters()) == 3, "the lines are dead letters")
    bed.stop()
    bed.pipelines = [lambda node: bed.lines_pipeline(node).replace("url =", 'name = "new"\nurl =')]
    bed.start()
    moved = ["loki.write.out#new"] * 3
    eventually(lambda: [letter["component"] for letter in bed.dead_letters()] == moved, "the letters have moved")


def test_undecided_traces_survive_the_disk(bed):
    bed.pipelines = [bed.spans_pipeline]
    bed.start()
    bed.start(1)
    bed.send_spans("root", range(200))
    bed.until_queued(200)
    bed.stop(1)
    bed.send_spans("error", range(100))
    bed.until_queued(300)

    bed.crash(loses_disk=True)
    bed.decision_wait = "3s"
    bed.start()
    bed.expect_items(["root", "error"], range(100), is_ordered=False)


def test_unread_topic_is_reported(bed):
    queue_lines(bed)
    bed.stop()
    bed.exporter = "renamed"
    bed.start()
    eventually(lambda: "no node reads" in str(bed.call_api("status")["problems"]), "the topic is reported")

    (_, topic), (destination, _) = re.findall(r"destination=(\S+) topic=(\S+)", bed.nodes[0].output())
    bed.kafka_settings = f'topics = {{"{destination}" = "{topic}"}}'
    bed.reload()
    deliver_lines(bed)
