"""Checks that an old version delivers the records that this one has compressed for its queues.

The old version gets them from the same disk, from a handoff, and from Kafka. Each time, the backend is down while the
new version accepts the data, and the stateful components still hold their input.

Needs the `confluent-kafka` package. Usage: compressed.py PATH_OF_CORTEN PATH_OF_OLD_CORTEN
"""

import contextlib
import gzip
import hashlib
import http.server
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from confluent_kafka import Producer
from ports import free_ports
from tier import Server, get, require, wait_until
from wire import field, label, sample, snappy, unsnap

ITEMS = 50  # per request
PADDING = "GET /api/cart 200 " * 50
# The most that a queue may store per item. An uncompressed item is larger than its padding.
STORED_BYTES_MAX = len(PADDING) // 3

CONFIGURATION = """
otelcol.receiver.otlp "in" {
  http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
  output {
    logs    = [otelcol.processor.attributes.edit.input]
    metrics = [otelcol.processor.attributes.edit.input]
    traces  = [otelcol.processor.attributes.edit.input]
  }
}

otelcol.processor.attributes "edit" {
  action {
    key    = "cluster"
    value  = "prod"
    action = "insert"
  }
  output {
    logs    = [otelcol.exporter.otlphttp.direct.input, otelcol.exporter.loki.convert.input]
    metrics = [otelcol.exporter.otlphttp.direct.input, otelcol.processor.interval.held.input]
    traces  = [
      otelcol.exporter.otlphttp.direct.input,
      otelcol.processor.tail_sampling.held.input,
      otelcol.connector.spanmetrics.held.input,
    ]
  }
}

otelcol.processor.interval "held" {
  interval = sys.env("WAIT")
  output { metrics = [otelcol.exporter.otlphttp.later.input] }
}

otelcol.processor.tail_sampling "held" {
  decision_wait = sys.env("WAIT")
  policy {
    name = "all"
    type = "always_sample"
  }
  output { traces = [otelcol.exporter.otlphttp.later.input] }
}

otelcol.connector.spanmetrics "held" {
  metrics_flush_interval = sys.env("WAIT")
  histogram {
    explicit { }
  }
  output { metrics = [otelcol.exporter.otlphttp.later.input] }
}

otelcol.exporter.otlphttp "direct" {
  client { endpoint = sys.env("BACKEND") + "/direct" }
}

otelcol.exporter.otlphttp "later" {
  client { endpoint = sys.env("BACKEND") + "/later" }
}

otelcol.exporter.loki "convert" {
  forward_to = [loki.write.direct.receiver, loki.process.held.receiver]
}

loki.process "held" {
  stage.multiline {
    firstline     = "item:logs-0;"
    max_wait_time = sys.env("WAIT")
  }
  forward_to = [loki.write.later.receiver]
}

loki.write "direct" {
  endpoint {
    name = "main"
    url  = sys.env("BACKEND") + "/direct/loki"
  }
}

loki.write "later" {
  endpoint {
    name = "main"
    url  = sys.env("BACKEND") + "/later/loki"
  }
}

prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  forward_to = [prometheus.aggregate.held.receiver]
}

prometheus.aggregate "held" {
  interval = "10s"
  delay    = "30s"
  rule {
    match   = `{__name__="load"}`
    type    = "gauge"
    without = ["pod"]
  }
  forward_to = [prometheus.remote_write.later.receiver]
}

prometheus.remote_write "later" {
  endpoint {
    name = "main"
    url  = sys.env("BACKEND") + "/later/write"
  }
}

pyroscope.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("PROFILES_PORT"))
  }
  forward_to = [pyroscope.write.direct.receiver]
}

pyroscope.write "direct" {
  endpoint {
    name = "main"
    url  = sys.env("BACKEND") + "/direct"
  }
}
"""

KAFKA_LOG = """
kafka_log {
  brokers             = [sys.env("BROKER")]
  manage_topics       = false
  min_insync_replicas = 1
  session_timeout     = "6s"
}
"""

