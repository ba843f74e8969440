"""Runs the code blocks of docs/get-started/connect-an-application.md. Only the addresses differ from the page."""

import gzip
import json
import os
import re
import shutil
import sys
from collections import defaultdict
from pathlib import Path

import pytest
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from e2e.harness import REPOSITORY, free_ports, run

pytestmark = [pytest.mark.suite("sdk", part="protocols"), pytest.mark.needs("curl", "npm", "openssl")]

SUITE = Path(__file__).parent
GUIDE = REPOSITORY / "docs/get-started/connect-an-application.md"
# For each path: the message, its field of resources, and a string that the applications' data contains.
SIGNALS = {
    "/v1/logs": (LogsData, "resource_logs", "order paid"),
    "/v1/metrics": (MetricsData, "resource_metrics", "http.client."),
    "/v1/traces": (TracesData, "resource_spans", "/stock"),
}
# The guide names no versions. These and PIP_CONSTRAINT keep a new release from failing an unrelated change.
NPM_DEPENDENCIES = {"@opentelemetry/auto-instrumentations-node": "0.82.0", "pino": "9"}


def paths_by_sender(requests):
    """Returns the paths that each tenant, service and instance has written the expected data to."""
    paths = defaultdict(set)
    for request in (request for request in requests if request.method == "POST"):
        message, field, expected = SIGNALS[request.path]
        for entry in getattr(message.FromString(gzip.decompress(request.body)), field):
            resource = {pair.key: pair.value.string_value for pair in entry.resource.attributes}
            if expected in str(entry):
                sender = (request.tenant, resource.get("service.name"), resource.get("service.instance.id"))
                paths[sender].add(request.path)
    return paths


def build_script(page: str, admin: int, http: int) -> str:
    """Runs each SDK over each protocol, and lists their instance IDs in the file `instances`."""
    start, configure, use_grpc, pip, python, npm, node, status = re.findall(r"(?s)```sh\n(.*?)```", page)
    flags = f"--server.http.listen-addr=127.0.0.1:{admin} --storage.path=data --storage.drain-timeout=1m"
    steps = [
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


def test_applications_deliver_all_signals_with_their_tenant_and_instance(testbed):
    backend, directory = testbed.backend(), testbed.directory
    admin, grpc, http = free_ports(3)
    page = GUIDE.read_text().replace("127.0.0.1:4317", f"127.0.0.1:{grpc}")
    page = page.replace("127.0.0.1:4318", f"127.0.0.1:{http}").replace("http://backend:4318", backend.url)
    [config] = re.findall(r"(?s)```alloy\n(.*?)```", page)
    (directory / "config.alloy").write_text(config)
    (directory / "package.json").write_text(json.dumps({"dependencies": NPM_DEPENDENCIES}))
    (directory / "corten").symlink_to(testbed.corten)
    for application in ("python/app.py", "node/app.js"):
        shutil.copy(SUITE / application, directory)

    run(sys._base_executable, "-m", "venv", directory / "venv")

    # pip and npm need the caller's proxy and certificate settings.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("OTEL_", "PYTHONPATH"))}
    environment.update(
        PATH=f"{directory}:{directory}/venv/bin:{os.environ['PATH']}",
        CORTEN_CLI_SERVER=f"http://127.0.0.1:{admin}",
        PIP_CONSTRAINT=str(SUITE / "python/constraints.txt"),
        STOCK_URL=f"{backend.url}/stock",
        no_proxy=f"127.0.0.1,{os.environ.get('no_proxy', '')}",
        npm_config_audit="false",
    )
    shell = testbed.process("bash", "-exc", build_script(page, admin, http), name="guide", environment=environment)
    assert shell.wait(900) == 0
    assert "otelcol.exporter.otlphttp.backend" in shell.output()

    instances = (directory / "instances").read_text().split()
    assert len(set(instances)) == len(instances)
    assert paths_by_sender(backend.requests) == {("shop", "checkout", instance): set(SIGNALS) for instance in instances}
