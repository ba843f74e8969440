"""Checks that Prometheus stores the scrapes of a Kafka outage, on one broker."""

import http.server
import itertools
import json
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict

from tier import Tier, request, running_tier, until

TARGETS = 8


class Targets(http.server.ThreadingHTTPServer):
    """Each path is a target, whose value is the number of its scrape."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), TargetHandler)
        self.scrapes: dict[str, list[float]] = defaultdict(list)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class TargetHandler(http.server.BaseHTTPRequestHandler):
    server: Targets

    def do_GET(self) -> None:
        times = self.server.scrapes[self.path]
        times.append(time.monotonic())
        body = f"scrape_number {len(times)}\n".encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Scenario:
    def __init__(self, tier: Tier) -> None:
        self.tier, self.targets = tier, Targets()
        self.key = tier.directory / "cluster.key"
        self.key.write_bytes(subprocess.check_output([tier.corten, "cluster", "key"]))

    def start_prometheus(self) -> None:
        tier = self.tier
        flags = [f"--web.listen-address={tier.address('prometheus')}", f"--storage.tsdb.path={tier.directory}/tsdb"]
        tier.start("prometheus", "prometheus", "--config.file=/dev/null", "--web.enable-remote-write-receiver", *flags)
        until("Prometheus is ready", lambda: request(tier.port("prometheus"), "/-/ready")[0] == 200)

    def start_gateway(self, name: str) -> None:
        tier, address = self.tier, f"127.0.0.1:{self.targets.server_port}"
        targets = "".join(
            f'{{"__address__" = "{address}", "__metrics_path__" = "/{number}", "instance" = "/{number}"}},'
            for number in range(TARGETS)
        )
        configuration = f"""
kafka_log {{
    brokers = {json.dumps(tier.brokers)}
    partitions = 3
    replication_factor = 1
    min_insync_replicas = 1
    session_timeout = "10s"
    window_size = "4KiB"
}}
prometheus.scrape "in" {{
    targets = [{targets}]
    scrape_interval = "1s"
    scrape_timeout = "1s"
    clustering {{ enabled = true }}
    forward_to = [prometheus.remote_write.out.receiver]
}}
prometheus.remote_write "out" {{
    endpoint {{ url = "http://{tier.address("prometheus")}/api/v1/write" }}
}}
"""
        flags = ["--cluster.enabled", f"--cluster.node-name={name}", f"--cluster.key-file={self.key}"]
        flags += [f"--cluster.advertise-address={tier.address(name)}", f"--cluster.join-addresses={tier.address('first')}"]
        flags += [f"--cluster.listen-addr={tier.address(name)}", f"--cluster.peer-listen-addr={tier.address(name + ' peers')}"]
        tier.start_gateway(name, configuration, *flags)

    def stop(self, name: str) -> None:
        self.tier.processes[name].terminate()
        assert self.tier.processes[name].wait(90) == 0

    def scrape(self, count: int) -> float:
        """Waits for this many more scrapes of each target, and returns the longest gap between them."""
        starts = {f"/{number}": len(self.targets.scrapes[f"/{number}"]) for number in range(TARGETS)}

        def recent() -> list[list[float]]:
            return [self.targets.scrapes[path][start:] for path, start in starts.items()]

        until("the targets are scraped", lambda: all(len(times) >= count for times in recent()))
        return max(later - earlier for times in recent() for earlier, later in itertools.pairwise(times))

    def samples(self, name: str) -> list[tuple[str, int]]:
        response = json.loads(request(self.tier.port("prometheus"), f"/api/v1/query?query={name}[1h]")[1])
        results = response["data"]["result"]
        return [(series["metric"]["instance"], int(value)) for series in results for _, value in series["values"]]

    def lost(self, expected: set[tuple[str, int]]) -> int:
        """A scrape that times out on a busy host is stored too, but only as `up` with the value 0."""
        missing = Counter(path for path, _ in expected - set(self.samples("scrape_number")))
        return (missing - Counter(path for path, up in self.samples("up") if up == 0)).total()

    def mark(self) -> set[tuple[str, int]]:
        """The scrapes so far."""
        scrapes = list(self.targets.scrapes.items())
        return {(path, number + 1) for path, times in scrapes for number in range(len(times))}

    def verify(self, what: str, expected: set[tuple[str, int]]) -> None:
        try:
            until("all scrapes are stored", lambda: self.lost(expected) == 0)
        finally:
            print(f"{what}: {self.lost(expected)} of {len(expected)} scrapes are lost", flush=True)

    def check_one_node(self) -> None:
        """The outbox must not overtake a backlog in Kafka, nor be overtaken by later scrapes."""
        self.start_gateway("first")
        self.scrape(10)
        threading.Timer(2, self.tier.kill, ["kafka1"]).start()
        gap = self.scrape(15)
        assert gap < 1.9, f"a target was not scraped for {gap:.1f} s"
        self.start_prometheus()

        # A kill loses the scrapes that are not on disk yet.
        before_kill = self.mark()
        self.scrape(2)
        self.tier.kill("first")
        in_flight = self.mark() - before_kill
        self.start_gateway("first")
        gap = self.scrape(10)
        assert gap < 1.9, f"a target was not scraped for {gap:.1f} s"
        self.tier.start_broker("kafka1")
        self.scrape(20)
        self.verify("one node", self.mark() - in_flight)

    def check_moved_targets(self) -> None:
        """The outboxes of a target's owners must be written in the order of ownership."""
        earlier = self.mark()
        self.scrape(2)
        self.tier.kill("kafka1")
        self.scrape(10)
        self.start_gateway("second")
        self.scrape(15)
        self.stop("first")
        self.scrape(5)
        self.start_gateway("first")
        self.scrape(15)
        self.tier.start_broker("kafka1")
        self.scrape(20)
        self.verify("moved targets", self.mark() - earlier)


def main() -> None:
    with running_tier(*sys.argv[1:]) as tier:
        scenario = Scenario(tier)
        tier.start_kafka(1)
        scenario.check_one_node()
        scenario.check_moved_targets()


if __name__ == "__main__":
    main()
