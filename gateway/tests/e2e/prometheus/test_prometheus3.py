"""Checks Corten's model of Prometheus 3 against its handlers, and that one client's rejected data stops no other.

Usage: prometheus3.py CORTEN SERVER [UNITTEST_ARGUMENTS], where SERVER is built from server/.
"""

import json
import re
import sys
import tempfile
import time
import unittest
import urllib.error
import urllib.request
from http.client import HTTPMessage
from pathlib import Path

from check import PATIENCE, Process, ask, free, send
from wire import field, histogram, label, sample, snappy, varint

RESPONSES = Path(__file__).resolve().parents[3] / "engine/src/delivery/classify/model/responses/prometheus.txt"
MINUTE = 60_000
DELTA = 1
CUMULATIVE = 2

Response = tuple[int, HTTPMessage, str]
# Metric names with timestamps in milliseconds.
Samples = list[tuple[str, int]]

CONFIG = """
prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = WRITE_PORT
  }
  forward_to = [prometheus.remote_write.out.receiver]
}
prometheus.remote_write "out" {
  endpoint { url = "http://PROMETHEUS/api/v1/write" }
}
otelcol.receiver.otlp "in" {
  http { endpoint = "127.0.0.1:OTLP_PORT" }
  output { metrics = [otelcol.exporter.otlphttp.out.input] }
}
otelcol.exporter.otlphttp "out" {
  client { endpoint = "http://PROMETHEUS/api/v1/otlp" }
}
"""


def post(url: str, body: bytes, headers: dict[str, str]) -> Response:
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=PATIENCE)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.headers, response.read().decode().strip()


def encode_v1(samples: Samples, value: float = 1) -> bytes:
    return b"".join(field(1, label("__name__", name) + sample(value, at)) for name, at in samples)


def encode_v2(samples: Samples) -> bytes:
    body = field(4, b"") + field(4, b"__name__")
    for symbol, (name, at) in enumerate(samples, start=2):
        body += field(4, name.encode()) + field(5, field(1, varint(1) + varint(symbol)) + sample(1, at))
    return body


def build_sum(name: str, at: int, temporality: int = CUMULATIVE) -> dict[str, object]:
    points = [{"timeUnixNano": str(at * 10**6), "asInt": "1"}]
    return {"name": name, "sum": {"dataPoints": points, "aggregationTemporality": temporality}}


def export_metrics(url: str, service: str, metrics: list[dict[str, object]]) -> Response:
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}
    request = {"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": metrics}]}]}
    return post(f"{url}/v1/metrics", json.dumps(request).encode(), {"Content-Type": "application/json"})


def find_outcome(status: int, message: str) -> str:
    """The outcome that the model's unit test expects for a response, whatever its numbers are."""
    for line in RESPONSES.read_text().splitlines():
        statuses, outcome, listed = line.split(" | ", 2)
        if str(status) in statuses.split() and re.sub(r"\d+", "", listed) == re.sub(r"\d+", "", message):
            return outcome
    raise AssertionError(f"{RESPONSES.name} does not list {status} {message}")


