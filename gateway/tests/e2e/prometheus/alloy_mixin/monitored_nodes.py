"""Gateways with clients and a mock backend, and a Prometheus that scrapes them."""

import collections
import contextlib
import os
import threading
import time
from pathlib import Path

from e2e.harness import Response, free_port, http
from e2e.harness.wire import field
from e2e.prometheus.prometheus_server import Prometheus

HERE = Path(__file__).parent
SLOW_SECONDS = 61
# An OTLP response that rejects one item.
PARTIAL_SUCCESS = field(1, b"\x08\x01" + field(2, b"invalid item"))
RESPONSES = {"up": (200, b""), "down": (503, b""), "rejecting": (200, PARTIAL_SUCCESS)}


def respond(request):
    """Responds to a POST as the first segment of its path selects, and to a GET after a minute."""
    if request.method == "GET":
        time.sleep(SLOW_SECONDS)
        return None
    return Response(*RESPONSES[request.path.split("/")[1]], {"Content-Type": "application/x-protobuf"})


def post(address, path, body):
    """Ignores errors, because many of the nodes are meant to fail."""
    with contextlib.suppress(OSError):
        http(f"http://{address}{path}", json=body, timeout=2 * SLOW_SECONDS)


def send_otlp(address):
    now = {"timeUnixNano": str(time.time_ns())}
    span = {"traceId": os.urandom(16).hex(), "spanId": os.urandom(8).hex(), "name": "get"}
    metric = {"name": "orders", "gauge": {"dataPoints": [{**now, "asInt": "1"}]}}
    post(address, "/v1/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
    post(address, "/v1/metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
    post(address, "/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [now]}]}]})


class MonitoredNodes:
    """Each Prometheus job is one deployment."""

    def __init__(self, testbed):
        self.testbed = testbed
        self.backend = testbed.backend(respond, keep_requests=False)
        self.jobs = collections.defaultdict(list)
        self.stopped = threading.Event()
        testbed.callback(self.stopped.set)

    def repeat(self, action):
        def loop():
            while not self.stopped.wait(3):
                action()

        threading.Thread(target=loop, daemon=True).start()

    def start_node(self, job, config="", flags=None, *, member="", join=(), backend="up"):
        """`member` is the node's name in a cluster, and `backend` is a key of RESPONSES."""
        node = self.testbed.node(config, name=job, flags=flags, start=False)
        if member:
            node.flags |= {
                "cluster.enabled": True,
                "cluster.insecure-gossip": True,
                "cluster.name": job,
                "cluster.node-name": member,
                "cluster.listen-addr": node.address,
                "cluster.peer-listen-addr": f"127.0.0.1:{free_port()}",
                "cluster.join-addresses": ",".join(other.address for other in join) or None,
            }
        node.environment |= {
            "BACKEND": f"{self.backend.url}/{backend}",
            "LOG_FILE": node.log,
            "OTLP_GRPC": f"127.0.0.1:{free_port()}",
            "OTLP_HTTP": f"127.0.0.1:{free_port()}",
        }
        self.jobs[job].append(node.address)
        if "OTLP_HTTP" in config:
            self.repeat(lambda: send_otlp(node.environment["OTLP_HTTP"]))
        return node.start()

    def start_prometheus(self, rule_files):
        labels = {"cluster": "test", "namespace": "test"}
        config = {
            "global": {"scrape_interval": "4s", "evaluation_interval": "4s"},
            "rule_files": [str(file) for file in rule_files],
            "scrape_configs": [
                {"job_name": job, "static_configs": [{"targets": targets, "labels": labels}]}
                for job, targets in self.jobs.items()
            ],
        }
        return Prometheus(self.testbed, config)
