"""Upgrades a cluster while Prometheus is down, and checks that it then stores every sample.

Prometheus has no out-of-order window, so old and new nodes must wait for each other's backlogs.

Usage: order.py PATH_OF_CORTEN PATH_OF_OLD_CORTEN
"""

import sys

from tier import Tier, main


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

    def apply_faults(self):
        # Prometheus returns once to a mixed cluster, and once to an upgraded one.
        for nodes in [self.nodes[:1], self.nodes[1:]]:
            self.wait_for_new_samples()
            self.prometheus.stop()
            self.wait_for_new_samples()
            for node in nodes:
                self.restart(node, self.new)
            self.prometheus.start()
            for _ in range(8):
                self.wait_for_new_samples()


if __name__ == "__main__":
    main(MixedTier)
