"""Checks that derived counters are exact in Prometheus through a rolling restart and scaling from 3 to 5 to 2 nodes.

Clients send delta sums, cumulative sums and spans to the nodes in turn, and the nodes scrape counters. The server span
of a request arrives a second after its client span. Only the scrape and flush intervals differ from the defaults.

Requires only the standard library. Usage: counters.py PATH_OF_CORTEN
"""

import collections
import itertools
import json
import pathlib
import threading
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from elastic import ElasticTier
from tier import SERIES, Client, TargetHandler, get, main, require, wait_until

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
HEADERS = {"Content-Type": "application/json"}

Request = tuple[str, dict[str, str], bytes]


def resource(service: str) -> dict[str, Any]:
    return {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}


def metrics_request(number: int) -> Request:
    """Every request but the first increases each series by one."""
    now = time.time_ns()

    def counter(name: str, temporality: int, start: int, value: int) -> dict[str, Any]:
        point = {"startTimeUnixNano": start, "timeUnixNano": now, "asInt": value}
        return {"name": name, "sum": {"aggregationTemporality": temporality, "isMonotonic": True, "dataPoints": [point]}}

    metrics = [counter("delta", DELTA, now - 1000, min(number, 1)), counter("cumulative", CUMULATIVE, 1, number)]
    resources = [{"resource": resource(f"app-{n}"), "scopeMetrics": [{"metrics": metrics}]} for n in range(SERIES)]
    return "/v1/metrics", HEADERS, json.dumps({"resourceMetrics": resources}).encode()


def spans_request(number: int, kind: int) -> Request:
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
    return "/v1/traces", HEADERS, json.dumps({"resourceSpans": resources}).encode()


class CounterHandler(TargetHandler):
    """Exposes a counter that starts at 1000, so that unconverted samples cannot pass the check."""

    increase = 0

    def do_GET(self) -> None:
        body = f"# TYPE scraped_total counter\nscraped_total {1000 + self.increase}\n".encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class CounterTier(ElasticTier):
    def __init__(self, corten: str, directory: pathlib.Path) -> None:
        super().__init__(corten, directory)
        (directory / "config.alloy").write_text(CONFIGURATION)
        for node in self.nodes:
            node.command.append("--stability.level=experimental")

        self.targets.RequestHandlerClass = CounterHandler
        self.metrics_requests = 0
        self.span_pairs = 0

    def connect(self) -> Client:
        return Client([node.environment["OTLP_PORT"] for node in self.nodes], None)

    def send(self, client: Client, request: Request) -> None:
        require("a request is accepted", lambda: any(client.send(*request) for _ in self.nodes))

    def send_metrics(self, stop: threading.Event) -> None:
        client = self.connect()
        while not stop.wait(0.2):
            self.send(client, metrics_request(self.metrics_requests))
            CounterHandler.increase = self.metrics_requests
            self.metrics_requests += 1

    def send_spans(self, stop: threading.Event) -> None:
        client = self.connect()
        unpaired: collections.deque[tuple[float, int]] = collections.deque()
        while unpaired or not stop.is_set():
            if not stop.is_set():
                self.send(client, spans_request(self.span_pairs, CLIENT))
                unpaired.append((time.monotonic() + PAIR_DELAY, self.span_pairs))
                self.span_pairs += 1

            time.sleep(0.2)
            while unpaired and unpaired[0][0] <= time.monotonic():
                self.send(client, spans_request(unpaired.popleft()[1], SERVER))

    def wait_for_new_samples(self) -> None:
        goal = self.metrics_requests + 15
        require("more metrics are accepted", lambda: self.metrics_requests >= goal)

    def apply_faults(self) -> None:
        for node in self.nodes[:3]:
            self.wait_for_new_samples()
            node.stop()
            node.start()
            print(f"restarted {node.log.stem}", flush=True)

        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: node.start(), self.nodes[3:]))
        print("scaled to five nodes", flush=True)
        self.wait_for_new_samples()
        self.remove_together([self.nodes[0], self.nodes[1], self.nodes[4]])

    def query(self, expression: str) -> list[dict[str, Any]]:
        parameters = urllib.parse.urlencode({"query": expression})
        return list(json.loads(get(self.prometheus.port, f"/api/v1/query?{parameters}"))["data"]["result"])

    def total(self, expression: str) -> float:
        return sum(float(series["value"][1]) for series in self.query(expression))

    def increase(self, selector: str) -> float:
        """What `sum(increase())` computes before it extrapolates to the ends of its range."""
        total = 0.0
        for series in self.query(f"{selector}[1h]"):
            values = [float(value) for _, value in series["values"]]
            total += sum(new - old if new >= old else new for old, new in itertools.pairwise(values))
        return total

    def results(self) -> dict[str, tuple[float, int]]:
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

    def check(self) -> None:
        for server in [self.prometheus, *self.nodes[:3]]:
            server.start()
        require("every target has a baseline", lambda: len(self.query("scraped_total")) == SERIES)

        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(self.send_metrics, stop), pool.submit(self.send_spans, stop)]
            try:
                self.apply_faults()
            finally:
                stop.set()
                for client in clients:
                    client.result()

        is_exact = wait_until(lambda: all(actual == expected for actual, expected in self.results().values()))
        for name, (actual, expected) in self.results().items():
            print(f"{name}: {actual:.0f}, expected {expected}")
        if not is_exact:
            raise SystemExit("counters are not exact")


if __name__ == "__main__":
    main(CounterTier)
