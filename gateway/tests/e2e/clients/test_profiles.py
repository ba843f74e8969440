"""Tests OTLP profiles between clients and backends that use the official protobuf classes."""

import base64
import contextlib
import gzip
import json
import threading
from functools import partial

import pytest
from google.protobuf.json_format import MessageToDict

from e2e.clients.otlp_profiles import Backend, build, export, post, resolve
from e2e.harness import Cluster, Node, run, wait_until

wait_for = partial(wait_until, seconds=90, interval=0.5)

RECEIVER = """
otelcol.receiver.otlp "in" {
    grpc { endpoint = "127.0.0.1:" + sys.env("GRPC_PORT") }
    http { endpoint = "127.0.0.1:" + sys.env("HTTP_PORT") }
    clustering { enabled = true }
    output { profiles = [otelcol.processor.batch.default.input] }
}
otelcol.auth.headers "tenant" {
    header {
        key = "X-Scope-OrgID"
        from_context = "X-Scope-OrgID"
    }
}
tenancy {
    from.data { resource_attribute = "team" }
    override {
        tenants = ["limited"]
        limits { profiles { items_per_second = 1 } }
    }
}
otelcol.processor.batch "default" {
    output { profiles = [otelcol.processor.resourcedetection.default.input] }
}
otelcol.processor.resourcedetection "default" {
    detectors = ["env"]
    output { profiles = [otelcol.exporter.otlp.out.input, otelcol.exporter.otlphttp.out.input] }
}
"""


def exporter(kind, port, settings=""):
    return f"""otelcol.exporter.{kind} "out" {{
        client {{
            endpoint = "http://127.0.0.1:{port}"
            auth = otelcol.auth.headers.tenant.handler
        }}
        retry_on_failure {{
            initial_interval = "100ms"
            max_interval = "500ms"
        }}
        {settings}
    }}
    """


class Gateway(Node):
    def __init__(self, testbed, exporters, flags=None, attributes=""):
        flags = {"stability.level": "experimental", **(flags or {})}
        options = {"flags": flags, "ports": ["http", "grpc"], "environment": {"OTEL_RESOURCE_ATTRIBUTES": attributes}}
        super().__init__(testbed.corten, testbed.directory / testbed.unique("node"), RECEIVER + exporters, **options)
        self.http, self.grpc = self.ports["http"], self.ports["grpc"]

    def send(self, *names):
        return post(self.http, build(*names, references=True).SerializeToString(), {})[0]

    def administer(self, *arguments):
        run(self.binary, *arguments, f"--server={self.url}")

    def ledger(self, outcome=None, *, part="", **labels):
        """Counts the profiles with these labels, and with `part` in their component or reason."""
        wanted = ({"signal": "profiles"} | labels | ({"outcome": outcome} if outcome else {})).items()
        samples = [one for one in self.samples("corten_ledger_items_total") if wanted <= one.labels.items()]
        return sum(one.value for one in samples if part in one.labels["component"] + one.labels.get("reason", ""))


@pytest.fixture
def backend(testbed):
    return Backend(testbed)


@pytest.fixture
def exporters(backend):
    return exporter("otlp", backend.grpc_port) + exporter("otlphttp", backend.http.port)


def expect(backend, names, exactly=True):
    """Both backends get each profile intact, for its tenant, and without another tenant's strings."""
    names = sorted(names)
    for protocol, requests in backend.requests.items():
        wait_for(lambda protocol=protocol: set(backend.names(protocol)) >= set(names), "the profiles are delivered")
        if exactly:
            assert backend.names(protocol) == names
        for tenant, request in requests:
            assert {text.split("/")[0] for text in request.dictionary.string_table if "/" in text} == {tenant}
            for resource in request.resource_profiles:
                sent = build(resource.resource.attributes[0].value.string_value)
                expected = resolve(sent.resource_profiles[0].scope_profiles[0], sent.dictionary)
                assert resolve(resource.scope_profiles[0], request.dictionary) == expected


def test_protocols_and_tenants(testbed, backend, exporters):
    node = testbed.adopt(Gateway(testbed, exporters, {"storage.deduplication-window": "10m"}))
    export(node.grpc, build("a/grpc"), "a")
    with_unknown_field = build("b/http").SerializeToString() + b"\x7a\x03new"
    for _ in range(2):
        assert post(node.http, gzip.compress(with_unknown_field), {"Content-Encoding": "gzip"}) == (200, b"")
    document = MessageToDict(build("a/json", "b/json", references=True))
    for link in document["dictionary"]["linkTable"]:
        link.update({key: base64.b64decode(value).hex() for key, value in link.items()})
    assert post(node.http, json.dumps(document).encode(), {"Content-Type": "application/json"}) == (200, b"{}")
    expect(backend, ["a/grpc", "b/http", "a/json", "b/json"])
    assert with_unknown_field in [request.SerializeToString() for _, request in backend.requests["http"]]
    wait_for(lambda: node.ledger("delivered", tenant="a") == 4, "the ledger has every outcome")


