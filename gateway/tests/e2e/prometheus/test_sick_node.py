"""Makes one of three gateways fail in different ways, in front of a Prometheus with default settings.

Clients write to the two healthy nodes. Each scenario prints how long they were refused and the longest gap between two
scrapes, and checks that Prometheus has every acknowledged sample.

Needs a mount namespace of its own. Usage: sick_node.py PATH_OF_CORTEN [SCENARIO...]
"""

import contextlib
import itertools
import json
import os
import pathlib
import signal
import subprocess
import sys
import time
import urllib.parse

from tier import SERIES, Tier, get, main, missing_samples, require

SCRAPE_INTERVAL = 10  # seconds
FAULT_SECONDS = 25


def flag(node, name):
    return next(word.split("=", 1)[1] for word in node.command if word.startswith(f"{name}="))


def run_command(node, *words):
    command = [node.command[0], *words, f"--server=http://127.0.0.1:{node.port}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


class SickNode(Tier):
    """A scenario defines `fault`, and the words that `corten cluster status` must report it with."""

    report = ""

    def __init__(self, corten, directory):
        super().__init__(corten, directory)
        self.directory = directory
        *self.healthy, self.sick = self.nodes
        configuration = directory / "config.alloy"
        configuration.write_text(configuration.read_text().replace('interval = "2s"', f'interval = "{SCRAPE_INTERVAL}s"'))

        library = directory / "faults.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("faults.c")], check=True)
        for node in self.nodes:
            node.log.with_suffix(".faults").mkdir()
            node.environment |= {"LD_PRELOAD": str(library), "FAULTS": str(node.log.with_suffix(".faults"))}
        for client, variable in zip(self.clients.values(), ["WRITE_PORT", "OTLP_PORT"]):
            client.ports = itertools.cycle([node.environment[variable] for node in self.healthy])

    @contextlib.contextmanager
    def injected(self, name, nodes):
        files = [node.log.with_suffix(".faults") / name for node in nodes]
        for file in files:
            file.touch()
        yield
        for file in files:
            file.unlink()

    def query(self, text):
        return json.loads(get(self.prometheus.port, "/api/v1/query?" + urllib.parse.urlencode({"query": text})))["data"]["result"]

    def is_whole(self):
        return all(node.metric("corten_cluster_ring_members") == len(self.nodes) for node in self.nodes)

    def apply_faults(self):
        require("all nodes are in the ring", self.is_whole)
        self.wait_for_new_samples()

        with self.fault():
            time.sleep(FAULT_SECONDS)
            status = run_command(self.healthy[0], "cluster", "status").stdout
            assert self.report in status, status
            assert "withdrawn" not in self.report or not self.sick.is_ready(), "the withdrawn node is ready"
            current = len(self.query("count_over_time(written[10s])"))
            assert current >= SERIES // 2, f"only {current} series are current"

        require("all nodes are in the ring again", self.is_whole)
        self.wait_for_new_samples()

    def expected(self):
        counts = super().expected()
        # A scrape is not acknowledged, so a sick node loses those that it cannot commit.
        self.interrupted = {("scraped", target, n) for target, count in enumerate(counts["scraped"]) for n in range(count)}
        return counts

    def check(self):
        super().check()
        gaps = {}
        for name in ["written", "exported", "scraped"]:
            steps = (itertools.pairwise(series["values"]) for series in self.query(f"{name}[1h]"))
            gaps[name] = round(max(later[0] - earlier[0] for earlier, later in itertools.chain(*steps)), 1)
        print(f"longest gaps in seconds: {gaps}", flush=True)


class FullDisk(SickNode):
    report = "node-2 has withdrawn from the ring: its WAL refuses writes"

    def check(self):
        self.storage = pathlib.Path(flag(self.sick, "--storage.path"))
        self.storage.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=700m", "none", self.storage], check=True)
        super().check()
        subprocess.run(["umount", "--lazy", self.storage], check=True)

    @contextlib.contextmanager
    def fault(self):
        space = os.statvfs(self.storage)
        with open(self.storage / "ballast", "wb") as file:
            os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - (1 << 20))
        yield
        (self.storage / "ballast").unlink()


class SlowDisk(SickNode):
    report = "node-2 has withdrawn from the ring: its disk takes"

    def fault(self):
        return self.injected("slow-disk", [self.sick])


class BlockedPeerPort(SickNode):
    report = "node-2 has withdrawn from the ring: other members cannot reach"

    def fault(self):
        return self.injected("port-" + flag(self.sick, "--cluster.peer-listen-addr").split(":")[1], self.healthy)


class BrokenEgress(SickNode):
    def fault(self):
        return self.injected(f"port-{self.prometheus.port}", [self.sick])


class Hang(SickNode):
    report = "unreachable members: node-2"

    @contextlib.contextmanager
    def fault(self):
        self.sick.process.send_signal(signal.SIGSTOP)
        yield
        self.sick.process.send_signal(signal.SIGCONT)


class Crash(SickNode):
    report = "unreachable members: node-2"

    @contextlib.contextmanager
    def fault(self):
        self.sick.kill()
        yield
        self.sick.start()


class SkewedClock(SickNode):
    report = "the clock of node-2 differs from this node's by +60 s"

    def check(self):
        self.sick.environment["CLOCK_SKEW"] = "60"
        super().check()

    @contextlib.contextmanager
    def fault(self):
        self.prometheus.stop()
        self.sick.stop()
        self.sick.start()
        self.prometheus.start()
        yield


class LateReturn(SickNode):
    """The node's backlog is rejected, and is replayed once Prometheus has an out-of-order window."""

    def apply_faults(self):
        require("all nodes are in the ring", self.is_whole)
        self.prometheus.stop()
        time.sleep(FAULT_SECONDS)
        self.sick.kill()
        self.prometheus.start()
        time.sleep(60)
        require("all series are current", lambda: len(self.query("count_over_time(written[10s])")) == SERIES)

        before = self.expected()
        self.sick.start()
        require("the backlog has left the queue", lambda: self.sick.metric("corten_queue_oldest_seconds{") < 10)
        missing = missing_samples(self.prometheus, before, set())
        assert missing["written"] > 0, "the node has returned in time"
        print(f"missing before the replay: {missing}", flush=True)

        self.prometheus.stop()
        (self.directory / "prometheus.yml").write_text("storage: {tsdb: {out_of_order_time_window: 1h}}")
        self.prometheus.start()
        replay = run_command(self.sick, "dead-letters", "replay", "--all")
        assert replay.returncode == 0, replay.stderr


if __name__ == "__main__":
    scenarios = {scenario.__name__: scenario for scenario in SickNode.__subclasses__()}
    for name in sys.argv[2:] or scenarios:
        print(name, flush=True)
        main(scenarios[name])
