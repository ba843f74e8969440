"""The gateway, topic and mock backend of one test in test_scenarios.py. The topic and group have the test's name."""

import contextlib
import json
import re
from collections.abc import Iterator

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    TopicPartition,
    admin,
)

from e2e.harness import Request, Response, Testbed
from e2e.harness.wire import unsnap
from e2e.kafka.brokers import TIMEOUT, Brokers, finish
from e2e.kafka.support import JSON, eventually, ledger, post

ITEM = re.compile(rb"<<\w+>>")
EARLIEST = 'initial_offset = "earliest"'


def items(prefix: str, count: int = 1) -> list[str]:
    """Strings that can be found in any encoding."""
    return [f"<<{prefix}{number}>>" for number in range(count)]


def find_items(data: bytes) -> list[str]:
    return [item.decode() for item in ITEM.findall(data)]


def logs(**bodies_by_team: list[str]) -> str:
    resources = [
        {
            "resource": {"attributes": [{"key": "team", "value": {"stringValue": team}}]},
            "scopeLogs": [{"logRecords": [{"body": {"stringValue": body}} for body in bodies]}],
        }
        for team, bodies in bodies_by_team.items()
    ]
    return json.dumps({"resourceLogs": resources})


def traces(names: list[str]) -> str:
    spans = [{"name": name, "traceId": f"{number:032x}", "spanId": "1" * 16} for number, name in enumerate(names, 1)]
    return json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})


