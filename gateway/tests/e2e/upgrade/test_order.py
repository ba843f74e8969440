"""Upgrades a cluster while Prometheus is down, and checks that it then stores every sample.

Prometheus has no out-of-order window, so old and new nodes must wait for each other's backlogs. That includes an
old node that hangs until the new ones have taken over its series.

Usage: order.py PATH_OF_CORTEN PATH_OF_OLD_CORTEN
"""

import itertools
import signal
import sys

from tier import Server, Tier, main, require


class MixedTier(Tier):
    def __init__(self, corten, directory):
        super().__init__(sys.argv[2], directory)
        self.new = corten

    def restart(self, node, binary):
        node.stop()
        self.wait_for_new_samples()
        node.command[0] = binary
        node.start()
        self.wait_for_new_samples()

    def freeze(self, node: Server) -> None:
        # A client that waited for the frozen node would send no sample to its successors.
        for client, variable in zip(self.clients.values(), ["WRITE_PORT", "OTLP_PORT"]):
            client.ports = itertools.cycle([other.environment[variable] for other in self.nodes if other is not node])
        self.wait_for_new_samples()
        self.prometheus.stop()
        node.process.send_signal(signal.SIGSTOP)
        for target, count in enumerate(self.targets.scrapes):
            self.interrupted |= {("scraped", target, count - 1), ("scraped", target, count)}
        require("the node has left the ring", lambda: self.nodes[0].metric("corten_cluster_ring_members") == 2)
        self.wait_for_new_samples()
        node.process.send_signal(signal.SIGCONT)
        require("the node has returned", lambda: self.nodes[0].metric("corten_cluster_ring_members") == 3)
        self.wait_for_new_samples()
        self.prometheus.start()

    def apply_faults(self):
        for node in self.nodes:
            self.wait_for_new_samples()
            self.prometheus.stop()
            self.wait_for_new_samples()
            self.restart(node, self.new)
            self.prometheus.start()
            for _ in range(8):
                self.wait_for_new_samples()
            if node is self.nodes[1]:
                self.freeze(self.nodes[2])


if __name__ == "__main__":
    main(MixedTier)
