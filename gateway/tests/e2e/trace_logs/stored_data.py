"""Jaeger, and the queries that read a tenant's traces and lines back."""

from datetime import datetime
from typing import NamedTuple

from e2e.harness import Testbed, free_ports, http
from e2e.harness.programs import JAEGER
from e2e.log_budget.servers import VictoriaLogs

SERVICES = ("checkout", "payments")
# The exporters of pipeline.alloy, in the order of their projects.
LOG_OUTPUTS = ("followed", "budgeted", "archive")


class StoredLine(NamedTuple):
    time: float
    sample_rate: str


class LoopbackJaeger:
    """Stores all tenants together, so the name of each service ends in its tenant."""

    def __init__(self, testbed: Testbed) -> None:
        servers = (
            "query.http-server", "collector.otlp.http", "collector.grpc-server", "collector.otlp.grpc",
            "collector.http-server", "query.grpc-server", "admin.http", "http-server",
        )  # fmt: skip
        ports = free_ports(len(servers))
        query_port, self.otlp_port, collector_port, *_ = ports
        self.url = f"http://127.0.0.1:{query_port}"
        agents = ("jaeger-binary", "jaeger-compact", "zipkin-compact")
        command = [
            JAEGER.path, "--collector.otlp.enabled", f"--reporter.grpc.host-port=127.0.0.1:{collector_port}",
            *(f"--{server}.host-port=127.0.0.1:{port}" for server, port in zip(servers, ports)),
            *(f"--processor.{name}.server-host-port=127.0.0.1:0" for name in agents),
            # By default, Jaeger acknowledges and then drops spans beyond 2,000 in its queue.
            "--collector.queue-size=100000",
        ]  # fmt: skip
        testbed.process(*command, environment={"JAEGER_DISABLED": "true"}, ready=f"{self.url}/api/services")

    def read_traces(self, tenant: str) -> dict[str, float]:
        """Returns the start time of each trace of which the tenant has a span."""
        starts = {}
        for service in (f"{name}-{tenant}" for name in SERVICES):
            query = {"service": service, "limit": 10**6}
            for trace in http(f"{self.url}/api/traces", params=query, timeout=120).json()["data"]:
                spans = (span for span in trace["spans"] if trace["processes"][span["processID"]]["serviceName"] == service)
                starts.setdefault(trace["traceID"].zfill(32), min(span["startTime"] for span in spans) / 1e6)
        return starts


def read_lines(victoria: VictoriaLogs, tenant: str, output: str) -> dict[str, StoredLine]:
    """Returns the lines of one exporter by their body."""
    return {
        row["_msg"]: StoredLine(datetime.fromisoformat(row["_time"]).timestamp(), row.get("sample_rate", ""))
        for row in victoria.rows(tenant, LOG_OUTPUTS.index(output), "_time, _msg, sample_rate")
    }
