"""Corten's model of Prometheus 3 matches its error responses, and one client's rejected data stops no other."""

import re
import time

import pytest

from e2e.harness import REPOSITORY, http, wait_until
from e2e.harness.programs import PROMETHEUS_3
from e2e.harness.wire import field, histogram, label, sample, snappy, varint
from e2e.prometheus.clients import remote_write, resource
from e2e.prometheus.prometheus_server import Prometheus

pytestmark = [pytest.mark.suite("prometheus3", part="backends"), pytest.mark.needs(PROMETHEUS_3)]

RESPONSES = REPOSITORY / "gateway/engine/src/delivery/classify/model/responses/prometheus.txt"
MINUTE = 60_000
DELTA, CUMULATIVE = 1, 2

CONFIG = """
prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  forward_to = [prometheus.remote_write.out.receiver]
}
prometheus.remote_write "out" {
  endpoint { url = sys.env("PROMETHEUS") + "/api/v1/write" }
}
otelcol.receiver.otlp "in" {
  http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
  output { metrics = [otelcol.exporter.otlphttp.out.input] }
}
otelcol.exporter.otlphttp "out" {
  client { endpoint = sys.env("PROMETHEUS") + "/api/v1/otlp" }
}
"""


def encode_v1(samples, value=1):
    """`samples` are metric names with timestamps in milliseconds."""
    return b"".join(field(1, label("__name__", name) + sample(value, at)) for name, at in samples)


def encode_v2(samples):
    body = field(4, b"") + field(4, b"__name__")
    for symbol, (name, at) in enumerate(samples, start=2):
        body += field(4, name.encode()) + field(5, field(1, varint(1) + varint(symbol)) + sample(1, at))
    return body


def build_sum(name, at, temporality=CUMULATIVE):
    points = [{"timeUnixNano": str(at * 10**6), "asInt": "1"}]
    return {"name": name, "sum": {"dataPoints": points, "aggregationTemporality": temporality}}


def export_metrics(url, service, metrics):
    resources = [{"resource": resource(service), "scopeMetrics": [{"metrics": metrics}]}]
    return http(f"{url}/v1/metrics", json={"resourceMetrics": resources}, check=False)


def find_outcome(response):
    """The outcome that the model's unit test expects for a response, whatever its numbers are."""
    # Depending on the version, a newline or a semicolon separates errors. The model accepts both.
    status, message = str(response.status_code), response.text.strip().replace("\n", "; ")
    for line in RESPONSES.read_text().splitlines():
        statuses, outcome, listed = line.split(" | ", 2)
        if status in statuses.split() and re.sub(r"\d+", "", listed) == re.sub(r"\d+", "", message):
            return outcome
    pytest.fail(f"{RESPONSES.name} does not list {status} {message}")


class Prometheus3(Prometheus):
    """Starts with an out-of-order window, and with a sample of `up` at `now`."""

    def __init__(self, testbed, window="0s"):
        config = {"storage": {"tsdb": {"out_of_order_time_window": window}}}
        super().__init__(testbed, config, "--web.enable-otlp-receiver", binary=PROMETHEUS_3.path)
        self.now = int(time.time() * 1000) - MINUTE
        remote_write(f"{self.url}/api/v1/write", encode_v1([("up", self.now)]))

    def count_samples(self, name_pattern):
        return sum(len(series.get("values", [])) for series in self.query(f'{{__name__=~"{name_pattern}"}}[1d]'))

    def wait_for_samples(self, name_pattern, expected):
        wait_until(lambda: self.count_samples(name_pattern) >= expected, f"{expected} samples of {name_pattern} arrive")
        assert self.count_samples(name_pattern) == expected

    def write(self, body, message="prometheus.WriteRequest"):
        headers = {"Content-Type": f"application/x-protobuf;proto={message}", "Content-Encoding": "snappy"}
        return http(f"{self.url}/api/v1/write", snappy(body), headers=headers, check=False)

    def assert_write_is_rolled_back(self, invalid, outcome):
        assert find_outcome(self.write(encode_v1([("valid", self.now)]) + invalid)) == outcome
        assert self.count_samples("valid") == 0

    def assert_export_is_rolled_back(self, invalid, outcome):
        response = export_metrics(f"{self.url}/api/v1/otlp", "", [build_sum("valid", self.now), *invalid])
        assert find_outcome(response) == outcome
        assert self.count_samples("valid") == 0


