"""The nodes, clients and backend of one recording.

An item is named TENANT/PROTOCOL-CONDITION/NUMBER, and its tenant and condition determine how the backend responds.
The tenant `none` stands for data that reaches the backend without a tenant.
"""

import collections
import contextlib
import hashlib
import http.server
import json
import re
import struct
import subprocess
import tempfile
import threading
import time
import urllib.request
import zipfile
from pathlib import Path

from mock_responses import MockApi
from ports import free_ports
from tier import Server, get, require, wait_until
from wire import field, fields, label, sample, snappy, unsnap, varint

PROTOCOLS = ("logs", "metrics", "traces", "write", "loki", "profiles")
PORT_VARIABLES = {"write": "WRITE_PORT", "loki": "LOKI_PORT", "profiles": "PROFILES_PORT", "otlp": "OTLP_PORT", "login": "LOGIN_PORT"}
# Fresh data bypasses a backlog of 1,000 records that is 30 seconds old.
BACKLOG_RECORDS = 1100
BACKLOG_SECONDS = 31

THROTTLED = b"Per stream rate limit exceeded (limit: 3MB/sec) while attempting to ingest for stream '{origin=\"loki-throttled\"}'"
OUT_OF_ORDER = b'user=a: err: out of order sample. timestamp=2026-01-01T00:00:00Z, series={a="b"}'
PARTIAL_SUCCESS = field(1, varint(1 << 3) + varint(1) + field(2, b"one record is invalid"))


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
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": name_origin(source)}}]}
        resources.append({"resource": resource, f"scope{scopes}": [scope]})
    return json.dumps({f"resource{scopes}": resources}).encode()


