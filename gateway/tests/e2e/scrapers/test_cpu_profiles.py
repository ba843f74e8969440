"""`profiling` samples processes, through the `filter` and `transform` processors, a kill and a shutdown."""

import signal
import sys

from e2e.scrapers.gateway import Gateway, expect, scrapers_suite

pytestmark = scrapers_suite()

WORKLOAD = "import time\nwhile True: sum(range(10**6)); time.sleep(0.1)"
ROLE = 'resource.attributes["process.environment_variable.ROLE"]'
PROCESSORS = {
    "filter": {"profile_conditions": [f'{ROLE} == "dropped"', 'scope.name == "other"']},
    "transform": {
        "profile_statements": ['set(resource.attributes["team"], "shop")', 'set(scope.attributes["stage"], "edited")']
    },
}
PIPELINE = {"receivers": ["profiling"], "processors": list(PROCESSORS), "exporters": ["otlphttp"]}


def start_workload(testbed, role):
    testbed.process(sys.executable, "-c", WORKLOAD, name=role, environment={"ROLE": role})


def start_profiler(testbed, **settings):
    receivers = {"profiling": {"include_env_vars": "ROLE", **settings}}
    service = {"pipelines": {"profiles": PIPELINE}}
    return Gateway(testbed, overlay={"receivers": receivers, "processors": PROCESSORS, "service": service})


def test_profiles_are_processed_and_survive_a_kill(testbed):
    start_workload(testbed, "kept")
    start_workload(testbed, "dropped")
    gateway = start_profiler(testbed, tracers="native", reporter_interval="1s")
    expect("a transformed profile keeps its samples", lambda: gateway.value("samples", "kept", "shop", "edited"))
    gateway.check_kill("samples")
    assert gateway.value("samples", "dropped") is None


def test_shutdown_forwards_the_current_profiling_interval(testbed):
    start_workload(testbed, "kept")
    # The first gateway shows when the second has had time to take samples.
    gateway = start_profiler(testbed, tracers="native", reporter_interval="1s")
    hourly = start_profiler(testbed, reporter_interval="1h")
    for role in ("first", "second", "third"):
        start_workload(testbed, role)
        expect("a new process is sampled", lambda role=role: gateway.value("samples", role))

    # Each gateway has its own timer, so one can miss a process that the other has sampled only a few times.
    gateway.points.clear()
    expect("20 samples arrive", lambda: sum(n for _, labels, n in gateway.points if "kept" in labels.values()) >= 20)
    hourly.send_signal(signal.SIGTERM)
    expect("stopping forwards the current interval", lambda: hourly.value("samples", "kept"))
