"""The traces in Jaeger have all their lines in VictoriaLogs, through a rolling restart and a kill.

Three nodes run a tail sampler with other_logs_to, and the other lines keep a log budget. Each of two tenants has a
service with the Python SDK and one with the Node SDK, which take part in the same traces.

ARGS=--no-routing keeps logs on the node that has received them.
"""

import argparse
import shutil
import string
import sys
import time
from pathlib import Path
from subprocess import PIPE
from typing import NamedTuple

import pytest

from e2e.harness import Tool, http, wait_until
from e2e.harness.programs import E2E, JAEGER, VICTORIA_LOGS
from e2e.log_budget.servers import NODE_OPTIONS, VictoriaLogs, report_checks
from e2e.trace_logs.balancer import RecordingBalancer
from e2e.trace_logs.stored_data import (
    LOG_OUTPUTS,
    LoopbackJaeger,
    StoredLine,
    read_lines,
)

NODE_SDK = Tool.npm("trace-logs-node", E2E / "sdk/node/package.json")
pytestmark = [pytest.mark.suite("trace-logs", part="cluster"), pytest.mark.needs(JAEGER, VICTORIA_LOGS, NODE_SDK)]

HERE = Path(__file__).parent
STEP_SECONDS = 120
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


def wait_for_ring(nodes):
    def is_complete():
        return all(node.metric("corten_cluster_ring_members") == len(nodes) for node in nodes)

    wait_until(is_complete, "all nodes are on the ring", STEP_SECONDS)


def start_services(testbed, tenant, endpoint):
    """The SDKs batch as they do by default. Closing the input of the first process ends both."""

    def start(service, *command, **streams):
        environment = {
            "OTEL_SERVICE_NAME": f"{service}-{tenant}",
            "OTEL_EXPORTER_OTLP_ENDPOINT": endpoint,
            "OTEL_EXPORTER_OTLP_HEADERS": f"x-scope-orgid={tenant}",
            "OTEL_EXPORTER_OTLP_TIMEOUT": "30000",
        }
        return testbed.process(*command, name=service, environment=environment, **streams)

    checkout = start("checkout", sys.executable, "-B", HERE / "checkout.py", stdin=PIPE, stdout=PIPE)
    return checkout, start("payments", "node", "payments.mjs", stdin=checkout.popen.stdout)


def apply_faults(cluster):
    start, nodes = time.time(), cluster.nodes
    labels = {"component_id": "otelcol.processor.tail_sampling.apps", "decision": "sampled"}
    released = "corten_tail_sampling_log_records_total"
    wait_until(lambda: cluster.metric(released, **labels), "a node releases logs", STEP_SECONDS)
    for node in nodes:
        assert node.stop(STEP_SECONDS) == 0, f"{node.name} failed to shut down"
        node.start()
        wait_for_ring(nodes)
        print(f"{time.time() - start:.0f} s: restarted {node.name}")

    # The kill must not excuse the traces of the rolling restart.
    time.sleep(KILL_MARGIN + 5)
    kill = time.time()
    nodes[0].kill()
    print(f"{kill - start:.0f} s: killed {nodes[0].name}")
    # The other nodes take over its traces, and release logs without it.
    wait_for_ring(nodes[1:])
    time.sleep(max(0, kill + KILL_MARGIN - time.time()))
    nodes[0].start()
    wait_for_ring(nodes)
    print(f"{time.time() - start:.0f} s: started {nodes[0].name}")
    time.sleep(10)
    return Timeline(start, kill, time.time())


def check_tenant(tenant, sent, jaeger, victoria, timeline):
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
    complete, found = required - incomplete, sent.keys() & stored.keys()
    errors = failures & traces.keys()
    return [
        ("Error traces in Jaeger", f"{len(errors)} of {len(failures)}", failures and errors == failures),
        ("Traces with all their lines, away from the kill", f"{len(complete)} of {len(required)}",
         required and complete == required),
        (f"Incomplete traces, of {len(excused)} near the kill", extent, incomplete <= excused),
        ("Lines that bypassed the budget without a stored trace", unsampled, unsampled == 0),
        ("Acknowledged lines in the backend or the archive", f"{len(found)} of {len(sent)}",
         sent.keys() == stored.keys()),
        ("Bytes that entered the budget, relative to it", f"{offered:.2f}", offered > 2),
        ("Bytes that left the budget, relative to it", f"{volume:.3f}", abs(volume - 1) <= 0.1),
    ]  # fmt: skip


def test_logs_follow_their_traces_through_restarts_and_a_kill(testbed, arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--no-routing", action="store_true")
    options = parser.parse_args(arguments)

    # Node resolves packages from the directory of the script.
    shutil.copy(HERE / "payments.mjs", testbed.directory)
    (testbed.directory / "node_modules").symlink_to(NODE_SDK.path / "node_modules")
    jaeger, victoria = LoopbackJaeger(testbed), VictoriaLogs(testbed)
    config = string.Template((HERE / "pipeline.alloy").read_text()).substitute(
        BUDGET=f"{BUDGET}B",
        CLUSTERING="clustering { enabled = false }" * options.no_routing,
        DECISION_WAIT=f"{DECISION_WAIT}s",
        JAEGER=f"http://127.0.0.1:{jaeger.otlp_port}",
        VICTORIA_LOGS=f"{victoria.url}/insert/opentelemetry",
    )
    cluster = testbed.cluster(config, **NODE_OPTIONS)
    wait_for_ring(cluster.nodes)

    balancer = RecordingBalancer(cluster.nodes, TENANTS)
    endpoint = testbed.backend(balancer.handle, keep_requests=False).url
    services = [start_services(testbed, tenant, endpoint) for tenant in TENANTS]
    wait_until(lambda: all(balancer.lines.values()), "every tenant sends logs", STEP_SECONDS)
    timeline = apply_faults(cluster)
    for checkout, _ in services:
        checkout.popen.stdin.close()
    assert all(process.wait(STEP_SECONDS) == 0 for processes in services for process in processes), "a service failed"
    assert balancer.failed_requests == 0, "no node accepted a request"

    wait_until(lambda: not any(node.metric("corten_queue_items") for node in cluster), "queues are empty", STEP_SECONDS)
    http(f"{victoria.url}/internal/force_flush")
    print(f"{time.time() - timeline.start:.0f} s: all queues are empty\n")
    print("| Tenant | Check | Result | |\n|---|---|--:|---|")
    failures = []
    for tenant in TENANTS:
        failures += report_checks(tenant, check_tenant(tenant, balancer.lines[tenant], jaeger, victoria, timeline))
    assert failures == []
