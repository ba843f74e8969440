"""Scrapes stay in their zone through the loss of a zone, a rollout and an upgrade.

Prometheus has no out-of-order window, and must store every sample and reject none, unless the nodes disagree about a
target's zone. `OLD=PATH` is an existing binary of the last release.
"""

import collections
import itertools
import json
import time

import pytest

from e2e.harness import Node
from e2e.prometheus.clients import in_parallel, wait_for
from e2e.prometheus.tier import CONFIGURATION, Targets, Tier, exposition

pytestmark = [pytest.mark.suite("zones", part="upgrade"), pytest.mark.needs("prometheus")]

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


class ZonedTargets(Targets):
    """Records each scrape with the zone of its node, which the node sends as a bearer token."""

    def __init__(self, testbed):
        super().__init__(testbed, len(TARGET_ZONES))
        self.log = []
        for n, (labels, zone) in enumerate(zip(self.labels, TARGET_ZONES)):
            labels |= {"__metrics_path__": f"/metrics/{n}", "__profile_path__": f"/profiles/{n}"}
            labels |= {ENDPOINT_ZONE: zone} if n % 2 else {"__zone__": zone, ENDPOINT_ZONE: ZONES[0]}

    def handle(self, request):
        _, kind, target = request.path.split("/")
        self.log.append(Scrape(time.time(), kind, int(target), request.headers["Authorization"].split()[1]))
        empty_profile = b"\x32\x00"
        return super().handle(request) if kind == "metrics" else exposition(empty_profile)

    def since(self, start, kind="metrics"):
        return [scrape for scrape in self.log if scrape.time >= start and scrape.kind == kind]


class ZonedTier(Tier):
    def __init__(self, testbed, size=3, more_config="", *, has_zones=True, **options):
        settings = f'scrape_interval = "{INTERVAL}s"\n  bearer_token = sys.env("ZONE")'
        config = CONFIGURATION.replace('scrape_interval = "2s"', settings)
        # The default deadline alone would delay samples by an interval.
        config = config.replace('write" }', 'write"\n queue_config { batch_send_deadline = "500ms" }\n}')
        super().__init__(testbed, size, config + more_config, targets=ZonedTargets(testbed), **options)
        for node, zone in zip(self.nodes, itertools.cycle(ZONES)):
            node.environment["ZONE"] = zone
            node.flags["cluster.zone"] = zone if has_zones else None

    def status(self, node, check=False):
        return self.command(node, "cluster", "status", check=check).stdout

    def stored_times(self):
        result = self.prometheus.query("scraped[1h]")
        return {int(series["metric"]["instance"]): [at for at, _ in series["values"]] for series in result}

    def longest_gap(self):
        return max(b - a for times in self.stored_times().values() for a, b in itertools.pairwise(times))

    def assert_scrapes_are_local(self, rounds, kinds=("metrics",)):
        self.wait_for_new_samples()
        start = time.time()
        for _ in range(rounds):
            self.wait_for_new_samples()
        for kind in kinds:
            scrapes = [scrape for scrape in self.targets.since(start, kind) if TARGET_ZONES[scrape.target] in ZONES]
            crossed = sum(scrape.from_zone != TARGET_ZONES[scrape.target] for scrape in scrapes)
            assert crossed < len(scrapes) / 100, f"{kind}: {crossed} of {len(scrapes)} scrapes crossed a zone"

    def assert_all_stored(self):
        super().assert_all_stored()
        assert self.prometheus.metric("prometheus_tsdb_out_of_order_samples_total") == 0


