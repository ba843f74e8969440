"""Measures the cost of tailing the JSON logs of 100 pods with loki.source.file, otelcol.receiver.filelog and vlagent.

The agents run with default settings, and VictoriaLogs must store each of their lines once. Each agent has an ext4 file system
on its own loop device, so that its disk writes include the journal. That needs root. `victoria-logs` and `vlagent` are on the PATH.
"""

import argparse
import itertools
import json
import os
import statistics
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from clients import TIMEOUT_SECONDS
from kubernetes_node import KubernetesNode, prepare_lines, run_node
from measurement import (
    Backend,
    copy_filled_storage,
    read_cpu_seconds,
    read_peak_mib,
    run_process,
)
from systems import (
    STORAGE,
    build_run_command,
    configure_filelog,
    find_free_port,
    format_block,
)

KINDS = ["loki.source.file", "otelcol.receiver.filelog", "vlagent"]
IDLE_RATES = [0, 1, 100]
SECTOR_BYTES = 512
DAY_SECONDS = 86400
TENANTS = map(str, itertools.count(1))


class AgentSetup(NamedTuple):
    name: str
    kind: str
    binary: str


class ResourceUsage(NamedTuple):
    seconds: float
    cpu_seconds: float
    disk_bytes: float


class RunningAgent(NamedTuple):
    name: str
    pid: int
    directory: Path
    node: KubernetesNode
    tenant: str

    def read_usage(self) -> ResourceUsage:
        device = self.directory.stat().st_dev
        written_sectors = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]
        return ResourceUsage(time.monotonic(), read_cpu_seconds(self.pid), int(written_sectors) * SECTOR_BYTES)


def build_loki_configuration(node: KubernetesNode, url: str, tenant: str, metrics_url: str | None) -> str:
    """Follows Grafana's k8s-monitoring chart, and extracts two fields of each line."""
    meta = "__meta_kubernetes_"
    labels = {"namespace": "namespace", "pod": "pod_name", "container": "pod_container_name"}
    rules = [format_block("rule", source_labels=[meta + source], target_label=label) for label, source in labels.items()]
    path_labels, pattern = [f"{meta}pod_uid", f"{meta}pod_container_name"], f"{node.directory}/pods/*$1/*.log"
    rules.append(format_block("rule", source_labels=path_labels, separator="/", replacement=pattern, target_label="__path__"))
    stages = [
        format_block("stage.cri"),
        format_block("stage.json", 'expressions = {level = "", trace_id = ""}'),
        format_block("stage.labels", 'values = {level = ""}'),
        format_block("stage.structured_metadata", 'values = {trace_id = ""}'),
    ]
    blocks = [
        format_block('discovery.kubernetes "bench"', role="pod", api_server=node.url),
        format_block('discovery.relabel "bench"', "targets = discovery.kubernetes.bench.targets", *rules),
        format_block('local.file_match "bench"', "path_targets = discovery.relabel.bench.output"),
        format_block('loki.source.file "bench"', "targets = local.file_match.bench.targets", "forward_to = [loki.process.bench.receiver]"),
        format_block('loki.process "bench"', "forward_to = [loki.write.bench.receiver]", *stages),
        format_block('loki.write "bench"', format_block("endpoint", f'headers = {{AccountID = "{tenant}"}}', url=f"{url}/insert/loki/api/v1/push")),
    ]
    if metrics_url:
        forward = "forward_to = [prometheus.remote_write.bench.receiver]"
        blocks += [
            format_block('prometheus.exporter.unix "bench"'),
            format_block('prometheus.scrape "bench"', "targets = prometheus.exporter.unix.bench.targets", forward),
            format_block('prometheus.remote_write "bench"', format_block("endpoint", url=metrics_url)),
        ]
    return "".join(blocks)


