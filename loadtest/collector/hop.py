"""Measures the traffic between three nodes, and their CPU time, for each of the given Corten binaries.

Client bytes are compressed request bodies. Bytes between nodes come from `ss`, and include TLS, HTTP/2 and responses.
"""

# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import gzip
import itertools
import os
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection
from random import Random
from typing import NamedTuple

import remote_write
import telemetry
from cluster import Node, read_metric, run_cluster
from cramjam import snappy
from measurement import Backend, read_cpu_seconds
from systems import find_free_port, format_block
from workloads import SENDERS, WORKLOADS

NODES = 3
CLIENTS = 10
CLUSTERING = format_block("clustering", enabled=True)
LOKI_SCHEMA = {
    "Time": ["optional int64 seconds", "optional int32 nanos"],
    "Entry": ["optional Time time", "optional string line"],
    "Stream": ["optional string labels", "repeated Entry entries"],
    "Push": ["repeated Stream streams"],
}


class Pipeline(NamedTuple):
    configure: Callable[[int, str], str]
    generate: Callable[[int], Iterator[bytes]]
    path: str
    encoding: str
    items_per_request: int
    requests: int


def configure_sampling(port: int, backend: str) -> str:
    listener = format_block("http", endpoint=f"127.0.0.1:{port}")
    policy = format_block("policy", format_block("probabilistic", sampling_percentage=10), name="tenth", type="probabilistic")
    output = format_block("output", "traces = [otelcol.exporter.otlphttp.bench.input]")
    return (
        format_block('otelcol.receiver.otlp "bench"', listener, format_block("output", "traces = [otelcol.processor.tail_sampling.bench.input]"))
        + format_block('otelcol.processor.tail_sampling "bench"', policy, CLUSTERING, output, decision_wait="1s")
        + format_block('otelcol.exporter.otlphttp "bench"', format_block("client", endpoint=backend))
    )


def configure_relay(source: str, writer: str, port: int, backend: str) -> str:
    listener = format_block("http", listen_address="127.0.0.1", listen_port=port)
    text = format_block(f'{source} "bench"', listener, CLUSTERING, f"forward_to = [{writer}.bench.receiver]")
    return text + format_block(f'{writer} "bench"', format_block("endpoint", url=backend))


def generate_spans(items: int) -> Iterator[bytes]:
    for cycle in telemetry.generate_cycles(replace(WORKLOADS["span-metrics-and-sampling"], items_per_request=items)):
        yield from (gzip.compress(request, 6) for request in cycle)


def generate_pushes(items: int) -> Iterator[bytes]:
    push_class = remote_write.build_message_classes("loki.proto", LOKI_SCHEMA)["Push"]
    random, start = Random(1), int(time.time()) - 1800
    for number in itertools.count():
        second, sender = divmod(number, SENDERS)
        push = push_class()
        for container in range(items // 20):
            stream = push.streams.add(labels=f'{{container="app-{container}", namespace="shop", pod="{telemetry.generate_pod_name(sender)}"}}')
            for nanos in sorted(random.sample(range(10**9), 20)):
                stream.entries.add(time={"seconds": start + second, "nanos": nanos}, line=telemetry.generate_line(random))
        yield bytes(snappy.compress_raw(push.SerializeToString()))


configure_loki = partial(configure_relay, "loki.source.api", "loki.write")
configure_remote_write = partial(configure_relay, "prometheus.receive_http", "prometheus.remote_write")
PIPELINES = {
    "sampled-spans": Pipeline(configure_sampling, generate_spans, "/v1/traces", "gzip", 200, 500),
    "sampled-small-requests": Pipeline(configure_sampling, generate_spans, "/v1/traces", "gzip", 20, 2000),
    "loki-push": Pipeline(configure_loki, generate_pushes, "/loki/api/v1/push", "snappy", 200, 500),
    "remote-write": Pipeline(configure_remote_write, remote_write.generate_requests, "/api/v1/metrics/write", "snappy", 2000, 500),
}


def read_peer_bytes(node: Node) -> int:
    sockets = subprocess.check_output(["ss", "--tcp", "--info", "--numeric", f"src 127.0.0.1:{node.peer_port}"], text=True)
    return sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", sockets)))


def send_share(pipeline: Pipeline, nodes: list[Node], bodies: list[bytes], client: int) -> None:
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": pipeline.encoding}
    with closing(HTTPConnection("127.0.0.1", nodes[client % NODES].client_port, timeout=60)) as connection:
        for body in bodies[client::CLIENTS]:
            connection.request("POST", pipeline.path, body, headers)
            response = connection.getresponse()
            message = response.read()
            if response.status not in (200, 204):
                raise RuntimeError(f"a node responded with {response.status}: {message!r}")


def measure_cluster(binaries: list[str], pipeline: Pipeline, bodies: list[bytes], backend: Backend) -> tuple[float, float]:
    """Runs one node per binary. Returns the bytes between the nodes, and their CPU seconds."""
    nodes = [Node(find_free_port(), find_free_port(), find_free_port()) for _ in binaries]
    backend.bodies.clear()
    configurations = [pipeline.configure(node.client_port, f"http://127.0.0.1:{backend.server_port}") for node in nodes]
    with run_cluster(binaries, nodes, configurations) as pids, ThreadPoolExecutor(CLIENTS) as pool:
        startup_seconds = sum(map(read_cpu_seconds, pids))
        list(pool.map(partial(send_share, pipeline, nodes, bodies), range(CLIENTS)))
        backend.wait_until_quiet(6)
        peer_bytes = sum(map(read_peer_bytes, nodes))
        seconds = sum(map(read_cpu_seconds, pids)) - startup_seconds
        if not backend.bodies or any(read_metric(node, "corten_cluster_failover_items_total") for node in nodes):
            raise RuntimeError("the data did not reach its owners or the backend")
        return peer_bytes, seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+", type=os.path.abspath)
    parser.add_argument("--workloads", nargs="+", choices=PIPELINES, default=list(PIPELINES))
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3)
    arguments = parser.parse_args()

    backend = Backend()
    print("| Workload | Binary | Client bytes per item | Bytes between nodes per item | µs per item |\n|---|---|--:|--:|--:|")
    for name in arguments.workloads:
        pipeline = PIPELINES[name]
        items = pipeline.requests * pipeline.items_per_request
        bodies = list(itertools.islice(pipeline.generate(pipeline.items_per_request), pipeline.requests))
        rounds = [[measure_cluster([binary] * NODES, pipeline, bodies, backend) for binary in arguments.binaries] for _ in range(arguments.rounds)]
        for binary, runs in zip(arguments.binaries, zip(*rounds)):
            peer_bytes, seconds = (statistics.median(column) / items for column in zip(*runs))
            print(f"| {name} | {binary} | {sum(map(len, bodies)) / items:.1f} | {peer_bytes:.1f} | {seconds * 1e6:.2f} |", flush=True)


if __name__ == "__main__":
    main()
