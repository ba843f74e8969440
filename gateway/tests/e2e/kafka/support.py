"""Requests, metrics and the Prometheus server of the Kafka suites."""

from functools import partial

from e2e.harness import (
    Node,
    Process,
    Request,
    Response,
    Testbed,
    free_port,
    http,
    wait_until,
)
from e2e.kafka.brokers import TIMEOUT

JSON = {"Content-Type": "application/json"}
REMOTE_WRITE = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}

eventually = partial(wait_until, seconds=TIMEOUT, interval=0.5)


def post(port: int, path: str, body: str | bytes, headers: dict[str, str]) -> int:
    """Returns the status of the response, or 0 if there is none."""
    try:
        return http(f"http://127.0.0.1:{port}{path}", body, headers=headers, check=False).status_code
    except OSError:
        return 0


def lags(node: Node, **labels: str) -> list[float]:
    """The lag of each topic. Unlike a sum, this distinguishes 0 from a missing series."""
    return [one.value for one in node.samples("corten_kafka_log_lag_messages") if labels.items() <= one.labels.items()]


def ledger(node: Node, component: str, **labels: str) -> float:
    """The number of items in the ledger, of the components whose ID contains `component`."""
    samples = [one for one in node.samples("corten_ledger_items_total") if labels.items() <= one.labels.items()]
    return sum(one.value for one in samples if component in one.labels["component"])


class Prometheus(Process):
    """Receives remote write, once the test has started it."""

    def __init__(self, testbed: Testbed) -> None:
        address = f"127.0.0.1:{free_port()}"
        self.url = f"http://{address}"
        flags = ["--config.file=/dev/null", "--web.enable-remote-write-receiver", f"--web.listen-address={address}"]
        command = ["prometheus", *flags, "--storage.tsdb.path=tsdb"]
        super().__init__(command, testbed.directory / "prometheus.log", ready=f"{self.url}/-/ready")
        testbed.adopt(self, start=False)

    def forward(self, request: Request) -> Response:
        try:
            response = http(self.url + request.path, request.body, headers=dict(request.headers), check=False)
        except OSError:
            return Response(503)
        return Response(response.status_code, response.content)

    def query(self, expression: str) -> list[dict]:
        return http(f"{self.url}/api/v1/query", params={"query": expression}).json()["data"]["result"]

    def count_samples(self, selector: str) -> int:
        return sum(int(series["value"][1]) for series in self.query(f"sum(count_over_time({selector}))"))
