"""The official OpenTelemetry and Pyroscope SDKs (from PyPI and npm) send data, and a Go process is profiled.

The ledger must match the SDKs' counts. The gateway pushes the profiles back to itself, which validates them.
"""

import shutil
import time
from pathlib import Path

import pytest

from e2e.harness import Tool, run, wait_until

SUITE = Path(__file__).parent
PYTHON_SDK = Tool.venv("sdk-python", SUITE / "python/requirements.txt")
NODE_SDK = Tool.npm("sdk-node", SUITE / "node/package.json")
GO_TARGET = Tool.go("go/pprof-target", SUITE / "go", "main.go")
ITEMS = 100

pytestmark = [pytest.mark.suite("sdk", part="protocols"), pytest.mark.needs(PYTHON_SDK, NODE_SDK, GO_TARGET)]


@pytest.fixture
def node(start_node):
    return start_node(SUITE / "config.alloy", ports=["grpc", "http", "profiles", "back", "pprof"])


def run_client(testbed, sdk, name, *arguments, environment=None):
    if sdk == "python":
        command = [PYTHON_SDK.path / "bin/python", SUITE / f"python/{name}.py"]
    else:
        # Node resolves imports from the directory of the script.
        (testbed.directory / "node_modules").symlink_to(NODE_SDK.path / "node_modules")
        command = ["node", shutil.copy(SUITE / f"node/{name}.mjs", testbed.directory)]
    run(*command, *arguments, environment=environment, timeout=60)


def ledger(node, component, signal, outcome="accepted"):
    return node.metric("corten_ledger_items_total", component=component, signal=signal, outcome=outcome)


@pytest.mark.parametrize("compression", ["plain", "gzip"])
@pytest.mark.parametrize("protocol", ["grpc", "http"])
@pytest.mark.parametrize("sdk", ["python", "node"])
def test_opentelemetry_sdk_delivers_every_signal(testbed, node, sdk, protocol, compression):
    endpoint = f"http://127.0.0.1:{node.ports[protocol]}"
    environment = {"OTEL_EXPORTER_OTLP_COMPRESSION": "gzip"} if compression == "gzip" else {}
    run_client(testbed, sdk, "send", protocol, endpoint, "--items", ITEMS, environment=environment)
    for signal in ("logs", "metrics", "traces"):
        for outcome in ("accepted", "delivered"):
            assert ledger(node, "otelcol.exporter.debug.sdk", signal, outcome) == ITEMS, (signal, outcome)


@pytest.mark.parametrize("sdk", ["python", "node", "go"])
def test_profiles_are_forwarded(testbed, node, sdk):
    if sdk == "go":
        target = testbed.process(GO_TARGET.path, f"127.0.0.1:{node.ports['pprof']}")
        time.sleep(7)
        target.kill()
    else:
        run_client(testbed, sdk, "profiles", f"http://127.0.0.1:{node.ports['profiles']}")

    def counts():
        return [ledger(node, name, "profiles") for name in ("pyroscope.write.sdk", "pyroscope.receive_http.back")]

    assert ledger(node, "pyroscope.write.sdk", "profiles") > 0
    wait_until(lambda: len(set(counts())) == 1, "every pushed profile is received", 5, details=counts)
