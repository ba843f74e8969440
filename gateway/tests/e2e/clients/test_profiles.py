"""Tests OTLP profiles between clients and backends that use the official protobuf classes."""

import base64
import contextlib
import gzip
import http.client
import json
import os
import subprocess
import threading
from collections.abc import Iterable

from google.protobuf.json_format import MessageToDict
from otlp_profiles import Backend, build, export, post, resolve
from processes import ProcessTest, free_port, get

RECEIVER = """
otelcol.receiver.otlp "in" {
    grpc { endpoint = "127.0.0.1:" + sys.env("GRPC") }
    http { endpoint = "127.0.0.1:" + sys.env("HTTP") }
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


def exporter(kind: str, port: int, settings: str = "") -> str:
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


class Node:
    """A gateway that keeps its ports and storage across restarts."""

    def __init__(self, test: ProcessTest, config: str, *flags: str, attributes: str = "") -> None:
        self.test, self.flags, self.attributes = test, flags, attributes
        self.http, self.grpc, self.admin = free_port(), free_port(), f"127.0.0.1:{free_port()}"
        (test.directory / f"{self.http}.alloy").write_text(RECEIVER + config)
        self.start()

    def start(self) -> None:
        flags = f"--storage.path={self.http}", f"--server.http.listen-addr={self.admin}", "--stability.level=experimental"
        variables = {"HTTP": str(self.http), "GRPC": str(self.grpc), "OTEL_RESOURCE_ATTRIBUTES": self.attributes}
        self.process = self.test.start(self.http, os.environ["CORTEN"], "run", f"{self.http}.alloy", *flags, *self.flags, **variables)
        self.test.wait_until(lambda: get(f"http://{self.admin}/-/ready"))

    def restart(self) -> None:
        self.process.kill()
        self.process.wait()
        self.start()

    def send(self, *names: str) -> int:
        return post(self.http, build(*names, references=True).SerializeToString(), {})[0]

    def command(self, *arguments: str) -> None:
        subprocess.check_output([os.environ["CORTEN"], *arguments, f"--server=http://{self.admin}"])

    def metric(self, name: str, *labels: str) -> float:
        lines = get(f"http://{self.admin}/metrics").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(name) and all(label in line for label in labels))

    def ledger(self, *labels: str) -> float:
        return self.metric("corten_ledger_items_total", 'signal="profiles"', *labels)


class ProfilesTest(ProcessTest):
    def setUp(self) -> None:
        super().setUp()
        self.backend = Backend()
        self.addCleanup(self.backend.stop)
        self.exporters = exporter("otlp", self.backend.grpc_port) + exporter("otlphttp", self.backend.http.server_port)

    def expect(self, names: Iterable[str], exactly: bool = True) -> None:
        """Both backends get each profile intact, for its tenant, and without another tenant's strings."""
        names = sorted(names)
        for protocol, requests in self.backend.requests.items():
            self.wait_until(lambda protocol=protocol: set(self.backend.names(protocol)) >= set(names), "delivery")
            if exactly:
                self.assertEqual(self.backend.names(protocol), names)
            for tenant, request in requests:
                self.assertEqual({text.split("/")[0] for text in request.dictionary.string_table if "/" in text}, {tenant})
                for resource in request.resource_profiles:
                    sent = build(resource.resource.attributes[0].value.string_value)
                    expected = resolve(sent.resource_profiles[0].scope_profiles[0], sent.dictionary)
                    self.assertEqual(resolve(resource.scope_profiles[0], request.dictionary), expected)

    def test_protocols_and_tenants(self) -> None:
        node = Node(self, self.exporters, "--storage.deduplication-window=10m")
        export(node.grpc, build("a/grpc"), "a")
        with_unknown_field = build("b/http").SerializeToString() + b"\x7a\x03new"
        for _ in range(2):
            self.assertEqual(post(node.http, gzip.compress(with_unknown_field), {"Content-Encoding": "gzip"}), (200, b""))
        document = MessageToDict(build("a/json", "b/json", references=True))
        for link in document["dictionary"]["linkTable"]:
            link.update({key: base64.b64decode(value).hex() for key, value in link.items()})
        self.assertEqual(post(node.http, json.dumps(document).encode(), {"Content-Type": "application/json"}), (200, b"{}"))
        self.expect(["a/grpc", "b/http", "a/json", "b/json"])
        self.assertIn(with_unknown_field, [request.SerializeToString() for _, request in self.backend.requests["http"]])
        self.wait_until(lambda: node.ledger('"delivered"', 'tenant="a"') == 4)

    def test_refusals(self) -> None:
        node = Node(self, self.exporters, "--memory.limit=128MiB")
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
            self.assertTrue(response[0] == status and cause in response[1], response)
        self.assertEqual(node.ledger('"accepted"'), 0)
        self.assertIn(429, [node.send(f"limited/{n}") for n in range(50)])
        self.assertEqual(node.send("a/x"), 200)

    def test_splitting_and_dead_letters(self) -> None:
        node, names = Node(self, self.exporters), [f"a/{n}" for n in range(12)]
        self.backend.rejected, self.backend.bytes_max = b"a/old", 8000
        self.assertEqual(node.send(*names[:5], "a/old", *names[5:]), 200)
        # Pyroscope may have stored part of the rejected request, so only a replay resends it.
        self.wait_until(lambda: node.ledger('"delivered"') == 20 and node.ledger("not_in_ingestion_window") == 6)
        self.backend.rejected = b"nothing"
        node.command("dead-letters", "replay", "--tenant=a")
        self.expect([*names, "a/old"])

    def test_expired_backlog_does_not_pause_delivery(self) -> None:
        node = Node(self, self.exporters)
        self.backend.rejected = b"a/old"
        for number in range(40):
            self.assertEqual(node.send(f"a/old{number}"), 200)
        self.wait_until(lambda: node.ledger("not_in_ingestion_window") == 80)

    def test_forwarding_to_another_gateway(self) -> None:
        hub, names = Node(self, self.exporters), [f"{team}/{n}" for n in range(10) for team in "ab"]
        edge = Node(self, exporter("otlp", hub.grpc) + exporter("otlphttp", hub.http, 'encoding = "json"'), attributes="site=eu")
        for part in names[:2], names[2:]:
            self.assertEqual(edge.send(*part), 200)
            self.expect(part, exactly=False)
        self.wait_until(lambda: hub.ledger('"delivered"') == 4 * len(names))
        self.expect(2 * names)
        for _, request in self.backend.requests["grpc"]:
            self.assertEqual([it.key for it in request.resource_profiles[0].resource.attributes], ["service.name", "team", "site"])

    def test_cluster_with_kills_and_handoff(self) -> None:
        (self.directory / "key").write_bytes(subprocess.check_output([os.environ["CORTEN"], "cluster", "key"]))
        gossip, nodes = [f"127.0.0.1:{free_port()}" for _ in range(3)], []
        for index, address in enumerate(gossip):
            flags = ["enabled", "key-file=key", f"node-name=n{index}", f"listen-addr={address}"]
            flags += [f"peer-listen-addr=127.0.0.1:{free_port()}", f"join-addresses={','.join(gossip)}"]
            nodes.append(Node(self, self.exporters, *(f"--cluster.{flag}" for flag in flags)))
        acknowledged: list[str] = []
        stop = threading.Event()
        self.addCleanup(stop.set)

        def load() -> None:
            while not stop.wait(0.1):
                names = [f"{team}/{len(acknowledged)}" for team in "ab"]
                with contextlib.suppress(OSError, http.client.HTTPException):
                    if nodes[0].send(*names) == 200:
                        acknowledged.extend(names)

        client = threading.Thread(target=load)
        client.start()
        for self.backend.is_down in False, True:
            for node in nodes:
                node.restart()
                goal = node.ledger('"accepted"', "otlphttp") + 10
                self.wait_until(lambda node=node, goal=goal: node.ledger('"accepted"', "otlphttp") >= goal, "a share of the load")
        stop.set()
        client.join()
        nodes[2].command("cluster", "decommission")
        nodes[2].process.kill()
        self.backend.is_down = False
        self.expect(acknowledged, exactly=False)
