"""Checks `kafkametrics` against Kafka. Start it with `run`."""

import os
import socket
from pathlib import Path

from harness import Gateway
from install_chart import PROCESSES, expect, run, start

JAVA = f"java -Xmx300m -XX:TieredStopAtLevel=1 -XX:-UsePerfData -cp {os.environ['KAFKA_JARS']}/*"
BROKER = "127.0.0.1:9092"
PROPERTIES = f"""
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:9093
listeners=PLAINTEXT://{BROKER},CONTROLLER://127.0.0.1:9093
controller.listener.names=CONTROLLER
log.dirs=kafka
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
log.cleaner.dedupe.buffer.size=4194304
"""

if __name__ == "__main__":
    with PROCESSES:
        Path("kafka.properties").write_text(PROPERTIES)
        run(f"{JAVA} kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c kafka.properties")
        start(f"{JAVA} kafka.Kafka kafka.properties".split())
        expect("Kafka listens", lambda: socket.create_connection(("127.0.0.1", 9092)))
        tools, topic = f"{JAVA} org.apache.kafka.tools", f"--bootstrap-server {BROKER} --topic orders"
        run(f"{tools}.ConsoleProducer {topic}", text="order\n" * 10)
        run(f"{tools}.consumer.ConsoleConsumer {topic} --group shop --from-beginning --max-messages 4 --timeout-ms 60000")
        gateway = Gateway(12345, {"kafkametrics": {"brokers": [BROKER], "scrapers": ["brokers", "topics", "consumers"]}})
        expect("the group's lag is reported", lambda: gateway.value("kafka.consumer_group.lag_sum", "shop", "orders") == 6)
        gateway.check_kill("kafka.brokers", "kafka.partition.current_offset", "kafka.consumer_group.lag")