def test_refusals(testbed, exporters):
    node = testbed.adopt(Gateway(testbed, exporters, {"memory.limit": "128MiB"}))
    dangling, short_id = build("a/x"), build("a/x")
    dangling.dictionary.stack_table.pop()
    short_id.dictionary.link_table[1].span_id = b"1"
    # These resources share one long string, which inlining or a split by tenant would multiply.
    inlined, split = (build(*(f"t{n}/x" for n in range(300)), samples=1, references=True) for _ in range(2))
    for request, text in (inlined, "service.name"), (split, "main.c"):
        strings = request.dictionary.string_table
        strings[list(strings).index(text)] = "x" * (1 << 20)
    cases = (dangling, 400, b"stack_table"), (short_id, 400, b"ID length"), (inlined, 413, b"memory"), (split, 413, b"memory")
    for request, status, cause in cases:
        response = post(node.http, request.SerializeToString(), {})
        assert response[0] == status and cause in response[1], response
    assert node.ledger("accepted") == 0
    assert 429 in [node.send(f"limited/{n}") for n in range(50)]
    assert node.send("a/x") == 200


def test_splitting_and_dead_letters(testbed, backend, exporters):
    node, names = testbed.adopt(Gateway(testbed, exporters)), [f"a/{n}" for n in range(12)]
    backend.rejected, backend.bytes_max = b"a/old", 8000
    assert node.send(*names[:5], "a/old", *names[5:]) == 200
    # Pyroscope may have stored part of the rejected request, so only a replay resends it.
    wait_for(lambda: node.ledger("delivered") == 20 and node.ledger(part="not_in_ingestion_window") == 6, "the ledger has every outcome")
    backend.rejected = b"nothing"
    node.administer("dead-letters", "replay", "--tenant=a")
    expect(backend, [*names, "a/old"])


def test_expired_backlog_does_not_pause_delivery(testbed, backend, exporters):
    node = testbed.adopt(Gateway(testbed, exporters))
    backend.rejected = b"a/old"
    for number in range(40):
        assert node.send(f"a/old{number}") == 200
    wait_for(lambda: node.ledger(part="not_in_ingestion_window") == 80, "the ledger has every outcome")


def test_forwarding_to_another_gateway(testbed, backend, exporters):
    hub, names = testbed.adopt(Gateway(testbed, exporters)), [f"{team}/{n}" for n in range(10) for team in "ab"]
    edge = testbed.adopt(Gateway(testbed, exporter("otlp", hub.grpc) + exporter("otlphttp", hub.http, 'encoding = "json"'), attributes="site=eu"))
    for part in names[:2], names[2:]:
        assert edge.send(*part) == 200
        expect(backend, part, exactly=False)
    wait_for(lambda: hub.ledger("delivered") == 4 * len(names), "the ledger has every outcome")
    expect(backend, 2 * names)
    for _, request in backend.requests["grpc"]:
        assert [it.key for it in request.resource_profiles[0].resource.attributes] == ["service.name", "team", "site"]


def test_cluster_with_kills_and_handoff(testbed, backend, exporters):
    nodes = [testbed.adopt(Gateway(testbed, exporters), start=False) for _ in range(3)]
    Cluster(nodes, testbed.directory / "key").start()
    acknowledged = []
    stop = threading.Event()
    testbed.callback(stop.set)

    def load():
        while not stop.wait(0.1):
            names = [f"{team}/{len(acknowledged)}" for team in "ab"]
            with contextlib.suppress(OSError):
                if nodes[0].send(*names) == 200:
                    acknowledged.extend(names)

    client = threading.Thread(target=load)
    client.start()
    for backend.is_down in False, True:
        for node in nodes:
            node.kill()
            node.start()
            goal = node.ledger("accepted", part="otlphttp") + 10
            wait_for(lambda node=node, goal=goal: node.ledger("accepted", part="otlphttp") >= goal, "the node has a share of the load")
    stop.set()
    client.join()
    nodes[2].administer("cluster", "decommission")
    nodes[2].kill()
    backend.is_down = False
    expect(backend, acknowledged, exactly=False)
