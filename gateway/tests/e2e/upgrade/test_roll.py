"""Upgrades a three-node cluster under load and rolls it back, following docs/operate/upgrade.md.

The backend is down during each roll. A node that stops can hand off its backlog to the other version, and one that is
killed restarts with the backlog that the other version wrote.
After each restart, all nodes must form one cluster, and each target must return to its owner. After each roll, the
backend must have every acknowledged item. It is a mock that accepts samples in any order.

`OLD=PATH` is an existing binary of the last release.
"""

import collections
import functools
import hashlib
import itertools
import json
import re
import threading
from time import monotonic

import cramjam
import pytest

from e2e.harness import Response
from e2e.harness.wire import field, label, sample
from e2e.prometheus.clients import (
    Client,
    in_background,
    json_request,
    resource,
    wait_for,
    write_request,
)

pytestmark = pytest.mark.suite("upgrade", part="upgrade")

PORTS_BY_KIND = {"logs": "otlp", "metrics": "otlp", "traces": "otlp", "write": "write", "loki": "loki"}
NODES = 3
TARGETS = 12
ITEMS = 6  # per request
SCRAPE_GAP_MAX = 8  # seconds; a handover can take five

CONFIGURATION = """
otelcol.receiver.otlp "in" {
  http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
  clustering { enabled = true }
  output {
    logs    = [otelcol.exporter.otlphttp.out.input]
    metrics = [otelcol.exporter.otlphttp.out.input]
    traces  = [otelcol.exporter.otlphttp.out.input]
  }
}

otelcol.exporter.otlphttp "out" {
  client { endpoint = sys.env("BACKEND") }
  retry_on_failure {
    initial_interval = "500ms"
    max_interval     = "1s"
  }
}

prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  forward_to = [prometheus.remote_write.out.receiver]
}

prometheus.remote_write "out" {
  endpoint { url = sys.env("BACKEND") + "/api/v1/write" }
}

loki.source.api "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("LOKI_PORT"))
  }
  forward_to = [loki.write.out.receiver]
}

loki.write "out" {
  endpoint {
    url                = sys.env("BACKEND") + "/loki/api/v1/push"
    max_backoff_period = "1s"
  }
}

prometheus.scrape "in" {
  targets         = encoding.from_json(sys.env("TARGETS"))
  bearer_token    = sys.env("NODE")
  scrape_interval = "1s"
  scrape_timeout  = "1s"
  clustering { enabled = true }
  forward_to = [prometheus.remote_write.out.receiver]
}
"""


def item_ids(kind, request):
    return [f"<{kind}-{request}-{n}>" for n in range(ITEMS)]


def build_request(kind, request, milliseconds):
    """Returns the path, headers and body of a request whose items each contain a unique ID."""
    ids, time = item_ids(kind, request), str(milliseconds * 1_000_000)
    if kind == "write":
        series = (field(1, label("__name__", "written") + label("id", item) + sample(1, milliseconds)) for item in ids)
        return write_request(b"".join(series))
    if kind == "loki":
        stream = {"stream": {"job": "roll"}, "values": [[time, item] for item in ids]}
        return json_request("/loki/api/v1/push", {"streams": [stream]})
    signal = "Spans" if kind == "traces" else kind.title()
    resources = [
        {"resource": resource(str(n)), f"scope{signal}": [otlp_scope(kind, item, time)]} for n, item in enumerate(ids)
    ]
    return json_request(f"/v1/{kind}", {f"resource{signal}": resources})


def otlp_scope(kind, item, time):
    if kind == "logs":
        return {"logRecords": [{"timeUnixNano": time, "body": {"stringValue": item}}]}
    if kind == "metrics":
        return {"metrics": [{"name": item, "gauge": {"dataPoints": [{"timeUnixNano": time, "asDouble": 1}]}}]}
    digest = hashlib.sha256(item.encode()).hexdigest()
    return {"spans": [{"name": item, "traceId": digest[:32], "spanId": digest[-16:], "startTimeUnixNano": time}]}


