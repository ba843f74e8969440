"""Compares kafka_exporter with Corten on the same Kafka cluster.

Usage: PYTHONPATH=gateway/tests/e2e kafka.py CORTEN EXPORTER [JARS]

EXPORTER is Grafana's fork of kafka_exporter, which Alloy embeds, built with `go build`. Kafka is downloaded from
Maven or taken from the directory JARS. The cluster has two brokers, and one is stopped during the test. Exits with
0 if all differences are known.
"""

import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from expositions import Exposition, free_port, scrape, tell
from program import Exporter, compare, corten, original, started

PROJECT = Path(__file__).parent.parent / "kafka" / "pom.xml"
ID = "MkU3OEVBNTcwNTJENDM2Qg"
PATIENCE = 60

SETTINGS = """
process.roles={roles}
node.id={id}
controller.quorum.voters=1@127.0.0.1:{controller}
listeners={listeners}
listener.security.protocol.map=PLAIN:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAIN
controller.listener.names=CONTROLLER
log.dirs={folder}/data{id}
offsets.topic.replication.factor=1
offsets.topic.num.partitions=4
group.initial.rebalance.delay.ms=0
"""

# Pairs of arguments and flags: everything, and a subset with labels.
LOOKS: tuple[tuple[dict[str, object], list[str]], ...] = (
    ({}, []),
    (
        {
            "offset_show_all": False,
            "topics_filter_regex": "^(lines|other)$",
            "groups_exclude_regex": "^left",
            "kafka_cluster_name": "cluster=a,place=here",
        },
        [
            "--no-offset.show-all",
            "--topic.filter=^(lines|other)$",
            "--group.exclude=^left",
            "--kafka.labels=cluster=a,place=here",
        ],
    ),
)

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|kafka_exporter_build_info",
    # Upstream records end offsets only from its second scrape, so it has one data point less. For a consumer that has
    # read everything, upstream reports the time since that scrape as lag, and Corten reports zero.
    r"kafka_consumer_lag_(millis|interpolation|extrapolation)",
    # Without offset_show_all, only groups with members should appear. Upstream queries the other groups with an empty
    # partition list, which the broker treats as all partitions.
    r"look 1: missing: kafka_consumergroup_.*'consumergroup': 'half'",
)


class Kafka:
    """Kafka brokers and their command-line tools."""

    def __init__(self, jars: str, folder: str, stack: ExitStack) -> None:
        self.jars, self.folder = jars, folder
        self.ports = {1: free_port(), 2: free_port()}
        controller = free_port()
        self.running = {}
        for number, port in self.ports.items():
            listeners = f"PLAIN://127.0.0.1:{port}"
            if number == 1:
                listeners += f",CONTROLLER://127.0.0.1:{controller}"
            roles = "broker,controller" if number == 1 else "broker"
            file = Path(folder, f"{number}.properties")
            file.write_text(SETTINGS.format(roles=roles, id=number, controller=controller, listeners=listeners, folder=folder))
            command = self.java("kafka.tools.StorageTool", "format", "-t", ID, "-c", str(file))
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            self.running[number] = stack.enter_context(started(*self.java("kafka.Kafka", str(file))))
        for port in self.ports.values():
            until(lambda port=port: socket.socket().connect_ex(("127.0.0.1", port)) == 0)

    def java(self, program: str, *arguments: str) -> list[str]:
        """A command that runs one of Kafka's programs."""
        return ["java", "-Xmx300m", "-cp", f"{self.jars}/*", program, *arguments]

    def tool(self, program: str, *arguments: str) -> list[str]:
        """Like `java`, for a tool that connects to the first broker."""
        return self.java(f"org.apache.kafka.tools.{program}", "--bootstrap-server", f"127.0.0.1:{self.ports[1]}", *arguments)

    def run(self, program: str, *arguments: str, text: str = "") -> str:
        """Runs a tool to completion."""
        done = subprocess.run(self.tool(program, *arguments), input=text, capture_output=True, text=True, timeout=PATIENCE)
        assert not done.returncode, done.stdout + done.stderr
        return done.stdout

    def write(self, topic: str, count: int) -> None:
        """Writes keyed records, so that all partitions get some."""
        lines = "".join(f"{number}:x\n" for number in range(count))
        properties = ("--reader-property", "parse.key=true", "--reader-property", "key.separator=:")
        self.run("ConsoleProducer", "--topic", topic, *properties, text=lines)

    def read(self, topic: str, group: str, count: int, *more: str) -> None:
        """Consumes `count` records as a group."""
        flags = ("--topic", topic, "--group", group, "--max-messages", str(count), *more)
        self.run("consumer.ConsoleConsumer", *flags)

    def members(self, group: str) -> int:
        """Returns the number of group members with assigned partitions."""
        answer = self.run("consumer.group.ConsumerGroupCommand", "--describe", "--group", group, "--members")
        return sum(line.startswith(f"{group} ") and line.split()[4] != "0" for line in answer.splitlines())


