"""Checks that Prometheus stores every sample when nodes are killed or hang in the middle of a handoff.

The load and the check are those of tier.py. Prometheus is down during all faults, and the disk of every departed node
is deleted.

Requires only the standard library. Usage: handoff_faults.py PATH_OF_CORTEN
"""

import pathlib
import random
import shutil
import signal
import subprocess
import time

from tier import SERIES, TIMEOUT, Client, Server, Tier, get, main, require
from wire import field, label, sample, snappy

# Each node's backlog must take many chunks, so that a fault can interrupt its handoff.
LARGE_REQUESTS = 200
PADDING = [random.Random(n).randbytes(10_000).hex() for n in range(SERIES)]


def large_request(value: int, milliseconds: int) -> tuple[str, dict[str, str], bytes]:
    labels = (label("__name__", "large") + label("instance", str(n)) + label("pad", PADDING[n]) for n in range(SERIES))
    body = b"".join(field(1, series + sample(value, milliseconds)) for series in labels)
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    return "/api/v1/metrics/write", headers, snappy(body)


def handed_off(node: Server) -> float:
    lines = get(node.port, "/metrics").splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("corten_ledger") and "handed_off" in line)


class FaultyTier(Tier):
    """Three nodes, each of which is decommissioned with a different fault."""

    def __init__(self, corten: str, directory: pathlib.Path) -> None:
        super().__init__(corten, directory)
        self.corten = corten
        self.large_samples: dict[str, list[int]] = {}

    def expected(self) -> dict[str, list[int]]:
        return super().expected() | self.large_samples

    def fill_queues(self) -> None:
        client = Client([self.nodes[0].environment["WRITE_PORT"]], large_request)
        start = time.time_ns() // 1_000_000
        for value in range(LARGE_REQUESTS):
            request = large_request(value, start + value)
            require("a large request is accepted", lambda request=request: client.send(*request))

    def decommission(self, node: Server) -> subprocess.Popen[bytes]:
        return subprocess.Popen([self.corten, "cluster", "decommission", f"--server=127.0.0.1:{node.port}"])

    def begin_handoff(self, node: Server) -> subprocess.Popen[bytes]:
        """Returns the running command once the node has handed off a part of its data."""
        before, command = handed_off(node), self.decommission(node)
        while handed_off(node) == before and command.poll() is None:
            time.sleep(0.01)
        if command.poll() is not None or not node.metric("corten_queue_items{"):
            raise SystemExit(f"the handoff of {node.log.stem} ended before the fault")
        return command

    def remove(self, node: Server) -> None:
        if self.decommission(node).wait(TIMEOUT) != 0:
            raise SystemExit(f"data remains on {node.log.stem}")
        node.stop()
        shutil.rmtree(node.log.with_suffix(""))
        self.wait_for_new_samples()

    def exempt_last_scrapes(self) -> None:
        """A scrape that is not yet in the WAL when its node fails is lost, because no client retries it."""
        self.interrupted |= {("scraped", target, count - 1) for target, count in enumerate(self.scrapes_at_fault())}

    def kill_source(self, source: Server) -> None:
        command = self.begin_handoff(source)
        source.kill()
        print("killed the leaving node", flush=True)
        if command.wait(TIMEOUT) == 0:
            raise SystemExit("an interrupted decommission reported success")

    def kill_peers(self, source: Server, peers: list[Server]) -> None:
        command = self.begin_handoff(source)
        for peer in peers:
            peer.kill()
        self.exempt_last_scrapes()
        print("killed both peers", flush=True)
        for peer in peers:
            peer.start()
        command.wait(TIMEOUT)
        self.remove(source)

    def hang_peer(self, source: Server, peer: Server) -> None:
        command = self.begin_handoff(source)
        peer.process.send_signal(signal.SIGSTOP)
        self.exempt_last_scrapes()
        print("paused a peer", flush=True)
        command.wait(TIMEOUT)
        require("the peer is removed from the ring", lambda: source.metric("corten_cluster_ring_members") == 1)
        peer.process.send_signal(signal.SIGCONT)
        self.remove(source)

    def apply_faults(self) -> None:
        first, second, third = self.nodes
        self.wait_for_new_samples()
        self.prometheus.stop()
        self.fill_queues()
        self.kill_source(third)
        third.start()
        self.wait_for_new_samples()
        self.kill_peers(second, [first, third])
        second.start()
        self.wait_for_new_samples()
        self.hang_peer(first, second)
        self.prometheus.start()
        # Added last, because these series get no new samples during the faults.
        self.large_samples = {"large": [LARGE_REQUESTS] * SERIES}


if __name__ == "__main__":
    main(FaultyTier)
