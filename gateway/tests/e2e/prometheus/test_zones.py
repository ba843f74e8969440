"""Checks zone-aware scraping against a Prometheus without an out-of-order window.

Usage: zones.py PATH_OF_CORTEN PATH_OF_OLD_CORTEN [SCENARIO...]
"""

import collections
import http.server
import itertools
import json
import subprocess
import sys
import threading
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from tier import CONFIGURATION, TIMEOUT, Tier, get, main, require

INTERVAL = 5  # seconds
JITTER = 0.5  # seconds by which a scrape may be late on a busy host
TAKEOVER = 10  # seconds
ZONES = ["zone-a", "zone-b", "zone-c"]
TARGET_ZONES = ZONES * 16 + ["zone-without-nodes", ""] * 2
ENDPOINT_ZONE = "__meta_kubernetes_endpointslice_endpoint_zone"

PROFILE_SCRAPER = """
pyroscope.scrape "in" {
  targets         = encoding.from_json(sys.env("TARGETS"))
  scrape_interval = "5s"
  bearer_token    = sys.env("ZONE")
  clustering { enabled = true }
  profiling_config {
    profile.block { enabled = false }
    profile.memory { enabled = false }
    profile.mutex { enabled = false }
    profile.process_cpu { enabled = false }
  }
  forward_to = []
}
"""

Scrape = collections.namedtuple("Scrape", "time kind target from_zone")


def expect(condition, description):
    if not condition:
        raise SystemExit(f"FAILED: {description}")
    print(description, flush=True)


class ZonedTargets(http.server.ThreadingHTTPServer):
    """Records each scrape with the zone of its node, which the node sends as a bearer token."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), ZonedTargetHandler)
        self.scrapes, self.log, self.lock = [0] * len(TARGET_ZONES), [], threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def as_json(self):
        return json.dumps(
            [
                {
                    "__address__": f"127.0.0.1:{self.server_port}",
                    "__metrics_path__": f"/metrics/{n}",
                    "__profile_path__": f"/profiles/{n}",
                    "instance": str(n),
                    **({ENDPOINT_ZONE: zone} if n % 2 else {"__zone__": zone, ENDPOINT_ZONE: ZONES[0]}),
                }
                for n, zone in enumerate(TARGET_ZONES)
            ]
        )

    def since(self, start, kind="metrics"):
        return [scrape for scrape in self.log if scrape.time >= start and scrape.kind == kind]


class ZonedTargetHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        _, kind, target = self.path.split("/")
        scrape = Scrape(time.time(), kind, int(target), self.headers["Authorization"].split()[1])
        with self.server.lock:
            self.server.log.append(scrape)
            body = b"\x32\x00"  # A profile without samples.
            if kind == "metrics":
                body = f"scraped {self.server.scrapes[scrape.target]}\n".encode()
                self.server.scrapes[scrape.target] += 1
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class ZonedTier(Tier):
    def __init__(self, corten, directory, nodes, more_configuration=""):
        super().__init__(corten, directory, nodes)
        self.corten, self.targets = corten, ZonedTargets()
        settings = f'scrape_interval = "{INTERVAL}s"\n  bearer_token = sys.env("ZONE")'
        configuration = CONFIGURATION.replace('scrape_interval = "2s"', settings)
        # The default deadline alone would delay samples by an interval.
        configuration = configuration.replace('write" }', 'write"\n queue_config { batch_send_deadline = "500ms" }\n}')
        (directory / "config.alloy").write_text(configuration + more_configuration)
        for node, zone in zip(self.nodes, itertools.cycle(ZONES)):
            node.environment.update(TARGETS=self.targets.as_json(), ZONE=zone)

    @staticmethod
    def configure(node, binary, has_zone):
        flags = [flag for flag in node.command[1:] if not flag.startswith("--cluster.zone=")]
        node.command = [binary, *flags, *([f"--cluster.zone={node.environment['ZONE']}"] if has_zone else [])]

    def status(self, node):
        command = [self.corten, "cluster", "status", f"--server=http://127.0.0.1:{node.port}"]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def stored_times(self):
        query = urllib.parse.urlencode({"query": "scraped[1h]"})
        result = json.loads(get(self.prometheus.port, f"/api/v1/query?{query}"))["data"]["result"]
        return {int(series["metric"]["instance"]): [at for at, _ in series["values"]] for series in result}

    def check_locality(self, rounds, kinds=("metrics",)):
        self.wait_for_new_samples()
        start = time.time()
        for _ in range(rounds):
            self.wait_for_new_samples()
        for kind in kinds:
            scrapes = [scrape for scrape in self.targets.since(start, kind) if TARGET_ZONES[scrape.target] in ZONES]
            crossed = sum(scrape.from_zone != TARGET_ZONES[scrape.target] for scrape in scrapes)
            expect(crossed < len(scrapes) / 100, f"{kind}: {crossed} of {len(scrapes)} scrapes crossed a zone")

    def check(self):
        super().check()
        rejected = self.prometheus.metric("prometheus_tsdb_out_of_order_samples_total")
        expect(rejected == 0, f"Prometheus rejected {rejected:.0f} samples")


class ZoneFailure(ZonedTier):
    """Six nodes scrape within three zones while the balancer runs. Then one zone's nodes crash, and return."""

    def __init__(self, corten, directory):
        super().__init__(corten, directory, 6, PROFILE_SCRAPER)
        self.clients = {}
        for node in self.nodes:
            self.configure(node, corten, has_zone=True)
            node.command.append(f"--cluster.balance-interval={2 * INTERVAL}s")

    def apply_faults(self):
        self.check_locality(rounds=10, kinds=("metrics", "profiles"))
        status = self.status(self.nodes[0])
        counts = "across zones: 4; within their zone: 96; without a zone: 4"
        expect(status.returncode == 0 and all(text in status.stdout for text in [counts, *ZONES]), status.stdout)

        lost = self.nodes[2::3]
        for node in lost:
            node.kill()
        crashed = time.time()
        for target, count in enumerate(self.scrapes_at_fault()):
            if TARGET_ZONES[target] not in ZONES[:2]:
                self.interrupted.add(("scraped", target, count - 1))

        age = 0
        while (now := time.time()) < crashed + TAKEOVER + 2 * INTERVAL:
            stored = self.stored_times()
            age = max(age, *(now - stored[n][-1] for n, zone in enumerate(TARGET_ZONES) if zone in ZONES[:2]))
            time.sleep(0.5)
        expect(age < 2 * INTERVAL, f"the other zones' newest stored samples were at most {age:.1f} s old")
        scrapes = [scrape for scrape in self.targets.since(crashed) if scrape.from_zone != ZONES[2]]
        first = {scrape.target: scrape.time - crashed for scrape in reversed(scrapes)}
        delay = max(first.get(target, float("inf")) for target in range(len(TARGET_ZONES)))
        expect(delay <= TAKEOVER + INTERVAL, f"every target was scraped within {delay:.1f} s of the crash")
        expect("zone-a has half of the members" in self.status(self.nodes[0]).stdout, "status warns about two zones")

        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: node.start(), lost))
        self.check_locality(rounds=2)


