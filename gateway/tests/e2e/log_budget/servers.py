"""VictoriaLogs, and the measurements that the suites for logs share."""

import json
import time

from e2e.harness import free_port, http, wait_until
from e2e.harness.programs import VICTORIA_LOGS

# For nodes that run a configuration of pipelines.py.
NODE_OPTIONS = {"ports": ("loki", "otlp"), "flags": {"stability.level": "public-preview"}}


class VictoriaLogs:
    def __init__(self, testbed):
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        flags = ["-storageDataPath=victoria", f"-httpListenAddr=127.0.0.1:{self.port}", "-search.maxQueryDuration=5m"]
        testbed.process(VICTORIA_LOGS.path, *flags, ready=f"{self.url}/health")

    def rows(self, tenant, project, fields):
        headers = {"AccountID": tenant, "ProjectID": str(project)}
        query = {"query": f"* | fields {fields}"}
        response = http(f"{self.url}/select/logsql/query", params=query, headers=headers, timeout=300)
        return map(json.loads, response.content.splitlines())


def wait_until_quiet(count, seconds):
    """Waits until `count` has not changed for `seconds`."""
    counts = [None]

    def is_quiet():
        counts.append(count())
        return counts[-1] == counts[-2]

    wait_until(is_quiet, "the backend receives no more requests", 600, interval=seconds)


def precise_cpu_seconds(node):
    """Reads the clock of clock_getcpuclockid(3), because /proc counts in steps of 10 ms."""
    return time.clock_gettime(~node.pid << 3 | 2)


def report_checks(subject, checks):
    """Prints a table row for each name, result and outcome. Returns the checks that failed."""
    for name, result, passes in checks:
        print(f"| {subject} | {name} | {result} | {'passed' if passes else 'FAILED'} |")
    return [(subject, name, result) for name, result, passes in checks if not passes]
