"""Measures the CPU time and memory of loading a Prometheus file with many jobs, beside Prometheus in agent mode.

Each job has its own regular expressions. The reload changes one of them. A second table has the CPU time of `corten test`.
"""

import argparse
import contextlib
import json
import os
import resource
import statistics
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import NamedTuple

from measurement import Backend, read_cpu_seconds, read_peak_mib
from systems import System, find_free_port, format_block

TIMEOUT_SECONDS = 120
# A process is idle once it uses less than this fraction of a core.
IDLE_LOAD = 0.05


class LoadCost(NamedTuple):
    start_seconds: float
    reload_seconds: float
    peak_mib: float


def build_configuration(jobs: int, rules: int, port: int, first_team: str) -> str:
    def build_job(number: int) -> dict[str, object]:
        team = f"team{number}" if number else first_team
        relabelling = [
            {"source_labels": [f"label_{rule}"], "regex": f"{team}-{rule % 2}-(.+)-[0-9a-f]+", "target_label": f"target_{rule}"}
            for rule in range(rules)
        ]
        targets = [{"targets": [f"127.0.0.1:{port}"]}]
        return {"job_name": f"job{number}", "scrape_interval": "1h", "static_configs": targets, "relabel_configs": relabelling}

    writer = {"url": f"http://127.0.0.1:{port}/discard"}
    return json.dumps({"scrape_configs": [build_job(number) for number in range(jobs)], "remote_write": [writer]}, indent=1)


def build_command(system: System, port: int) -> list[str]:
    if system.kind == "corten":
        return [system.binary, "run", "--config.format=prometheus", f"--server.http.listen-addr=127.0.0.1:{port}", "config.yaml"]
    return [system.binary, "--agent", "--config.file=config.yaml", "--web.enable-lifecycle", f"--web.listen-address=127.0.0.1:{port}"]


def wait_until_idle(process: subprocess.Popen[bytes], port: int) -> float:
    """Returns the CPU seconds of the process."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        before = read_cpu_seconds(process.pid)
        time.sleep(0.5)
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/-/ready", timeout=5):
            if (after := read_cpu_seconds(process.pid)) - before < 0.5 * IDLE_LOAD:
                return after
    raise RuntimeError(f"{process.args!r} did not become ready and idle")


def measure_load(system: System, jobs: int, rules: int, backend_port: int) -> LoadCost:
    port = find_free_port()
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "config.yaml")
        file.write_text(build_configuration(jobs, rules, backend_port, "before"))
        with subprocess.Popen(build_command(system, port), cwd=directory, stderr=subprocess.DEVNULL) as process:
            try:
                started = wait_until_idle(process, port)
                file.write_text(build_configuration(jobs, rules, backend_port, "after"))
                urllib.request.urlopen(f"http://127.0.0.1:{port}/-/reload", data=b"", timeout=TIMEOUT_SECONDS).close()
                return LoadCost(started, wait_until_idle(process, port) - started, read_peak_mib(process.pid))
            finally:
                process.kill()


def build_test_file(jobs: int, tests: int) -> str:
    """Returns components in Alloy's syntax, four for each job, and tests of their log pipelines."""
    endpoint = format_block("endpoint", url="http://127.0.0.1:1")
    blocks = [format_block('prometheus.remote_write "bench"', endpoint), format_block('loki.write "bench"', endpoint)]
    for job in range(jobs):
        name = f"job{job}"
        rules = [format_block("rule", source_labels=[f"label_{rule}"], regex=f"team{job}-(.+)-[0-9a-f]+", target_label=f"target_{rule}") for rule in range(5)]
        stages = format_block("stage.regex", expression=rf"^team{job} (?P<level>\w+) (?P<text>.*)$") + format_block("stage.labels", 'values = {level = ""}')
        blocks += [
            format_block(f'discovery.relabel "{name}"', 'targets = [{__address__ = "127.0.0.1:1"}]', *rules),
            format_block(f'prometheus.scrape "{name}"', f"targets = discovery.relabel.{name}.output", f"forward_to = [prometheus.relabel.{name}.receiver]"),
            format_block(f'prometheus.relabel "{name}"', "forward_to = [prometheus.remote_write.bench.receiver]", *rules[:2]),
            format_block(f'loki.process "{name}"', "forward_to = [loki.write.bench.receiver]", stages),
        ]

    for test in range(tests):
        line = f"team{test % jobs} error timeout"
        inputs = f'inputs = {{"loki.process.job{test % jobs}" = ["{line}"]}}'
        blocks.append(format_block(f'test "test{test}"', inputs, f'outputs = {{"loki.write.bench" = [`{{level="error"}} {line}`]}}'))
    return "".join(blocks)


def measure_tests(binary: str, jobs: int, tests: int) -> float:
    """Returns the CPU seconds of `corten test`."""
    with tempfile.NamedTemporaryFile("w", suffix=".test") as file:
        file.write(build_test_file(jobs, tests))
        file.flush()
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        result = subprocess.run([binary, "test", file.name], capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)

    if result.returncode != 0:
        raise RuntimeError(f"{binary} test failed: {result.stdout}{result.stderr}")
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("prometheus", type=os.path.abspath)
    parser.add_argument("corten", nargs="+", type=os.path.abspath)
    parser.add_argument("--jobs", nargs="+", type=int, default=[500, 2000])
    parser.add_argument("--rules", type=int, default=20, help="of each job")
    parser.add_argument("--tests", type=int, default=50)
    parser.add_argument("--test-jobs", type=int, default=50, help="the jobs in the configuration that is tested")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()

    systems = [*(System("corten", binary) for binary in arguments.corten), System("prometheus", arguments.prometheus)]
    print("| Jobs | Program | Start, CPU s | Reload, CPU s | Peak MiB |\n|--:|---|--:|--:|--:|")
    with Backend() as backend:
        for jobs in arguments.jobs:
            rounds = [[measure_load(system, jobs, arguments.rules, backend.server_port) for system in systems] for _ in range(arguments.rounds)]
            for system, costs in zip(systems, zip(*rounds)):
                start, reload, peak = (statistics.median(values) for values in zip(*costs))
                print(f"| {jobs} | {Path(system.binary).name} | {start:.2f} | {reload:.2f} | {peak:.0f} |", flush=True)
        backend.shutdown()

    print("\n| Tests | Jobs | Program | `corten test`, CPU s |\n|--:|--:|---|--:|")
    test_rounds = [[measure_tests(binary, arguments.test_jobs, arguments.tests) for binary in arguments.corten] for _ in range(arguments.rounds)]
    for binary, seconds in zip(arguments.corten, zip(*test_rounds)):
        print(f"| {arguments.tests} | {arguments.test_jobs} | {Path(binary).name} | {statistics.median(seconds):.2f} |")


if __name__ == "__main__":
    main()
