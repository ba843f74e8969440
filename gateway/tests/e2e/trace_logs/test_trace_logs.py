"""Checks that the traces in Jaeger have all their lines in VictoriaLogs, through a rolling restart and a kill.

Three nodes run a tail sampler with other_logs_to, and a log budget. Each of two tenants has a Python service and a
Node service, which take part in the same traces.
"""

import argparse
import contextlib
import os
import string
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from backends.backend_servers import VictoriaLogs
from balancer import RecordingBalancer, SentLine
from log_budget.servers import CortenNode, serve, start_cluster
from prometheus.tier import TIMEOUT, get, require
from stored_data import LOG_OUTPUTS, SERVICES, LoopbackJaeger, StoredLine, read_lines

TENANTS = ("1", "2")
BUDGET = 6_000
DECISION_WAIT = 15
# A trace that starts this close to the kill may lack lines.
KILL_MARGIN = 2 * DECISION_WAIT
# The volume excludes the burst that the budget allows at first.
BURST_SECONDS = 10


class Timeline(NamedTuple):
    start: float
    kill: float
    end: float


def sum_metric(node: CortenNode, prefix: str) -> float:
    lines = get(node.admin_port, "/metrics").splitlines()
    return sum(float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith(prefix))


def wait_for_ring(nodes: list[CortenNode]) -> None:
    require("all nodes are on the ring", lambda: all(sum_metric(node, "corten_cluster_ring_members") == len(nodes) for node in nodes))


def start_services(tenant: str, endpoint: str, payments: str, cleanup: contextlib.ExitStack) -> list[subprocess.Popen[bytes]]:
    """The SDKs batch as they do by default. Closing the input of the first process ends both."""
    commands = ([sys.executable, "-B", str(Path(__file__).with_name("checkout.py"))], ["node", payments])
    processes: list[subprocess.Popen[bytes]] = []
    for service, command in zip(SERVICES, commands):
        environment = {
            "PATH": os.environ["PATH"],
            "OTEL_SERVICE_NAME": f"{service}-{tenant}",
            "OTEL_EXPORTER_OTLP_ENDPOINT": endpoint,
            "OTEL_EXPORTER_OTLP_HEADERS": f"x-scope-orgid={tenant}",
            "OTEL_EXPORTER_OTLP_TIMEOUT": "30000",
        }
        stdin, stdout = (processes[0].stdout, None) if processes else (subprocess.PIPE, subprocess.PIPE)
        processes.append(cleanup.enter_context(subprocess.Popen(command, stdin=stdin, stdout=stdout, env=environment)))
        cleanup.callback(processes[-1].kill)
    return processes


def apply_faults(nodes: list[CortenNode]) -> Timeline:
    start = time.time()
    released = 'corten_tail_sampling_log_records_total{component_id="otelcol.processor.tail_sampling.apps",decision="sampled"'
    require("a node releases logs", lambda: any(sum_metric(node, released) for node in nodes))
    for node in nodes:
        node.process.terminate()
        assert node.process.wait(TIMEOUT) == 0, f"{node.directory.name} failed to shut down"
        node.start()
        wait_for_ring(nodes)
        print(f"{time.time() - start:.0f} s: restarted {node.directory.name}", flush=True)

    # The kill must not excuse the traces of the rolling restart.
    time.sleep(KILL_MARGIN + 5)
    kill = time.time()
    nodes[0].process.kill()
    print(f"{kill - start:.0f} s: killed {nodes[0].directory.name}", flush=True)
    # The other nodes take over its traces, and release logs without it.
    wait_for_ring(nodes[1:])
    time.sleep(max(0, kill + KILL_MARGIN - time.time()))
    nodes[0].start()
    wait_for_ring(nodes)
    print(f"{time.time() - start:.0f} s: started {nodes[0].directory.name}", flush=True)
    time.sleep(10)
    return Timeline(start, kill, time.time())


