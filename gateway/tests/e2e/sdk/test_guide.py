"""Runs the code blocks of docs/get-started/connect-an-application.md. Only the addresses differ from the page.

The guide installs packages, so run this in a disposable virtual environment. Usage: guide.py PATH_OF_CORTEN
"""

import gzip
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData
from ports import free_ports

SUITE = Path(__file__).resolve().parent
GUIDE = SUITE.parents[3] / "docs/get-started/connect-an-application.md"
# For each path: the message, its field of resources, and a string that the applications' data contains.
SIGNALS = {
    "/v1/logs": (LogsData, "resource_logs", "order paid"),
    "/v1/metrics": (MetricsData, "resource_metrics", "http.client."),
    "/v1/traces": (TracesData, "resource_spans", "/stock"),
}
# The guide names no versions. These and PIP_CONSTRAINT keep a new release from failing an unrelated change.
NPM_DEPENDENCIES = {"@opentelemetry/auto-instrumentations-node": "0.82.0", "pino": "9"}


class MockBackend(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), BackendHandler)
        # The paths that each tenant, service and instance has written to.
        self.received: dict[tuple, set[str]] = defaultdict(set)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class BackendHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond()

    def do_POST(self) -> None:
        body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
        message, field, expected = SIGNALS[self.path]
        for entry in getattr(message.FromString(body), field):
            resource = {pair.key: pair.value.string_value for pair in entry.resource.attributes}
            sender = (self.headers["X-Scope-OrgID"], resource.get("service.name"), resource.get("service.instance.id"))
            if expected in str(entry):
                self.server.received[sender].add(self.path)
        self.respond()

    def respond(self) -> None:
        self.send_response_only(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


def build_script(page: str, admin: int, http: int) -> str:
    """Runs each SDK over each protocol, and lists their instance IDs in the file `instances`."""
    start, configure, use_grpc, pip, python, npm, node, status = re.findall(r"(?s)```sh\n(.*?)```", page)
    flags = f"--server.http.listen-addr=127.0.0.1:{admin} --storage.path=data --storage.drain-timeout=1m"
    steps = [
        "trap 'jobs -rp | xargs -r kill -9' EXIT",
        "pip install requests",
        pip,
        npm,
        start.replace("config.alloy", f"config.alloy {flags}"),
        f"until curl -sf 127.0.0.1:{admin}/-/ready; do kill -0 $!; sleep 0.2; done",
        f"curl -si --json {{}} 127.0.0.1:{http}/v1/logs | grep '^HTTP/1.1 401'",
    ]
    for protocol in ("", use_grpc):
        for application in (python, node):
            steps += [configure, protocol, application, 'echo "${OTEL_RESOURCE_ATTRIBUTES#*=}" >> instances']
    # Corten drains its queues before it exits.
    return "\n".join([*steps, status, "kill $!", "wait $!"])


def check_guide(corten: Path, directory: Path) -> None:
    backend = MockBackend()
    backend_url = f"http://127.0.0.1:{backend.server_port}"
    admin, grpc, http = free_ports(3)
    page = GUIDE.read_text().replace("127.0.0.1:4317", f"127.0.0.1:{grpc}")
    page = page.replace("127.0.0.1:4318", f"127.0.0.1:{http}").replace("http://backend:4318", backend_url)
    [config] = re.findall(r"(?s)```alloy\n(.*?)```", page)
    (directory / "config.alloy").write_text(config)
    (directory / "package.json").write_text(json.dumps({"dependencies": NPM_DEPENDENCIES}))
    (directory / "corten").symlink_to(corten)
    (directory / "corten.log").touch()
    for application in ("python/app.py", "node/app.js"):
        shutil.copy(SUITE / application, directory)

    environment = {name: value for name, value in os.environ.items() if not name.startswith(("OTEL_", "PYTHONPATH"))}
    environment.update(
        PATH=f"{directory}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        CORTEN_CLI_SERVER=f"http://127.0.0.1:{admin}",
        PIP_CONSTRAINT=str(SUITE / "python/constraints.txt"),
        STOCK_URL=f"{backend_url}/stock",
        no_proxy=f"127.0.0.1,{os.environ.get('no_proxy', '')}",
        npm_config_audit="false",
    )
    command = ["timeout", "900", "bash", "-exc", build_script(page, admin, http)]
    result = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    output = result.stdout + result.stderr + (directory / "corten.log").read_text()
    if result.returncode != 0 or "otelcol.exporter.otlphttp.backend" not in result.stdout:
        sys.exit(f"{output}\na command of the guide failed, or corten status did not list the exporter")

    instances = (directory / "instances").read_text().split()
    expected = {("shop", "checkout", instance): set(SIGNALS) for instance in instances}
    if backend.received != expected or len(expected) != len(instances):
        sys.exit(f"{output}\nexpected all signals from each of {instances}, received {dict(backend.received)}")
    print(f"{len(instances)} applications delivered all signals with their tenant and instance ID")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        check_guide(Path(sys.argv[1]).resolve(), Path(temporary))
