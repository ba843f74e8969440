"""The markers and the fixture of every test here. They check that each destination stores every item through kills.

Corten sends numbered items of each signal that the exporter supports. `TESTS=rsyslog` selects a destination.
"""

import pytest

from e2e.stores.store_bed import StoreBed


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.suite("stores", part="backends"))
    # With only a loopback interface, no client can reach AWS or a metadata service.
    item.add_marker(pytest.mark.namespaces("net"))


@pytest.fixture
def bed(testbed):
    return StoreBed(testbed)