def test_zone_failure(testbed):
    """Six nodes scrape within three zones while the balancer runs. Then one zone's nodes crash, and return."""
    tier = ZonedTier(testbed, 6, PROFILE_SCRAPER, flags={"cluster.balance-interval": f"{2 * INTERVAL}s"})
    tier.clients = {}
    tier.start()
    tier.assert_scrapes_are_local(rounds=10, kinds=("metrics", "profiles"))
    status = tier.status(tier.nodes[0], check=True)
    for text in "across zones: 4; within their zone: 96; without a zone: 4", *ZONES:
        assert text in status

    lost = tier.nodes[2::3]
    for node in lost:
        node.kill()
    crashed = time.time()
    for target, count in enumerate(tier.scrapes_at_fault()):
        if TARGET_ZONES[target] not in ZONES[:2]:
            tier.interrupted.add(("scraped", target, count - 1))

    while (now := time.time()) < crashed + TAKEOVER + 2 * INTERVAL:
        stored = tier.stored_times()
        age = max(now - stored[n][-1] for n, zone in enumerate(TARGET_ZONES) if zone in ZONES[:2])
        assert age < 2 * INTERVAL, "the samples of the other zones are delayed"
        time.sleep(0.5)
    scrapes = [scrape for scrape in tier.targets.since(crashed) if scrape.from_zone != ZONES[2]]
    delays = {scrape.target: scrape.time - crashed for scrape in reversed(scrapes)}
    assert len(delays) == len(TARGET_ZONES)
    assert max(delays.values()) <= TAKEOVER + INTERVAL
    assert "zone-a has half of the members" in tier.status(tier.nodes[0])

    in_parallel(Node.start, lost)
    tier.assert_scrapes_are_local(rounds=2)
    tier.assert_all_stored()


def roll_out_zones(testbed, binary_without_zones):
    """Rolling restarts enable zones while Prometheus is down, and one more restart disables them."""
    tier = ZonedTier(testbed, has_zones=False, binary=binary_without_zones)
    first, second, third = tier.nodes

    def restart(node, has_zone):
        node.flags["cluster.zone"] = node.environment["ZONE"] if has_zone else None
        tier.restart(node, testbed.corten if has_zone else binary_without_zones)
        tier.wait_for_new_samples()

    with tier.under_load():
        tier.wait_for_new_samples()
        tier.stop_prometheus()
        restart(first, has_zone=True)
        wait_for(lambda: "--cluster.zone: node-1, node-2" in tier.status(first), "the status names the other nodes")
        restart(second, has_zone=True)
        restart(third, has_zone=True)
        tier.assert_scrapes_are_local(rounds=1)

        restart(first, has_zone=False)
        wait_for(lambda: "--cluster.zone: node-0" in tier.status(second), "the status names node-0")
        tier.wait_for_backlogs()
        tier.prometheus.start()
        tier.wait_for_new_samples()
    tier.assert_all_stored()
    assert tier.longest_gap() <= 2 * INTERVAL + JITTER


def test_rollout(testbed, corten):
    roll_out_zones(testbed, corten)


def test_rollout_from_the_last_release(testbed, released):
    roll_out_zones(testbed, released)


def move_targets_to_one_zone(testbed, seconds_between_reloads):
    """Prometheus is down during the reloads."""
    tier = ZonedTier(testbed, flags={"cluster.balance-interval": "0s"})
    tier.clients = {}
    for node in tier.nodes:
        node.environment["MOVED"] = json.dumps([labels | {"__zone__": ZONES[0]} for labels in tier.targets.labels])
    tier.start()
    # The keys of a node that has just joined count as moved for 30 seconds.
    tier.assert_scrapes_are_local(rounds=8)
    tier.stop_prometheus()
    tier.wait_for_new_samples()
    tier.wait_for_new_samples()
    # The new owner is last, so that no target has two owners until stand-ins start.
    for node in reversed(tier.nodes):
        node.reload(node.config.read_text().replace('"TARGETS"', '"MOVED"'))
        time.sleep(seconds_between_reloads)
    tier.wait_for_new_samples()
    tier.prometheus.start()
    tier.wait_for_new_samples()
    return tier


def test_zone_change(testbed):
    move_targets_to_one_zone(testbed, seconds_between_reloads=0).assert_all_stored()


def test_slow_zone_change_leaves_no_gap(testbed):
    """Stand-ins scrape a target once for each of its zones, so Prometheus rejects the second sample of an interval."""
    tier = move_targets_to_one_zone(testbed, seconds_between_reloads=3 * INTERVAL)
    ended = time.time()
    wait_for(lambda: len(tier.stored_times()) == len(TARGET_ZONES), "every target is stored")
    wait_for(lambda: all(times[-1] > ended for times in tier.stored_times().values()), "the backlogs are delivered")
    assert tier.longest_gap() <= 2 * INTERVAL + JITTER
