"""Upgrades a three-node cluster under load and rolls it back, following docs/operate/upgrade.md.

The backend is down during each roll, so every node restarts with a backlog that the other version wrote.

Requires only the standard library. Usage: roll.py PATH_OF_CORTEN PATH_OF_OLD_CORTEN
"""

import collections
import gzip
import hashlib
import http.server
import itertools
import json
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from time import monotonic

from tier import Client, Server, free_ports, get, require, wait_until
from wire import field, label, sample, snappy, unsnap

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
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        return "/api/v1/metrics/write", headers, snappy(b"".join(series))
    if kind == "loki":
        stream = {"stream": {"job": "roll"}, "values": [[time, item] for item in ids]}
        path, body = "/loki/api/v1/push", {"streams": [stream]}
    else:
        signal = "Spans" if kind == "traces" else kind.title()
        resources = [
            {
                "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": str(n)}}]},
                f"scope{signal}": [otlp_scope(kind, item, time)],
            }
            for n, item in enumerate(ids)
        ]
        path, body = f"/v1/{kind}", {f"resource{signal}": resources}
    return path, {"Content-Type": "application/json"}, json.dumps(body).encode()


def otlp_scope(kind, item, time):
    if kind == "logs":
        return {"logRecords": [{"timeUnixNano": time, "body": {"stringValue": item}}]}
    if kind == "metrics":
        return {"metrics": [{"name": item, "gauge": {"dataPoints": [{"timeUnixNano": time, "asDouble": 1}]}}]}
    digest = hashlib.sha256(item.encode()).hexdigest()
    return {"spans": [{"name": item, "traceId": digest[:32], "spanId": digest[-16:], "startTimeUnixNano": time}]}


