"""The real backends, the Prometheus that scrapes alongside Corten, and the queries that read them back."""

import json
from collections import defaultdict
from pathlib import Path

from e2e.backends.backend_servers import Backend, Prometheus, VictoriaLogs
from e2e.harness import Testbed, free_port
from e2e.harness.programs import JAEGER, PROMETHEUS_3
from e2e.ordinary_day.deployment import ADMIN_PASSWORD, ADMIN_PORT, Deployment
from e2e.ordinary_day.items import PUSHED_METRIC, TENANTS, Item, Kind

SCRAPE_SECONDS = 15
# Prometheus and Jaeger store all tenants together. The recorder has the tenant of each request.
NO_TENANT = "0"

# The timestamps and values of `up`, by instance.
Scrapes = dict[str, list[tuple[float, str]]]


def read_series(prometheus: Backend, name: str) -> list[dict]:
    return json.loads(prometheus.query("/api/v1/query", NO_TENANT, {"query": f"{name}[7d]"}))["data"]["result"]


def read_scrapes(prometheus: Backend) -> Scrapes:
    scrapes = defaultdict(list)
    for series in read_series(prometheus, "up"):
        scrapes[series["metric"]["instance"]] += series["values"]
    return scrapes


class Jaeger(Backend):
    ready_path = "/api/services"
    otlp_port = 4318

    def __init__(self, directory: Path) -> None:
        super().__init__([JAEGER.path, "--collector.otlp.enabled"], 16686, directory / "jaeger.log")


class ReferencePrometheus(Backend):
    """Discovers and scrapes the same targets as Corten, with the files of the first gateway."""

    def __init__(self, directory: Path, deployment: Deployment) -> None:
        files = deployment.gateways[0].host.directory
        pods = {
            "job_name": "pods",
            "kubernetes_sd_configs": [{"role": "pod", "kubeconfig_file": f"{files}/kubeconfig"}],
            "relabel_configs": [
                {"source_labels": ["__meta_kubernetes_pod_phase"], "regex": "Running", "action": "keep"}
            ],
            "basic_auth": {"username": "scraper", "password_file": f"{files}/scrape-password"},
        }
        listed = {"job_name": "listed", "file_sd_configs": [{"files": [f"{files}/targets/*.json"]}]}
        hosts = {
            "job_name": "hosts",
            "scheme": "https",
            "metrics_path": "/api/v0/component/remotecfg/prometheus.exporter.unix.host/metrics",
            "tls_config": {"ca_file": f"{files}/tls/ca.crt"},
            "basic_auth": {"username": "ops", "password": ADMIN_PASSWORD},
            "static_configs": [
                {"targets": [f"{node.host.address}:{ADMIN_PORT}"], "labels": {"instance": node.name}}
                for node in deployment.agents
            ],
        }
        config = {"global": {"scrape_interval": f"{SCRAPE_SECONDS}s"}, "scrape_configs": [pods, listed, hosts]}
        (directory / "reference.yml").write_text(json.dumps(config))
        port = free_port()
        command = [
            PROMETHEUS_3.path,
            f"--config.file={directory}/reference.yml",
            f"--storage.tsdb.path={directory}/reference",
            f"--web.listen-address=127.0.0.1:{port}",
        ]
        super().__init__(command, port, directory / "reference.log")


class Databases:
    def __init__(self, testbed: Testbed) -> None:
        servers = (testbed.adopt(server(testbed.directory)) for server in (Prometheus, VictoriaLogs, Jaeger))
        self.metrics, self.logs, self.traces = servers

    def read_items(self) -> set[Item]:
        """Returns the stored lines, spans and pushed samples."""
        items = {
            Item(Kind.PUSHED_SAMPLE, f"{series['metric']['source']} {value}")
            for series in read_series(self.metrics, PUSHED_METRIC)
            for _, value in series["values"]
        }
        for tenant in (NO_TENANT, *TENANTS):
            rows = self.logs.query("/select/logsql/query", tenant, {"query": "* | fields _msg, filename"})
            for row in map(json.loads, rows.splitlines()):
                items.add(Item(Kind.FILE_LINE if row.get("filename") else Kind.SDK_LINE, row["_msg"]))
        for service in TENANTS:
            traces = json.loads(self.traces.query("/api/traces", NO_TENANT, {"service": service, "limit": 10**7}))[
                "data"
            ]
            items.update(Item(Kind.SPAN, span["operationName"]) for trace in traces for span in trace["spans"])
        return items
