"""Reports components whose CPU time grows faster than their input.

Each pipeline receives a request with SIZE items of one kind, and one with ten times as many. Growth is the ratio of the
process's CPU times: about 10 if it is linear, and up to 100 if it is quadratic. A test fails only if it cannot measure.

Kubernetes, Docker, journalctl and Kafka are mocks. A new component fails the suite until cases.py has it in CASES or
OMITTED.

ARGS='--size SIZE' replaces the default of 1000. TESTS selects pipelines by name.
"""

import argparse
import gzip
import itertools
import os
import re
import socket
import time
from functools import cache, partial
from pathlib import Path

import pytest

from e2e.harness import Response, free_ports, http, run, wait_until
from e2e.harness.wire import snappy
from e2e.scaling.cases import CASES, OMITTED
from e2e.scaling.documents import geoip_database
from e2e.scaling.payloads import NONCE, gelf_chunks
from e2e.scaling.remote import ApiServer, kafka_broker, produce

pytestmark = [pytest.mark.suite("scaling", part="limits"), pytest.mark.optimised]
# Sorting and cache misses make linear code grow by somewhat more than 10.
GROWTH_MAX = 20
# Shorter CPU times are within the noise of the process's background tasks.
RESOLUTION_SECONDS = 0.002
ATTEMPTS = 3
NONCES = itertools.count()

wait = partial(wait_until, interval=0.01)


class Backend:
    """Accepts every request, and serves `page` to the next scrape."""

    def __init__(self, testbed):
        self.requests, self.page, self.content_type = 0, b"", "text/plain"
        self.address = testbed.backend(self.handle, keep_requests=False).address

    def handle(self, request):
        if request.method == "GET":
            page, self.page = self.page, b""
            return Response(200, page, {"Content-Type": self.content_type})
        self.requests += 1
        body = bulk_response(request.body) if "/_bulk" in request.path else b""
        return Response(200, body, {"Content-Type": request.headers["Content-Type"]})


