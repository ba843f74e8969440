"""Sends the input of a workload as fast as it is acknowledged."""

# mypy: disable-error-code="import-not-found, import-untyped"

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from itertools import cycle
from pathlib import Path

import grpc
from systems import System
from workloads import SENDERS, Workload

TIMEOUT_SECONDS = 60
CONTAINER_LOG = "pods/shop_shop-1_49cc7c1f-d370-2c40-b268-6ea7486091d6/app/0.log"


def format_grpc_path(workload: Workload) -> str:
    package = "trace" if workload.signal == "traces" else workload.signal
    return f"/opentelemetry.proto.collector.{package}.v1.{package.title()}Service/Export"


@contextmanager
def connect_grpc(workload: Workload, port: int) -> Iterator[Callable[[bytes], object]]:
    # Channels to one address share a connection by default.
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(f"127.0.0.1:{port}", options, grpc.Compression.Gzip) as channel:
        export = channel.unary_unary(format_grpc_path(workload))
        yield partial(export, timeout=TIMEOUT_SECONDS)


@contextmanager
def connect_http(system: System, workload: Workload, port: int) -> Iterator[Callable[[bytes], object]]:
    path = f"/v1/{workload.signal}"
    headers = {"Content-Type": "application/json" if workload.source == "json" else "application/x-protobuf", "Content-Encoding": "gzip"}
    if workload.source == "remote-write":
        path = "/api/v1/metrics/write" if system.kind == "corten" else "/api/v1/write"
        headers["Content-Encoding"] = "snappy"
    elif workload.source == "influx":
        path, headers = "/write", {"Content-Type": "text/plain"}

    def post(body: bytes) -> None:
        connection.request("POST", path, body, headers)
        response = connection.getresponse()
        message = response.read()
        if response.status not in (200, 204):
            raise RuntimeError(f"{system.binary} responded with {response.status}: {message!r}")

    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)) as connection:
        yield post


def append_lines(path: Path, chunks: list[bytes]) -> None:
    with path.open("ab") as file:
        file.writelines(chunks)
    # A file has no backpressure, so it grows by one cycle per second.
    time.sleep(1)


@contextmanager
def open_input(system: System, workload: Workload, directory: str, port: int) -> Iterator[Callable[[list[bytes]], None]]:
    """Yields a function that sends one cycle."""
    if workload.source == "file":
        path = Path(directory, CONTAINER_LOG)
        path.parent.mkdir(parents=True)
        yield partial(append_lines, path)
        return

    # Both numbers divide the number of pods, so each pod's requests stay in order on one connection.
    connections, threads = (SENDERS, 10) if workload.source in ("sdk", "remote-write") else (5, 5)

    def send_share(bodies: list[bytes], thread: int) -> None:
        for send, body in zip(cycle(senders[thread::threads]), bodies[thread::threads]):
            send(body)

    def send_cycle(bodies: list[bytes]) -> None:
        list(pool.map(partial(send_share, bodies), range(threads)))

    connect = connect_grpc if workload.source == "sdk" else partial(connect_http, system)
    with ExitStack() as stack, ThreadPoolExecutor(threads) as pool:
        senders = [stack.enter_context(connect(workload, port)) for _ in range(connections)]
        yield send_cycle