def check_tenant(tenant: str, sent: dict[str, SentLine], jaeger: LoopbackJaeger, victoria: VictoriaLogs, timeline: Timeline) -> bool:
    traces = jaeger.read_traces(tenant)
    followed, budgeted, archived = (read_lines(victoria, tenant, output) for output in LOG_OUTPUTS)
    stored = {**followed, **budgeted, **archived}

    # A line that only the budget has kept does not count, because that is chance.
    incomplete = {line.trace_id for body, line in sent.items() if body not in followed} & traces.keys()
    excused = {trace for trace, start in traces.items() if abs(start - timeline.kill) <= KILL_MARGIN}
    required = traces.keys() - excused
    offsets = sorted(traces[trace] - timeline.kill for trace in incomplete)
    extent = f"{len(offsets)}, from {offsets[0]:+.0f} s to {offsets[-1]:+.0f} s" if offsets else "0"
    unsampled = sum(body not in sent or sent[body].trace_id not in traces for body in followed)
    failures = {line.trace_id for body, line in sent.items() if body.startswith("failed")}

    def measure_volume(lines: dict[str, StoredLine]) -> float:
        first, last = timeline.start + BURST_SECONDS, timeline.end
        steady = {body: line.sample_rate for body, line in lines.items() if first <= line.time < last and body in sent}
        size = sum(sent[body].size + (len("sample_rate" + rate) if rate else 0) for body, rate in steady.items())
        return size / (last - first) / BUDGET

    volume, offered = measure_volume(budgeted), measure_volume({**budgeted, **archived})
    checks = [
        ("Error traces in Jaeger", f"{len(failures & traces.keys())} of {len(failures)}", failures and failures <= traces.keys()),
        ("Traces with all their lines, away from the kill", f"{len(required - incomplete)} of {len(required)}", required and not required & incomplete),
        (f"Incomplete traces, of {len(excused)} near the kill", extent, incomplete <= excused),
        ("Lines that bypassed the budget without a stored trace", unsampled, unsampled == 0),
        ("Acknowledged lines in the backend or the archive", f"{len(sent.keys() & stored.keys())} of {len(sent)}", sent.keys() == stored.keys()),
        ("Bytes that entered the budget, relative to it", f"{offered:.2f}", offered > 2),
        ("Bytes that left the budget, relative to it", f"{volume:.3f}", abs(volume - 1) <= 0.1),
    ]  # fmt: skip
    for name, result, passes in checks:
        print(f"| {tenant} | {name} | {result} | {'passed' if passes else 'FAILED'} |")
    return all(passes for _, _, passes in checks)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    parser.add_argument("payments", type=os.path.abspath, help="a copy of payments.mjs beside its packages")
    parser.add_argument("--no-routing", action="store_true", help="keep logs on the node that has received them")
    arguments = parser.parse_args()

    with contextlib.ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        jaeger, victoria = LoopbackJaeger(directory), VictoriaLogs(directory)
        for backend in (jaeger, victoria):
            cleanup.callback(backend.kill)
            backend.start()
        config = string.Template(Path(__file__).with_name("pipeline.alloy").read_text()).substitute(
            BUDGET=f"{BUDGET}B",
            CLUSTERING="clustering { enabled = false }" * arguments.no_routing,
            DECISION_WAIT=f"{DECISION_WAIT}s",
            JAEGER=f"http://127.0.0.1:{jaeger.otlp_port}",
            VICTORIA_LOGS=f"http://127.0.0.1:{victoria.port}{victoria.otlp_path}",
        )
        nodes = start_cluster(arguments.corten, directory, config, 3, cleanup)
        wait_for_ring(nodes)

        balancer = RecordingBalancer(nodes, TENANTS)
        endpoint = cleanup.enter_context(serve(balancer.handle))
        services = [start_services(tenant, endpoint, arguments.payments, cleanup) for tenant in TENANTS]
        require("every tenant sends logs", lambda: all(balancer.lines.values()))
        timeline = apply_faults(nodes)
        for checkout, _ in services:
            checkout.stdin.close()
        assert all(process.wait(TIMEOUT) == 0 for processes in services for process in processes), "a service failed"
        assert balancer.failed_requests == 0, "no node accepted a request"

        require("all queues are empty", lambda: not any(sum_metric(node, "corten_queue_items{") for node in nodes))
        get(victoria.port, "/internal/force_flush")
        print(f"{time.time() - timeline.start:.0f} s: all queues are empty\n\n| Tenant | Check | Result | |\n|---|---|--:|---|")
        results = [check_tenant(tenant, balancer.lines[tenant], jaeger, victoria, timeline) for tenant in TENANTS]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
