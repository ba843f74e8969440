"""Measures the items per second that one queue delivers to a slow backend, with default settings.

Clients offer a fixed rate, and the second half of the run counts. `vmagent` and `otelcol` run beside Corten if they are on
the PATH. Neither sends to Pyroscope's API.
"""

import argparse
import itertools
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

import remote_write
import telemetry
from clients import connect_http
from measurement import Backend, count_delivered, wait_for_port
from systems import System, find_free_port, format_block, prepare_command
from workloads import Workload

CLIENTS = 10
LATENCY_SECONDS = 0.1
# Pyroscope 2 answers when it has uploaded the segment that holds a profile.
SEGMENT_SECONDS = 0.5


class Scenario(NamedTuple):
    # None stands for profiles, which are one to a request.
    workload: Workload | None
    requests_per_second: int


SCENARIOS = {
    "remote-write": Scenario(Workload("metrics", source="remote-write", items_per_request=2000, exporter="prometheusremotewrite"), 500),
    "small-spans": Scenario(Workload("traces", items_per_request=20, has_batch=False), 1000),
    "profiles": Scenario(None, 1000),
}


def wait_for_segment() -> None:
    time.sleep(SEGMENT_SECONDS - time.monotonic() % SEGMENT_SECONDS + LATENCY_SECONDS)


def prepare_profiles(system: System, directory: str, port: int, backend: str) -> list[str]:
    listener = format_block("http", listen_address="127.0.0.1", listen_port=port)
    file = Path(directory, "configuration")
    file.write_text(
        format_block('pyroscope.receive_http "bench"', listener, "forward_to = [pyroscope.write.bench.receiver]")
        + format_block('pyroscope.write "bench"', format_block("endpoint", url=backend))
    )
    return [system.binary, "run", str(file), f"--server.http.listen-addr=127.0.0.1:{find_free_port()}"]


def generate_bodies(workload: Workload | None) -> Iterator[bytes]:
    if workload is None:
        return itertools.repeat(b"".join(b"main;serve;handler%d %d\n" % (stack, stack + 1) for stack in range(500)))
    generate = remote_write.generate_cycles if workload.source == "remote-write" else telemetry.generate_cycles
    return itertools.chain.from_iterable(generate(workload))


def pace(bodies: list[bytes], rate: int, start: float, client: int) -> Iterator[bytes]:
    for number in range(client, len(bodies), CLIENTS):
        time.sleep(max(0, start + number / rate - time.monotonic()))
        yield bodies[number]


def send_share(system: System, workload: Workload | None, port: int, bodies: Iterator[bytes]) -> None:
    if workload is not None:
        with connect_http(system, workload, port) as post:
            for body in bodies:
                post(body)
        return

    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        for number, body in enumerate(bodies):
            connection.request("POST", f"/ingest?name=app{number % 300}&format=folded&from={int(time.time())}", body)
            response = connection.getresponse()
            message = response.read()
            if response.status != 200:
                raise RuntimeError(f"{system.binary} responded with {response.status}: {message!r}")


def measure(system: System, scenario: Scenario, bodies: list[bytes]) -> tuple[float, float]:
    """Returns the accepted and the delivered items per second."""
    workload, rate = scenario
    port = find_free_port()
    with Backend(wait_for_segment if workload is None else partial(time.sleep, LATENCY_SECONDS)) as backend, tempfile.TemporaryDirectory() as directory:
        url = f"http://127.0.0.1:{backend.server_port}"
        command = prepare_profiles(system, directory, port, url) if workload is None else prepare_command(system, workload, directory, port, url)
        log = Path(directory, "stderr")
        with log.open("w") as stderr, subprocess.Popen(command, cwd=directory, stderr=stderr) as process, ThreadPoolExecutor(CLIENTS) as pool:
            try:
                wait_for_port(port, log)
                start = time.monotonic()
                shares = [pool.submit(send_share, system, workload, port, pace(bodies, rate, start, client)) for client in range(CLIENTS)]
                time.sleep(len(bodies) / rate / 2)
                middle, earlier = time.monotonic(), len(backend.bodies)
                for share in shares:
                    share.result()
                end, delivered = time.monotonic(), backend.bodies[earlier:]
            finally:
                process.kill()
                backend.shutdown()

    if workload is None:
        return len(bodies) / (end - start), len(delivered) / (end - middle)
    items = sum(count_delivered(workload, body) for body in delivered)
    return len(bodies) * workload.items_per_request / (end - start), items / (end - middle)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", nargs="+", type=os.path.abspath)
    parser.add_argument("--scenarios", nargs="+", choices=SCENARIOS, default=list(SCENARIOS))
    parser.add_argument("--seconds", type=int, default=20)
    arguments = parser.parse_args()

    print("| Scenario | Program | Accepted items/s | Delivered items/s |\n|---|---|--:|--:|")
    for name in arguments.scenarios:
        scenario = SCENARIOS[name]
        systems = [System("corten", binary) for binary in arguments.corten]
        if scenario.workload is not None:
            peer = scenario.workload.peer
            if shutil.which(peer):
                systems.append(System(peer, peer))
            else:
                print(f"{peer} is not on the PATH; `make bench-collector` builds it", file=sys.stderr)

        bodies = list(itertools.islice(generate_bodies(scenario.workload), scenario.requests_per_second * arguments.seconds))
        for system in systems:
            try:
                accepted, delivered = measure(system, scenario, bodies)
                print(f"| {name} | {Path(system.binary).name} | {accepted:.0f} | {delivered:.0f} |", flush=True)
            except RuntimeError as error:
                if system.kind == "corten":
                    raise
                # A peer's queue is in memory, and refuses data once it is full.
                print(f"| {name} | {system.binary} | {error} | |", flush=True)


if __name__ == "__main__":
    main()
