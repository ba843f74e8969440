"""The `cadvisor` exporter matches cAdvisor on the same Docker containers. CADVISOR is the path of its binary."""

import time

import pytest

from e2e.exporters_compare.exporters import (
    CADVISOR_LISTEN,
    assert_same,
    cadvisor_binary,
    start_builtin,
    start_upstream,
)
from e2e.harness.docker_engine import Engine

pytestmark = [
    pytest.mark.suite("cadvisor"),
    pytest.mark.manual("needs a binary of cAdvisor, which builds only in a Git checkout"),
    pytest.mark.needs("root", "dockerd"),
    # cAdvisor probes cloud metadata addresses.
    pytest.mark.namespaces("net"),
]

# Each container uses some CPU periodically, so that its counters increase.
WORK = ["-c", "exec 3<> <(:); while :; do for i in {1..2000}; do :; done; read -t 0.2 -u 3; done"]

LIMITS = {"Memory": 64 << 20, "MemoryReservation": 32 << 20, "CpuPeriod": 100_000, "CpuQuota": 50_000, "CpuShares": 512}

KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|cadvisor_version_info",
    # Upstream reports load and task states as zero unless they are enabled.
    r"missing: container_(cpu_load_|cpu_load_d_|tasks_state)|missing: container_cpu_cfs_burst_",
    # cgroup v1 lacks these values, or only Corten reports them.
    r"missing: container_(pressure|memory_(events|pgscan|pgsteal|workingset))_",
    r"value of container_memory_(file_dirty_bytes|failures_total)",
    # Cgroups that are not containers and are missing from some v1 hierarchies.
    r"missing: container_cpu_\w+\{'id': '/[^']*'\}",
    # The node exporter reports host disks. Persistent memory and mainframe topology are not reported.
    r"missing: container_fs_(io|read|write|sector)|missing: machine_(nvm|cpu_books|cpu_drawers)",
    # Upstream samples every two seconds.
    r"value of container_(cpu|memory|network|last_seen)",
)


def test_cadvisor_matches_upstream(testbed):
    program, engine = cadvisor_binary(), Engine(testbed)
    engine.run("/bin/bash", WORK, {"com.example/team": "shop"}, "free")
    engine.run("/bin/bash", WORK, {}, "limited", LIMITS)
    host = f"unix://{engine.socket}"
    ours = start_builtin(testbed, "cadvisor", {"docker_host": host})
    theirs = start_upstream(testbed, program, f"--docker={host}", listen=CADVISOR_LISTEN)
    # Upstream serves the values of its last periodic sample.
    time.sleep(5)
    assert_same(ours, theirs, KNOWN, slack=0.1)