def build_filelog_configuration(node: KubernetesNode, url: str, tenant: str, metrics_url: str | None) -> str:
    filelog = configure_filelog(str(node.directory), {"type": "json_parser"}, {"type": "move", "from": "attributes.msg", "to": "body"})
    receivers: dict[str, object] = {"filelog": filelog}
    exporters: dict[str, object] = {"otlphttp": {"endpoint": f"{url}/insert/opentelemetry", "headers": {"AccountID": tenant}}}
    pipelines = {"logs": {"receivers": ["filelog"], "processors": ["batch"], "exporters": ["otlphttp"]}}
    if metrics_url:
        receivers["hostmetrics"] = {"scrapers": {name: {} for name in ("cpu", "disk", "filesystem", "load", "memory", "network")}}
        exporters["otlphttp/metrics"] = {"endpoint": metrics_url}
        pipelines["metrics"] = {"receivers": ["hostmetrics"], "exporters": ["otlphttp/metrics"]}
    service = {"pipelines": pipelines, "telemetry": {"metrics": {"level": "none"}}}
    return json.dumps({"receivers": receivers, "processors": {"batch": {}}, "exporters": exporters, "service": service})


@contextmanager
def mount_new_disk() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as directory:
        image, disk = Path(directory, "image"), Path(directory, "disk")
        disk.mkdir()
        # Otherwise the kernel would write the inode tables during the run.
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "-J", "size=16", image, "8G"], check=True, stdout=subprocess.DEVNULL)
        subprocess.run(["mount", "-o", "loop,noinit_itable", image, disk], check=True)
        try:
            yield disk
        finally:
            subprocess.run(["umount", disk], check=True)


@contextmanager
def run_agent(setup: AgentSetup, node: KubernetesNode, url: str, metrics_url: str | None = None) -> Iterator[RunningAgent]:
    port, tenant = find_free_port(), next(TENANTS)
    with mount_new_disk() as disk:
        file = disk / "configuration"
        if setup.kind == "vlagent":
            file.write_text(node.format_kubeconfig())
            # In a pod, vlagent would prefer the real cluster to the kubeconfig.
            command = ["env", "-u", "KUBERNETES_SERVICE_HOST", f"KUBECONFIG={file}", setup.binary, f"-httpListenAddr=127.0.0.1:{port}"]
            command += ["-kubernetesCollector", f"-kubernetesCollector.logsPath={node.directory}/containers", f"-tmpDataPath={STORAGE}"]
            command += [f"-remoteWrite.url={url}/insert/native", f"-remoteWrite.headers=AccountID:{tenant}"]
        else:
            is_loki = setup.kind == "loki.source.file"
            file.write_text((build_loki_configuration if is_loki else build_filelog_configuration)(node, url, tenant, metrics_url))
            command = [*build_run_command(setup.binary, file, port), f"--config.format={'alloy' if is_loki else 'otelcol'}"]
            copy_filled_storage(setup.binary, str(disk))

        with run_process(command, str(disk), port) as process:
            yield RunningAgent(setup.name, process.pid, disk, node, tenant)


def count_stored_lines(url: str, tenant: str) -> int:
    """Counts only lines whose JSON was parsed. Each has its own trace ID, so duplicates cannot hide a loss."""
    query = urllib.parse.urlencode({"query": "level:* trace_id:* | count_uniq(trace_id) lines"})
    with urllib.request.urlopen(urllib.request.Request(f"{url}/select/logsql/query?{query}", headers={"AccountID": tenant}), timeout=TIMEOUT_SECONDS) as response:
        return int(json.load(response)["lines"])


def wait_for_delivery(agents: list[RunningAgent], url: str) -> list[ResourceUsage]:
    """Returns the usage of each agent at the time when its last line was stored."""
    usages: dict[RunningAgent, ResourceUsage] = {}
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while pending := [agent for agent in agents if agent not in usages]:
        time.sleep(0.5)
        urllib.request.urlopen(f"{url}/internal/force_flush", b"", TIMEOUT_SECONDS).close()
        for agent in pending:
            stored = count_stored_lines(url, agent.tenant)
            if stored == agent.node.written_lines:
                usages[agent] = agent.read_usage()
            elif stored > agent.node.written_lines or time.monotonic() > deadline:
                log = (agent.directory / "stderr").read_text()
                raise RuntimeError(f"{agent.name} stored {stored} lines instead of {agent.node.written_lines}: {log}")
    return [usages[agent] for agent in agents]


