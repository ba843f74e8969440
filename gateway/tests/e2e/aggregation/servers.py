"""Prometheus servers, aggregating nodes and a load balancer."""

import contextlib
import itertools
import json
import time

from e2e.harness import Node, Response, free_port, http
from e2e.harness.node import parse_metrics

WRITE_HEADERS = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}


def remote_write(url, compressed):
    http(url, bytes(compressed), headers=WRITE_HEADERS, timeout=60)


class Prometheus:
    """A server without an out-of-order window."""

    def __init__(self, testbed, name, config=None, binary="prometheus"):
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.write_url = f"{self.url}/api/v1/write"
        (testbed.directory / f"{name}.yml").write_text(json.dumps(config or {}))
        self.process = testbed.process(
            binary, f"--config.file={name}.yml", f"--storage.tsdb.path={name}",
            f"--web.listen-address=127.0.0.1:{self.port}", "--web.enable-remote-write-receiver",
            "--enable-feature=native-histograms", name=name, ready=f"{self.url}/-/ready", start_seconds=180,
        )  # fmt: skip

    def query(self, query, at=None):
        parameters = {"query": query, "time": at or time.time()}
        return http(f"{self.url}/api/v1/query", params=parameters, timeout=60).json()["data"]["result"]

    def value(self, query, at=None):
        return sum(float(series["value"][1]) for series in self.query(query, at))

    def samples(self, selector):
        """The labels of each series, with the time and value of each sample."""
        return [
            (series["metric"], [(at, float(value)) for at, value in series["values"]])
            for series in self.query(f"{selector}[2h]")
        ]

    def rejected_requests(self):
        samples = parse_metrics(http(f"{self.url}/metrics").text, "prometheus_http_requests_total")
        writes = [sample for sample in samples if sample.labels["handler"] == "/api/v1/write"]
        return sum(sample.value for sample in writes if int(sample.labels["code"]) >= 400)


def render_config(aggregation, url, is_routing=True):
    """Receives remote write and OTLP, applies `aggregation` unless it is empty, and writes to `url`."""
    clustering = "" if is_routing else "clustering { enabled = false }"
    destination = "forward_to = [prometheus.remote_write.out.receiver]"
    component = f'prometheus.aggregate "test" {{\n{aggregation}\n{destination}\n}}' if aggregation else ""
    first_hop = "forward_to = [prometheus.aggregate.test.receiver]" if aggregation else destination
    return f"""
        prometheus.receive_http "in" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port    = sys.env("WRITE_PORT")
            }}
            {clustering}
            {first_hop}
        }}
        otelcol.receiver.otlp "in" {{
            http {{ endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }}
            output {{ metrics = [otelcol.exporter.prometheus.in.input] }}
        }}
        otelcol.exporter.prometheus "in" {{
            include_target_info = false
            {first_hop}
        }}
        {component}
        prometheus.remote_write "out" {{
            endpoint {{
                url                    = "{url}"
                send_native_histograms = true
                queue_config {{ batch_send_deadline = "200ms" }}
            }}
        }}
    """


class AggregatingNode(Node):
    """Runs a configuration of `render_config`. `is_serving` is its state in the load balancer."""

    def __init__(self, testbed, name, config, **options):
        options |= {"ports": ("write", "otlp"), "start_seconds": 60}
        super().__init__(testbed.corten, testbed.directory / name, config, **options)
        self.write_url = f"http://127.0.0.1:{self.ports['write']}/api/v1/metrics/write"
        self.is_serving = False
        testbed.adopt(self, start=False)

    def start(self):
        super().start()
        self.is_serving = True
        return self

    def stop(self):
        self.is_serving = False
        assert super().stop(90) == 0

    def kill(self):
        self.is_serving = False
        super().kill()

    def ledger(self, outcome):
        return self.metric("corten_ledger_items_total", component="prometheus.aggregate.test", outcome=outcome)

    def component_metric(self, name, component):
        """The sum of the series with a label that contains `component`."""
        return sum(sample.value for sample in self.samples(name) if component in str(sample.labels))


class LoadBalancer:
    """Spreads remote write over the ready nodes, and loses every seventh response."""

    def __init__(self, testbed, nodes):
        self.nodes = nodes
        self.requests = itertools.count()
        self.discarded_path = ""
        self.url = testbed.backend(self.forward, keep_requests=False).url

    def forward(self, request):
        if request.path == self.discarded_path:
            return Response(200)
        number = next(self.requests)
        if ready := [node for node in self.nodes if node.is_serving]:
            with contextlib.suppress(OSError):
                remote_write(ready[number % len(ready)].write_url, request.body)
                return Response(200 if number % 7 else 503)
        return Response(503)
