"""Checks that Prometheus stores every sample while a cluster scales from five nodes to two and back.

The load and the check are those of tier.py. The cluster scales while Prometheus is down, until none of the original
disks is left. One more node leaves while Prometheus catches up. The disk of every departed node is deleted.

Requires only the standard library. Usage: elastic.py PATH_OF_CORTEN
"""

import pathlib
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

from tier import TIMEOUT, Server, Tier, main, require


class ElasticTier(Tier):
    """Five nodes. The last one hands off its data on SIGTERM, and the others on command."""

    def __init__(self, corten: str, directory: pathlib.Path) -> None:
        super().__init__(corten, directory, nodes=5)
        self.corten = corten
        self.nodes[-1].command.append("--cluster.handoff-timeout=1m")

    def remove(self, node: Server) -> None:
        if node is not self.nodes[-1]:
            command = [self.corten, "cluster", "decommission", f"--server=127.0.0.1:{node.port}"]
            subprocess.run(command, check=True, timeout=TIMEOUT)
        node.stop()
        shutil.rmtree(node.log.with_suffix(""))
        print(f"removed {node.log.stem} and deleted its disk", flush=True)

    def remove_together(self, nodes: list[Server]) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.remove, nodes))
        self.wait_for_new_samples()

    def apply_faults(self) -> None:
        self.wait_for_new_samples()
        self.prometheus.stop()
        print("stopped Prometheus", flush=True)
        self.wait_for_new_samples()
        require("every node has a backlog", lambda: all(node.metric("corten_queue_items{") for node in self.nodes))
        self.remove_together(self.nodes[4:])
        self.remove_together(self.nodes[2:4])
        for node in self.nodes[2:]:
            node.start()
            self.wait_for_new_samples()
            print(f"added {node.log.stem}", flush=True)
        # These two hold the inherited queues, which therefore move a second time.
        self.remove_together(self.nodes[:2])
        self.prometheus.start()
        print("started Prometheus", flush=True)
        self.remove_together(self.nodes[4:])


if __name__ == "__main__":
    main(ElasticTier)