class Scenario:
    def __init__(self, testbed: Testbed, brokers: Brokers, name: str) -> None:
        self.kafka, self.admin, self.name = brokers, brokers.admin, name
        self.bootstrap = [brokers.address]
        self.status_by_tenant: dict[str, int] = {}
        self.accepted: list[bytes] = []
        self.rejected: list[bytes] = []
        self.backend = testbed.backend(self.store, keep_requests=False)
        self.node = testbed.node("", ports=["otlp"], start=False)

    def store(self, request: Request) -> Response:
        status = self.status_by_tenant.get(request.tenant, 200)
        bodies = self.accepted if status == 200 else self.rejected
        bodies.append(unsnap(request.body) if "loki" in request.path else request.body)
        return Response(status)

    def received(self) -> list[str]:
        return find_items(b"".join(self.accepted))

    def create(self, topic: str = "", partitions: int = 1, replicas: tuple[int, ...] = (1,), **config: str) -> None:
        self.kafka.create_topic(topic or self.name, [list(replicas)] * partitions, **config)
        eventually(lambda: self.metadata(topic).partitions, "the topic exists")

    def delete(self) -> None:
        finish(self.admin.delete_topics([self.name]))
        eventually(lambda: self.metadata().error, "the topic is deleted")
        # A broker updates its metadata first, and accepts records for the old topic until it has closed the log.
        directories = [broker.storage / f"{self.name}-0" for broker in self.kafka]
        eventually(lambda: not any(directory.exists() for directory in directories), "the log is deleted")

    def metadata(self, topic: str = "") -> admin.TopicMetadata:
        def request() -> admin.TopicMetadata | None:
            # The client does not retry a request that reaches a broker while it restarts.
            with contextlib.suppress(KafkaException):
                return self.admin.list_topics(topic or self.name, TIMEOUT).topics[topic or self.name]

        return eventually(request, "a broker returns the topic's metadata")

    @contextlib.contextmanager
    def denied(self) -> Iterator[None]:
        rule = (admin.ResourceType.TOPIC, self.name, admin.ResourcePatternType.LITERAL, "User:*", "*")
        rule += (admin.AclOperation.ALL, admin.AclPermissionType.DENY)
        finish(self.admin.create_acls([admin.AclBinding(*rule)]))
        eventually(lambda: self.metadata().error, "the ACL applies")
        yield
        finish(self.admin.delete_acls([admin.AclBindingFilter(*rule)]))
        eventually(lambda: not self.metadata().error, "the ACL is deleted")

    def produce(self, values: list[str | None], topic: str = "", **options: object) -> None:
        self.kafka.produce(topic or self.name, values, **options)

    def stored(self, topic: str = "") -> list[list[str]]:
        """The items in each partition."""
        found = {number: [] for number in self.metadata(topic).partitions}
        config = {"group.id": "test", "enable.partition.eof": True, "enable.auto.commit": False}
        with contextlib.closing(Consumer(self.kafka.client_config | config)) as consumer:
            consumer.assign([TopicPartition(topic or self.name, number, OFFSET_BEGINNING) for number in found])
            unread = set(found)
            while unread:
                message = consumer.poll(TIMEOUT)
                if message.error():
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    unread.discard(message.partition())
                else:
                    found[message.partition()] += find_items(message.value())
        return list(found.values())

    def client_arguments(self) -> str:
        return f'brokers = {json.dumps(self.bootstrap)}\nprotocol_version = "2.1.0"\nclient_id = "{self.name}"'

    def exporter(self, arguments: str = "") -> str:
        return f"""
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "127.0.0.1:{self.node.ports["otlp"]}" }}
    output {{
        logs = [otelcol.exporter.kafka.out.input]
        traces = [otelcol.exporter.kafka.out.input]
    }}
}}
otelcol.exporter.kafka "out" {{
    {self.client_arguments()}
    {arguments}
    logs {{ topic = "{self.name}" }}
    traces {{ topic = "{self.name}" }}
    retry_on_failure {{
        initial_interval = "200ms"
        max_interval = "1s"
    }}
}}
"""

    def receiver(self, arguments: str = EARLIEST, encoding: str = "text", output: str = "") -> str:
        return f"""
otelcol.receiver.kafka "in" {{
    {self.client_arguments()}
    group_id = "{self.name}"
    {arguments}
    logs {{
        topics = ["{self.name}"]
        encoding = "{encoding}"
    }}
    output {{
        {output or "logs = [otelcol.exporter.otlphttp.out.input]"}
    }}
}}
otelcol.auth.headers "tenant" {{
    header {{
        key = "X-Scope-OrgID"
        from_context = "X-Scope-OrgID"
    }}
}}
otelcol.exporter.otlphttp "out" {{
    client {{
        endpoint = "{self.backend.url}"
        auth = otelcol.auth.headers.tenant.handler
        compression = "none"
    }}
}}
"""

    def loki_source(self) -> str:
        return f"""
loki.source.kafka "in" {{
    brokers = {json.dumps(self.bootstrap)}
    topics = ["{self.name}"]
    group_id = "{self.name}"
    forward_to = [loki.write.out.receiver]
}}
loki.write "out" {{
    endpoint {{ url = "{self.backend.url}/loki/api/v1/push" }}
}}
"""

    def replicated_pipeline(self, *labels: str) -> str:
        """Sends logs to one exporter for each label, through kafka_log."""
        client = f'client {{\nendpoint = "{self.backend.url}"\ncompression = "none"\n}}'
        exporters = "".join(f'otelcol.exporter.otlphttp "{label}" {{\n{client}\n}}\n' for label in labels)
        return f"""{exporters}
kafka_log {{
    brokers = {json.dumps(self.bootstrap)}
    topic_prefix = "{self.name}"
    partitions = 1
    replication_factor = 1
    min_insync_replicas = 1
    session_timeout = "6s"
}}
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "127.0.0.1:{self.node.ports["otlp"]}" }}
    output {{ logs = [{", ".join(f"otelcol.exporter.otlphttp.{label}.input" for label in labels)}] }}
}}
"""

    def start(self, configuration: str) -> None:
        self.node.config.write_text(configuration)
        self.node.start()

    def stop(self) -> None:
        # Kubernetes kills a pod after 30 seconds.
        assert self.node.stop(30) == 0

    def send(self, body: str, signal: str = "logs", status: int = 200) -> None:
        assert post(self.node.ports["otlp"], f"/v1/{signal}", body, JSON) == status

    def ledger(self, outcome: str) -> float:
        return ledger(self.node, "exporter.kafka", outcome=outcome)

    def expect_log(self, *parts: str) -> None:
        def is_logged() -> bool:
            return any(all(part in line for part in parts) for line in self.node.output().splitlines())

        eventually(is_logged, f"a log line contains {parts}")

    def expect_receiver_health(self, message: str) -> None:
        path = "/api/v0/web/components/otelcol.receiver.kafka.in"

        def is_reported() -> bool:
            return message in self.node.request(path).json()["health"]["message"]

        eventually(is_reported, f"the receiver reports {message!r}")

    def expect_delivered(self, count: int) -> None:
        eventually(lambda: self.ledger("delivered") >= count, f"the exporter has delivered {count} items")

    def expect_stored(self, expected: list[str], topic: str = "") -> None:
        found = [item for partition in self.stored(topic) for item in partition]
        assert sorted(found) == sorted(expected)

    def expect_received(self, expected: list[str]) -> None:
        eventually(lambda: set(expected) <= set(self.received()), f"the backend has {len(expected)} items")
        assert sorted(self.received()) == sorted(expected)
