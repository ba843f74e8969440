"""Alloy and Corten store the same data in real backends, given the same configuration and input.

Both run at the same time, as separate tenants. The test compares every series, sample, line, span and stack.
Each signal's module lists its known differences.
PROGRAMS=DIRECTORY contains alloy and the backends of the selected signals: cortex, loki, tempo and pyroscope.
"""

import collections
import importlib
import os
import re
import time
from pathlib import Path

import pytest

from e2e.alloy.backends import start_real_backend
from e2e.harness import free_port, wait_until

pytestmark = [
    pytest.mark.suite("compare"),
    pytest.mark.manual("needs binaries of Alloy, Cortex, Loki, Tempo and Pyroscope"),
    pytest.mark.optimised,
]

BACKENDS = {"metrics": "cortex", "logs": "loki", "traces": "tempo", "profiles": "pyroscope"}
ARRIVAL_SECONDS = 90
QUIET_SECONDS = 10


class Agent:
    """Alloy or Corten, with its own ports, targets and tenant."""

    def __init__(self, testbed, name, binary, module, values):
        self.targets = module.Targets() if hasattr(module, "Targets") else None
        # Every other placeholder is a port.
        self.values = collections.defaultdict(free_port, values, TENANT=name)
        if self.targets:
            self.values["TARGETS"] = testbed.backend(self.targets.handle).address
        config = re.sub(r"@(\w+)@", lambda found: str(self.values[found[1]]), module.CONFIGURATION)
        flags = {"stability.level": "experimental"}
        self.node = testbed.node(config, name=name, binary=binary, flags=flags, start_seconds=90, start=False)


def read_when_stable(module, url, tenant):
    """Queries until the result stops changing."""
    last, since = None, time.monotonic()

    def is_stable():
        nonlocal last, since
        if (found := module.read(url, tenant)) != last:
            last, since = found, time.monotonic()
        return time.monotonic() - since >= QUIET_SECONDS

    wait_until(is_stable, f"the data of {tenant} stops changing", ARRIVAL_SECONDS + QUIET_SECONDS, interval=1)
    return last


@pytest.mark.parametrize("signal", BACKENDS)
def test_backend_stores_the_same_data_from_both(testbed, signal):
    assert os.environ.get("PROGRAMS"), "set PROGRAMS to the directory with alloy, cortex, loki, tempo and pyroscope"
    programs = Path(os.environ["PROGRAMS"]).resolve()
    # A module's timestamps are relative to its import, which must not precede the build of Corten.
    module = importlib.import_module(f"e2e.alloy.{signal}")
    url, otlp_url = start_real_backend(testbed, programs, BACKENDS[signal])
    if hasattr(module, "prepare"):
        module.prepare(testbed.directory)

    values = {"DIRECTORY": testbed.directory, BACKENDS[signal].upper(): url, "TEMPO_OTLP": otlp_url}
    binaries = {"alloy": programs / "alloy", "corten": testbed.corten}
    agents = [Agent(testbed, name, binary, module, values) for name, binary in binaries.items()]
    for agent in agents:
        agent.node.start(wait=False)
    for agent in agents:
        agent.node.wait_until_ready()
        module.feed(agent.values)
    targets = [agent.targets for agent in agents if agent.targets]
    wait_until(lambda: all(one.is_done() for one in targets), "all pages are scraped", ARRIVAL_SECONDS)
    of_alloy, of_corten = (read_when_stable(module, url, tenant) for tenant in binaries)

    different = [key for key in sorted(of_alloy.keys() | of_corten.keys()) if of_alloy.get(key) != of_corten.get(key)]
    print(f"{len(of_alloy)} from Alloy, {len(of_corten)} from Corten, {len(different)} different")
    reasons, unknown = collections.Counter(), []
    for key in different:
        if reason := next((reason for pattern, reason in module.KNOWN.items() if re.search(pattern, key)), None):
            reasons[reason] += 1
        else:
            unknown.append(f"{key}\n    alloy   {of_alloy.get(key)}\n    corten  {of_corten.get(key)}")
    for reason, count in reasons.items():
        print(f"{count} known: {reason}")
    assert of_alloy, "the backend has no data from Alloy"
    assert not unknown, "\n".join(unknown)
