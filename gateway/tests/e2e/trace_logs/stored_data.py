"""Jaeger, and the queries that read a tenant's traces and lines back."""

import json
import os
import urllib.parse
import urllib.request
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from backends.backend_servers import Backend, VictoriaLogs
from ports import free_ports

SERVICES = ("checkout", "payments")
# The exporters of pipeline.alloy, in the order of their projects.
LOG_OUTPUTS = ("followed", "budgeted", "archive")


class StoredLine(NamedTuple):
    time: float
    sample_rate: str


class LoopbackJaeger(Backend):
    """Stores all tenants together, so the name of each service ends in its tenant."""

    ready_path = "/api/services"

    def __init__(self, directory: Path) -> None:
        servers = (
            "query.http-server", "collector.otlp.http", "collector.grpc-server", "collector.otlp.grpc",
            "collector.http-server", "query.grpc-server", "admin.http", "http-server",
        )  # fmt: skip
        ports = free_ports(len(servers))
        query_port, self.otlp_port, collector_port, *_ = ports
        command = [
            "jaeger-1.42", "--collector.otlp.enabled", f"--reporter.grpc.host-port=127.0.0.1:{collector_port}",
            *(f"--{server}.host-port=127.0.0.1:{port}" for server, port in zip(servers, ports)),
            *(f"--processor.{name}.server-host-port=127.0.0.1:0" for name in ("jaeger-binary", "jaeger-compact", "zipkin-compact")),
            # By default, Jaeger acknowledges and then drops spans beyond 2,000 in its queue.
            "--collector.queue-size=100000",
        ]  # fmt: skip
        super().__init__(command, query_port, directory / "jaeger.log", {**os.environ, "JAEGER_DISABLED": "true"})

    def read_traces(self, tenant: str) -> dict[str, float]:
        """Returns the start time of each trace of which the tenant has a span."""
        starts = {}
        for service in (f"{name}-{tenant}" for name in SERVICES):
            for trace in json.loads(self.query("/api/traces", tenant, {"service": service, "limit": 10**6}))["data"]:
                spans = (span for span in trace["spans"] if trace["processes"][span["processID"]]["serviceName"] == service)
                starts.setdefault(trace["traceID"].zfill(32), min(span["startTime"] for span in spans) / 1e6)
        return starts


def read_lines(victoria: VictoriaLogs, tenant: str, output: str) -> dict[str, StoredLine]:
    """Returns the lines of one exporter by their body."""
    query = urllib.parse.urlencode({"query": "* | fields _time, _msg, sample_rate"})
    headers = {"AccountID": tenant, "ProjectID": str(LOG_OUTPUTS.index(output))}
    request = urllib.request.Request(f"http://127.0.0.1:{victoria.port}/select/logsql/query?{query}", headers=headers)
    with urllib.request.urlopen(request, timeout=60) as response:
        return {
            row["_msg"]: StoredLine(datetime.fromisoformat(row["_time"]).timestamp(), row.get("sample_rate", ""))
            for row in map(json.loads, response)
        }
