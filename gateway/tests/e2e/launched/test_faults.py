"""Launches the fault scenarios of loadtest. See docs/contributing/failure-tests.md."""

import pytest

from e2e.harness import launch

pytestmark = [pytest.mark.optimised, pytest.mark.timeout(0)]
LOOP_DEVICE = ("root", "mkfs.ext4")
NETWORK = (*LOOP_DEVICE, "ip", "tc")


def suite(name, part, *needs, scenario=None):
    return pytest.param(scenario or name, marks=[pytest.mark.suite(name, part=part), pytest.mark.needs(*needs)])


@pytest.mark.parametrize(
    "scenario",
    [
        suite("kills", "crashes"),
        suite("power-cuts-gateway", "disks", *LOOP_DEVICE, scenario="power-cuts"),
        suite("full-disk", "disks", *LOOP_DEVICE),
        suite("lost-disk", "disks", *LOOP_DEVICE),
        suite("slow-disk", "disks", *LOOP_DEVICE),
        suite("outage", "outages"),
        suite("storm", "outages"),
        suite("soak", "outages"),
        suite("tenant-faults", "outages", scenario="tenants"),
        suite("tier", "outages", *NETWORK),
        suite("rolls", "outages", *NETWORK),
    ],
)
def test_fault_scenario(scenario, loadtest, corten, arguments):
    launch(loadtest, "faults", scenario, "--gateway", corten, *arguments)
