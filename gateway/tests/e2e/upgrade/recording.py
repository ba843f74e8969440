"""The nodes, clients and backend of one recording.

An item is named TENANT/PROTOCOL-CONDITION/NUMBER, and its tenant and condition determine how the backend responds.
The tenant `none` stands for data that reaches the backend without a tenant.
"""

import collections
import contextlib
import hashlib
import json
import re
import struct
import time
import zipfile

from e2e.harness import Cluster, Response, http, run
from e2e.harness.wire import field, fields, label, sample, unsnap, varint
from e2e.prometheus.clients import json_request, resource, wait_for, write_request
from e2e.upgrade.mock_responses import MockApi

PROTOCOLS = ("logs", "metrics", "traces", "write", "loki", "profiles")
PORTS = ("write", "loki", "profiles", "otlp", "login")
NO_DRAIN = {"storage.drain-timeout": "0s"}
# Fresh data bypasses a backlog of 1,000 records that is 30 seconds old.
BACKLOG_RECORDS = 1100
BACKLOG_SECONDS = 31

THROTTLED = (
    b"Per stream rate limit exceeded (limit: 3MB/sec) while attempting to ingest for stream "
    b"'{origin=\"loki-throttled\"}'"
)
OUT_OF_ORDER = b'user=a: err: out of order sample. timestamp=2026-01-01T00:00:00Z, series={a="b"}'
PARTIAL_SUCCESS = field(1, varint(1 << 3) + varint(1) + field(2, b"one record is invalid"))


def port_name(protocol):
    return protocol if protocol in PORTS else "otlp"


def encode_series(name, source, value, milliseconds, labels=b""):
    return field(1, label("__name__", name) + label("item", source) + labels + sample(value, milliseconds))


def name_origin(source):
    """Names a stream or resource. A poison item shares it with valid ones."""
    return source.split("/")[1].replace("poison", "valid")


def build_otlp(signal, items):
    now, resources = str(time.time_ns()), []
    scopes = "Spans" if signal == "traces" else signal.title()
    for source, number in items:
        text = f"item:{source}/{number};"
        if signal == "logs":
            scope = {"logRecords": [{"timeUnixNano": now, "body": {"stringValue": text}}]}
        elif signal == "metrics":
            scope = {"metrics": [{"name": text, "gauge": {"dataPoints": [{"timeUnixNano": now, "asDouble": 1}]}}]}
        else:
            digest = hashlib.sha256(text.encode()).hexdigest()
            scope = {"spans": [{"name": text, "traceId": digest[:32], "spanId": digest[-16:]}]}
        resources.append({"resource": resource(name_origin(source)), f"scope{scopes}": [scope]})
    return json.dumps({f"resource{scopes}": resources}).encode()