def until(done: Callable[[], object]) -> None:
    """Waits until a condition is true."""
    end = time.monotonic() + PATIENCE
    while not done():
        assert time.monotonic() < end, "waited in vain"
        time.sleep(0.2)


def main(program: str, exporter: str, jars: str = "") -> int:
    """Runs the comparison and prints the differences."""
    found, shown = [], Exposition()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, ExitStack() as stack:
        if not jars:
            jars = f"{folder}/jars"
            command = ["mvn", "-q", "-f", str(PROJECT), "dependency:copy-dependencies", f"-DoutputDirectory={jars}"]
            subprocess.run(command, check=True)
        kafka = Kafka(jars, folder, stack)
        # Kafka places group coordinators at random. That of the active group, partition 0, must outlive broker 2.
        kafka.run("TopicCommand", "--create", "--topic", "__consumer_offsets", "--replica-assignment", "1,2,1,2")
        for topic, partitions, replicas in (("lines", 3, 2), ("other", 2, 1), ("empty", 1, 1)):
            layout = ("--partitions", str(partitions), "--replication-factor", str(replicas))
            kafka.run("TopicCommand", "--create", "--topic", topic, *layout)
        kafka.write("lines", 200)
        kafka.write("other", 20)
        kafka.read("lines", "left", 150, "--from-beginning")
        # One partition of two.
        reset = ("--reset-offsets", "--to-offset", "3", "--topic", "other:1", "--execute")
        kafka.run("consumer.group.ConsumerGroupCommand", "--group", "half", *reset)
        reader = kafka.tool("consumer.ConsoleConsumer", "--topic", "lines", "--group", "here", "--from-beginning")
        stack.enter_context(started(*reader))
        until(lambda: kafka.members("here") == 1)

        address = f"127.0.0.1:{kafka.ports[1]}"
        pairs: list[tuple[Exporter, Exporter]] = []
        for arguments, flags in LOOKS:
            ours = corten(program, "kafka", {"kafka_uris": [address], "metadata_refresh_interval": "1s", **arguments})
            options = (f"--kafka.server={address}", "--refresh.metadata=1s", "--concurrent.enable", *flags)
            pairs.append((stack.enter_context(ours), stack.enter_context(original(exporter, *options))))
        # Time lag requires earlier scrapes.
        for _ in range(4):
            kafka.write("lines", 30)
            for url in (exporter.url for pair in pairs for exporter in pair):
                scrape(url)
        # Offsets are committed every five seconds.
        time.sleep(6)
        for state in ("two brokers", "one broker"):
            for number, pair in enumerate(pairs):
                differs, there = compare(*pair)
                found += [f"{state}, look {number}: {line}" for line in differs]
                shown.values |= {(f"{state} {number} {name}", labels): value for (name, labels), value in there.values.items()}
            if state == "two brokers":
                kafka.running[2].terminate()
                kafka.running[2].wait()
                time.sleep(3)
    return tell(found, KNOWN, shown)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
