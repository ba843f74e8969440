"""`kafkametrics` reports the lag of a consumer group, and its queued points survive a kill."""

from e2e.harness.programs import KAFKA
from e2e.kafka.brokers import Brokers
from e2e.scrapers.gateway import Gateway, expect, scrapers_suite

pytestmark = scrapers_suite(KAFKA)


def test_kafkametrics_reports_lag(testbed):
    kafka = Brokers(testbed)
    kafka.create_topic("orders", [[1]])
    kafka.produce("orders", ["order"] * 10)
    limits = ("--from-beginning", "--max-messages", 4, "--timeout-ms", 60000)
    kafka.tool("consumer.ConsoleConsumer", "--topic", "orders", "--group", "shop", *limits)
    receiver = {"brokers": [kafka.address], "scrapers": ["brokers", "topics", "consumers"]}
    gateway = Gateway(testbed, {"kafkametrics": receiver})
    expect("the group's lag is reported", lambda: gateway.value("kafka.consumer_group.lag_sum", "shop", "orders") == 6)
    gateway.check_kill("kafka.brokers", "kafka.partition.current_offset", "kafka.consumer_group.lag")
