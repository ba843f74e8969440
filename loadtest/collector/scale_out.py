"""Measures the CPU time per item as a cluster grows. Every node receives the same paced load.

The CPU time is that of all nodes in the median second, minus what they use when idle. That omits connection setup and
periodic work, which do not depend on the load and would hide the growth.
"""

import argparse
import itertools
import os
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import NamedTuple

import remote_write
import telemetry
from clients import connect_grpc, connect_http
from cluster import Node, read_metric, run_cluster
from measurement import Backend, read_cpu_seconds
from systems import System, find_free_port, format_block
from workloads import (
    REMOTE_WRITE,
    SDK_HISTOGRAMS,
    SDK_LOGS,
    SDK_SPANS,
    SENDERS,
    WORKLOADS,
    Workload,
)

CLIENTS_PER_NODE = 10
IDLE_SECONDS = 3
# The sampler makes its first decisions in this time.
WARM_UP_SECONDS = 4
SEQUENTIAL_REQUESTS = 200


class Traffic(NamedTuple):
    workload: Workload
    items_per_request: int
    requests_per_second: int
    traces_by: str = "trace_id"


TRAFFIC = {
    "unrouted-spans": Traffic(SDK_SPANS, 20, 30, "none"),
    "logs": Traffic(SDK_LOGS, 20, 30),
    "histograms": Traffic(replace(SDK_HISTOGRAMS, exporter="prometheusremotewrite"), 30, 12),
    "small-span-batches": Traffic(SDK_SPANS, 20, 30),
    "large-span-batches": Traffic(SDK_SPANS, 500, 4),
    "sampled-spans": Traffic(WORKLOADS["span-metrics-and-sampling"], 100, 12, "none"),
    "remote-write": Traffic(REMOTE_WRITE, 2000, 6),
}


def configure_pipeline(traffic: Traffic, port: int, label: str, backend: str) -> str:
    def component(name: str, *blocks: str, **arguments: object) -> str:
        return format_block(f'{name} "{label}"', *blocks, **arguments)

    def output(name: str) -> str:
        return format_block("output", f"{traffic.workload.signal} = [{name}.{label}.input]")

    clustering = format_block("clustering", enabled=True)
    writer = component("prometheus.remote_write", format_block("endpoint", url=backend))
    to_writer = f"forward_to = [prometheus.remote_write.{label}.receiver]"
    if traffic.workload.source == "remote-write":
        listener = format_block("http", listen_address="127.0.0.1", listen_port=port)
        return writer + component("prometheus.receive_http", listener, clustering, to_writer)

    if traffic.workload.exporter == "otlphttp":
        consumer = "otelcol.exporter.otlphttp"
        text = component(consumer, format_block("client", endpoint=backend))
    else:
        consumer = "otelcol.exporter.prometheus"
        text = writer + component(consumer, to_writer)

    if traffic.workload.is_sampled:
        policy = format_block("policy", format_block("probabilistic", sampling_percentage=10), name="tenth", type="probabilistic")
        text += component("otelcol.processor.tail_sampling", policy, clustering, output(consumer), decision_wait="1s")
        consumer = "otelcol.processor.tail_sampling"

    listener = format_block("grpc", endpoint=f"127.0.0.1:{port}")
    routing = format_block("clustering", enabled=True, traces_by=traffic.traces_by)
    text += component("otelcol.processor.batch", output(consumer))
    return text + component("otelcol.receiver.otlp", listener, routing, output("otelcol.processor.batch"))


@cache
def open_requests(name: str) -> Iterator[bytes]:
    """All runs share the iterator, so that the sampler never sees a trace twice."""
    workload, items, *_ = TRAFFIC[name]
    generate = remote_write.generate_cycles if workload.source == "remote-write" else telemetry.generate_cycles
    return itertools.chain.from_iterable(generate(replace(workload, items_per_request=items, items_per_cycle=items * SENDERS)))


def sleep_until(deadline: float) -> None:
    time.sleep(max(0, deadline - time.monotonic()))


