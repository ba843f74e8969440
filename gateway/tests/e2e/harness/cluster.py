"""Nodes that join each other on loopback."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from .node import Node
from .ports import free_port
from .process import run
from .waiting import wait_until


class Cluster:
    """Gives the nodes their cluster flags, unless they have their own. A node that joins later is started later."""

    def __init__(self, nodes: Sequence[Node], key_file: Path) -> None:
        self.nodes, self.key_file = list(nodes), key_file
        key_file.write_text(run(nodes[0].binary, "cluster", "key").stdout)
        for node in nodes:
            node.flags = {
                "cluster.enabled": True,
                "cluster.node-name": node.name,
                "cluster.key-file": key_file,
                "cluster.listen-addr": node.address,
                "cluster.peer-listen-addr": f"127.0.0.1:{free_port()}",
                "cluster.join-addresses": ",".join(other.address for other in nodes),
            } | node.flags

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes)

    def __getitem__(self, index: int) -> Node:
        return self.nodes[index]

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.is_running()]

    def start(self) -> None:
        """Starts all nodes, and waits until each has joined all others."""
        for node in self.nodes:
            node.start(wait=False)
        for node in self.nodes:
            node.wait_until_ready()
        self.wait_until_joined()

    def wait_until_joined(self, seconds: float = 60) -> None:
        """Waits until the members of each running node are the running nodes."""

        def members() -> list[float]:
            return [node.metric("cluster_node_peers", state="participant") for node in self.running()]

        wait_until(lambda: set(members()) == {len(self.running())}, "the nodes have joined", seconds, details=members)

    def metric(self, name: str, /, **labels: str) -> float:
        """The sum over the running nodes."""
        return sum(node.metric(name, **labels) for node in self.running())