@pytest.fixture
def prometheus(testbed):
    return Prometheus3(testbed)


@pytest.fixture
def node(start_node, prometheus):
    return start_node(CONFIG, ports=["write", "otlp"], environment={"PROMETHEUS": prometheus.url})


@pytest.mark.parametrize(
    ("window", "minutes", "outcome"),
    [
        ("0s", -1, "out_of_order RolledBack Stale"),
        ("0s", -120, "out_of_order RolledBack Expired"),
        ("0s", 120, "too_far_in_future RolledBack Premature"),
        ("90m", -120, "out_of_order RolledBack Stale"),
    ],
)
def test_timestamp_error(testbed, window, minutes, outcome):
    prometheus = Prometheus3(testbed, window)
    at = prometheus.now + minutes * MINUTE
    prometheus.assert_write_is_rolled_back(encode_v1([("up", at)], value=2), outcome)
    prometheus.assert_export_is_rolled_back([build_sum("up", at)], outcome)


def test_duplicate_timestamp(prometheus):
    duplicate = encode_v1([("up", prometheus.now)], value=2)
    prometheus.assert_write_is_rolled_back(duplicate, "out_of_order RolledBack Stale")


def test_invalid_histogram(prometheus):
    # The count of -1 is encoded in its bucket as a large positive number.
    series = label("__name__", "latency") + histogram(-1, 1, prometheus.now)
    prometheus.assert_write_is_rolled_back(field(1, series), "invalid RolledBack Item")


def test_translation_errors(prometheus):
    delta, expired = build_sum("jobs", prometheus.now, DELTA), build_sum("up", prometheus.now - 120 * MINUTE)
    prometheus.assert_export_is_rolled_back([delta], "invalid RolledBack MetricType")
    prometheus.assert_export_is_rolled_back([{"name": "jobs", "gauge": {}}], "invalid RolledBack EmptyMetric")
    prometheus.assert_export_is_rolled_back([delta, expired], "out_of_order RolledBack Expired")


@pytest.mark.parametrize(("minutes", "cause"), [(1, "Stale"), (120, "Expired")])
def test_remote_write_2_counts_the_stored_samples(prometheus, minutes, cause):
    body = encode_v2([("up", prometheus.now - minutes * MINUTE), (cause, prometheus.now)])
    response = prometheus.write(body, "io.prometheus.write.v2.Request")
    assert find_outcome(response).split()[-1] == cause
    assert response.headers["X-Prometheus-Remote-Write-Samples-Written"] == "1"
    assert prometheus.count_samples(cause) == 1


def test_delta_client_does_not_stop_another(prometheus, node):
    for at in range(prometheus.now, prometheus.now + 10_000, 1000):
        for service, temporality in ("worker", DELTA), ("shop", CUMULATIVE):
            metrics = [build_sum(f"{service}_{number}", at, temporality) for number in range(50)]
            assert export_metrics(f"http://127.0.0.1:{node.ports['otlp']}", service, metrics).status_code == 200
    prometheus.wait_for_samples("shop_.*", 500)


def test_expired_backlog_does_not_stop_another_client(prometheus, node):
    url = f"http://127.0.0.1:{node.ports['write']}/api/v1/metrics/write"
    for minutes in range(115, 0, -10):
        remote_write(url, encode_v1([(f"edge_{number}", prometheus.now - minutes * MINUTE) for number in range(500)]))
    remote_write(url, encode_v1([("live", prometheus.now)]))
    prometheus.wait_for_samples("live", 1)
    prometheus.wait_for_samples("edge_.*", 3000)

    writes = prometheus.metric("prometheus_http_requests_total", handler="/api/v1/write")
    assert 0 < writes < 500, "expired samples must not cost one request each"