def build_request(protocol, items):
    """Returns the path, headers and body for pairs of a source (TENANT/PROTOCOL-CONDITION) and a number."""
    if protocol == "write":
        series = (encode_series("load", source, number, time.time_ns() // 10**6) for source, number in items)
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        return "/api/v1/metrics/write", headers, snappy(b"".join(series))
    if protocol == "profiles":
        stacks = "".join(f"item:{source}/{number};main 1\n" for source, number in items)
        return "/ingest?name=app&format=folded", {"Content-Type": "text/plain"}, stacks.encode()
    if protocol == "loki":
        streams = [
            {"stream": {"origin": name_origin(source)}, "values": [[str(time.time_ns()), f"item:{source}/{number};"]]}
            for source, number in items
        ]
        return "/loki/api/v1/push", {"Content-Type": "application/json"}, json.dumps({"streams": streams}).encode()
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


class Backend(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), BackendHandler)
        self.stored = set()
        self.attempts = collections.Counter()
        self.accepts_oldest_span = False
        threading.Thread(target=self.serve_forever, daemon=True).start()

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


class BackendHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        items = read_items(self.path, self.rfile.read(int(self.headers["Content-Length"])))
        status, body = self.server.respond(self.headers["X-Scope-OrgID"], items)
        self.send_response(status)
        self.send_header("Content-Type", "application/x-protobuf" if status == 200 else "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Recording:
    """The nodes of one recording, and the items that they have acknowledged."""

    def __init__(self, stack, corten, configuration):
        self.stack, self.corten = stack, corten
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (self.directory / "config.alloy").write_text(configuration)
        stack.enter_context(contextlib.chdir(self.directory))
        self.backend = Backend()
        self.api = MockApi()
        # Requests that the tests send, by name.
        self.requests = {}
        self.sent = collections.Counter()
        # Expected items that a component derives from the sent data.
        self.derived = []

    def start_node(self, name, admin, *flags, **environment):
        environment.update(zip(PORT_VARIABLES.values(), map(str, free_ports(len(PORT_VARIABLES)))))
        environment["BACKEND"] = f"http://127.0.0.1:{self.backend.server_port}"
        environment["API"] = self.api.url
        # Windows must still be open when the process is killed.
        environment["AGGREGATION_DELAY"] = "1m"
        environment["WAIT"] = "1h"
        flags += ("--stability.level=experimental", f"--storage.path={self.directory / name}", f"--server.http.listen-addr=127.0.0.1:{admin}")
        command = [self.corten, "run", str(self.directory / "config.alloy"), *flags]
        node = Server(command, admin, self.directory / f"{name}.log", environment)
        self.stack.callback(node.kill)
        node.start()
        return node

    def start_member(self, name, admin, seed):
        key = self.directory / "key"
        if not key.exists():
            key.write_bytes(subprocess.check_output([self.corten, "cluster", "key"]))
        flags = [
            "--cluster.enabled",
            f"--cluster.node-name={name}",
            f"--cluster.key-file={key}",
            f"--cluster.listen-addr=127.0.0.1:{admin}",
            f"--cluster.peer-listen-addr=127.0.0.1:{free_ports(1)[0]}",
            f"--cluster.join-addresses=127.0.0.1:{seed}",
            "--cluster.order-timeout=1h",
        ]
        return self.start_node(name, admin, *flags)

    def post(self, node, protocol, tenant, request):
        path, headers, body = request
        port = node.environment[PORT_VARIABLES.get(protocol, "OTLP_PORT")]
        headers = {**headers, "X-Scope-OrgID": tenant} if tenant else headers
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}{path}", body, headers), timeout=60).close()

    def send(self, node, tenant, origins, requests=2):
        """Sends requests with the next item of each origin (PROTOCOL-CONDITION)."""
        protocol, sources = origins[0].split("-")[0], [f"{tenant}/{origin}" for origin in origins]
        for _ in range(requests):
            self.post(node, protocol, tenant, build_request(protocol, [(source, self.sent[source]) for source in sources]))
            self.sent.update(sources)
            # Samples of one series need different timestamps.
            time.sleep(0.002)

    def queue_data(self, node):
        for protocol in PROTOCOLS:
            self.send(node, "first", [f"{protocol}-down"])

    def park(self, node, tenant, origins):
        """Sends two failing items of each origin, and valid data until they are parked."""
        expected = node.metric("corten_queue_parked_items{") + 2 * len(origins)
        for origin in origins:
            self.send(node, tenant, [origin])

        def is_parked():
            for origin in origins:
                self.send(node, tenant, [origin.split("-")[0] + "-valid"], 1)
            time.sleep(2)
            return node.metric("corten_queue_parked_items{") == expected

        require(f"the failing data of {tenant} is parked", is_parked)

    def park_data(self, node):
        self.park(node, "parked", [f"{protocol}-failing" for protocol in ("write", "metrics", "logs", "traces", "loki")])
        self.park(node, "throttled", ["loki-throttled"])
        self.park(node, "items", ["logs-poison", "loki-poison"])

    def reject_data(self, node):
        for protocol in PROTOCOLS:
            self.send(node, "rejected", [f"{protocol}-invalid"], 1)
        self.send(node, "partial", ["logs-a", "logs-b"], 1)
        self.send(node, "replayed", ["write-a"], 1)
        expected = {"invalid", "partial_success", "replayed"}
        require(f"the dead letters have the reasons {expected}", lambda: expected <= self.reasons(node))
        require("every protocol has a dead letter", lambda: len(self.dead_letters(node, "rejected")) == len(PROTOCOLS))

    def interrupt_requests(self, node):
        """Leaves requests of which one item is delivered, one is rejected and one is being retried."""
        for protocol in ("logs", "write", "loki"):
            self.send(node, "interrupted", [f"{protocol}-{condition}" for condition in ("valid", "invalid", "down")], 1)
        require("the valid items arrive", lambda: self.count_stored("interrupted") == 3)

    def open_second_queue(self, node):
        self.send(node, "second", ["traces-down"], BACKLOG_RECORDS)
        time.sleep(BACKLOG_SECONDS)
        self.backend.accepts_oldest_span = True
        require("fresh data goes first", lambda: "sending fresh data first" in node.log.read_text())
        self.send(node, "second", ["traces-fresh"])

    def send_counters(self, node):
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        now = time.time_ns() // 10**6
        for value, at in ((100, now - 1000), (121, now)):
            series = (encode_series("jobs_total", "aggregated/write-total", value, at, label("pod", pod)) for pod in "ab")
            self.post(node, "write", "aggregated", ("/api/v1/metrics/write", headers, snappy(b"".join(series))))
        self.derived.append("aggregated/write-total/42")

    def aggregate(self, node):
        """Leaves an open window, whose input has left the WAL."""
        self.send_counters(node)
        is_saved = r'corten_ledger_items_total\{.*outcome="aggregated".*\} 4\n'
        require("the state is saved", lambda: re.search(is_saved, get(node.port, "/metrics")))

    def count_stored(self, tenant):
        return sum(item.startswith(f"{tenant}/") for item in list(self.backend.stored))

    def dead_letters(self, node, tenant=None):
        letters = json.loads(get(node.port, "/api/v0/dead-letters"))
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
        port = PORT_VARIABLES.get(protocol, "OTLP_PORT")
        self.requests[name] = {"port": port, "path": path, "headers": headers, "body": body.decode()}

    def require_valid_items(self):
        def find_missing():
            return [item for item in self.list_undelivered() if "-valid/" in item]

        if not wait_until(lambda: not find_missing()):
            raise SystemExit(f"the backend lacks {find_missing()}")

    def list_undelivered(self):
        sent = (f"{source}/{number}" for source, count in self.sent.items() for number in range(count))
        return [item for item in sent if item not in self.backend.stored]

    def finish(self, node, path, after_kill=lambda: None, settle_seconds=8, stop=Server.kill):
        """Kills the node, and returns an archive with the items that the backend lacks and the dead letters."""
        # Acknowledgements and Kafka offsets are written in the background.
        time.sleep(settle_seconds)
        letters = self.dead_letters(node)
        stop(node)
        after_kill()
        undelivered = self.list_undelivered()
        archive = zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=9)
        archive.writestr("expected.json", json.dumps({"undelivered": undelivered + self.derived, "deadLetters": letters}))
        if self.requests:
            archive.writestr("requests.json", json.dumps(self.requests))
        return archive

    def add_storage(self, archive):
        storage = self.directory / "recorded"
        for file in sorted(storage.rglob("*")):
            name = f"data/{file.relative_to(storage)}"
            if file.is_symlink():
                link = zipfile.ZipInfo(name)
                link.external_attr = file.lstat().st_mode << 16
                archive.writestr(link, str(file.readlink()))
            # RocksDB's own log and options have the paths of this host.
            elif file.is_file() and not file.name.startswith(("LOG", "OPTIONS")):
                archive.write(file, name)
        subprocess.check_call([self.corten, "wal", "list", f"--storage.path={storage}"])

    def add_files(self, archive, pattern):
        # Extracting them in this order keeps the order of their modification times.
        for file in sorted(self.directory.glob(pattern), key=lambda file: file.stat().st_mtime_ns):
            archive.write(file, file.relative_to(self.directory))