# For each queue, as its component and signal: the path at which its items arrive, and their kind.
EXPORTER_QUEUES = {
    ("otelcol.exporter.otlphttp.direct", "logs"): ("/direct/v1/logs", "logs"),
    ("otelcol.exporter.otlphttp.direct", "metrics"): ("/direct/v1/metrics", "metrics"),
    ("otelcol.exporter.otlphttp.direct", "traces"): ("/direct/v1/traces", "traces"),
    ("loki.write.direct", "logs"): ("/direct/loki", "logs"),
    ("pyroscope.write.direct", "profiles"): ("/direct/ingest", "profiles"),
}
SAMPLER_QUEUE = {("otelcol.processor.tail_sampling.held", "traces"): ("/later/v1/traces", "traces")}
LOCAL_QUEUES = {
    ("otelcol.connector.spanmetrics.held", "traces"): ("/later/v1/metrics", "traces"),
    ("otelcol.processor.interval.held", "metrics"): ("/later/v1/metrics", "metrics"),
    ("loki.process.held", "logs"): ("/later/loki", "logs"),
}
HOLDING_QUEUES = EXPORTER_QUEUES | SAMPLER_QUEUE | LOCAL_QUEUES
# Its input leaves the queue whenever the state is saved, so the queue's size cannot be checked.
ALL_QUEUES = HOLDING_QUEUES | {("prometheus.aggregate.held", "metrics"): ("/later/write", "write")}


def item_ids(kind):
    return [f"item:{kind}-{number};" for number in range(ITEMS)]


def build_otlp(signal):
    now = str(time.time_ns())
    padded = {"attributes": [{"key": "request", "value": {"stringValue": PADDING}}]}
    items = []
    for item in item_ids(signal):
        digest = hashlib.sha256(item.encode()).hexdigest()
        if signal == "logs":
            items.append({"timeUnixNano": now, "body": {"stringValue": item}, **padded})
        elif signal == "metrics":
            items.append({"name": item, "gauge": {"dataPoints": [{"timeUnixNano": now, "asDouble": 1, **padded}]}})
        else:
            items.append({"name": item, "traceId": digest[:32], "spanId": digest[-16:], **padded})
    scopes, key = {"logs": ("Logs", "logRecords"), "metrics": ("Metrics", "metrics"), "traces": ("Spans", "spans")}[signal]
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
    return json.dumps({f"resource{scopes}": [{"resource": resource, f"scope{scopes}": [{key: items}]}]}).encode()


def build_requests():
    """Yields the port's variable, the path, the headers and the body of one request of each kind."""
    for signal in ("logs", "metrics", "traces"):
        yield "OTLP_PORT", f"/v1/{signal}", {"Content-Type": "application/json"}, build_otlp(signal)
    point = label("pod", "a") + label("request", PADDING) + sample(1, time.time_ns() // 10**6)
    series = (field(1, label("__name__", "load") + label("item", item) + point) for item in item_ids("write"))
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    yield "WRITE_PORT", "/api/v1/metrics/write", headers, snappy(b"".join(series))
    stacks = "".join(f"{item}{PADDING} 1\n" for item in item_ids("profiles"))
    yield "PROFILES_PORT", "/ingest?name=app&format=folded", {"Content-Type": "text/plain"}, stacks.encode()


class Backend(http.server.ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), BackendHandler)
        self.is_up, self.stored = False, set()
        threading.Thread(target=self.serve_forever, daemon=True).start()


class BackendHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        path, is_up = self.path.partition("?")[0], self.server.is_up
        if path.endswith(("/loki", "/write")):
            body = unsnap(body)
        elif self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        if is_up:
            self.server.stored.update((path, item.decode()) for item in re.findall(rb"item:[a-z]+-\d+;", body))
        self.send_response(200 if is_up else 503)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class Scenario:
    def __init__(self, stack, directory):
        self.stack, self.directory, self.backend = stack, directory, Backend()
        self.configuration = directory / "config.alloy"
        self.configuration.write_text(CONFIGURATION)

    def start(self, binary, name, admin, *flags, **environment):
        environment.update(zip(("OTLP_PORT", "WRITE_PORT", "PROFILES_PORT"), map(str, free_ports(3))))
        environment["BACKEND"] = f"http://127.0.0.1:{self.backend.server_port}"
        flags += (f"--storage.path={self.directory / name}", f"--server.http.listen-addr=127.0.0.1:{admin}")
        command = [binary, "run", str(self.configuration), "--stability.level=experimental", *flags]
        node = Server(command, admin, self.directory / f"{name}.log", environment)
        self.stack.callback(node.kill)
        node.start()
        return node

    def fill(self, node, queues):
        """Sends the requests, and checks that these queues hold them compressed."""
        for variable, path, headers, body in build_requests():
            url = f"http://127.0.0.1:{node.environment[variable]}{path}"
            urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=60).close()

        def stored_bytes(component, signal):
            pattern = rf'(?m)^corten_queue_bytes\{{component="{re.escape(component)}[^}}]*signal="{signal}".* (\S+)$'
            return sum(map(float, re.findall(pattern, get(node.port, "/metrics"))))

        for queue in queues:
            require(f"{queue} has data", lambda queue=queue: stored_bytes(*queue))
            if (size := stored_bytes(*queue)) > ITEMS * STORED_BYTES_MAX:
                raise SystemExit(f"{queue} is not compressed: it has {size:.0f} bytes")

    def expect_delivery(self, queues):
        def missing():
            stored = self.backend.stored
            return [queue for queue, (path, kind) in queues.items() if any((path, item) not in stored for item in item_ids(kind))]

        self.backend.is_up = True
        if not wait_until(lambda: not missing()):
            raise SystemExit(f"the old version did not deliver all items of {missing()}")


def check_disk(scenario, new, old):
    node = scenario.start(new, "node", *free_ports(1), WAIT="1h")
    scenario.fill(node, HOLDING_QUEUES)
    node.kill()
    scenario.start(old, "node", *free_ports(1), WAIT="1s")
    scenario.expect_delivery(ALL_QUEUES)


def check_handoff(scenario, new, old):
    admins, key = free_ports(2), scenario.directory / "key"
    key.write_bytes(subprocess.check_output([old, "cluster", "key"]))

    def start_member(binary, name, admin, wait):
        flags = [
            "--cluster.enabled",
            f"--cluster.node-name={name}",
            f"--cluster.key-file={key}",
            f"--cluster.listen-addr=127.0.0.1:{admin}",
            f"--cluster.peer-listen-addr=127.0.0.1:{free_ports(1)[0]}",
            f"--cluster.join-addresses=127.0.0.1:{admins[0]}",
        ]
        return scenario.start(binary, name, admin, *flags, WAIT=wait)

    node = start_member(new, "new", admins[0], "1h")
    scenario.fill(node, HOLDING_QUEUES)
    start_member(old, "old", admins[1], "1s")
    require("the old node has joined", lambda: node.metric("corten_cluster_ring_members") == 2)
    subprocess.check_call([new, "cluster", "decommission", f"--server=http://127.0.0.1:{node.port}"])
    node.kill()
    scenario.expect_delivery(ALL_QUEUES)


def check_kafka(scenario, new, old):
    # librdkafka's mock broker lives as long as this client, and creates each topic that is requested.
    owner = Producer({"test.mock.num.brokers": 1})
    [address] = owner.list_topics(timeout=30).brokers.values()
    broker = f"{address.host}:{address.port}"
    scenario.configuration.write_text(CONFIGURATION + KAFKA_LOG)
    node = scenario.start(new, "new", *free_ports(1), WAIT="1h", BROKER=broker)

    def logged_topics():
        return set(re.findall(r"destination=\S+ topic=(\S+)", node.log.read_text()))

    require("the node logs the topics of its six exporters and its sampler", lambda: len(logged_topics()) == 7)
    for topic in logged_topics():
        for name in (topic, f"{topic}-held"):
            owner.list_topics(name, timeout=30)
    node.stop()
    node.start()

    scenario.fill(node, EXPORTER_QUEUES | SAMPLER_QUEUE)
    node.kill()
    scenario.start(old, "old", *free_ports(1), WAIT="1s", BROKER=broker)
    scenario.expect_delivery(EXPORTER_QUEUES | SAMPLER_QUEUE)


def main():
    for check in (check_disk, check_handoff, check_kafka):
        with contextlib.ExitStack() as stack:
            directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
            try:
                check(Scenario(stack, directory), *sys.argv[1:3])
            except BaseException:
                for log in directory.glob("*.log"):
                    print(f"{log.name}:\n{log.read_text()}", file=sys.stderr)
                raise
        print(f"{check.__name__} passed", flush=True)


if __name__ == "__main__":
    main()
