"""Compares cAdvisor with Corten on the same containers.

Usage: PYTHONPATH=gateway/tests/e2e cadvisor.py CORTEN EXPORTER

The arguments are the paths of corten and cadvisor. The script starts a Docker engine, which requires root. Exits
with 0 if all differences are known.
"""

import sys
import tempfile
import time
from contextlib import ExitStack

from engine import Engine
from expositions import tell
from program import compare, corten, original

# Each container uses some CPU periodically, so that its counters increase.
WORK = ["-c", "exec 3<> <(:); while :; do for i in {1..2000}; do :; done; read -t 0.2 -u 3; done"]

LIMITS = {"Memory": 64 << 20, "MemoryReservation": 32 << 20, "CpuPeriod": 100_000, "CpuQuota": 50_000, "CpuShares": 512}

# Known differences and their reasons.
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


def main(program: str, exporter: str) -> int:
    """Runs the comparison and prints the differences."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, ExitStack() as stack:
        log = stack.enter_context(open(f"{folder}/log", "w+"))
        engine = Engine(folder, log)
        stack.callback(engine.end)
        engine.run("/bin/bash", WORK, {"com.example/team": "shop"}, "free")
        engine.run("/bin/bash", WORK, {}, "limited", LIMITS)
        host = f"unix://{engine.socket}"
        ours = stack.enter_context(corten(program, "cadvisor", {"docker_host": host}))
        theirs = stack.enter_context(original(exporter, f"--docker={host}", listen="--listen_ip=127.0.0.1 --port={port}"))
        # Upstream serves the values of its last periodic sample.
        time.sleep(5)
        found, there = compare(ours, theirs, slack=0.1)
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
