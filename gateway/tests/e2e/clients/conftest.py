"""The markers of every test in this directory."""

import pytest


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.suite("clients", part="protocols"))
    # With only a loopback interface, no client can reach AWS or a metadata service.
    item.add_marker(pytest.mark.namespaces("net"))
