"""One of three nodes has a full or slow disk, a blocked port or a skewed clock, hangs, crashes or returns late.

Clients write to the two healthy nodes, and a Prometheus with default settings must store every acknowledged sample.
Each test prints the longest gap between two samples. `TESTS=full_disk` selects one.
"""

import contextlib
import itertools
import os
import shlex
import signal
import time
from pathlib import Path

import pytest

from e2e.harness import Tool, run
from e2e.prometheus.clients import wait_for
from e2e.prometheus.tier import CONFIGURATION, SERIES, Tier

SOURCE = Path(__file__).with_name("faults.c")
FAULTS = Tool("sick-node-faults.so", f'cc -shared -fPIC -o "$path" {shlex.quote(str(SOURCE))}', ["cc"], [SOURCE])
SCRAPE_INTERVAL = 10  # seconds
FAULT_SECONDS = 25

pytestmark = [
    pytest.mark.suite("sick-node", part="cluster"),
    pytest.mark.needs("prometheus", FAULTS),
    pytest.mark.namespaces("mount"),
]


class SickTier(Tier):
    def __init__(self, testbed):
        super().__init__(testbed, config=CONFIGURATION.replace('interval = "2s"', f'interval = "{SCRAPE_INTERVAL}s"'))
        *self.healthy, self.sick = self.nodes
        self.send_to(self.healthy)
        for node in self.nodes:
            node.environment |= {"LD_PRELOAD": FAULTS.path, "FAULTS": node.directory}

    @contextlib.contextmanager
    def scenario(self):
        """The block causes a fault and ends it. The cluster must then recover, and have lost nothing."""
        with self.under_load():
            self.wait_for_ring()
            self.wait_for_new_samples()
            yield
            self.wait_for_ring()
            self.wait_for_new_samples()

        # A scrape is not acknowledged, so a sick node loses those that it cannot commit.
        self.assert_all_stored(self.expected() | {"scraped": []})
        for name in "written", "exported", "scraped":
            steps = (itertools.pairwise(series["values"]) for series in self.prometheus.query(f"{name}[1h]"))
            gap = max(later[0] - earlier[0] for earlier, later in itertools.chain(*steps))
            print(f"{name}: the longest gap was {gap:.1f} s")

    @contextlib.contextmanager
    def injected(self, fault, nodes):
        """Enables a fault of faults.c."""
        for node in nodes:
            (node.directory / fault).touch()
        yield
        for node in nodes:
            (node.directory / fault).unlink()

    def count_current_series(self):
        return len(self.prometheus.query("count_over_time(written[10s])"))

    def assert_fault_is_tolerated(self, report=""):
        """`corten cluster status` must print `report`."""
        time.sleep(FAULT_SECONDS)
        assert report in self.command(self.healthy[0], "cluster", "status", check=False).stdout
        if "withdrawn" in report:
            assert not self.sick.request("/-/ready", check=False).ok, "the withdrawn node is ready"
        assert self.count_current_series() >= SERIES // 2


@pytest.fixture
def tier(testbed):
    return SickTier(testbed)


def test_full_disk(tier, testbed):
    storage = tier.sick.storage
    storage.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=700m", "none", storage)
    testbed.callback(run, "umount", "--lazy", storage)
    with tier.scenario():
        space = os.statvfs(storage)
        with open(storage / "ballast", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - (1 << 20))
        tier.assert_fault_is_tolerated("node-2 has withdrawn from the ring: its WAL refuses writes")
        (storage / "ballast").unlink()


def test_slow_disk(tier):
    with tier.scenario(), tier.injected("slow-disk", [tier.sick]):
        tier.assert_fault_is_tolerated("node-2 has withdrawn from the ring: its disk takes")


def test_blocked_peer_port(tier):
    port = tier.sick.flags["cluster.peer-listen-addr"].split(":")[1]
    with tier.scenario(), tier.injected(f"port-{port}", tier.healthy):
        tier.assert_fault_is_tolerated("node-2 has withdrawn from the ring: other members cannot reach")


def test_broken_egress(tier):
    with tier.scenario(), tier.injected(f"port-{tier.prometheus.port}", [tier.sick]):
        tier.assert_fault_is_tolerated()


def test_hang(tier):
    with tier.scenario():
        tier.sick.send_signal(signal.SIGSTOP)
        tier.assert_fault_is_tolerated("unreachable members: node-2")
        tier.sick.send_signal(signal.SIGCONT)


def test_crash(tier):
    with tier.scenario():
        tier.sick.kill()
        tier.assert_fault_is_tolerated("unreachable members: node-2")
        tier.sick.start()


def test_skewed_clock(tier):
    tier.sick.environment["CLOCK_SKEW"] = 60
    with tier.scenario():
        tier.stop_prometheus()
        assert tier.sick.stop() == 0
        tier.sick.start()
        tier.prometheus.start()
        tier.assert_fault_is_tolerated("the clock of node-2 differs from this node's by +60 s")


def test_late_return(tier):
    """The node's backlog is rejected, and is replayed once Prometheus has an out-of-order window."""
    with tier.scenario():
        tier.stop_prometheus()
        time.sleep(FAULT_SECONDS)
        tier.sick.kill()
        tier.prometheus.start()
        time.sleep(60)
        wait_for(lambda: tier.count_current_series() == SERIES, "all series are current")

        before = tier.expected()
        tier.sick.start()
        wait_for(lambda: tier.sick.metric("corten_queue_oldest_seconds") < 10, "the backlog has left the queue")
        assert tier.missing_samples(before)["written"] > 0, "the node has returned in time"

        tier.stop_prometheus()
        tier.prometheus.config.write_text("storage: {tsdb: {out_of_order_time_window: 1h}}")
        tier.prometheus.start()
        tier.command(tier.sick, "dead-letters", "replay", "--all")
