"""Kills loki.source.azure_event_hubs while it reads from a Kafka broker that authenticates as Event Hubs does."""

import base64
import json
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer

from e2e.azure_gcp.gateway import MARKERS, create_gateway, wait
from e2e.discovery import azure_api
from e2e.discovery.cloud_api import CloudApi
from e2e.harness import Response
from e2e.harness.programs import KAFKA
from e2e.harness.wire import fields, unsnap
from e2e.kafka.brokers import SECURITY, TIMEOUT, Brokers

pytestmark = [*MARKERS, pytest.mark.needs(KAFKA, "openssl")]
CONNECTION_STRING = "Endpoint=sb://hub.test/;SharedAccessKeyName=read;SharedAccessKey=a+b="
RECORD = {"time": "1970-01-01T00:01:40Z", "category": "Audit", "resourceId": "/r", "operationName": "read"}
BROKER_SETTINGS = {
    "num.partitions": 3,
    "offsets.topic.num.partitions": 1,
    "sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
    "listener.name.secure.ssl.client.auth": "none",
    "listener.name.secure.plain.sasl.jaas.config": (
        f'{SECURITY}.plain.PlainLoginModule required user_$ConnectionString="{CONNECTION_STRING}";'
    ),
    "listener.name.secure.oauthbearer.sasl.jaas.config": (
        f'{SECURITY}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="hub";'
    ),
}


def unsigned_token():
    """Returns a JWT that Kafka's default validator accepts."""
    parts = {"alg": "none"}, {"sub": "client", "exp": int(time.time()) + 3600}
    return "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


def publish(brokers, records, stop):
    """Publishes a custom message, and then messages of three records until `stop` is set."""
    brokers.produce("logs", [b"custom"])
    producer = Producer(brokers.client_config | {"enable.idempotence": True})
    while not stop.wait(0.03):
        records += [json.dumps(RECORD | {"number": len(records) + index}).encode() for index in range(3)]
        producer.produce("logs", b'{"records": [%s]}' % b",".join(records[-3:]))
        assert producer.flush(TIMEOUT) == 0


def promtail_config(namespace, loki):
    """A Promtail configuration also tests the converter."""
    hubs = {"fully_qualified_namespace": namespace, "event_hubs": ["logs"], "connection_string": CONNECTION_STRING}
    labels = {"__azure_event_hubs_category": "category", "__meta_kafka_group_id": "group"}
    rules = [{"source_labels": [source], "target_label": target} for source, target in labels.items()]
    job = {"job_name": "test", "azure_event_hubs": hubs, "relabel_configs": rules}
    return json.dumps({"clients": [{"url": loki.url}], "scrape_configs": [job]})


def oauth_config(namespace, loki):
    return f"""
        loki.source.azure_event_hubs "oauth" {{
            fully_qualified_namespace = "{namespace}"
            event_hubs                = ["logs"]
            disallow_custom_messages  = true
            use_incoming_timestamp    = true
            forward_to                = [loki.write.default.receiver]
            authentication {{ mechanism = "oauth" }}
        }}
        loki.write "default" {{
            endpoint {{ url = "{loki.url}" }}
        }}
    """


def test_each_record_arrives_once(testbed):
    # A retried push repeats its timestamps, but a message that is read twice gets new ones.
    streams = defaultdict(set)

    def store(request):
        for stream in fields(unsnap(request.body), 1):
            entries = [(fields(entry, 1)[0], fields(entry, 2)[0]) for entry in fields(stream, 2)]
            streams[fields(stream, 1)[0].decode()].update(entries)
        return Response(204)

    loki = testbed.backend(store)
    tokens = azure_api.authenticated(lambda _: None, unsigned_token(), "https://127.0.0.1")
    entra = CloudApi(testbed, tokens, *azure_api.HOSTS)
    brokers = Brokers(testbed, 1, BROKER_SETTINGS, certificates=entra.certificates)
    namespace, environment = brokers[0].secure_address, entra.proxy_variables | azure_api.CREDENTIALS
    node = create_gateway(testbed, promtail_config(namespace, loki), environment, "promtail")

    records, stop, audit = [], threading.Event(), streams['{category="Audit", group="promtail"}']
    publisher = testbed.enter_context(ThreadPoolExecutor()).submit(publish, brokers, records, stop)
    testbed.callback(stop.set)
    for _ in range(3):
        node.start()
        published = len(records)
        wait(lambda published=published: len(audit) > published, "new records arrive")
        node.kill()
    stop.set()
    publisher.result()
    node.start()
    wait(lambda: {line for _, line in audit.copy()} == set(records), "all records arrive")
    node.stop(90)
    assert len(audit) == len(records)
    assert [line for _, line in streams['{group="promtail"}']] == [b"custom"]

    create_gateway(testbed, oauth_config(namespace, loki), environment).start()
    hundred_seconds = b"\x08\x64"
    expected = {(hundred_seconds, record) for record in records}
    stream = streams['{job="loki.source.azure_event_hubs"}']
    wait(lambda: stream == expected, "all records arrive with their own timestamp")
