"""A cluster under load in front of a Prometheus with default settings.

Remote write and OTLP clients send to the nodes in turn, and the nodes share a set of scrape targets. Prometheus has
no out-of-order window, so it rejects any sample that another node has overtaken.
"""

import collections
import contextlib
import json
import shutil
import threading
import time

from e2e.harness import Response, run
from e2e.harness.wire import field, label, sample
from e2e.prometheus.clients import (
    TIMEOUT,
    Client,
    in_background,
    in_parallel,
    json_request,
    resource,
    wait_for,
    write_request,
)
from e2e.prometheus.prometheus_server import Prometheus

SERIES = 24  # for each of remote write, OTLP and scraping

CONFIGURATION = """
prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  clustering { enabled = true }
  forward_to = [prometheus.remote_write.out.receiver]
}

otelcol.receiver.otlp "in" {
  http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
  clustering { enabled = true }
  output { metrics = [otelcol.exporter.prometheus.out.input] }
}

otelcol.exporter.prometheus "out" {
  forward_to = [prometheus.remote_write.out.receiver]
}

prometheus.scrape "in" {
  targets         = encoding.from_json(sys.env("TARGETS"))
  scrape_interval = "2s"
  scrape_timeout  = "2s"
  clustering { enabled = true }
  forward_to = [prometheus.remote_write.out.receiver]
}

prometheus.remote_write "out" {
  endpoint { url = "http://" + sys.env("PROMETHEUS") + "/api/v1/write" }
}
"""


def exposition(body):
    return Response(200, body, {"Content-Type": "text/plain; version=0.0.4"})


class Targets:
    """One target per path. Its only sample is the number of scrapes before this one."""

    def __init__(self, testbed, count=SERIES):
        self.scrapes, self.lock = [0] * count, threading.Lock()
        address = testbed.backend(self.handle, keep_requests=False).address
        self.labels = [{"__address__": address, "__metrics_path__": f"/{n}", "instance": str(n)} for n in range(count)]

    def handle(self, request):
        target = int(request.path.rpartition("/")[2])
        with self.lock:
            self.scrapes[target] += 1
            return exposition(f"scraped {self.scrapes[target] - 1}\n")


def written_request(value, milliseconds):
    series = (label("__name__", "written") + label("instance", str(n)) for n in range(SERIES))
    return write_request(b"".join(field(1, labels + sample(value, milliseconds)) for labels in series))


def exported_request(value, milliseconds):
    point = {"timeUnixNano": str(milliseconds * 1_000_000), "asDouble": value}
    resources = [
        {
            "resource": resource("shop", **{"service.instance.id": str(n), "host.name": "host"}),
            "scopeMetrics": [{"metrics": [{"name": "exported", "gauge": {"dataPoints": [point]}}]}],
        }
        for n in range(SERIES)
    ]
    return json_request("/v1/metrics", {"resourceMetrics": resources})


class Tier:
    """Prometheus, the nodes, their targets and their clients. `options` are those of a node."""

    def __init__(self, testbed, size=3, config=CONFIGURATION, *, targets=None, prometheus="prometheus", **options):
        self.testbed = testbed
        self.prometheus = Prometheus(testbed, binary=prometheus, start=False)
        self.targets = targets or Targets(testbed)
        environment = {"TARGETS": json.dumps(self.targets.labels), "PROMETHEUS": self.prometheus.address}
        options |= {"ports": ["write", "otlp"], "environment": environment}
        self.nodes = testbed.cluster(config, size, start=False, **options).nodes
        self.clients = {
            "written": Client(self.nodes, "write", written_request),
            "exported": Client(self.nodes, "otlp", exported_request),
        }
        # The (metric, instance, value) of samples that may have been in flight during a fault.
        self.interrupted = set()

    def start(self):
        for process in self.prometheus, *self.nodes:
            process.start()

    @contextlib.contextmanager
    def under_load(self):
        """Starts all processes, and runs the clients until the end of the block."""
        self.start()
        with in_background(*(client.run for client in self.clients.values())):
            yield

    def send_to(self, nodes):
        for client in self.clients.values():
            client.send_to(nodes)

    def command(self, node, *words, check=True):
        return run(self.testbed.corten, *words, f"--server={node.address}", check=check, timeout=TIMEOUT)

    def stop_prometheus(self):
        assert self.prometheus.stop() == 0

    def restart(self, node, binary=None):
        """The node stays down until every series has a new sample."""
        assert node.stop() == 0
        self.wait_for_new_samples()
        node.binary = binary or node.binary
        node.start()

    def remove(self, nodes):
        """Removes the nodes at the same time, and deletes their disks."""

        def remove_node(node):
            # With this flag, a node hands off its data on SIGTERM.
            if "cluster.handoff-timeout" not in node.flags:
                self.command(node, "cluster", "decommission")
            assert node.stop() == 0
            shutil.rmtree(node.storage)

        in_parallel(remove_node, nodes)
        self.wait_for_new_samples()

    def expected(self):
        """The number of values so far in each series, by metric."""
        pushed = {name: [client.acknowledged] * SERIES for name, client in self.clients.items()}
        return {**pushed, "scraped": list(self.targets.scrapes)}

    def scrapes_at_fault(self):
        """Includes the requests that a failed node has sent, but that its targets have not counted yet.

        The wait is much shorter than the time after which another node takes over those targets.
        """
        time.sleep(0.5)
        return list(self.targets.scrapes)

    def wait_for_new_samples(self):
        before = self.expected()

        def has_new_samples():
            return all(new > old for name, counts in self.expected().items() for new, old in zip(counts, before[name]))

        wait_for(has_new_samples, "every series has a new sample")

    def wait_for_ring(self):
        def members():
            return {node.metric("corten_cluster_ring_members") for node in self.nodes}

        wait_for(lambda: members() == {len(self.nodes)}, "all nodes are on the ring")

    def wait_for_backlogs(self):
        wait_for(lambda: all(node.metric("corten_queue_items") for node in self.nodes), "every node has a backlog")

    def stored_values(self, name):
        """The values that Prometheus has stored, by instance."""
        values = collections.defaultdict(list)
        for series in self.prometheus.query(f"{name}[1h]"):
            values[int(series["metric"]["instance"])] += [int(value) for _, value in series["values"]]
        return values

    def missing_samples(self, expected):
        """Counts the missing samples of each metric, given how many values each of its series must have."""
        up, missing = self.stored_values("up"), {}
        for name, counts in expected.items():
            stored, missing[name] = self.stored_values(name), 0
            for instance, count in enumerate(counts):
                # On a busy host, a scrape can time out although the target has responded.
                failed_scrapes = up[instance].count(0) if name == "scraped" else 0
                required = {value for value in range(count) if (name, instance, value) not in self.interrupted}
                missing[name] += max(0, len(required - set(stored[instance])) - failed_scrapes)
        return missing

    def assert_all_stored(self, expected=None):
        expected = expected or self.expected()
        wait_for(
            lambda: not any(self.missing_samples(expected).values()),
            "no samples are missing",
            details=lambda: self.missing_samples(expected),
        )
        print("checked samples:", {name: sum(counts) for name, counts in expected.items()})