def build_request(protocol, items):
    """Returns the path, headers and body for pairs of a source (TENANT/PROTOCOL-CONDITION) and a number."""
    if protocol == "write":
        series = (encode_series("load", source, number, time.time_ns() // 10**6) for source, number in items)
        return write_request(b"".join(series))
    if protocol == "profiles":
        stacks = "".join(f"item:{source}/{number};main 1\n" for source, number in items)
        return "/ingest?name=app&format=folded", {"Content-Type": "text/plain"}, stacks.encode()
    if protocol == "loki":
        streams = [
            {"stream": {"origin": name_origin(source)}, "values": [[str(time.time_ns()), f"item:{source}/{number};"]]}
            for source, number in items
        ]
        return json_request("/loki/api/v1/push", {"streams": streams})
    return f"/v1/{protocol}", {"Content-Type": "application/json"}, build_otlp(protocol, items)


def read_items(path, body):
    if path.startswith("/api/v1/write"):
        items = []
        for series in fields(unsnap(body), 1):
            [source] = (fields(pair, 2)[0].decode() for pair in fields(series, 1) if fields(pair, 1) == [b"item"])
            values = (struct.unpack("<d", point[1:9])[0] if point[0] == 9 else 0 for point in fields(series, 2))
            items += [f"{source}/{value:.0f}" for value in values]
        return items
    return [item.decode() for item in re.findall(rb"item:([\w/-]+);", unsnap(body) if "loki" in path else body)]


class Backend:
    def __init__(self):
        self.stored = set()
        self.attempts = collections.Counter()
        self.accepts_oldest_span = False

    def handle(self, request):
        status, body = self.respond(request.tenant, read_items(request.path, request.body))
        return Response(status, body, {"Content-Type": "application/x-protobuf" if status == 200 else "text/plain"})

    def respond(self, tenant, items):
        self.attempts[tenant] += 1
        conditions = {item.split("/")[1].partition("-")[2] for item in items}
        if tenant == "replayed":
            return (504, b"") if self.attempts[tenant] == 1 else (400, OUT_OF_ORDER)
        if tenant == "partial":
            return 200, PARTIAL_SUCCESS
        if "invalid" in conditions:
            return 400, b"invalid item"
        if "throttled" in conditions:
            return 429, THROTTLED
        if conditions & {"failing", "poison"}:
            return 500, b"internal error"
        if conditions == {"valid"} or (self.accepts_oldest_span and "second/traces-down/0" in items):
            self.stored.update(items)
            return 200, b""
        return 503, b""


class Recording:
    """The nodes of one recording, and the items that they have acknowledged."""

    def __init__(self, testbed, configuration):
        self.testbed, self.directory = testbed, testbed.directory
        self.config = self.directory / "config.alloy"
        self.config.write_text(configuration)
        # Positions contain relative paths, so that the tests can use another directory.
        testbed.enter_context(contextlib.chdir(self.directory))
        self.backend, self.api = Backend(), MockApi(testbed)
        self.backend_url = testbed.backend(self.backend.handle, keep_requests=False).url
        # Requests that the tests send, by name.
        self.requests = {}
        self.sent = collections.Counter()
        # Expected items that a component derives from the sent data.
        self.derived = []

    def create_node(self, name, flags=None, **environment):
        # Windows must still be open when the process is killed.
        environment |= {"AGGREGATION_DELAY": "1m", "WAIT": "1h"}
        environment |= {"BACKEND": self.backend_url, "API": self.api.url, "HOME": self.directory}
        options = {"ports": PORTS, "environment": environment, "cwd": self.directory, "start": False}
        flags = {"stability.level": "experimental", **(flags or {})}
        return self.testbed.node(self.config, name=name, flags=flags, **options)

    def start_node(self, flags=None, **environment):
        return self.create_node("recorded", flags, **environment).start()

    def create_members(self, *names):
        """Each joins the first one when it is started."""
        nodes = [self.create_node(name, {"cluster.order-timeout": "1h"}) for name in names]
        for node in nodes:
            node.flags["cluster.join-addresses"] = nodes[0].address
        return Cluster(nodes, self.directory / "key").nodes

    def post(self, node, protocol, tenant, request):
        path, headers, body = request
        headers = {**headers, "X-Scope-OrgID": tenant} if tenant else headers
        http(f"http://127.0.0.1:{node.ports[port_name(protocol)]}{path}", body, headers=headers, timeout=60)

    def send(self, node, tenant, origins, requests=2):
        """Sends requests with the next item of each origin (PROTOCOL-CONDITION)."""
        protocol, sources = origins[0].split("-")[0], [f"{tenant}/{origin}" for origin in origins]
        for _ in range(requests):
            items = [(source, self.sent[source]) for source in sources]
            self.post(node, protocol, tenant, build_request(protocol, items))
            self.sent.update(sources)
            # Samples of one series need different timestamps.
            time.sleep(0.002)

    def queue_data(self, node):
        for protocol in PROTOCOLS:
            self.send(node, "first", [f"{protocol}-down"])

    def park(self, node, tenant, origins):
        """Sends two failing items of each origin, and valid data until they are parked."""
        expected = node.metric("corten_queue_parked_items") + 2 * len(origins)
        for origin in origins:
            self.send(node, tenant, [origin])

        def is_parked():
            for origin in origins:
                self.send(node, tenant, [origin.split("-")[0] + "-valid"], 1)
            time.sleep(2)
            return node.metric("corten_queue_parked_items") == expected

        wait_for(is_parked, f"the failing data of {tenant} is parked")

    def park_data(self, node):
        self.park(node, "parked", [f"{name}-failing" for name in ("write", "metrics", "logs", "traces", "loki")])
        self.park(node, "throttled", ["loki-throttled"])
        self.park(node, "items", ["logs-poison", "loki-poison"])

    def reject_data(self, node):
        for protocol in PROTOCOLS:
            self.send(node, "rejected", [f"{protocol}-invalid"], 1)
        self.send(node, "partial", ["logs-a", "logs-b"], 1)
        self.send(node, "replayed", ["write-a"], 1)
        # In a cluster, the newer sample can be from another member.
        expected = {"invalid", "partial_success", "out_of_order" if "cluster.enabled" in node.flags else "replayed"}
        wait_for(lambda: expected <= self.reasons(node), f"the dead letters have the reasons {expected}")
        wait_for(lambda: len(self.dead_letters(node, "rejected")) == len(PROTOCOLS), "every protocol has a dead letter")

    def interrupt_requests(self, node):
        """Leaves requests of which one item is delivered, one is rejected and one is being retried."""
        for protocol in ("logs", "write", "loki"):
            self.send(node, "interrupted", [f"{protocol}-{condition}" for condition in ("valid", "invalid", "down")], 1)
        wait_for(lambda: self.count_stored("interrupted") == 3, "the valid items arrive")

    def open_second_queue(self, node):
        self.send(node, "second", ["traces-down"], BACKLOG_RECORDS)
        time.sleep(BACKLOG_SECONDS)
        self.backend.accepts_oldest_span = True
        wait_for(lambda: "sending fresh data first" in node.output(), "fresh data goes first")
        self.send(node, "second", ["traces-fresh"])

    def send_counters(self, node):
        now = time.time_ns() // 10**6
        for value, at in ((100, now - 1000), (121, now)):
            pods = (label("pod", pod) for pod in "ab")
            series = (encode_series("jobs_total", "aggregated/write-total", value, at, pod) for pod in pods)
            self.post(node, "write", "aggregated", write_request(b"".join(series)))
        self.derived.append("aggregated/write-total/42")

    def aggregate(self, node):
        """Leaves an open window, whose input has left the WAL."""
        self.send_counters(node)

        def is_saved():
            samples = node.samples("corten_ledger_items_total")
            return any(one.labels["outcome"] == "aggregated" and one.value == 4 for one in samples)

        wait_for(is_saved, "the state is saved")

    def count_stored(self, tenant):
        return sum(item.startswith(f"{tenant}/") for item in list(self.backend.stored))

    def dead_letters(self, node, tenant=None):
        letters = node.request("/api/v0/dead-letters").json()
        return [letter for letter in letters if tenant in (None, letter["tenant"])]

    def reasons(self, node):
        return {letter["reason"] for letter in self.dead_letters(node)}

    def number_items(self, source, count=2):
        """Returns the text of the next items of a source."""
        first = self.sent[source]
        self.sent[source] += count
        return [f"item:{source}/{number};" for number in range(first, first + count)]

    def save_request(self, name, protocol, request):
        """Saves a request with a JSON body for the tests."""
        path, headers, body = request
        port = f"{port_name(protocol).upper()}_PORT"
        self.requests[name] = {"port": port, "path": path, "headers": headers, "body": body.decode()}

    def require_valid_items(self):
        def find_missing():
            return [item for item in self.list_undelivered() if "-valid/" in item]

        wait_for(lambda: not find_missing(), "the backend has all valid items", details=find_missing)

    def list_undelivered(self):
        sent = (f"{source}/{number}" for source, count in self.sent.items() for number in range(count))
        return [item for item in sent if item not in self.backend.stored]

    def finish(self, node, path, after_kill=lambda: None, settle_seconds=8, is_graceful=False):
        """Kills the node, and returns an archive with the items that the backend lacks and the dead letters."""
        # Acknowledgements and Kafka offsets are written in the background.
        time.sleep(settle_seconds)
        letters = self.dead_letters(node)
        if is_graceful:
            assert node.stop() == 0
        node.kill()
        after_kill()
        expected = {"undelivered": self.list_undelivered() + self.derived, "deadLetters": letters}
        archive = zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=9)
        archive.writestr("expected.json", json.dumps(expected))
        if self.requests:
            archive.writestr("requests.json", json.dumps(self.requests))
        return archive

    def add_storage(self, archive):
        storage = self.directory / "recorded/data"
        for file in sorted(storage.rglob("*")):
            name = f"data/{file.relative_to(storage)}"
            if file.is_symlink():
                link = zipfile.ZipInfo(name)
                link.external_attr = file.lstat().st_mode << 16
                archive.writestr(link, str(file.readlink()))
            # RocksDB's own log and options have the paths of this host.
            elif file.is_file() and not file.name.startswith(("LOG", "OPTIONS")):
                archive.write(file, name)
        print(run(self.testbed.corten, "wal", "list", f"--storage.path={storage}").stdout)

    def add_files(self, archive, pattern):
        # Extracting them in this order keeps the order of their modification times.
        for file in sorted(self.directory.glob(pattern), key=lambda file: file.stat().st_mtime_ns):
            archive.write(file, file.relative_to(self.directory))
