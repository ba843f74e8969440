"""Runs the same delivery tests against the local WAL and Kafka, and then those that need replication.

Arguments after the first two select tests by name.
"""

import random
import re
import sys
import time

from queue_bed import FAILED, REJECTED, SERIES, THROTTLED, QueueBed, running_bed
from tier import running_tier, until

STREAMS = tuple("abcdefgh")
LINES = range(40)
ITEMS = len(STREAMS) * len(LINES)
MINUTES = range(0, 240, 4)

# It makes a backlog of lines larger than one fetch from Kafka, which is copied whole.
PADDING = random.Random(1).randbytes(20_000).hex()


def queue_lines(bed: QueueBed) -> None:
    bed.backend.is_down = True
    bed.start()
    bed.send_lines(STREAMS, LINES, padding=PADDING)
    bed.until_queued(ITEMS)
    assert bed.metric("corten_kafka_log_read_items_total") < ITEMS


def deliver_lines(bed: QueueBed) -> None:
    bed.backend.is_down = False
    bed.expect_items(STREAMS, LINES)
    bed.until_queued(0)
    bed.expect_items(STREAMS, LINES)


def prepare_samples(bed: QueueBed, kafka_settings: str = "") -> None:
    bed.pipelines = [bed.samples_pipeline]
    bed.kafka_settings = kafka_settings
    bed.backend.is_down = True
    bed.start_prometheus()
    bed.start()


def until_committed(bed: QueueBed) -> None:
    """Waits until only the compacted topic can restore the data that is left."""
    until("the offsets are committed", lambda: bed.tier.metric(bed.process(0), "corten_kafka_log_lag_messages") == [0])


def long_backlog_is_stored(bed: QueueBed) -> None:
    prepare_samples(bed)
    bed.send_samples(MINUTES)
    bed.stop()
    bed.backend.is_down = False
    bed.start()
    bed.expect_samples(len(MINUTES))


def throttled_stream_delays_no_other(bed: QueueBed, response: tuple[int, str] = THROTTLED) -> None:
    bed.backend.bad_response = response
    bed.start()
    bed.send_lines(["bad", *STREAMS], LINES)
    until("the other streams arrive", lambda: all(set(bed.backend.streams[stream]) == set(LINES) for stream in STREAMS))
    bed.until_queued(len(LINES))
    bed.backend.bad_response = None
    bed.expect_items(["bad"], LINES, is_ordered=response == THROTTLED)


def failing_stream_delays_no_other(bed: QueueBed) -> None:
    throttled_stream_delays_no_other(bed, FAILED)


def dead_letters_are_replayed(bed: QueueBed) -> None:
    bed.backend.bad_response = REJECTED
    bed.start()
    bed.send_lines(["a", "bad"], range(3))
    until("the lines are dead letters", lambda: len(bed.dead_letters()) == 3)
    bed.stop()
    bed.backend.bad_response = None
    bed.start()
    bed.call_api("dead-letters/replay?all=true", b"")
    bed.expect_items(["bad"], range(3))
    assert not bed.dead_letters()


def crashes_add_no_duplicates(bed: QueueBed) -> None:
    queue_lines(bed)
    for _ in range(2):
        bed.crash()
        bed.start()
        bed.until_queued(ITEMS)
    deliver_lines(bed)


def tools_cover_the_whole_backlog(bed: QueueBed) -> None:
    queue_lines(bed)
    bed.stop()
    assert re.search(rf"undelivered data remains.*items={ITEMS}\b", bed.tier.log(bed.process(0)))
    bed.start()
    bed.until_queued(ITEMS)

    status = bed.call_api("status")
    assert status["destinations"][0]["queued"] == status["queues"][0]["items"] == ITEMS, status
    assert ("Kafka retention" in str(status["disk"])) == bed.uses_kafka, status
    assert bed.call_api("queues")["queues"][0]["items"] == ITEMS
    [skipped] = bed.call_api("queues/skip?component=loki.write.out&records=30&confirm=true", b"")["queues"]
    [dropped] = bed.call_api("queues/drop?component=loki.write.out&confirm=true", b"")["queues"]
    assert (skipped["records"], skipped["items"] + dropped["items"]) == (30, ITEMS), (skipped, dropped)

    bed.backend.is_down = False
    bed.send_lines(STREAMS, [100])
    bed.expect_items(STREAMS, [100])


