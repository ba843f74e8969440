"""Finishes an upgrade and rolls one node back, with receivers that have no clustering block.

They must route only while every member announces support. Prometheus is down throughout and has no out-of-order
window, so it stores every sample only if routing starts and ends with a handover.

Usage: default_routing.py PATH_OF_CORTEN PATH_OF_OLD_CORTEN
"""

import itertools
import json
import pathlib
import sys

from tier import CONFIGURATION, Server, Tier, get, main, require

RECEIVERS = {"prometheus.receive_http.in", "otelcol.receiver.otlp.in"}
FORWARDED = "corten_cluster_forwarded_items_total"


def reasons(node: Server) -> dict[str, str | None]:
    """Why each receiver does not route, or None if it does."""
    routes = json.loads(get(node.port, "/api/v0/cluster"))["routing"]
    return {route["component"]: route.get("reason") for route in routes}


class DefaultRoutingTier(Tier):
    def __init__(self, corten: str, directory: pathlib.Path) -> None:
        self.new, self.old = corten, sys.argv[2]
        super().__init__(self.old, directory)
        configuration = CONFIGURATION.replace("clustering { enabled = true }", "", len(RECEIVERS))
        (directory / "config.alloy").write_text(configuration)
        self.nodes[0].command[0] = self.new
        self.send_to(self.nodes[:1])

    def send_to(self, nodes: list[Server]) -> None:
        """Without routing, only the samples of a client that stays with one node are in order."""
        for client, variable in zip(self.clients.values(), ["WRITE_PORT", "OTLP_PORT"], strict=True):
            client.ports = itertools.cycle([node.environment[variable] for node in nodes])

    def restart(self, node: Server, binary: str) -> None:
        node.stop()
        self.wait_for_new_samples()
        node.command[0] = binary
        node.start()
        require("all nodes are on the ring", lambda: all(n.metric("corten_cluster_ring_members") == 3 for n in self.nodes))
        print(f"{node.log.stem} runs the {'new' if binary is self.new else 'old'} version", flush=True)

    def require_no_routing(self, old_members: str) -> None:
        first = self.nodes[0]
        require(
            f"the status names {old_members}",
            lambda: all((reasons(first)[receiver] or "").endswith(f": {old_members}") for receiver in RECEIVERS),
        )
        self.wait_for_new_samples()
        forwarded = first.metric(FORWARDED)
        self.wait_for_new_samples()
        if first.metric(FORWARDED) != forwarded:
            raise SystemExit(f"{first.log.stem} routes although {old_members} announced no support")

    def apply_faults(self) -> None:
        _, second, third = self.nodes
        self.require_no_routing("node-1, node-2")
        self.prometheus.stop()
        self.restart(second, self.new)
        self.require_no_routing("node-2")

        self.restart(third, self.new)
        require("every node routes", lambda: all(reasons(node) == dict.fromkeys(RECEIVERS) for node in self.nodes))
        self.send_to(self.nodes)
        require("every node has forwarded samples", lambda: all(node.metric(FORWARDED) for node in self.nodes))
        self.send_to(self.nodes[:1])
        self.wait_for_new_samples()

        self.restart(third, self.old)
        self.require_no_routing("node-2")
        self.prometheus.start()
        self.wait_for_new_samples()


if __name__ == "__main__":
    main(DefaultRoutingTier)
