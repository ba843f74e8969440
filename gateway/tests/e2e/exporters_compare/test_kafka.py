"""The `kafka` exporter matches Grafana's fork of kafka_exporter on two brokers, and after one of them stops."""

import time

from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.exporters_compare.expositions import scrape
from e2e.harness import Tool, wait_until
from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import JAVA, Brokers

UPSTREAM = Tool.go("go/kafka_exporter", "github.com/grafana/kafka_exporter@v0.0.0-20261016145052-44e4679ca78b")
pytestmark = upstream_suite(UPSTREAM, KAFKA)

# The replicas of each partition.
TOPICS = {
    # Kafka places group coordinators at random. That of the active group, partition 0, must outlive broker 2.
    "__consumer_offsets": [[1], [2], [1], [2]],
    "lines": [[1, 2], [2, 1], [1, 2]],
    "other": [[1], [2]],
    "empty": [[1]],
}
CONSUMER, GROUPS = "consumer.ConsoleConsumer", "consumer.group.ConsumerGroupCommand"

FILTER_ARGUMENTS = {
    "offset_show_all": False,
    "topics_filter_regex": "^(lines|other)$",
    "groups_exclude_regex": "^left",
    "kafka_cluster_name": "cluster=a,place=here",
}
FILTER_FLAGS = (
    "--no-offset.show-all",
    "--topic.filter=^(lines|other)$",
    "--group.exclude=^left",
    "--kafka.labels=cluster=a,place=here",
)

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|kafka_exporter_build_info",
    # Upstream records end offsets only from its second scrape, so it has one data point less. For a consumer that has
    # read everything, upstream reports the time since that scrape as lag, and Corten reports zero.
    r"kafka_consumer_lag_(millis|interpolation|extrapolation)",
)
# Without offset_show_all, only groups with members should appear. Upstream queries the other groups with an empty
# partition list, which the broker treats as all partitions.
KNOWN_WITH_FILTERS = (*KNOWN, r"^missing: kafka_consumergroup_.*'consumergroup': 'half'")


def produce(kafka, topic, count):
    """The records have keys, so that all partitions get some."""
    properties = ("--reader-property", "parse.key=true", "--reader-property", "key.separator=:")
    kafka.tool("ConsoleProducer", "--topic", topic, *properties, input="".join(f"{key}:x\n" for key in range(count)))


def count_assigned_members(kafka, group):
    lines = kafka.tool(GROUPS, "--describe", "--group", group, "--members").splitlines()
    return sum(line.startswith(f"{group} ") and line.split()[4] != "0" for line in lines)


def start_kafka(testbed):
    """The group `left` has stopped reading, `half` has an offset for one partition of two, and `here` is active."""
    kafka = Brokers(testbed, 2, {"offsets.topic.replication.factor": 1, "offsets.topic.num.partitions": 4})
    for topic, replicas in TOPICS.items():
        kafka.create_topic(topic, replicas)
    produce(kafka, "lines", 200)
    produce(kafka, "other", 20)
    lines = ("--topic", "lines", "--from-beginning")
    kafka.tool(CONSUMER, *lines, "--group", "left", "--max-messages", 150)
    kafka.tool(GROUPS, "--group", "half", "--reset-offsets", "--to-offset", 3, "--topic", "other:1", "--execute")
    consumer = (*JAVA, f"org.apache.kafka.tools.{CONSUMER}", "--bootstrap-server", kafka.address)
    testbed.process(*consumer, *lines, "--group", "here")
    wait_until(lambda: count_assigned_members(kafka, "here") == 1, "the consumer has partitions")
    return kafka


def test_kafka_matches_upstream(testbed):
    kafka = start_kafka(testbed)

    def start_pair(arguments, *flags):
        arguments = {"kafka_uris": [kafka.address], "metadata_refresh_interval": "1s", **arguments}
        flags = (f"--kafka.server={kafka.address}", "--refresh.metadata=1s", "--concurrent.enable", *flags)
        return start_builtin(testbed, "kafka", arguments), start_upstream(testbed, UPSTREAM.path, *flags)

    unfiltered, filtered = start_pair({}), start_pair(FILTER_ARGUMENTS, *FILTER_FLAGS)
    # Time lag requires earlier scrapes.
    for _ in range(4):
        produce(kafka, "lines", 30)
        for exporter in (*unfiltered, *filtered):
            scrape(exporter.url)
    # Offsets are committed every five seconds.
    time.sleep(6)
    assert_same(*unfiltered, KNOWN)
    assert_same(*filtered, KNOWN_WITH_FILTERS)

    kafka[1].stop()
    time.sleep(3)
    assert_same(*unfiltered, KNOWN)
    assert_same(*filtered, KNOWN_WITH_FILTERS)
