"""Tests the Splunk exporter against a mock of HEC's documented responses."""

import json

import pytest

from e2e.stores.blocks import block, exporter, output
from e2e.stores.items import SIGNALS, attributes, item, numbers
from e2e.stores.store_bed import StoreBed


@pytest.fixture
def bed(testbed):
    return SplunkBed(testbed)


class SplunkBed(StoreBed):
    def connect(self, *arguments):
        self.stored, self.uses_acks, self.polls = "", False, 0
        self.channels = {}
        splunk = block("splunk", 'token = "t"', *arguments)
        self.gateway(exporter("splunkhec", self.serve(self.respond), splunk), output(SIGNALS, "exporter.splunkhec.test"))

    def respond(self, request, body):
        path, headers = request.target, request.headers
        if self.uses_acks:
            return self.respond_on_channel(path, headers["X-Splunk-Request-Channel"], body)
        if "/raw" in path:
            self.stored += f"{path} {body}"
            return 200, '{"code": 0}'
        for number, line in enumerate(body.splitlines()):
            event = json.loads(line)
            if event.get("index") == "typo":
                return 400, json.dumps({"text": "Incorrect index", "code": 7, "invalid-event-number": number + 1})
            if not str(event["event"] or "").strip():
                return 400, json.dumps({"text": "Event field cannot be blank", "code": 13, "invalid-event-number": number})
            self.stored += line
        return (200, '{"code": 0}') if body else (400, '{"text": "No data", "code": 5}')

    def respond_on_channel(self, path, channel, body):
        """Indexes a request only when it acknowledges it, and loses all others in two restarts."""
        if not channel:
            return 400, '{"text": "Data channel is missing", "code": 10}'
        requests = self.channels.setdefault(channel, [])
        if path != "/services/collector/ack":
            requests.append(body)
            return 200, json.dumps({"code": 0, "ackId": len(requests) - 1})
        self.polls += 1
        if self.polls in (3, 20):
            self.channels.clear()
            return 503, '{"text": "Server is busy", "code": 9}'
        acks = {number: number < len(requests) for number in json.loads(body)["acks"]}
        self.stored += "".join(requests[number] for number, is_indexed in acks.items() if is_indexed)
        return 200, json.dumps({"acks": acks})


def test_token_that_requires_a_channel(bed):
    bed.connect()
    bed.uses_acks = True
    bed.deliver("logs", [item("logs", 0)])
    assert numbers("logs", bed.stored) == [0]


def test_indexer_acknowledgement_with_kills(bed):
    bed.connect('ack_timeout = "2s"')
    bed.uses_acks = True
    bed.send_with_kills(*SIGNALS)
    bed.expect_all(lambda: bed.stored, *SIGNALS)


def test_incorrect_index(bed):
    bed.connect()
    records = [item("logs", number, **{"com.splunk.index": "main" if number < 99 else "typo"}) for number in range(100)]
    for _ in range(2):
        bed.stored = ""
        assert bed.deliver("logs", records) == 1
    assert numbers("logs", bed.stored) == list(range(99))
    assert "typo" in bed.node.output()


def test_missing_and_blank_bodies(bed):
    bed.connect()
    for text in "", " ":
        assert bed.deliver("logs", [{"body": {"stringValue": text}}]) == 0
    bed.deliver("logs", [{"attributes": attributes({"kind": "measurement"})}])
    assert "measurement" in bed.stored


def test_raw_events_have_the_configured_metadata(bed):
    bed.connect("export_raw = true", 'index = "audit"', 'sourcetype = "a&b"')
    bed.deliver("logs", [{"body": {"stringValue": "text"}}])
    assert bed.stored == "/services/collector/raw?index=audit&sourcetype=a%26b text\n"
