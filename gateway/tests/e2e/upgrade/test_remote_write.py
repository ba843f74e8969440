"""Upgrades a cluster and rolls it back while Prometheus 3 writes to it through a load balancer.

The backend is down during most of both rollouts. It has no out-of-order window, and must end up
with exactly the samples that the sender has in its own database.

Usage: remote_write.py PATH_OF_CORTEN PATH_OF_OLD_CORTEN PATH_OF_PROMETHEUS_3
"""

import http.client
import http.server
import itertools
import json
import sys
import threading
import time
import urllib.parse

from ports import free_ports
from tier import (
    CONFIGURATION,
    SERIES,
    TIMEOUT,
    Server,
    Tier,
    get,
    main,
    require,
    wait_until,
)

RECEIVER = "prometheus.receive_http.in"
BY_TARGET = ["cluster", "instance", "job"]


class LoadBalancer(http.server.ThreadingHTTPServer):
    """Sends each request to the next node."""

    def __init__(self, ports):
        super().__init__(("127.0.0.1", 0), ForwardingHandler)
        self.ports, self.acknowledged = itertools.cycle(ports), 0
        threading.Thread(target=self.serve_forever, daemon=True).start()


class ForwardingHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        node = http.client.HTTPConnection("127.0.0.1", next(self.server.ports), timeout=TIMEOUT)
        try:
            node.request("POST", self.path, body, dict(self.headers))
            status = node.getresponse().status
        except (OSError, http.client.HTTPException):
            status = 502
        finally:
            node.close()
        self.server.acknowledged += status == 204
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_):
        pass


def stored_samples(prometheus, until):
    """The labels, time and value of every scraped sample up to a time."""
    query = urllib.parse.urlencode({"query": '{job="apps"}[1h]', "time": until})
    result = json.loads(get(prometheus.port, f"/api/v1/query?{query}"))["data"]["result"]
    return {(*sorted(series["metric"].items()), *sample) for series in result for sample in series["values"]}


class WrittenTier(Tier):
    def __init__(self, corten, directory):
        self.new, self.old, prometheus = corten, *sys.argv[2:4]
        super().__init__(self.old, directory)
        blocks = CONFIGURATION.split("\n\n")
        (directory / "config.alloy").write_text(blocks[0] + "\n" + blocks[-1])
        for node in self.nodes:
            node.command.append("--cluster.balance-interval=2s")
        self.prometheus.command[0] = prometheus
        self.balancer = LoadBalancer([int(node.environment["WRITE_PORT"]) for node in self.nodes])

        address = f"127.0.0.1:{self.targets.server_port}"
        targets = [{"targets": [address], "labels": {"__metrics_path__": f"/{n}", "instance": str(n)}} for n in range(SERIES)]
        remote_write = {
            "url": f"http://127.0.0.1:{self.balancer.server_port}/api/v1/metrics/write",
            "queue_config": {"batch_send_deadline": "250ms", "min_shards": 2, "max_backoff": "1s"},
        }
        job = {"job_name": "apps", "scrape_interval": "1s", "static_configs": targets}
        (directory / "sender.yml").write_text(json.dumps({"scrape_configs": [job], "remote_write": [remote_write]}))
        [port] = free_ports(1)
        command = [
            prometheus,
            f"--config.file={directory}/sender.yml",
            f"--storage.tsdb.path={directory}/sender",
            f"--web.listen-address=127.0.0.1:{port}",
        ]
        self.sender = Server(command, port, directory / "sender.log")

    def wait_for_new_samples(self):
        goal = self.balancer.acknowledged + 12
        require("the cluster accepts samples", lambda: self.balancer.acknowledged >= goal)

    def restart(self, node, binary):
        node.stop()
        self.wait_for_new_samples()
        node.command[0] = binary
        node.start()
        require("all nodes are on the ring", lambda: all(n.metric("corten_cluster_ring_members") == 3 for n in self.nodes))
        self.require_key()
        self.wait_for_new_samples()
        print(f"{node.log.stem} runs the {'new' if binary is self.new else 'old'} version", flush=True)

    def require_key(self):
        """Waits until the nodes of both versions route by target."""

        def has_key(node):
            return json.loads(get(node.port, "/api/v0/cluster"))["routingKeys"].get(RECEIVER) == BY_TARGET

        require(f"the routing key is {BY_TARGET}", lambda: all(map(has_key, self.nodes)))

    def apply_faults(self):
        first, second, third = self.nodes
        self.wait_for_new_samples()
        self.restart(first, self.new)
        self.prometheus.stop()
        print("stopped the backend", flush=True)
        self.restart(second, self.new)
        self.restart(third, self.new)
        self.restart(first, self.old)
        self.prometheus.start()
        print("started the backend", flush=True)
        self.restart(second, self.old)
        self.restart(third, self.old)

    def compare(self):
        end = time.time()
        self.wait_for_new_samples()
        wait_until(lambda: stored_samples(self.sender, end) == stored_samples(self.prometheus, end))
        scraped, stored = stored_samples(self.sender, end), stored_samples(self.prometheus, end)
        failed = self.sender.metric("prometheus_remote_storage_samples_failed_total")
        retried = self.sender.metric("prometheus_remote_storage_samples_retried_total")
        rejected = self.prometheus.metric("prometheus_tsdb_out_of_order_samples_total")
        print(f"{len(scraped & stored)} of {len(scraped)} samples are stored")
        print(f"the sender retried {retried:.0f} and gave up {failed:.0f}; the backend rejected {rejected:.0f}")
        if not scraped or scraped != stored or failed:
            raise SystemExit("samples are missing")
        # A retry repeats the parts that other owners have stored, and the backend can reject those copies.
        if rejected > retried:
            raise SystemExit("the backend rejected samples that the sender did not repeat")

    def check(self):
        try:
            for server in [self.prometheus, *self.nodes, self.sender]:
                server.start()
            self.apply_faults()
            self.compare()
        finally:
            self.sender.kill()


if __name__ == "__main__":
    main(WrittenTier)