class PrometheusTest(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.log = self.enterContext((self.directory / "log").open("w"))
        self.address = f"127.0.0.1:{free()}"
        self.now = int(time.time() * 1000) - MINUTE

    def start_process(self, command: list[str], address: str) -> None:
        process = Process(command, self.log, f"http://{address}/-/ready")
        try:
            process.start()
        except SystemExit as error:
            self.fail(f"{error}: {(self.directory / 'log').read_text()}")
        finally:
            self.addCleanup(process.kill)

    def start_prometheus(self, window: str = "0s") -> None:
        """Starts the server with an out-of-order window, and stores a current sample of `up`."""
        config = self.directory / "prometheus.yml"
        config.write_text(json.dumps({"storage": {"tsdb": {"out_of_order_time_window": window}}}))
        command = [
            sys.argv[2],
            f"--config.file={config}",
            f"--storage.tsdb.path={self.directory / 'tsdb'}",
            f"--web.listen-address={self.address}",
            "--web.enable-remote-write-receiver",
            "--web.enable-otlp-receiver",
        ]
        self.start_process(command, self.address)
        send(f"http://{self.address}/api/v1/write", encode_v1([("up", self.now)]))

    def count_samples(self, name_pattern: str) -> int:
        result = ask(self.address, "query", query=f'{{__name__=~"{name_pattern}"}}[1d]')["result"]
        return sum(len(series.get("values", [])) for series in result)


class ModelTest(PrometheusTest):
    def write(self, body: bytes, message: str = "prometheus.WriteRequest") -> Response:
        headers = {"Content-Type": f"application/x-protobuf;proto={message}", "Content-Encoding": "snappy"}
        return post(f"http://{self.address}/api/v1/write", snappy(body), headers)

    def assert_rolled_back(self, response: Response, outcome: str) -> None:
        status, _, message = response
        with self.subTest(message):
            self.assertEqual(find_outcome(status, message), outcome)
            self.assertEqual(self.count_samples("valid"), 0)

    def check_write(self, invalid: bytes, outcome: str) -> None:
        self.assert_rolled_back(self.write(encode_v1([("valid", self.now)]) + invalid), outcome)

    def check_export(self, invalid: list[dict[str, object]], outcome: str) -> None:
        metrics = [build_sum("valid", self.now), *invalid]
        self.assert_rolled_back(export_metrics(f"http://{self.address}/api/v1/otlp", "", metrics), outcome)

    def check_timestamp(self, minutes: int, outcome: str) -> None:
        at = self.now + minutes * MINUTE
        self.check_write(encode_v1([("up", at)], value=2), outcome)
        self.check_export([build_sum("up", at)], outcome)

    def test_timestamp_errors(self) -> None:
        self.start_prometheus()
        self.check_timestamp(-1, "out_of_order RolledBack Stale")
        self.check_timestamp(-120, "out_of_order RolledBack Expired")
        self.check_timestamp(120, "too_far_in_future RolledBack Premature")
        self.check_write(encode_v1([("up", self.now)], value=2), "out_of_order RolledBack Stale")

    def test_sample_before_the_out_of_order_window(self) -> None:
        self.start_prometheus(window="90m")
        self.check_timestamp(-120, "out_of_order RolledBack Stale")

    def test_invalid_histogram(self) -> None:
        self.start_prometheus()
        # The count of -1 is encoded in its bucket as a large positive number.
        series = label("__name__", "latency") + histogram(-1, 1, self.now)
        self.check_write(field(1, series), "invalid RolledBack Item")

    def test_translation_errors(self) -> None:
        self.start_prometheus()
        delta = build_sum("jobs", self.now, DELTA)
        self.check_export([delta], "invalid RolledBack MetricType")
        self.check_export([{"name": "jobs", "gauge": {}}], "invalid RolledBack EmptyMetric")
        self.check_export([delta, build_sum("up", self.now - 120 * MINUTE)], "out_of_order RolledBack Expired")

    def test_remote_write_2_counts_the_stored_samples(self) -> None:
        self.start_prometheus()
        for minutes, cause in [(1, "Stale"), (120, "Expired")]:
            body = encode_v2([("up", self.now - minutes * MINUTE), (cause, self.now)])
            status, headers, message = self.write(body, "io.prometheus.write.v2.Request")
            self.assertEqual(find_outcome(status, message).split()[-1], cause)
            self.assertEqual(headers["X-Prometheus-Remote-Write-Samples-Written"], "1")
            self.assertEqual(self.count_samples(cause), 1)


class IsolationTest(PrometheusTest):
    def setUp(self) -> None:
        super().setUp()
        self.start_prometheus()
        write_port = str(free())
        otlp_port = str(free())
        self.write_url = f"http://127.0.0.1:{write_port}/api/v1/metrics/write"
        self.otlp_url = f"http://127.0.0.1:{otlp_port}"

        config = self.directory / "config.alloy"
        text = CONFIG.replace("WRITE_PORT", write_port).replace("OTLP_PORT", otlp_port)
        config.write_text(text.replace("PROMETHEUS", self.address))
        admin = f"127.0.0.1:{free()}"
        flags = [f"--server.http.listen-addr={admin}", f"--storage.path={self.directory / 'data'}"]
        self.start_process([sys.argv[1], "run", str(config), *flags], admin)

    def wait_for_samples(self, name_pattern: str, expected: int) -> None:
        deadline = time.monotonic() + PATIENCE
        while self.count_samples(name_pattern) < expected and time.monotonic() < deadline:
            time.sleep(0.5)
        self.assertEqual(self.count_samples(name_pattern), expected, name_pattern)

    def test_delta_client_does_not_stop_another(self) -> None:
        for at in range(self.now, self.now + 10_000, 1000):
            for service, temporality in [("worker", DELTA), ("shop", CUMULATIVE)]:
                metrics = [build_sum(f"{service}_{number}", at, temporality) for number in range(50)]
                self.assertEqual(export_metrics(self.otlp_url, service, metrics)[0], 200)
        self.wait_for_samples("shop_.*", 500)

    def test_expired_backlog_does_not_stop_another_client(self) -> None:
        for minutes in range(115, 0, -10):
            at = self.now - minutes * MINUTE
            send(self.write_url, encode_v1([(f"edge_{number}", at) for number in range(500)]))
        send(self.write_url, encode_v1([("live", self.now)]))
        self.wait_for_samples("live", 1)
        self.wait_for_samples("edge_.*", 3000)

        with urllib.request.urlopen(f"http://{self.address}/metrics", timeout=PATIENCE) as response:
            counts = re.findall(r"prometheus_http_requests_total\{.*\} (\d+)", response.read().decode())
        self.assertLess(sum(map(int, counts)), 500, "expired samples must not cost one request each")


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[3:]])
