"""A gateway with default settings, and its clients."""

import collections
import time

from e2e.harness import Node, http
from e2e.harness.wire import field, label, sample, snappy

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


class Gateway(Node):
    """`sent` has the number of acknowledged items by name and tenant, and `requests` the requests by tenant."""

    def __init__(self, testbed, backend, proxy):
        self.sent = collections.Counter()
        self.requests = collections.Counter()
        urls = {"WRITE_URL": proxy.url + backend.write_path, "OTLP_URL": proxy.url + backend.otlp_path}
        directory, ports = testbed.directory / "gateway", ("write", "loki", "otlp")
        super().__init__(testbed.corten, directory, CONFIGURATION, ports=ports, environment=urls)

    def post(self, port, path, tenant, headers=None, **body):
        headers = {**(headers or {}), "X-Scope-OrgID": tenant}
        http(f"http://127.0.0.1:{self.ports[port]}{path}", headers=headers, timeout=120, **body)
        self.requests[tenant] += 1

    def write(self, name, count, at, tenant="1", extra_series=b"", **labels):
        headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
        body = snappy(encode_series(name, count, at, **labels) + extra_series)
        self.post("write", "/api/v1/metrics/write", tenant, headers, data=body)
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
        self.post("otlp", "/v1/metrics", tenant, json={"resourceMetrics": [resource]})
        self.sent[name, tenant] += count

    def push_lines(self, name, count, at, tenant="1", padding=""):
        values = [[str(at * 10**6), f"{name} {at} {number} {padding}"] for number in range(count)]
        self.post("loki", "/loki/api/v1/push", tenant, json={"streams": [{"stream": {"job": "app"}, "values": values}]})
        self.sent[name, tenant] += count

    def export_logs(self, name, count, at, tenant="1"):
        bodies = ({"stringValue": f"{name} {at} {number}"} for number in range(count))
        records = [{"timeUnixNano": str(at * 10**6), "body": body} for body in bodies]
        resource = {"resource": build_resource("app"), "scopeLogs": [{"logRecords": records}]}
        self.post("otlp", "/v1/logs", tenant, json={"resourceLogs": [resource]})
        self.sent[name, tenant] += count

    def queued_items(self):
        return self.metric("corten_queue_items")

    def dead_letters(self):
        return self.request("/api/v0/dead-letters").json()

    def replay_dead_letters(self):
        self.request("/api/v0/dead-letters/replay?all=true", method="POST", timeout=120)