def bulk_response(body):
    """Acknowledges each document of an Elasticsearch bulk request."""
    lines = (gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body).count(b"\n")
    return b'{"errors":false,"items":[%b]}' % b",".join([b'{"create":{"status":201}}'] * (lines // 2))


class Pipeline:
    """A gateway with the configuration of one case, and its mocks."""

    def __init__(self, testbed, case):
        self.backend, self.api, self.forwards = Backend(testbed), ApiServer(testbed), case.forwards
        self.port, grpc = free_ports(2)
        directory = testbed.directory
        self.file, database, kubeconfig, journalctl = (
            directory / name for name in ("input.log", "asn.mmdb", "kubeconfig", "journalctl")
        )
        self.file.touch()
        database.write_bytes(geoip_database())
        kubeconfig.write_text(self.api.kubeconfig())
        journalctl.write_text(f'#!/bin/sh\nexec tail --pid="$PPID" -c +1 -f "{self.file}"\n')
        journalctl.chmod(0o755)

        values = {"PORT": self.port, "GRPC": grpc, "SINK": self.backend.address, "API": self.api.address}
        values |= {"FILE": self.file, "GEOIP": database}
        if "@KAFKA@" in case.config:
            values["KAFKA"] = kafka_broker(str(self.port))
        config = re.sub("@([A-Z]+)@", lambda name: str(values[name[1]]), case.config)
        environment = {
            "AWS_ACCESS_KEY_ID": "mock",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_SECRET_ACCESS_KEY": "mock",
            "HOME": directory,
            "KUBECONFIG": kubeconfig,
            "OTEL_RESOURCE_ATTRIBUTES": "a=b",
            "PATH": f"{directory}:{os.defpath}",
        }
        flags = {"stability.level": "experimental"}
        self.pid = testbed.node(config, flags=flags, environment=environment, start_seconds=60).pid

    def cpu_seconds(self):
        # The clock ID that clock_getcpuclockid(3) returns on Linux. The times in /proc have a resolution of 10 ms.
        return time.clock_gettime(~self.pid << 3 | 2)

    def is_idle(self):
        before = self.cpu_seconds()
        time.sleep(0.03)
        # On a busy host, a thread can have work and still get no CPU time.
        stats = Path(f"/proc/{self.pid}/task").glob("*/stat")
        states = {stat.read_text().rpartition(")")[2].split()[0] for stat in stats}
        return states == {"S"} and self.cpu_seconds() - before < RESOLUTION_SECONDS / 2

    def send(self, source, body):
        if source.route == "file":
            with self.file.open("ab") as file:
                file.write(body)
        elif source.route == "tcp":
            with socket.create_connection(("127.0.0.1", self.port)) as connection:
                connection.sendall(body)
        elif source.route == "gelf":
            with socket.socket(type=socket.SOCK_DGRAM) as sender:
                for chunk in gelf_chunks(body):
                    sender.sendto(chunk, ("127.0.0.1", self.port))
        elif source.route == "kafka":
            produce(str(self.port), body)
        elif source.route == "stream":
            wait(lambda: source.name in self.api.streams, f"{source.name} is requested")
            stream = self.api.streams[source.name]
            stream.put(body)
            wait(lambda: not stream.unfinished_tasks, "the input is written")
        elif source.route in ("scrape", "poll"):
            self.backend.content_type = source.content_type
            # The empty page ends the series, so that their staleness markers are measured too.
            for page in (body, b"\n") if source.route == "scrape" else (body,):
                self.backend.page = page
                wait(lambda: not self.backend.page, "the page is scraped")
        else:
            encoding = {"Content-Encoding": "snappy"} if source.snappy else {}
            headers = {"Content-Type": source.content_type, **encoding}
            http(f"http://127.0.0.1:{self.port}{source.route}", body, headers=headers, timeout=120)

    def cost(self, source, body):
        """Returns the CPU seconds for receiving, processing and delivering `body`."""
        body = body.replace(NONCE.encode(), b"%08d" % next(NONCES))
        body = snappy(body) if source.snappy else body
        requests, before = self.backend.requests, self.cpu_seconds()
        self.send(source, body)
        wait(lambda: not self.forwards or self.backend.requests > requests, "the backend receives output")
        wait(self.is_idle, "the process is idle")
        return self.cpu_seconds() - before


@cache
def payload(shape, size):
    return shape(size)


def measure(pipeline, source, size):
    """Yields each dimension with its growth and its two CPU times, without the fixed cost of a request."""
    smallest = payload(next(iter(source.shapes.values())), 2)
    fixed = min(pipeline.cost(source, smallest) for _ in range(ATTEMPTS))
    for name, shape in source.shapes.items():
        attempts = []
        for _ in range(ATTEMPTS):
            costs = (pipeline.cost(source, payload(shape, count)) for count in (size, 10 * size))
            small, large = (max(cost - fixed, RESOLUTION_SECONDS) for cost in costs)
            attempts.append((large / small, small, large))
            if not GROWTH_MAX < attempts[0][0] < 2 * GROWTH_MAX:
                break
        yield name, *sorted(attempts)[len(attempts) // 2]


@pytest.fixture(scope="module")
def size(arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--size", type=int, default=1000, help="number of items in the smaller request")
    return parser.parse_args(arguments).size


@pytest.fixture(scope="module")
def growths():
    yield (growths := [])
    print(f"\n{len(growths)} measurements, {sum(growth > GROWTH_MAX for growth in growths)} above linear")


def test_every_component_is_measured_or_omitted(corten):
    names = re.findall(r"^\w+\.[\w.]+", run(corten, "docs").stdout, re.MULTILINE)
    configs = "".join(case.config for case in CASES)
    missing = [name for name in names if f'{name} "' not in configs and not name.startswith(OMITTED)]
    assert not missing, "add these components to CASES or OMITTED in cases.py"


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_growth(testbed, case, size, growths):
    pipeline = Pipeline(testbed, case)
    print(f"\n{'':11} {'1x, ms':>8} {'10x, ms':>8} {'growth':>6}")
    for source in case.inputs:
        for name, growth, small, large in measure(pipeline, source, size):
            growths.append(growth)
            verdict = "SUPERLINEAR" if growth > GROWTH_MAX else "ok"
            figures = f"{small * 1e3:8.1f} {large * 1e3:8.1f} {growth:6.1f}"
            print(f"{verdict:11} {figures}  {case.name}: {source.name}, {name}")
