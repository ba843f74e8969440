"""Upgrades a cluster and rolls it back while Prometheus 3 writes to it through a load balancer.

The backend is down during most of both rollouts. It has no out-of-order window, and must end up
with exactly the samples that the sender has in its own database.
`OLD=PATH` is an existing binary of the last release.
"""

import itertools
import time

import pytest

from e2e.harness import Response, http
from e2e.harness.programs import PROMETHEUS_3
from e2e.prometheus.clients import TIMEOUT, wait_for
from e2e.prometheus.prometheus_server import Prometheus
from e2e.prometheus.tier import CONFIGURATION, Tier

pytestmark = [pytest.mark.suite("remote-write-upgrade", part="upgrade"), pytest.mark.needs(PROMETHEUS_3)]

RECEIVER = "prometheus.receive_http.in"
BY_TARGET = ["cluster", "instance", "job"]


class WrittenTier(Tier):
    """Prometheus 3 scrapes the targets, and a load balancer sends each of its requests to the next node."""

    def __init__(self, testbed, released):
        receiver, *_, destination = CONFIGURATION.split("\n\n")
        options = {"prometheus": PROMETHEUS_3.path, "binary": released, "flags": {"cluster.balance-interval": "2s"}}
        super().__init__(testbed, config=f"{receiver}\n{destination}", **options)
        self.upstreams, self.acknowledged = itertools.cycle(self.nodes), 0
        remote_write = {
            "url": f"{testbed.backend(self.forward, keep_requests=False).url}/api/v1/metrics/write",
            "queue_config": {"batch_send_deadline": "250ms", "min_shards": 2, "max_backoff": "1s"},
        }
        targets = [{"targets": [labels["__address__"]], "labels": labels} for labels in self.targets.labels]
        job = {"job_name": "apps", "scrape_interval": "1s", "static_configs": targets}
        config = {"scrape_configs": [job], "remote_write": [remote_write]}
        self.sender = Prometheus(testbed, config, binary=PROMETHEUS_3.path, name="sender", start=False)

    def forward(self, request):
        url = f"http://127.0.0.1:{next(self.upstreams).ports['write']}{request.target}"
        try:
            status = http(url, request.body, headers=dict(request.headers), check=False, timeout=TIMEOUT).status_code
        except OSError:
            status = 502
        self.acknowledged += status == 204
        return Response(status)

    def wait_for_new_samples(self):
        goal = self.acknowledged + 12
        wait_for(lambda: self.acknowledged >= goal, "the cluster accepts samples")

    def restart(self, node, binary):
        def has_key(member):
            return member.request("/api/v0/cluster").json()["routingKeys"].get(RECEIVER) == BY_TARGET

        super().restart(node, binary)
        self.wait_for_ring()
        wait_for(lambda: all(map(has_key, self.nodes)), f"the nodes of both versions route by {BY_TARGET}")
        self.wait_for_new_samples()


def stored_samples(prometheus, until):
    """The labels, time and value of every scraped sample up to a time."""
    result = prometheus.query('{job="apps"}[1h]', until)
    return {(*sorted(series["metric"].items()), *sample) for series in result for sample in series["values"]}


def test_prometheus_loses_no_sample(testbed, corten, released):
    tier = WrittenTier(testbed, released)
    first, second, third = tier.nodes
    sender, backend = tier.sender, tier.prometheus
    tier.start()
    sender.start()
    tier.wait_for_new_samples()
    tier.restart(first, corten)
    tier.stop_prometheus()
    tier.restart(second, corten)
    tier.restart(third, corten)
    tier.restart(first, released)
    backend.start()
    tier.restart(second, released)
    tier.restart(third, released)

    end = time.time()
    tier.wait_for_new_samples()

    def count_differences():
        return len(stored_samples(sender, end) ^ stored_samples(backend, end))

    wait_for(lambda: not count_differences(), "the backend has the sender's samples", details=count_differences)
    assert stored_samples(sender, end)
    assert sender.metric("prometheus_remote_storage_samples_failed_total") == 0
    # A retry repeats the parts that other owners have stored, and the backend can reject those copies.
    retried = sender.metric("prometheus_remote_storage_samples_retried_total")
    assert backend.metric("prometheus_tsdb_out_of_order_samples_total") <= retried
