"""The mixin's alert rules pass their tests, and its dashboards have data for a gateway whose backend is down."""

import json

import pytest

from e2e.harness import REPOSITORY, free_port, run, wait_until
from e2e.prometheus.prometheus_server import Prometheus

pytestmark = [pytest.mark.suite("prometheus", part="protocols"), pytest.mark.needs("prometheus")]

MIXIN = REPOSITORY / "examples/mixin"

CONFIGURATION = """
prometheus.exporter.self "default" { }

prometheus.scrape "default" {
	targets         = prometheus.exporter.self.default.targets
	scrape_interval = "1s"
	scrape_timeout  = "1s"
	forward_to      = [prometheus.remote_write.down.receiver]
}

prometheus.remote_write "down" {
	endpoint {
		url = "http://UNUSED_ADDRESS/"
	}
}
"""

# This test causes none of the events that these panels show.
EMPTY = {"Refused", "Dropped", "Dead letters", "Forwarded to other nodes"}


def panels():
    """The title and a query of each panel, as Grafana sends it."""
    for file in sorted((MIXIN / "dashboards").glob("*.json")):
        for panel in json.loads(file.read_text())["panels"]:
            for target in panel["targets"]:
                query = target["expr"].replace("$__rate_interval", "10s").replace("$job", "corten")
                yield panel["title"], query.replace("$instance", ".*")


def test_alert_rules():
    run("promtool", "test", "rules", MIXIN / "alerts.test.yaml")


def test_dashboard_queries_return_series(testbed):
    [node] = testbed.cluster(CONFIGURATION.replace("UNUSED_ADDRESS", f"127.0.0.1:{free_port()}"), 1)
    job = {"job_name": "corten", "scrape_interval": "1s", "static_configs": [{"targets": [node.address]}]}
    prometheus = Prometheus(testbed, {"rule_files": [str(MIXIN / "alerts.yaml")], "scrape_configs": [job]})

    def without_result():
        # The panels in EMPTY are queried too, because an invalid query raises an error.
        return [f"{title}: {query}" for title, query in panels() if not prometheus.query(query) and title not in EMPTY]

    wait_until(lambda: not without_result(), "every query has a result", interval=1, details=without_result)