class Backend(http.server.ThreadingHTTPServer):
    """Stores item IDs in any order. Also serves the scrape targets, and records which nodes scrape them."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), BackendHandler)
        self.is_up, self.lock = True, threading.Lock()
        self.stored = collections.Counter()
        self.scrapers = [[] for _ in range(TARGETS)]
        self.scrape_times = [[] for _ in range(TARGETS)]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def owners(self):
        """Returns the set of nodes that make the next two scrapes of each target."""
        self.scrapers = [[] for _ in range(TARGETS)]
        require("every target is scraped twice", lambda: all(len(nodes) >= 2 for nodes in self.scrapers))
        return [set(nodes) for nodes in self.scrapers]


class BackendHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.scrapers[int(self.path[1:])].append(self.headers["Authorization"])
        self.server.scrape_times[int(self.path[1:])].append(monotonic())
        self.respond(200)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not self.server.is_up:
            self.respond(503)
            return
        if not self.path.startswith("/v1/"):
            body = unsnap(body)
        elif self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        with self.server.lock:
            self.server.stored.update(item.decode() for item in re.findall(rb"<[a-z]+-\d+-\d+>", body))
        self.respond(200)

    def respond(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class Rollout:
    """The gateways, their backend and their clients."""

    def __init__(self, old, new, directory):
        self.old, self.new, self.directory = old, new, directory
        self.backend = Backend()
        address = f"127.0.0.1:{self.backend.server_port}"
        targets = [{"__address__": address, "__metrics_path__": f"/{n}", "instance": str(n)} for n in range(TARGETS)]
        ports = free_ports(5 * NODES)
        admins, peers, otlps, writes, lokis = (ports[start::5] for start in range(5))
        (directory / "config.alloy").write_text(CONFIGURATION)
        (directory / "key").write_bytes(subprocess.check_output([old, "cluster", "key"]))
        inputs = {"logs": otlps, "metrics": otlps, "traces": otlps, "write": writes, "loki": lokis}
        self.clients = {
            kind: Client(ports, lambda *request, kind=kind: build_request(kind, *request))
            for kind, ports in inputs.items()
        }
        self.nodes, self.owners = [], None
        for n, admin in enumerate(admins):
            command = [
                old,
                "run",
                f"{directory}/config.alloy",
                f"--storage.path={directory}/node-{n}",
                f"--server.http.listen-addr=127.0.0.1:{admin}",
                "--cluster.enabled",
                f"--cluster.node-name=node-{n}",
                f"--cluster.key-file={directory}/key",
                f"--cluster.listen-addr=127.0.0.1:{admin}",
                f"--cluster.peer-listen-addr=127.0.0.1:{peers[n]}",
                "--cluster.join-addresses=" + ",".join(f"127.0.0.1:{other}" for other in admins),
                "--cluster.balance-interval=0s",
            ]
            environment = {
                "NODE": f"node-{n}",
                "OTLP_PORT": str(otlps[n]),
                "WRITE_PORT": str(writes[n]),
                "LOKI_PORT": str(lokis[n]),
                "TARGETS": json.dumps(targets),
                "BACKEND": f"http://{address}",
            }
            self.nodes.append(Server(command, admin, directory / f"node-{n}.log", environment))

    def is_one_cluster(self):
        views = (json.loads(get(node.port, "/api/v0/web/peers")) for node in self.nodes)
        return all([peer["state"] for peer in view] == ["participant"] * NODES for view in views)

    def record_owners(self):
        self.owners = self.backend.owners()
        return all(len(nodes) == 1 for nodes in self.owners)

    def rejoin(self, node, binary):
        node.command[0] = binary
        node.start()
        require("every node sees all nodes as active", self.is_one_cluster)
        if all(node.command[0] == self.new for node in self.nodes):
            # A new ring key applies only now.
            require("every target has one owner", lambda: all(len(nodes) == 1 for nodes in self.backend.owners()))
        else:
            require("every target has only its original owner", lambda: self.backend.owners() == self.owners)

    def verify_scrapes(self):
        pairs = (pair for times in self.backend.scrape_times for pair in itertools.pairwise(times))
        gap = max(later - earlier for earlier, later in pairs)
        print(f"the longest gap between two scrapes of a target was {gap:.1f} seconds", flush=True)
        if gap > SCRAPE_GAP_MAX:
            raise SystemExit("a target was not scraped during the roll")

    def roll_with_backlog(self, binary):
        self.backend.is_up = False
        for node in self.nodes:
            require("the node has a backlog", lambda node=node: node.metric("corten_queue_items{") >= 300)
            backlog = node.metric("corten_queue_items{")
            node.stop()
            self.rejoin(node, binary)
            print(f"restarted {node.log.stem} as {binary} with {backlog:.0f} queued items", flush=True)
        self.backend.is_up = True

    def verify_delivery(self):
        expected = [
            item
            for kind, client in self.clients.items()
            for request in range(client.acknowledged)
            for item in item_ids(kind, request)
        ]
        stored = self.backend.stored
        wait_until(lambda: all(stored[item] for item in expected))
        lost = collections.Counter(item[1:].split("-")[0] for item in expected if not stored[item])
        duplicates = sum(stored[item] > 1 for item in expected)
        print(f"{lost.total()} of {len(expected)} acknowledged items lost, {duplicates} duplicated", flush=True)
        if lost:
            raise SystemExit(f"items are missing: {dict(lost)}")
        if not all(client.acknowledged for client in self.clients.values()):
            raise SystemExit("no request of one client was acknowledged")

    def check(self):
        for node in self.nodes:
            node.start()
        require("every node sees all nodes as active", self.is_one_cluster)
        require("every target has one owner", self.record_owners)
        stop = threading.Event()
        with ThreadPoolExecutor(len(self.clients)) as pool:
            clients = [pool.submit(client.run, stop) for client in self.clients.values()]
            try:
                self.roll_with_backlog(self.new)
                self.verify_delivery()
                self.roll_with_backlog(self.old)
            finally:
                stop.set()
                for client in clients:
                    client.result()
        self.verify_delivery()
        self.verify_scrapes()


def main():
    directory = pathlib.Path(tempfile.mkdtemp(prefix="corten-upgrade-"))
    rollout = Rollout(sys.argv[2], sys.argv[1], directory)
    try:
        rollout.check()
    except BaseException:
        print(f"logs and data are in {directory}", file=sys.stderr)
        raise
    finally:
        for node in rollout.nodes:
            node.kill()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
