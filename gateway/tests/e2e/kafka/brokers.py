"""Real Kafka brokers on loopback. Their suites name KAFKA of harness/programs.py in `needs`."""

import shutil
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from e2e.harness import (
    Certificates,
    Process,
    Testbed,
    free_port,
    free_ports,
    run,
    wait_until,
)
from e2e.harness.programs import KAFKA

TIMEOUT = 150  # seconds
# These flags shorten the start.
JAVA = ("java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", KAFKA.path / "*")
CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
USER, PASSWORD = "corten", "open sesame"
SECURITY = "org.apache.kafka.common.security"


def finish(futures: dict) -> None:
    """Waits for a call of the admin client."""
    for future in futures.values():
        future.result(TIMEOUT)


class Broker(Process):
    """Changes to `settings` apply at the next start."""

    def __init__(self, directory: Path, number: int) -> None:
        self.number, self.storage = number, directory / f"kafka{number}"
        self.port, self.secure_port = free_ports(2)
        self.address, self.secure_address = f"127.0.0.1:{self.port}", f"127.0.0.1:{self.secure_port}"
        self.properties = self.storage.with_suffix(".properties")
        self.settings: dict[str, object] = {}
        super().__init__([*JAVA, "kafka.Kafka", self.properties], self.storage.with_suffix(".log"), ready=self.port)
        self.start_seconds = TIMEOUT

    def start(self, *, wait: bool = True) -> Process:
        self.properties.write_text("".join(f"{name}={value}\n" for name, value in self.settings.items()))
        if not self.storage.exists():
            user = f"--add-scram=SCRAM-SHA-512=[name={USER},password={PASSWORD}]"
            run(*JAVA, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", self.properties, user)
        return super().start(wait=wait)

    def destroy(self) -> None:
        """Kills the broker and deletes its data."""
        self.kill()
        shutil.rmtree(self.storage)


class Brokers:
    """A Kafka cluster. The brokers have IDs from 1 and indexes from 0. The first one is also the controller.

    With `certificates`, each `secure_address` requires mutual TLS, and SCRAM with USER and PASSWORD.
    """

    def __init__(
        self,
        testbed: Testbed,
        count: int = 1,
        settings: dict[str, object] | None = None,
        *,
        certificates: Certificates | None = None,
        start: bool = True,
    ) -> None:
        directory, controller = testbed.directory, f"127.0.0.1:{free_port()}"
        self.brokers = [testbed.adopt(Broker(directory, index + 1), start=False) for index in range(count)]
        self.addresses = [broker.address for broker in self]
        self.address = self.addresses[0]
        self.client_config = {"bootstrap.servers": self.address, "log_level": 0}
        for broker in self:
            listeners = f"PLAINTEXT://{broker.address}"
            listeners += f",SECURE://{broker.secure_address}" if certificates else ""
            listeners += f",CONTROLLER://{controller}" if broker.number == 1 else ""
            broker.settings = {
                "node.id": broker.number,
                "process.roles": "broker,controller" if broker.number == 1 else "broker",
                "controller.quorum.voters": f"1@{controller}",
                "controller.listener.names": "CONTROLLER",
                "listeners": listeners,
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL,CONTROLLER:PLAINTEXT",
                "log.dirs": broker.storage,
                "log.cleaner.dedupe.buffer.size": 4 << 20,
                "offsets.topic.num.partitions": 3,
                "offsets.topic.replication.factor": count,
                "group.initial.rebalance.delay.ms": 0,
                **(secure_settings(certificates, directory / "keystore.pem") if certificates else {}),
                **(settings or {}),
            }
        if start:
            self.start()

    def __iter__(self) -> Iterator[Broker]:
        return iter(self.brokers)

    def __getitem__(self, index: int) -> Broker:
        return self.brokers[index]

    def start(self) -> None:
        """Starts all brokers, and waits until they are registered."""
        for broker in self:
            broker.start(wait=False)
        for broker in self:
            broker.wait_until_ready()
        self.admin = AdminClient(self.client_config)
        count = len(self.addresses)
        wait_until(lambda: len(self.admin.list_topics(timeout=TIMEOUT).brokers) == count, "all brokers join", TIMEOUT)

    def tool(self, name: str, *options: object, input: str = "") -> str:
        """Runs a class of org.apache.kafka.tools, and returns its output."""
        command = (*JAVA, f"org.apache.kafka.tools.{name}", "--bootstrap-server", self.address, *options)
        return run(*command, input=input, timeout=TIMEOUT).stdout

    def create_topic(self, name: str, replicas: list[list[int]], **config: str) -> None:
        """`replicas` has the broker IDs of each partition. The names in `config` have underscores for dots."""
        config = {key.replace("_", "."): value for key, value in config.items()}
        finish(self.admin.create_topics([NewTopic(name, len(replicas), replica_assignment=replicas, config=config)]))

    def produce(self, topic: str, values: list, **options: object) -> None:
        """The options are those of `Producer.produce`."""
        producer, errors = Producer(self.client_config), []
        for value in values:
            producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error), **options)
        assert producer.flush(TIMEOUT) == 0
        assert not any(errors)


def secure_settings(certificates: Certificates, keystore: Path) -> dict[str, object]:
    # Kafka reads only keys in the PKCS #8 format.
    key = run("openssl", "pkcs8", "-topk8", "-nocrypt", "-in", certificates.key_file).stdout
    keystore.write_text(key + Path(certificates.cert_file).read_text())
    return {
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.secure.scram-sha-512.sasl.jaas.config": f"{SECURITY}.scram.ScramLoginModule required;",
        "listener.name.secure.ssl.client.auth": "required",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": keystore,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": certificates.ca_file,
    }
