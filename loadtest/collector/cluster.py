"""Runs a Corten cluster on the loopback interface."""

import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

from measurement import wait_for_port


class Node(NamedTuple):
    admin_port: int
    peer_port: int
    client_port: int


def start_node(binary: str, directory: str, node: Node, nodes: list[Node], stack: ExitStack) -> int:
    """Returns the process ID. The node runs until `stack` is closed."""
    name, address = f"node-{nodes.index(node)}", f"127.0.0.1:{node.admin_port}"
    command = [
        binary, "run", f"{name}.alloy", f"--storage.path={name}", "--stability.level=experimental", f"--server.http.listen-addr={address}",
        "--cluster.enabled", "--cluster.key-file=key", f"--cluster.node-name={name}", f"--cluster.peer-listen-addr=127.0.0.1:{node.peer_port}",
        f"--cluster.listen-addr={address}", f"--cluster.advertise-address={address}", f"--cluster.join-addresses=127.0.0.1:{nodes[0].admin_port}",
    ]  # fmt: skip
    log = Path(directory, f"{name}.log")
    with log.open("w") as stderr:
        process = stack.enter_context(subprocess.Popen(command, cwd=directory, stderr=stderr))
    stack.callback(process.kill)
    wait_for_port(node.client_port, log)
    return process.pid


def read_metric(node: Node, name: str) -> float:
    with closing(HTTPConnection("127.0.0.1", node.admin_port, timeout=60)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


def wait_for_ring(nodes: list[Node]) -> None:
    for _ in range(120):
        if all(read_metric(node, "corten_cluster_ring_members") == len(nodes) for node in nodes):
            return
        time.sleep(0.5)
    raise RuntimeError("the nodes did not form a cluster")


@contextmanager
def run_cluster(binaries: list[str], nodes: list[Node], configurations: list[str]) -> Iterator[list[int]]:
    """Yields the process IDs once all nodes are in the ring."""
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        Path(directory, "key").write_bytes(subprocess.check_output([binaries[0], "cluster", "key"]))
        for index, configuration in enumerate(configurations):
            Path(directory, f"node-{index}.alloy").write_text(configuration)
        pids = [start_node(binary, directory, node, nodes, stack) for binary, node in zip(binaries, nodes)]
        wait_for_ring(nodes)
        yield pids
