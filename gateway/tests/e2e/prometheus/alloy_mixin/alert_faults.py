"""Injects the fault of each of Alloy's alerts into a deployment of its own."""

import signal
import time

from e2e.prometheus.alloy_mixin.monitored_nodes import HERE, post
from e2e.prometheus.clients import wait_for

FORWARDING = (HERE / "forwarding.alloy").read_text()
SIGNALS = ["Logs", "Metrics", "Spans"]


def refuse_data(nodes, job):
    nodes.start_node(job, FORWARDING, backend="down")


def reject_data(nodes, job):
    nodes.start_node(job, FORWARDING, backend="rejecting")


def delete_file(nodes, job):
    token = nodes.testbed.directory / "token"
    token.write_text("token")
    nodes.start_node(job, f'local.file "token" {{\n filename = "{token}"\n poll_frequency = "5s"\n }}')
    token.unlink()


def fetch_slowly(nodes, job):
    node = nodes.start_node(job)

    def reload():
        arguments = f'url = "{nodes.backend.url}/{time.time_ns()}"\n poll_frequency = "1h"\n poll_timeout = "5m"'
        node.config.write_text(f'remote.http "slow" {{\n {arguments}\n }}')
        post(node.address, "/-/reload", {})

    nodes.repeat(reload)


def start_pair(nodes, job, config="", flags=None):
    """Returns the second of two members, whose backend is down."""
    first = nodes.start_node(job, config, member="a")
    second = nodes.start_node(job, config, flags, member="b", join=(first,), backend="down")
    wait_for(lambda: first.metric("corten_cluster_ring_members") == 2, "both nodes are on the ring")
    return second


def split_cluster(nodes, job):
    start_pair(nodes, job)
    nodes.start_node(job, "livedebugging { }", member="c")


def lose_quorum(nodes, job):
    start_pair(nodes, job).kill()


def duplicate_name(nodes, job):
    # A direct join would be refused, so a third node connects the two.
    duplicates = tuple(nodes.start_node(job, member="a") for _ in range(2))
    nodes.start_node(job, member="b", join=duplicates)


def block_shutdown(nodes, job):
    flags = {"storage.drain-timeout": "1h", "feature.component-shutdown-deadline": "1h"}
    node = start_pair(nodes, job, FORWARDING, flags)
    wait_for(lambda: node.metric("corten_queue_items") > 0, "data is queued")
    node.send_signal(signal.SIGTERM)


ALERTS_BY_FAULT = {
    fetch_slowly: ["SlowComponentEvaluations"],
    delete_file: ["UnhealthyComponents"],
    refuse_data: [f"OtelcolReceiverRefused{signal}" for signal in SIGNALS],
    reject_data: [f"OtelcolExporterFailed{signal}" for signal in SIGNALS],
    split_cluster: ["ClusterNotConverging", "ClusterNodeCountMismatch", "ClusterConfigurationDrift"],
    lose_quorum: ["ClusterNodeUnhealthy"],
    duplicate_name: ["ClusterNodeNameConflict"],
    block_shutdown: ["ClusterNodeStuckTerminating"],
}
