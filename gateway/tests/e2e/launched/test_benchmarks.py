"""Launches the benchmarks of loadtest. They do not fail on slow results. BASELINE=PATH adds another build."""

import os

import pytest

from e2e.harness import REPOSITORY, Tool, launch
from e2e.harness.programs import (
    E2E,
    PROMETHEUS_3,
    VICTORIA_LOGS,
    VICTORIA_LOGS_MODULE,
    VICTORIA_METRICS_MODULE,
)
from e2e.harness.tools import OPTIMISED_GO

pytestmark = [pytest.mark.optimised, pytest.mark.timeout(0)]

SCRIPTS = REPOSITORY / "loadtest/collector"
PYTHON = Tool.venv("benchmarks", SCRIPTS / "requirements.txt")
COLLECTOR = Tool.go("go/peers/otelcol", E2E / "collector/server", ".", "-tags=remove_all_sd", OPTIMISED_GO)
VMAGENT = Tool.go("go/peers/vmagent", VICTORIA_METRICS_MODULE, "./app/vmagent", OPTIMISED_GO)
VLAGENT = Tool.go("go/peers/vlagent", VICTORIA_LOGS_MODULE, "./app/vlagent", OPTIMISED_GO)
BASELINES = os.environ.get("BASELINE", "").split()
BASELINE_OPTIONS = [f"--baseline={path}" for path in BASELINES]


def benchmark(name):
    return pytest.mark.suite(name, part="benchmarks")


def launch_script(name, *arguments):
    path = f"{COLLECTOR.path.parent}:{VICTORIA_LOGS.path.parent}:{os.environ['PATH']}"
    launch(PYTHON.path / "bin/python", "-B", SCRIPTS / name, *arguments, PATH=path, PYTHONPATH=E2E.parent)


@pytest.mark.parametrize(
    "subcommand",
    [
        pytest.param("bench", marks=benchmark("bench")),
        pytest.param("pipelines", marks=benchmark("bench-pipelines")),
        pytest.param("tenants", marks=benchmark("tenants")),
    ],
)
def test_loadtest(subcommand, loadtest, corten, arguments):
    launch(loadtest, subcommand, "--gateway", corten, *arguments)


@pytest.mark.needs(PYTHON)
@pytest.mark.parametrize(
    "script",
    [
        pytest.param("hop.py", marks=[benchmark("bench-hop"), pytest.mark.needs("ss")]),
        pytest.param("latency.py", marks=benchmark("bench-latency")),
        pytest.param("scale_out.py", marks=benchmark("bench-scale-out")),
    ],
)
def test_script(script, corten, arguments):
    launch_script(script, corten, *BASELINES, *arguments)


@benchmark("bench-collector")
@pytest.mark.needs(PYTHON, *([] if BASELINES else [COLLECTOR, VMAGENT]))
def test_pipelines_against_the_collector_and_vmagent(corten, loadtest, arguments):
    launch_script("compare.py", corten, "--loadtest", loadtest, *BASELINE_OPTIONS, *arguments)


@benchmark("bench-config")
@pytest.mark.needs(PYTHON, PROMETHEUS_3)
def test_large_configurations_against_prometheus(corten, arguments):
    launch_script("large_config.py", PROMETHEUS_3.path, corten, *BASELINES, *arguments)


@benchmark("bench-agent")
@pytest.mark.needs(PYTHON, VICTORIA_LOGS, VLAGENT, "root", "mkfs.ext4")
# The namespace removes the agents' file systems, even if the script is killed.
@pytest.mark.namespaces("mount")
def test_node_agent_against_vlagent(corten, arguments):
    launch_script("node_agent.py", corten, *BASELINE_OPTIONS, *arguments)