def backlog_moves_to_another_exporter(bed: QueueBed) -> None:
    bed.extra_blocks = bed.loki_write("other", bed.url)
    bed.url += "/wrong"
    queue_lines(bed)
    bed.call_api("queues/move?component=loki.write.out&to=loki.write.other&confirm=true", b"")
    deliver_lines(bed)


def backlog_follows_an_edited_url(bed: QueueBed) -> None:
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


def renamed_exporter_drains(bed: QueueBed) -> None:
    queue_lines(bed)
    bed.exporter = "renamed"
    bed.reload()
    deliver_lines(bed)


def fast_node_waits_for_a_slow_one(bed: QueueBed) -> None:
    prepare_samples(bed)
    bed.start(1)
    bed.send_samples(MINUTES)
    bed.until_queued(len(MINUTES) * SERIES)
    bed.backend.blocked_nodes = {"1"}
    bed.backend.is_down = False
    until("the first node delivers", bed.stored_samples)
    # Its partitions stay unread for a session timeout.
    bed.crash(1, loses_disk=True)
    bed.expect_samples(len(MINUTES))


def out_of_order_backend_waits_for_no_node(bed: QueueBed) -> None:
    prepare_samples(bed)
    bed.pipelines = [lambda node: bed.samples_pipeline(node).replace("url =", "accepts_out_of_order = true\nurl =")]
    bed.reload()
    bed.start(1)
    bed.send_samples(MINUTES)
    bed.until_queued(len(MINUTES) * SERIES)
    bed.backend.blocked_nodes = {"1"}
    bed.backend.is_down = False
    until("the first node delivers everything", lambda: bed.metric("corten_queue_items", 0) == 0)


def add_partitions_during_a_backlog(bed: QueueBed) -> None:
    prepare_samples(bed, "partitions = 2")
    bed.send_samples(range(10))
    topic = re.findall(r"topic=(\S+remote_write\S+)", bed.tier.log(bed.process(0)))[0]
    options = [f"--bootstrap-server={bed.tier.brokers[0]}", f"--topic={topic}", "--partitions=5"]
    bed.tier.tool("org.apache.kafka.tools.TopicCommand", "--alter", *options)


def added_partitions_keep_the_order(bed: QueueBed) -> None:
    add_partitions_during_a_backlog(bed)
    bed.start(1)
    bed.send_samples(range(10, 20), node=1)
    bed.until_queued(20 * SERIES)
    bed.backend.is_down = False
    bed.expect_samples(20)


def rebalance_after_added_partitions_keeps_the_order(bed: QueueBed) -> None:
    add_partitions_during_a_backlog(bed)
    until("the node reads the new partitions", lambda: "partitions=5" in bed.tier.log(bed.process(0)))
    bed.send_samples(range(10, 20))
    bed.until_queued(20 * SERIES)

    bed.backend.blocked_nodes = {"1"}
    bed.start(1)
    until("the second node has samples", lambda: "will retry" in bed.tier.log(bed.process(1)))
    bed.backend.is_down = False
    # The first node must not use this time, which exceeds its backoff, to send newer samples.
    time.sleep(8)
    bed.backend.blocked_nodes = set()
    bed.expect_samples(20)


def returning_node_adds_no_duplicates(bed: QueueBed) -> None:
    queue_lines(bed)
    bed.crash()
    bed.start(1)
    bed.until_queued(ITEMS)
    bed.start()
    bed.until_queued(ITEMS)
    deliver_lines(bed)


