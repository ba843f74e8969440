"""A gateway with default settings, and its clients."""

import collections
import json
import os
import time
import urllib.request

from ports import free_ports
from prometheus.tier import TIMEOUT, Server, get
from wire import field, label, sample, snappy

DELTA = 1
CUMULATIVE = 2

CONFIGURATION = """
tenancy { }

prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  forward_to = [prometheus.remote_write.out.receiver]
}

prometheus.remote_write "out" {
  endpoint { url = sys.env("WRITE_URL") }
}

loki.source.api "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("LOKI_PORT"))
  }
  use_incoming_timestamp = true
  forward_to             = [loki.write.out.receiver]
}

loki.write "out" {
  endpoint { url = sys.env("WRITE_URL") }
}

otelcol.receiver.otlp "in" {
  http {
    endpoint = "127.0.0.1:" + sys.env("OTLP_PORT")
  }
  output {
    logs    = [otelcol.exporter.otlphttp.out.input]
    metrics = [otelcol.exporter.otlphttp.out.input]
  }
}

otelcol.auth.headers "tenant" {
  header {
    key          = "X-Scope-OrgID"
    from_context = "X-Scope-OrgID"
  }
}

otelcol.exporter.otlphttp "out" {
  client {
    endpoint = sys.env("OTLP_URL")
    auth     = otelcol.auth.headers.tenant.handler
  }
}
"""


def now_milliseconds():
    return time.time_ns() // 10**6


def encode_series(name, count, at, **labels):
    """One remote write sample for each of `count` series."""

    def encode_labels(number):
        return b"".join(label(*pair) for pair in sorted({"__name__": name, "n": str(number), **labels}.items()))

    return b"".join(field(1, encode_labels(number) + sample(1, at)) for number in range(count))


def build_resource(service):
    return {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}


class Gateway(Server):
    """`sent` has the number of acknowledged items by name and tenant, and `requests` the requests by tenant."""

    def __init__(self, directory, backend, proxy):
        self.sent = collections.Counter()
        self.requests = collections.Counter()
        admin, *ports = free_ports(4)
        environment = dict(zip(("WRITE_PORT", "LOKI_PORT", "OTLP_PORT"), map(str, ports)))
        environment["WRITE_URL"] = f"http://127.0.0.1:{proxy.port}{backend.write_path}"
        environment["OTLP_URL"] = f"http://127.0.0.1:{proxy.port}{backend.otlp_path}"
        (directory / "config.alloy").write_text(CONFIGURATION)
        flags = [f"--storage.path={directory}/corten", f"--server.http.listen-addr=127.0.0.1:{admin}"]
        command = [os.environ["CORTEN"], "run", f"{directory}/config.alloy", *flags]
        super().__init__(command, admin, directory / "corten.log", environment)

    def post(self, port, path, body, tenant, headers):
        url = f"http://127.0.0.1:{self.environment[port]}{path}"
        request = urllib.request.Request(url, body, {**headers, "X-Scope-OrgID": tenant})
        urllib.request.urlopen(request, timeout=TIMEOUT).close()
        self.requests[tenant] += 1

    def post_json(self, port, path, body, tenant):
        self.post(port, path, json.dumps(body).encode(), tenant, {"Content-Type": "application/json"})

    def write(self, name, count, at, tenant="1", extra_series=b"", **labels):
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        body = snappy(encode_series(name, count, at, **labels) + extra_series)
        self.post("WRITE_PORT", "/api/v1/metrics/write", body, tenant, headers)
        self.sent[name, tenant] += count

    def export_sums(self, name, count, at, tenant="1", temporality=CUMULATIVE, service=None, pod="a"):
        points = [
            {
                "timeUnixNano": str(at * 10**6),
                "asInt": "1",
                "attributes": [{"key": "n", "value": {"stringValue": f"{pod}-{number}"}}],
            }
            for number in range(count)
        ]
        metrics = [{"name": name, "sum": {"dataPoints": points, "aggregationTemporality": temporality}}]
        resource = {"resource": build_resource(service or name), "scopeMetrics": [{"metrics": metrics}]}
        self.post_json("OTLP_PORT", "/v1/metrics", {"resourceMetrics": [resource]}, tenant)
        self.sent[name, tenant] += count

    def push_lines(self, name, count, at, tenant="1", padding=""):
        values = [[str(at * 10**6), f"{name} {at} {number} {padding}"] for number in range(count)]
        self.post_json("LOKI_PORT", "/loki/api/v1/push", {"streams": [{"stream": {"job": "app"}, "values": values}]}, tenant)
        self.sent[name, tenant] += count

    def export_logs(self, name, count, at, tenant="1"):
        bodies = ({"stringValue": f"{name} {at} {number}"} for number in range(count))
        records = [{"timeUnixNano": str(at * 10**6), "body": body} for body in bodies]
        resource = {"resource": build_resource("app"), "scopeLogs": [{"logRecords": records}]}
        self.post_json("OTLP_PORT", "/v1/logs", {"resourceLogs": [resource]}, tenant)
        self.sent[name, tenant] += count

    def queued_items(self):
        return self.metric("corten_queue_items{")

    def dead_letters(self):
        return json.loads(get(self.port, "/api/v0/dead-letters"))

    def replay_dead_letters(self):
        url = f"http://127.0.0.1:{self.port}/api/v0/dead-letters/replay?all=true"
        urllib.request.urlopen(url, b"", TIMEOUT).close()