class Rollout(ZonedTier):
    """Rolling restarts enable and disable zones while Prometheus is down."""

    def __init__(self, corten, directory, binary_without_zones=None):
        super().__init__(corten, directory, 3)
        self.binary_without_zones = binary_without_zones or corten
        for node in self.nodes:
            self.configure(node, self.binary_without_zones, has_zone=False)

    def restart(self, node, binary, has_zone):
        node.stop()
        self.wait_for_new_samples()
        self.configure(node, binary, has_zone)
        node.start()
        self.wait_for_new_samples()

    def wait_until_named(self, observer, names):
        require(f"status names {names}", lambda: f"--cluster.zone: {names}" in self.status(observer).stdout)

    def apply_faults(self):
        self.wait_for_new_samples()
        self.prometheus.stop()
        self.restart(self.nodes[0], self.corten, has_zone=True)
        self.wait_until_named(self.nodes[0], "node-1, node-2")
        for node in self.nodes[1:]:
            self.restart(node, self.corten, has_zone=True)
        self.check_locality(rounds=1)

        self.restart(self.nodes[0], self.binary_without_zones, has_zone=False)
        self.wait_until_named(self.nodes[1], "node-0")
        require("every node has a backlog", lambda: all(node.metric("corten_queue_items{") for node in self.nodes))
        self.prometheus.start()
        self.wait_for_new_samples()

    def check(self):
        super().check()
        gap = max(b - a for times in self.stored_times().values() for a, b in itertools.pairwise(times))
        expect(gap <= 2 * INTERVAL + JITTER, f"the longest gap was {gap / INTERVAL:.2f} intervals")


class Upgrade(Rollout):
    """The same, from the last release, to which one node is then rolled back."""

    def __init__(self, corten, directory):
        super().__init__(corten, directory, sys.argv[2])


class ZoneChange(ZonedTier):
    """All targets move to one zone while Prometheus is down."""

    def __init__(self, corten, directory):
        super().__init__(corten, directory, 3)
        self.clients, self.file = {}, directory / "config.alloy"
        for node in self.nodes:
            self.configure(node, corten, has_zone=True)
            node.command.append("--cluster.balance-interval=0s")
            moved = [{**target, "__zone__": ZONES[0]} for target in json.loads(node.environment["TARGETS"])]
            node.environment["MOVED"] = json.dumps(moved)

    def apply_faults(self):
        # The keys of a node that has just joined count as moved for 30 seconds.
        self.check_locality(rounds=8)
        self.prometheus.stop()
        self.wait_for_new_samples()
        self.wait_for_new_samples()
        self.file.write_text(self.file.read_text().replace('"TARGETS"', '"MOVED"'))
        # The new owner is last, so that no target has two owners.
        for node in reversed(self.nodes):
            urllib.request.urlopen(f"http://127.0.0.1:{node.port}/-/reload", b"", timeout=TIMEOUT).close()
            time.sleep(INTERVAL / 2)
        self.wait_for_new_samples()
        self.prometheus.start()
        self.wait_for_new_samples()


if __name__ == "__main__":
    scenarios = {scenario.__name__: scenario for scenario in [ZoneFailure, Rollout, Upgrade, ZoneChange]}
    for name in sys.argv[3:] or scenarios:
        print(f"--- {name}", flush=True)
        main(scenarios[name])
