"""Clients that retry until a node acknowledges their request. A request is a path, headers and a body."""

import contextlib
import functools
import itertools
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from e2e.harness import http, wait_until
from e2e.harness.wire import snappy

SEND_INTERVAL = 0.1  # seconds
TIMEOUT = 120  # seconds, for each step

wait_for = functools.partial(wait_until, seconds=TIMEOUT, interval=0.25)


def write_request(body, headers=None):
    """A remote write request for `prometheus.receive_http`."""
    encoding = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    return "/api/v1/metrics/write", encoding | (headers or {}), snappy(body)


def json_request(path, body, headers=None):
    return path, {"Content-Type": "application/json"} | (headers or {}), json.dumps(body).encode()


def resource(service, **attributes):
    pairs = {"service.name": service, **attributes}.items()
    return {"attributes": [{"key": key, "value": {"stringValue": value}} for key, value in pairs]}


def remote_write(url, body):
    """Retries until the server accepts the samples, as Prometheus does."""
    _, headers, compressed = write_request(body, {"X-Prometheus-Remote-Write-Version": "0.1.0"})

    def is_accepted():
        response = http(url, compressed, headers=headers, check=False, timeout=10)
        assert response.status_code == 204 or response.status_code >= 500, response.text
        return response.ok

    wait_until(is_accepted, f"{url} accepts a request")


class Client:
    """Sends each attempt to the port `port_name` of the next node, as through a load balancer."""

    def __init__(self, nodes, port_name, build_request=None):
        self.port_name, self.build_request = port_name, build_request
        self.acknowledged = 0
        self.send_to(nodes)

    def send_to(self, nodes):
        self.ports = itertools.cycle([node.ports[self.port_name] for node in nodes])

    def run(self, stop):
        """Sends `build_request(number, milliseconds)` for the numbers 0, 1, 2 and so on."""
        while not stop.wait(SEND_INTERVAL):
            request = self.build_request(self.acknowledged, time.time_ns() // 1_000_000)
            wait_for(lambda request=request: stop.is_set() or self.attempt(request), "a request is accepted")

    def send(self, request, attempts_per_backoff=1):
        wait_for(lambda: any(self.attempt(request) for _ in range(attempts_per_backoff)), "a request is accepted")

    def attempt(self, request):
        path, headers, body = request
        try:
            url = f"http://127.0.0.1:{next(self.ports)}{path}"
            response = http(url, body, headers=headers, check=False, timeout=TIMEOUT)
        except OSError:
            return False
        assert response.ok or response.status_code == 429 or response.status_code >= 500, response.text
        self.acknowledged += response.ok
        return response.ok


@contextlib.contextmanager
def in_background(*loops):
    """Runs each loop in a thread. Its argument is an event that is set at the end of the block."""
    stop = threading.Event()
    with ThreadPoolExecutor(len(loops) + 1) as pool:
        futures = [pool.submit(loop, stop) for loop in loops]
        try:
            yield
        finally:
            stop.set()
            for future in futures:
                future.result()


def in_parallel(action, nodes):
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, nodes))