@dataclass
class MeasuredCluster:
    pids: list[int]
    # By workload. Consecutive clients use different nodes.
    clients: dict[str, list[Callable[[bytes], object]]]

    def measure_cores(self, seconds: int) -> float:
        cores = []
        for _ in range(seconds):
            started, before = time.monotonic(), sum(map(read_cpu_seconds, self.pids))
            time.sleep(1)
            cores.append((sum(map(read_cpu_seconds, self.pids)) - before) / (time.monotonic() - started))
        return statistics.median(cores)

    def measure_paced(self, name: str, load: int, seconds: int) -> tuple[float, list[float]]:
        """Returns the cores in use, and the latencies of the requests that were acknowledged in `seconds`."""
        clients, requests = self.clients[name], open_requests(name)
        for send in clients:
            send(next(requests))
        rate = TRAFFIC[name].requests_per_second * load * len(self.pids)
        bodies = list(itertools.islice(requests, rate * (WARM_UP_SECONDS + seconds)))
        latencies: list[float] = []
        started = time.monotonic()

        def run_client(client: int) -> None:
            for index in range(client, len(bodies), len(clients)):
                sleep_until(started + (index + 0.5) / rate)
                sent = time.monotonic()
                if sent > started + WARM_UP_SECONDS + seconds:
                    return
                clients[client](bodies[index])
                latencies.append(time.monotonic() - sent)

        with ThreadPoolExecutor(len(clients)) as pool:
            runs = pool.map(run_client, range(len(clients)))
            sleep_until(started + WARM_UP_SECONDS)
            latencies.clear()
            result = self.measure_cores(seconds), latencies.copy()
            list(runs)
        return result

    def measure_sequential(self, name: str) -> float:
        """Returns the requests per second of a client that sends one at a time."""
        bodies = list(itertools.islice(open_requests(name), SEQUENTIAL_REQUESTS))
        started = time.monotonic()
        for body in bodies:
            self.clients[name][0](body)
        return len(bodies) / (time.monotonic() - started)


@contextmanager
def open_cluster(binary: str, size: int, names: list[str], backend: Backend) -> Iterator[MeasuredCluster]:
    """Runs a cluster with one pipeline for each workload."""
    ports = [{name: find_free_port() for name in names} for _ in range(size)]
    nodes = [Node(find_free_port(), find_free_port(), own[names[0]]) for own in ports]
    url = f"http://127.0.0.1:{backend.server_port}"
    configurations = ["".join(configure_pipeline(TRAFFIC[name], own[name], name.replace("-", "_"), url) for name in names) for own in ports]

    with run_cluster([binary] * size, nodes, configurations) as pids, ExitStack() as stack:
        clients = {}
        for name in names:
            workload = TRAFFIC[name].workload
            connect = connect_grpc if workload.source == "sdk" else partial(connect_http, System("corten", binary))
            clients[name] = [stack.enter_context(connect(workload, own[name])) for own in ports * CLIENTS_PER_NODE]
        time.sleep(WARM_UP_SECONDS)
        yield MeasuredCluster(pids, clients)
        if any(read_metric(node, "corten_cluster_failover_items_total") for node in nodes):
            raise RuntimeError("some data did not reach its owner")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+", type=os.path.abspath)
    parser.add_argument("--workloads", nargs="+", choices=TRAFFIC, default=list(TRAFFIC))
    parser.add_argument("--nodes", nargs="+", type=int, default=[1, 3, 9])
    parser.add_argument("--load", type=int, default=1, help="multiplies the request rates")
    parser.add_argument("--seconds", type=int, default=15)
    parser.add_argument("--sequential", action="store_true", help="also measures a client that sends one request at a time")
    arguments = parser.parse_args()

    backend = Backend()
    print("| Workload | Binary | Nodes | µs per item | Median latency, ms | Requests per second |\n|---|---|--:|--:|--:|--:|")
    for size, binary in itertools.product(arguments.nodes, arguments.binaries):
        with open_cluster(binary, size, arguments.workloads, backend) as cluster:
            idle_cores = cluster.measure_cores(IDLE_SECONDS)
            for name in arguments.workloads:
                backend.bodies.clear()
                cores, latencies = cluster.measure_paced(name, arguments.load, arguments.seconds)
                if not backend.bodies:
                    raise RuntimeError(f"no data of {name} reached the backend")
                rate = len(latencies) / arguments.seconds
                cost = (cores - idle_cores) / rate / TRAFFIC[name].items_per_request
                print(f"| {name} | {binary} | {size} | {cost * 1e6:.2f} | {statistics.median(latencies) * 1e3:.1f} | {rate:.0f} |", flush=True)
            for name in arguments.workloads if arguments.sequential else []:
                print(f"| {name}, sequential | {binary} | {size} | | | {cluster.measure_sequential(name):.0f} |", flush=True)


if __name__ == "__main__":
    main()