def parked_data_survives_the_disk(bed: QueueBed) -> None:
    bed.kafka_settings = 'max_message_size = "16KiB"'
    bed.backend.bad_response = THROTTLED
    bed.start()
    bed.send_lines(["bad", *STREAMS], LINES)
    bed.send_lines(["bad"], [40], padding=PADDING)
    until("the stream is parked", lambda: bed.metric("corten_queue_parked_items") == 41)
    until_committed(bed)

    bed.crash(loses_disk=True)
    bed.start()
    bed.send_lines(["bad"], [41])
    until("the stream is restored", lambda: bed.metric("corten_queue_parked_items") == 42)
    bed.start(1)
    bed.stop()
    bed.backend.bad_response = None
    bed.send_lines(["bad"], [42], node=1)
    bed.expect_items(["bad"], range(43))
    bed.expect_items(STREAMS, LINES)


def dead_letters_survive_the_disk(bed: QueueBed) -> None:
    bed.backend.bad_response = REJECTED
    bed.start()
    bed.send_lines(["a", "bad"], range(3))
    until("the lines are dead letters", lambda: len(bed.dead_letters()) == 3)
    first, second, third = sorted(bed.dead_letters(), key=lambda letter: letter["acceptedAt"])
    bed.backend.bad_response = None
    bed.call_api(f"dead-letters/replay?id={second['id']}", b"")
    bed.expect_items(["bad"], [1])
    until_committed(bed)

    bed.crash(loses_disk=True)
    bed.start()
    until("the other letters are restored", lambda: bed.dead_letters() in ([first, third], [third, first]))
    bed.backend.is_down = True
    bed.call_api("dead-letters/replay?all=true", b"")
    bed.crash(loses_disk=True)
    bed.backend.is_down = False
    bed.start()
    bed.expect_items(["bad"], [1, 0, 2])


def renamed_endpoint_has_each_dead_letter_once(bed: QueueBed) -> None:
    bed.backend.bad_response = REJECTED
    bed.start()
    bed.send_lines(["a", "bad"], range(3))
    until("the lines are dead letters", lambda: len(bed.dead_letters()) == 3)
    bed.stop()
    bed.pipelines = [lambda node: bed.lines_pipeline(node).replace("url =", 'name = "new"\nurl =')]
    bed.start()
    until("the letters have moved", lambda: [letter["component"] for letter in bed.dead_letters()] == ["loki.write.out#new"] * 3)


def undecided_traces_survive_the_disk(bed: QueueBed) -> None:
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


def unread_topic_is_reported(bed: QueueBed) -> None:
    queue_lines(bed)
    bed.stop()
    bed.exporter = "renamed"
    bed.start()
    until("the topic is reported", lambda: "no node reads" in str(bed.call_api("status")["problems"]))

    (_, topic), (destination, _) = re.findall(r"destination=(\S+) topic=(\S+)", bed.tier.log(bed.process(0)))
    bed.kafka_settings = f'topics = {{"{destination}" = "{topic}"}}'
    bed.reload()
    deliver_lines(bed)


SHARED_TESTS = (
    long_backlog_is_stored,
    throttled_stream_delays_no_other,
    failing_stream_delays_no_other,
    dead_letters_are_replayed,
    crashes_add_no_duplicates,
    tools_cover_the_whole_backlog,
    backlog_moves_to_another_exporter,
    backlog_follows_an_edited_url,
    renamed_exporter_drains,
)
REPLICATION_TESTS = (
    fast_node_waits_for_a_slow_one,
    out_of_order_backend_waits_for_no_node,
    added_partitions_keep_the_order,
    rebalance_after_added_partitions_keeps_the_order,
    returning_node_adds_no_duplicates,
    parked_data_survives_the_disk,
    dead_letters_survive_the_disk,
    renamed_endpoint_has_each_dead_letter_once,
    undecided_traces_survive_the_disk,
    unread_topic_is_reported,
)


def main() -> None:
    tests = {test.__name__: test for test in SHARED_TESTS + REPLICATION_TESTS}
    with running_tier(*sys.argv[1:3]) as tier:
        tier.start_kafka(1)
        for name in sys.argv[3:] or tests:
            for uses_kafka in (False, True) if tests[name] in SHARED_TESTS else (True,):
                with running_bed(tier, name, uses_kafka) as bed:
                    tests[name](bed)


if __name__ == "__main__":
    main()
