"""The markers and the fixture of every test in this directory. `TESTS=linode` selects a provider."""

import psutil
import pytest

from e2e.discovery.comparison import SERVERS, Discovery


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.suite("discovery", part="protocols"))
    item.add_marker(pytest.mark.needs("java", "openssl", "prometheus", "zookeeper", SERVERS))
    # With only a loopback interface, no client can reach a real provider or a metadata service.
    item.add_marker(pytest.mark.namespaces("net"))


@pytest.fixture
def discovery(testbed):
    assert [name for name, interface in psutil.net_if_stats().items() if interface.isup] == ["lo"]
    return Discovery(testbed)