class Backend:
    """Stores item IDs in any order. Also serves the scrape targets, and records which nodes scrape them."""

    def __init__(self):
        self.is_up, self.lock = True, threading.Lock()
        self.stored = collections.Counter()
        self.scrapers = [[] for _ in range(TARGETS)]
        self.scrape_times = [[] for _ in range(TARGETS)]

    def handle(self, request):
        if request.method == "GET":
            self.scrapers[int(request.path[1:])].append(request.headers["Authorization"])
            self.scrape_times[int(request.path[1:])].append(monotonic())
        elif self.is_up:
            is_otlp = request.path.startswith("/v1/")
            body = request.decompressed() if is_otlp else bytes(cramjam.snappy.decompress_raw(request.body))
            with self.lock:
                self.stored.update(item.decode() for item in re.findall(rb"<[a-z]+-\d+-\d+>", body))
        else:
            return Response(503)
        return Response(200)

    def owners(self):
        """Returns the set of nodes that make the next two scrapes of each target."""
        self.scrapers = [[] for _ in range(TARGETS)]
        wait_for(lambda: all(len(nodes) >= 2 for nodes in self.scrapers), "every target is scraped twice")
        return [set(nodes) for nodes in self.scrapers]

    def wait_for_single_owners(self):
        def single_owners():
            owners = self.owners()
            return all(len(nodes) == 1 for nodes in owners) and owners

        return wait_for(single_owners, "every target has one owner")


class Rollout:
    """A running cluster of the last release, its backend and its clients."""

    def __init__(self, testbed, released):
        self.new, self.backend = testbed.corten, Backend()
        server = testbed.backend(self.backend.handle, keep_requests=False)
        targets = [
            {"__address__": server.address, "__metrics_path__": f"/{n}", "instance": str(n)} for n in range(TARGETS)
        ]
        options = {"binary": released, "flags": {"cluster.balance-interval": "0s"}, "ports": ["otlp", "write", "loki"]}
        self.nodes = testbed.cluster(CONFIGURATION, NODES, start=False, **options).nodes
        for node in self.nodes:
            node.environment |= {"NODE": node.name, "TARGETS": json.dumps(targets), "BACKEND": server.url}
            node.start()
        self.clients = {
            kind: Client(self.nodes, port, functools.partial(build_request, kind))
            for kind, port in PORTS_BY_KIND.items()
        }
        self.wait_for_one_cluster()
        self.owners = self.backend.wait_for_single_owners()

    def wait_for_one_cluster(self):
        def states():
            return [[peer["state"] for peer in node.request("/api/v0/web/peers").json()] for node in self.nodes]

        wait_for(lambda: states() == [["participant"] * NODES] * NODES, "all nodes are active", details=states)

    def roll_with_backlog(self, binary, is_killed):
        self.backend.is_up = False
        for node in self.nodes:
            wait_for(lambda node=node: node.metric("corten_queue_items") >= 300, "the node has a backlog")
            if is_killed:
                node.kill()
            else:
                assert node.stop() == 0
            node.binary = binary
            node.start()
            self.wait_for_one_cluster()
            if all(node.binary == self.new for node in self.nodes):
                # A new ring key applies only now.
                self.backend.wait_for_single_owners()
            else:
                wait_for(lambda: self.backend.owners() == self.owners, "every target has only its original owner")
        self.backend.is_up = True

    def assert_all_delivered(self):
        counts = {kind: client.acknowledged for kind, client in self.clients.items()}
        assert all(counts.values())
        expected = [item for kind, count in counts.items() for n in range(count) for item in item_ids(kind, n)]
        stored = self.backend.stored

        def missing():
            return collections.Counter(item[1:].split("-")[0] for item in expected if not stored[item])

        wait_for(lambda: not missing(), "no acknowledged items are missing", details=missing)
        print(f"{len(expected)} items delivered, {sum(stored[item] > 1 for item in expected)} duplicated")


@pytest.mark.parametrize("is_killed", [False, True], ids=["stopped", "killed"])
def test_upgrade_and_rollback_with_backlogs(testbed, corten, released, is_killed):
    rollout = Rollout(testbed, released)
    with in_background(*(client.run for client in rollout.clients.values())):
        rollout.roll_with_backlog(corten, is_killed)
        rollout.assert_all_delivered()
        rollout.roll_with_backlog(released, is_killed)
    rollout.assert_all_delivered()

    gaps = (later - earlier for times in rollout.backend.scrape_times for earlier, later in itertools.pairwise(times))
    assert max(gaps) <= SCRAPE_GAP_MAX
