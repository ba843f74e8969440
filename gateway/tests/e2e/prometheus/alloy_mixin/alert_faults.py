"""Injects the fault of each of Alloy's alerts into a deployment of its own."""

import time

from monitored_nodes import HERE, MonitoredNodes, post
from tier import Server, require

FORWARDING = (HERE / "forwarding.alloy").read_text()
SIGNALS = ["Logs", "Metrics", "Spans"]


def refuse_data(nodes: MonitoredNodes, job: str) -> None:
    nodes.start_node(job, FORWARDING, backend="down")


def reject_data(nodes: MonitoredNodes, job: str) -> None:
    nodes.start_node(job, FORWARDING, backend="rejecting")


def delete_file(nodes: MonitoredNodes, job: str) -> None:
    token = nodes.directory / "token"
    token.write_text("token")
    nodes.start_node(job, f'local.file "token" {{\n filename = "{token}"\n poll_frequency = "5s"\n }}')
    token.unlink()


def fetch_slowly(nodes: MonitoredNodes, job: str) -> None:
    node = nodes.start_node(job)

    def reload() -> None:
        arguments = f'url = "{nodes.backend}/{time.time_ns()}"\n poll_frequency = "1h"\n poll_timeout = "5m"'
        nodes.config_path(node.port).write_text(f'remote.http "slow" {{\n {arguments}\n }}')
        post(node.port, "/-/reload", {})

    nodes.repeat(reload)


def start_pair(nodes: MonitoredNodes, job: str, config: str = "", *flags: str) -> Server:
    """Returns the second of two members, whose backend is down."""
    first = nodes.start_node(job, config, member="a")
    second = nodes.start_node(job, config, *flags, member="b", join=(first,), backend="down")
    require("both nodes are on the ring", lambda: first.metric("corten_cluster_ring_members") == 2)
    return second


def split_cluster(nodes: MonitoredNodes, job: str) -> None:
    start_pair(nodes, job)
    nodes.start_node(job, "livedebugging { }", member="c")


def lose_quorum(nodes: MonitoredNodes, job: str) -> None:
    start_pair(nodes, job).kill()


def duplicate_name(nodes: MonitoredNodes, job: str) -> None:
    # A direct join would be refused, so a third node connects the two.
    duplicates = tuple(nodes.start_node(job, member="a") for _ in range(2))
    nodes.start_node(job, member="b", join=duplicates)


def block_shutdown(nodes: MonitoredNodes, job: str) -> None:
    node = start_pair(nodes, job, FORWARDING, "--storage.drain-timeout=1h", "--feature.component-shutdown-deadline=1h")
    require("data is queued", lambda: node.metric("corten_queue_items") > 0)
    node.process.terminate()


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