def measure_usage(agents: list[RunningAgent], url: str, generate_load: Callable[[], object]) -> Iterator[tuple[RunningAgent, ResourceUsage]]:
    wait_for_delivery(agents, url)
    subprocess.run(["sync", "--file-system", *(agent.directory for agent in agents)], check=True)
    before = [agent.read_usage() for agent in agents]
    generate_load()
    for agent, start, end in zip(agents, before, wait_for_delivery(agents, url)):
        yield agent, ResourceUsage(*(last - first for first, last in zip(start, end)))


# The row, the agent's name and the value.
Result = tuple[str, str, float]


def measure_busy(setups: list[AgentSetup], url: str, arguments: argparse.Namespace) -> Iterator[Result]:
    """Runs one agent at a time, because several would compete for the CPU."""
    for setup in setups:
        with run_node() as node, run_agent(setup, node, url) as agent:
            [(_, usage)] = measure_usage([agent], url, prepare_lines({node: arguments.rate}, arguments.seconds))
            yield f"CPU µs per line, at {arguments.rate:,} lines a second", agent.name, usage.cpu_seconds / (arguments.rate * arguments.seconds) * 1e6
            yield "Peak memory at that rate, MiB", agent.name, read_peak_mib(agent.pid)


def measure_new_pods(setups: list[AgentSetup], url: str, arguments: argparse.Namespace) -> Iterator[Result]:
    def start_pods() -> None:
        for _ in range(arguments.seconds):
            node.start_pod()
            time.sleep(1)

    with run_node() as node, ExitStack() as stack:
        agents = [stack.enter_context(run_agent(setup, node, url)) for setup in setups]
        for agent, usage in measure_usage(agents, url, start_pods):
            yield "CPU ms per new pod, at one a second, including idle work", agent.name, usage.cpu_seconds / arguments.seconds * 1e3


def measure_idle(setups: list[AgentSetup], url: str, arguments: argparse.Namespace) -> Iterator[Result]:
    """Runs all agents and rates at once. Corten also collects host metrics once a minute, which vlagent cannot."""
    with Backend() as backend, ExitStack() as stack:
        stack.callback(backend.shutdown)
        rates = {stack.enter_context(run_node()): rate for rate in IDLE_RATES}
        metrics_url = f"http://127.0.0.1:{backend.server_port}/discard"
        agents = [stack.enter_context(run_agent(setup, node, url, metrics_url)) for node in rates for setup in setups]
        usages = list(measure_usage(agents, url, prepare_lines(rates, arguments.idle_seconds)))

    for agent, usage in usages:
        yield f"Percent of a core, at {rates[agent.node]} lines/s", agent.name, usage.cpu_seconds / usage.seconds * 100
    for agent, usage in usages:
        yield f"GB written a day, at {rates[agent.node]} lines/s", agent.name, usage.disk_bytes / usage.seconds * DAY_SECONDS / 1e9


SCENARIOS = {"busy": measure_busy, "new-pods": measure_new_pods, "idle": measure_idle}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    parser.add_argument("--baseline", type=os.path.abspath, help="another Corten binary to measure")
    parser.add_argument("--agents", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--rate", type=int, default=10_000, help="the lines per second of the busy scenario")
    parser.add_argument("--seconds", type=int, default=10, help="the duration of the busy and new-pods scenarios")
    parser.add_argument("--idle-seconds", type=int, default=60, help="the duration of the idle scenario; some work recurs once a minute")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    setups = []
    for kind in arguments.agents:
        setups.append(AgentSetup(kind, kind, kind if kind == "vlagent" else arguments.corten))
        if arguments.baseline and kind != "vlagent":
            setups.append(AgentSetup(f"{kind}, baseline", kind, arguments.baseline))

    print(f"| | {' | '.join(setup.name for setup in setups)} |\n|---|{'--:|' * len(setups)}")
    port = find_free_port()
    with tempfile.TemporaryDirectory() as directory, run_process(["victoria-logs", f"-httpListenAddr=127.0.0.1:{port}"], directory, port):
        for scenario in arguments.scenarios:
            rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
            for _ in range(arguments.rounds):
                for row, name, value in SCENARIOS[scenario](setups, f"http://127.0.0.1:{port}", arguments):
                    rows[row][name].append(value)
            for row, values in rows.items():
                print(f"| {row} | {' | '.join(f'{statistics.median(values[setup.name]):.2f}' for setup in setups)} |", flush=True)


if __name__ == "__main__":
    main()
