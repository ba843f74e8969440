"""Tests loki.source.azure_event_hubs against a Kafka broker that authenticates as Event Hubs does."""

import base64
import json
import os
import subprocess
import threading
import time
from collections import defaultdict
from pathlib import Path

import azure_api
from cloud_test import CloudTest
from mock_api import Request, Response
from processes import free_port
from wire import fields, unsnap

CONNECTION_STRING = "Endpoint=sb://hub.test/;SharedAccessKeyName=read;SharedAccessKey=a+b="
RECORD = {"time": "1970-01-01T00:01:40Z", "category": "Audit", "resourceId": "/r", "operationName": "read"}
SECURITY = "org.apache.kafka.common.security"


def java(*arguments: str) -> list[str]:
    return ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", os.environ["KAFKA_JARS"] + "/*", *arguments]


def unsigned_token() -> str:
    """Returns a JWT that Kafka's default validator accepts."""
    parts = {"alg": "none"}, {"sub": "client", "exp": int(time.time()) + 3600}
    return "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


class EventHubsTest(CloudTest):
    def setUp(self) -> None:
        super().setUp()
        entra = self.serve(azure_api.authenticated(lambda _: None, unsigned_token(), "https://127.0.0.1"), *azure_api.HOSTS)
        self.environment |= entra.proxy_variables | azure_api.CREDENTIALS
        self.loki = self.serve(self.store)
        # A retried push repeats its timestamps, but a message that is read twice gets new ones.
        self.streams: dict[str, set[tuple[bytes, bytes]]] = defaultdict(set)
        self.start_broker(Path(entra.ca_file).parent)

    def start_broker(self, certificates: Path) -> None:
        (self.directory / "keystore").write_text("".join((certificates / name).read_text() for name in ("server.key", "server.pem")))
        port, controller = free_port(), free_port()
        self.namespace, self.plaintext = f"127.0.0.1:{port}", f"127.0.0.1:{free_port()}"
        (self.directory / "broker").write_text(f"""
            process.roles=broker,controller
            node.id=1
            controller.quorum.voters=1@127.0.0.1:{controller}
            controller.listener.names=CONTROLLER
            listeners=PLAINTEXT://{self.plaintext},HUB://{self.namespace},CONTROLLER://127.0.0.1:{controller}
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,HUB:SASL_SSL,CONTROLLER:PLAINTEXT
            log.dirs=kafka
            log.cleaner.dedupe.buffer.size=4194304
            num.partitions=3
            offsets.topic.num.partitions=1
            offsets.topic.replication.factor=1
            group.initial.rebalance.delay.ms=0
            sasl.enabled.mechanisms=PLAIN,OAUTHBEARER
            listener.name.hub.plain.sasl.jaas.config={SECURITY}.plain.PlainLoginModule required user_$ConnectionString="{CONNECTION_STRING}";
            listener.name.hub.oauthbearer.sasl.jaas.config={SECURITY}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="hub";
            ssl.keystore.type=PEM
            ssl.keystore.location=keystore
        """)
        command = java("kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "broker")
        subprocess.run(command, cwd=self.directory, check=True, capture_output=True)
        self.start(port, *java("kafka.Kafka", "broker"))

    def store(self, request: Request) -> Response:
        for stream in fields(unsnap(request.body), 1):
            entries = [(bytes(fields(entry, 1)[0]), bytes(fields(entry, 2)[0])) for entry in fields(stream, 2)]
            self.streams[fields(stream, 1)[0].decode()].update(entries)
        return Response(204)

    def produce(self, records: list[bytes], stop: threading.Event) -> None:
        """Publishes a custom message, and then messages of three records until `stop` is set."""
        command = java("org.apache.kafka.tools.ConsoleProducer", "--bootstrap-server", self.plaintext, "--topic", "logs", "--sync", "--timeout", "0")
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, bufsize=0) as producer:
            producer.stdin.write(b"custom\n")
            while not stop.wait(0.03):
                records += [json.dumps(RECORD | {"number": len(records) + index}).encode() for index in range(3)]
                producer.stdin.write(b'{"records": [%s]}\n' % b",".join(records[-3:]))

    def promtail(self) -> subprocess.Popen[bytes]:
        """Runs a Promtail configuration, which also tests the converter."""
        hubs = {"fully_qualified_namespace": self.namespace, "event_hubs": ["logs"], "connection_string": CONNECTION_STRING}
        labels = {"__azure_event_hubs_category": "category", "__meta_kafka_group_id": "group"}
        rules = [{"source_labels": [source], "target_label": target} for source, target in labels.items()]
        config = {"clients": [{"url": self.loki.url}], "scrape_configs": [{"job_name": "test", "azure_event_hubs": hubs, "relabel_configs": rules}]}
        return self.gateway(json.dumps(config), "--config.format=promtail")

    def test_each_record_arrives_once(self) -> None:
        records: list[bytes] = []
        stop = threading.Event()
        producer = threading.Thread(target=self.produce, args=(records, stop))
        producer.start()
        self.addCleanup(producer.join)
        self.addCleanup(stop.set)
        audit = self.streams['{category="Audit", group="promtail"}']
        for _ in range(3):
            process, published = self.promtail(), len(records)
            self.wait_until(lambda published=published: len(audit) > published, "new records")
            process.kill()
            process.wait()
        stop.set()
        producer.join()
        process = self.promtail()
        self.wait_until(lambda: {line for _, line in audit.copy()} == set(records), "all records")
        process.terminate()
        process.wait(90)
        self.assertEqual(len(audit), len(records))
        self.assertEqual([line for _, line in self.streams['{group="promtail"}']], [b"custom"])
        self.check_oauth_and_incoming_timestamps(records)

    def check_oauth_and_incoming_timestamps(self, records: list[bytes]) -> None:
        self.gateway(f"""
            loki.source.azure_event_hubs "oauth" {{
                fully_qualified_namespace = "{self.namespace}"
                event_hubs                = ["logs"]
                disallow_custom_messages  = true
                use_incoming_timestamp    = true
                forward_to                = [loki.write.default.receiver]
                authentication {{ mechanism = "oauth" }}
            }}
            loki.write "default" {{
                endpoint {{ url = "{self.loki.url}" }}
            }}
        """)
        hundred_seconds = b"\x08\x64"
        expected = {(hundred_seconds, record) for record in records}
        self.wait_until(lambda: self.streams['{job="loki.source.azure_event_hubs"}'] == expected, "all records with their own time")
