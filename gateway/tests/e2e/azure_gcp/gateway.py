"""The markers and the gateway of the Azure and Google Cloud tests."""

from functools import partial

import psutil
import pytest

from e2e.harness import Node, Testbed, wait_until

# With only a loopback interface, no client can reach a real provider or a metadata service.
MARKERS = [pytest.mark.suite("azure-gcp", part="backends"), pytest.mark.namespaces("net")]

wait = partial(wait_until, seconds=90, interval=0.5)


def create_gateway(testbed: Testbed, config: str, environment: dict, config_format: str | None = None) -> Node:
    """The gateway is not started yet. Its home directory has no credentials."""
    assert [name for name, interface in psutil.net_if_stats().items() if interface.isup] == ["lo"]
    environment = environment | {"HOME": testbed.directory, "AWS_EC2_METADATA_DISABLED": "true"}
    return testbed.node(config, flags={"config.format": config_format}, environment=environment, start=False)


def scrape(node: Node, exporter: str, query: str = "") -> list[str]:
    page = node.request(f"/api/v0/component/prometheus.exporter.{exporter}.test/metrics?{query}", timeout=60).text
    return [line for line in page.splitlines() if not line.startswith("#")]
