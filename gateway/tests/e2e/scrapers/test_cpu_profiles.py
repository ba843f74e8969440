"""Checks `profiling`, followed by the `filter` and `transform` processors. Start it with `run`."""

import sys

from harness import Gateway
from install_chart import PROCESSES, expect, start

WORKLOAD = "import time\nwhile True: sum(range(10**6)); time.sleep(0.1)"
ROLE = 'resource.attributes["process.environment_variable.ROLE"]'
PROCESSORS = {
    "filter": {"profile_conditions": [f'{ROLE} == "dropped"', 'scope.name == "other"']},
    "transform": {"profile_statements": ['set(resource.attributes["team"], "shop")', 'set(scope.attributes["stage"], "edited")']},
}
CONFIG = {
    "receivers": {"profiling": {"tracers": "native", "reporter_interval": "1s", "include_env_vars": "ROLE"}},
    "processors": PROCESSORS,
    "service": {"pipelines": {"profiles": {"receivers": ["profiling"], "processors": list(PROCESSORS), "exporters": ["otlphttp"]}}},
}

if __name__ == "__main__":
    with PROCESSES:
        for role in ("kept", "dropped"):
            start(["env", f"ROLE={role}", sys.executable, "-c", WORKLOAD])
        gateway = Gateway(12345, {}, overlay=CONFIG)
        expect("a transformed profile keeps its samples", lambda: gateway.value("samples", "kept", "shop", "edited"))
        gateway.check_kill("samples")
        assert gateway.value("samples", "dropped") is None

        # The first gateway shows when the second has had time to take samples.
        hourly = Gateway(12346, {}, overlay=CONFIG | {"receivers": {"profiling": {"reporter_interval": "1h", "include_env_vars": "ROLE"}}})
        for role in ("first", "second", "third"):
            start(["env", f"ROLE={role}", sys.executable, "-c", WORKLOAD])
            expect("a new process is sampled", lambda role=role: gateway.value("samples", role))

        # Each gateway has its own timer, so one can miss a process that the other has sampled only a few times.
        gateway.points.clear()
        expect("20 more samples arrive", lambda: sum(count for _, labels, count in gateway.points if "kept" in labels.values()) >= 20)
        hourly.process.terminate()
        expect("stopping forwards the current interval", lambda: hourly.value("samples", "kept"))
