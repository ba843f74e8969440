"""The gateway, topic and mock backend of one test in scenarios.py. All of them have the test's name."""

import contextlib
import http.server
import json
import re
import threading
from collections.abc import Iterator
from concurrent.futures import Future

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    Producer,
    TopicPartition,
)
from confluent_kafka import admin as kafka
from proxy import BrokerProxy
from tier import TIMEOUT, Tier, request, until
from wire import unsnap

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


def finish(futures: dict[object, Future[object]]) -> None:
    for future in futures.values():
        future.result(TIMEOUT)


class MockBackend(http.server.ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), MockBackendHandler)
        self.status_by_tenant: dict[str | None, int] = {}
        self.accepted: list[bytes] = []
        self.rejected: list[bytes] = []
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def items(self) -> list[str]:
        return find_items(b"".join(self.accepted))


class MockBackendHandler(http.server.BaseHTTPRequestHandler):
    server: MockBackend

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status = self.server.status_by_tenant.get(self.headers["X-Scope-OrgID"], 200)
        bodies = self.server.accepted if status == 200 else self.server.rejected
        bodies.append(unsnap(body) if "loki" in self.path else body)
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Fixture:
    def __init__(self, tier: Tier, proxy: BrokerProxy, name: str) -> None:
        self.tier, self.proxy, self.name, self.backend = tier, proxy, name, MockBackend()
        self.brokers = [tier.address("kafka1")]
        self.client_config = {"bootstrap.servers": tier.address("kafka1"), "log_level": 0}
        self.admin = kafka.AdminClient(self.client_config)

    def create(self, topic: str = "", partitions: int = 1, replicas: tuple[int, ...] = (1,), **config: str) -> None:
        config = {key.replace("_", "."): value for key, value in config.items()}
        new = kafka.NewTopic(topic or self.name, partitions, replica_assignment=[list(replicas)] * partitions, config=config)
        finish(self.admin.create_topics([new]))
        until("the topic exists", lambda: self.metadata(topic).partitions)

    def delete(self) -> None:
        finish(self.admin.delete_topics([self.name]))
        until("the topic is deleted", lambda: self.metadata().error)
        # A broker updates its metadata first, and accepts records for the old topic until it has closed the log.
        until("the log is deleted", lambda: not any(self.tier.directory.glob(f"kafka*/{self.name}-0")))

    def metadata(self, topic: str = "") -> kafka.TopicMetadata:
        return self.admin.list_topics(topic or self.name, TIMEOUT).topics[topic or self.name]

    @contextlib.contextmanager
    def denied(self) -> Iterator[None]:
        rule = (kafka.ResourceType.TOPIC, self.name, kafka.ResourcePatternType.LITERAL, "User:*", "*")
        rule += (kafka.AclOperation.ALL, kafka.AclPermissionType.DENY)
        finish(self.admin.create_acls([kafka.AclBinding(*rule)]))
        until("the ACL applies", lambda: self.metadata().error)
        yield
        finish(self.admin.delete_acls([kafka.AclBindingFilter(*rule)]))
        until("the ACL is deleted", lambda: not self.metadata().error)

    def produce(self, values: list[str | None], topic: str = "", **options: object) -> None:
        producer, errors = Producer(self.client_config), []
        for value in values:
            producer.produce(topic or self.name, value, on_delivery=lambda error, _: errors.append(error), **options)
        assert producer.flush(TIMEOUT) == 0 and not any(errors), errors

    def stored(self, topic: str = "") -> list[list[str]]:
        """The items in each partition."""
        found = {number: [] for number in self.metadata(topic).partitions}
        config = self.client_config | {"group.id": "test", "enable.partition.eof": True, "enable.auto.commit": False}
        with contextlib.closing(Consumer(config)) as consumer:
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
        return f'brokers = {json.dumps(self.brokers)}\nprotocol_version = "2.1.0"\nclient_id = "{self.name}"'

    def exporter(self, arguments: str = "") -> str:
        return f"""
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "{self.tier.address(self.name + " otlp")}" }}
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
    brokers = {json.dumps(self.brokers)}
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
    brokers = {json.dumps(self.brokers)}
    topic_prefix = "{self.name}"
    partitions = 1
    replication_factor = 1
    min_insync_replicas = 1
    session_timeout = "6s"
}}
otelcol.receiver.otlp "in" {{
    http {{ endpoint = "{self.tier.address(self.name + " otlp")}" }}
    output {{ logs = [{", ".join(f"otelcol.exporter.otlphttp.{label}.input" for label in labels)}] }}
}}
"""

    def start(self, configuration: str) -> None:
        self.tier.start_gateway(self.name, configuration)

    def reload(self, configuration: str) -> None:
        (self.tier.directory / f"{self.name}.alloy").write_text(configuration)
        assert request(self.tier.port(self.name), "/-/reload", b"")[0] == 200

    def stop(self) -> None:
        self.tier.processes[self.name].terminate()
        # Kubernetes kills a pod after 30 seconds.
        assert self.tier.processes[self.name].wait(30) == 0

    def send(self, body: str, signal: str = "logs", status: int = 200) -> None:
        port = self.tier.port(self.name + " otlp")
        assert request(port, f"/v1/{signal}", body.encode(), {"Content-Type": "application/json"})[0] == status

    def ledger(self, outcome: str) -> float:
        return sum(self.tier.metric(self.name, "corten_ledger_items_total", "exporter.kafka", f'outcome="{outcome}"'))

    def expect_log(self, *parts: str) -> None:
        def is_logged() -> bool:
            return any(all(part in line for part in parts) for line in self.tier.log(self.name).splitlines())

        until(f"a log line contains {parts}", is_logged)

    def expect_receiver_health(self, message: str) -> None:
        path = "/api/v0/web/components/otelcol.receiver.kafka.in"

        def is_reported() -> bool:
            return message in json.loads(request(self.tier.port(self.name), path)[1])["health"]["message"]

        until(f"the receiver reports {message!r}", is_reported)

    def expect_delivered(self, count: int) -> None:
        until(f"the exporter has delivered {count} items", lambda: self.ledger("delivered") >= count)

    def expect_stored(self, expected: list[str], topic: str = "") -> None:
        found = [item for partition in self.stored(topic) for item in partition]
        assert sorted(found) == sorted(expected), f"{len(found)} items, {len(set(found))} distinct, {len(expected)} expected"

    def expect_received(self, expected: list[str]) -> None:
        until(f"the backend has {len(expected)} items", lambda: set(expected) <= set(self.backend.items()))
        assert sorted(self.backend.items()) == sorted(expected), self.backend.items()
