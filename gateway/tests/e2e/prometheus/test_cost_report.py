"""`corten cost report` is within 2% of the samples and series in Prometheus, through a crash and a restart.

Three nodes receive two tenants' series, and send them to one destination as they are, and to another one aggregated
and filtered. Prometheus has no tenants, so each tenant's series have a label with its name. The nodes also scrape
targets, some of whose series `prometheus.tenant` assigns to a third tenant.
"""

import json
import time

import pytest

from e2e.harness.wire import field, label, sample
from e2e.prometheus.clients import wait_for, write_request
from e2e.prometheus.prometheus_server import Prometheus
from e2e.prometheus.tier import Targets, Tier, exposition

pytestmark = [pytest.mark.suite("prometheus", part="protocols"), pytest.mark.needs("prometheus")]

ROUNDS = 24
SERIES = {"shop": 12_000, "web": 3_000}
TOLERANCE = 0.02
TARGETS = 6
# The series of each target. The scrape adds five more without a tenant, such as `up`.
SCRAPED_SERIES = {"batch": 600, "": 60}

CONFIGURATION = """
tenancy { }

prometheus.receive_http "in" {
  http {
    listen_address = "127.0.0.1"
    listen_port    = encoding.from_json(sys.env("WRITE_PORT"))
  }
  forward_to = [prometheus.remote_write.all.receiver, prometheus.aggregate.pods.receiver]
}

prometheus.scrape "in" {
  targets         = encoding.from_json(sys.env("TARGETS"))
  scrape_interval = "2s"
  scrape_timeout  = "2s"
  clustering { enabled = true }
  forward_to = [prometheus.tenant.teams.receiver]
}

prometheus.tenant "teams" {
  from_label = "team"
  forward_to = [prometheus.remote_write.all.receiver, prometheus.remote_write.reduced.receiver]
}

prometheus.remote_write "all" {
  endpoint { url = "http://" + sys.env("PROMETHEUS") + "/api/v1/write" }
}

prometheus.aggregate "pods" {
  interval = "2s"
  delay    = "1s"
  rule {
    match   = "requests_total"
    type    = "counter"
    without = ["pod"]
  }
  forward_to = [prometheus.remote_write.reduced.receiver]
}

prometheus.remote_write "reduced" {
  endpoint {
    url = "http://REDUCED_ADDRESS/api/v1/write"
    write_relabel_config {
      source_labels = ["__name__"]
      regex         = "unused"
      action        = "drop"
    }
  }
}
"""


def build_request(tenant, value):
    now = sample(value, time.time_ns() // 1_000_000)
    series = (
        label("__name__", ["requests_total", "unused", "load"][n % 3])
        + label("instance", str(n // 300))
        + label("path", str(n // 30))
        + label("pod", str(n))
        + label("team", tenant)
        for n in range(SERIES[tenant])
    )
    return write_request(b"".join(field(1, labels + now) for labels in series), {"X-Scope-OrgID": tenant})


class TenantTargets(Targets):
    def handle(self, _):
        lines = (
            f'{["load", "unused"][n % 2]}{{pod="{n}",team="{tenant}"}} 1\n'
            for tenant, count in SCRAPED_SERIES.items()
            for n in range(count)
        )
        return exposition("".join(lines))


def count_stored(prometheus, tenant, until):
    """The tenant's samples and series."""
    result = prometheus.query(f'{{__name__=~".+",team="{tenant}"}}[1h]', until)
    return sum(len(series["values"]) for series in result), len(result)


def count_queued(node):
    samples = node.samples("corten_queue_items{")
    return sum(one.value for one in samples if one.labels["component"].startswith("prometheus.remote_write"))


def find_differences(tier, reduced):
    backends = {"prometheus.remote_write.all": tier.prometheus, "prometheus.remote_write.reduced": reduced}
    rows = json.loads(tier.command(tier.nodes[0], "cost", "report", "--format=json").stdout)["rows"]
    expected = [(tenant, name) for tenant in sorted(SERIES | SCRAPED_SERIES) for name in backends]
    assert [(row["tenant"], row["destination"]) for row in rows] == expected
    # The scrapes continue, so the backends are read at the time of the report.
    now = time.time()

    for row in rows:
        tenant = row["tenant"]
        sent = count_stored(backends[row["destination"]], tenant, now)
        if tenant in SERIES:
            received = ROUNDS * SERIES[tenant], SERIES[tenant]
        else:
            received = count_stored(tier.prometheus, tenant, now)
        for column, actual in zip(["received_items", "received_series", "sent_items", "sent_series"], received + sent):
            if abs(row[column] - actual) > TOLERANCE * actual:
                yield f"{tenant} {row['destination']}: {column} is {row[column]}, and should be {actual}"


def test_cost_report_matches_prometheus(testbed):
    reduced = Prometheus(testbed, name="reduced")
    config = CONFIGURATION.replace("REDUCED_ADDRESS", reduced.address)
    tier = Tier(testbed, config=config, targets=TenantTargets(testbed, TARGETS))
    _, crashing, restarting = tier.nodes

    def send(first_round, last_round):
        tier.wait_for_ring()
        for value in range(first_round, last_round + 1):
            for tenant in SERIES:
                tier.clients["written"].send(build_request(tenant, value))
            time.sleep(1)

    tier.start()
    send(1, 8)
    crashing.kill()
    crashing.start()
    send(9, 16)
    assert restarting.stop() == 0
    restarting.start()
    send(17, ROUNDS)
    time.sleep(5)  # The last aggregation interval ends.
    wait_for(lambda: not any(map(count_queued, tier.nodes)), "the queues are empty")

    # A scrape that is in flight has been received, but is not stored yet.
    for _ in range(5):
        if not (differences := list(find_differences(tier, reduced))):
            break
        time.sleep(1)
    print(tier.command(tier.nodes[0], "cost", "report").stdout)
    assert not differences
