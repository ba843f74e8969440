"""Derived counters are exact in Prometheus through a rolling restart and scaling from 3 to 5 to 2 nodes.

Clients send delta sums, cumulative sums and spans to the nodes in turn, and the nodes scrape counters. The server span
of a request arrives a second after its client span. Only the scrape and flush intervals differ from the defaults.
"""

import collections
import itertools
import time

import pytest

from e2e.harness import Node
from e2e.prometheus.clients import (
    Client,
    in_background,
    in_parallel,
    json_request,
    resource,
    wait_for,
)
from e2e.prometheus.tier import SERIES, Targets, Tier, exposition

pytestmark = [pytest.mark.suite("counters", part="cluster"), pytest.mark.needs("prometheus")]

CONFIGURATION = """
otelcol.receiver.otlp "in" {
  http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
  clustering { enabled = true }
  output {
    metrics = [otelcol.processor.cumulativetodelta.all.input]
    traces  = [
      otelcol.connector.count.all.input,
      otelcol.connector.servicegraph.all.input,
      otelcol.connector.spanmetrics.all.input,
    ]
  }
}

prometheus.scrape "in" {
  targets         = encoding.from_json(sys.env("TARGETS"))
  scrape_interval = "2s"
  scrape_timeout  = "2s"
  clustering { enabled = true }
  forward_to = [otelcol.receiver.prometheus.in.receiver]
}

otelcol.receiver.prometheus "in" {
  output { metrics = [otelcol.processor.cumulativetodelta.all.input] }
}

otelcol.connector.count "all" {
  output { metrics = [otelcol.processor.deltatocumulative.all.input] }
}

otelcol.connector.servicegraph "all" {
  metrics_flush_interval = "5s"
  output { metrics = [otelcol.exporter.prometheus.out.input] }
}

otelcol.connector.spanmetrics "all" {
  metrics_flush_interval = "5s"
  histogram {
    explicit { }
  }
  output { metrics = [otelcol.exporter.prometheus.out.input] }
}

otelcol.processor.cumulativetodelta "all" {
  output { metrics = [otelcol.processor.deltatocumulative.all.input] }
}

otelcol.processor.deltatocumulative "all" {
  output { metrics = [otelcol.exporter.prometheus.out.input] }
}

otelcol.exporter.prometheus "out" {
  forward_to = [prometheus.remote_write.out.receiver]
}

prometheus.remote_write "out" {
  endpoint { url = "http://" + sys.env("PROMETHEUS") + "/api/v1/write" }
}
"""

DELTA, CUMULATIVE = 1, 2
SERVER, CLIENT = 2, 3
TRACES = 8  # per request
PAIR_DELAY = 1.0  # seconds


def metrics_request(number):
    """Every request but the first increases each series by one."""
    now = time.time_ns()

    def counter(name, temporality, start, value):
        points = [{"startTimeUnixNano": start, "timeUnixNano": now, "asInt": value}]
        return {"name": name, "sum": {"aggregationTemporality": temporality, "isMonotonic": True, "dataPoints": points}}

    metrics = [counter("delta", DELTA, now - 1000, min(number, 1)), counter("cumulative", CUMULATIVE, 1, number)]
    resources = [{"resource": resource(f"app-{n}"), "scopeMetrics": [{"metrics": metrics}]} for n in range(SERIES)]
    return json_request("/v1/metrics", {"resourceMetrics": resources})


def spans_request(number, kind):
    now = time.time_ns()
    span = {
        "name": "GET",
        "kind": kind,
        "spanId": f"{kind:016x}",
        "parentSpanId": f"{kind + 1:016x}",
        "startTimeUnixNano": now - 1000,
        "endTimeUnixNano": now,
    }
    spans = [{**span, "traceId": f"{number + 1:016x}{n:016x}"} for n in range(TRACES)]
    resources = [{"resource": resource("shop" if kind == CLIENT else "stock"), "scopeSpans": [{"spans": spans}]}]
    return json_request("/v1/traces", {"resourceSpans": resources})


class CounterTargets(Targets):
    """Expose a counter that starts at 1000, so that unconverted samples cannot pass the check."""

    increase = 0

    def handle(self, _):
        return exposition(f"# TYPE scraped_total counter\nscraped_total {1000 + self.increase}\n")


class CounterTier(Tier):
    def __init__(self, testbed):
        flags = {"stability.level": "experimental"}
        super().__init__(testbed, 5, CONFIGURATION, targets=CounterTargets(testbed), flags=flags)
        self.nodes[4].flags["cluster.handoff-timeout"] = "1m"
        self.metrics_requests = self.span_pairs = 0

    def send_metrics(self, stop):
        client = Client(self.nodes, "otlp")
        while not stop.wait(0.2):
            client.send(metrics_request(self.metrics_requests), len(self.nodes))
            self.targets.increase = self.metrics_requests
            self.metrics_requests += 1

    def send_spans(self, stop):
        client, unpaired = Client(self.nodes, "otlp"), collections.deque()
        while unpaired or not stop.is_set():
            if not stop.is_set():
                client.send(spans_request(self.span_pairs, CLIENT), len(self.nodes))
                unpaired.append((time.monotonic() + PAIR_DELAY, self.span_pairs))
                self.span_pairs += 1

            time.sleep(0.2)
            while unpaired and unpaired[0][0] <= time.monotonic():
                client.send(spans_request(unpaired.popleft()[1], SERVER), len(self.nodes))

    def wait_for_new_samples(self):
        goal = self.metrics_requests + 15
        wait_for(lambda: self.metrics_requests >= goal, "more metrics are accepted")

    def total(self, expression):
        return sum(float(series["value"][1]) for series in self.prometheus.query(expression))

    def increase(self, selector):
        """What `sum(increase())` computes before it extrapolates to the ends of its range."""
        total = 0.0
        for series in self.prometheus.query(f"{selector}[1h]"):
            values = [float(value) for _, value in series["values"]]
            total += sum(new - old if new >= old else new for old, new in itertools.pairwise(values))
        return total

    def results(self):
        """The actual and the expected value of each check."""
        results = {}
        for name in ["delta_total", "cumulative_total", "scraped_total"]:
            results[name] = (self.total(name), (self.metrics_requests - 1) * SERIES)
            results[f"resets of {name}"] = (self.total(f"resets({name}[1h])"), 0)

        requests = self.span_pairs * TRACES
        increases = {
            'traces_service_graph_request_total{client="shop",server="stock"}': requests,
            "traces_service_graph_request_server_seconds_count": requests,
            "traces_service_graph_unpaired_spans_total": 0,
            "traces_span_metrics_calls_total": 2 * requests,
            "traces_span_metrics_duration_milliseconds_count": 2 * requests,
            "trace_span_count_total": 2 * requests,
        }
        return results | {name: (self.increase(name), expected) for name, expected in increases.items()}


def test_counters_are_exact(testbed):
    tier = CounterTier(testbed)
    nodes = tier.nodes
    for process in tier.prometheus, *nodes[:3]:
        process.start()
    wait_for(lambda: len(tier.prometheus.query("scraped_total")) == SERIES, "every target has a baseline")

    with in_background(tier.send_metrics, tier.send_spans):
        for node in nodes[:3]:
            tier.wait_for_new_samples()
            assert node.stop() == 0
            node.start()
        in_parallel(Node.start, nodes[3:])
        tier.wait_for_new_samples()
        tier.remove([nodes[0], nodes[1], nodes[4]])

    def is_exact():
        return all(actual == expected for actual, expected in tier.results().values())

    wait_for(is_exact, "the actual values equal the expected ones", details=tier.results)
