"""Runs Prometheus and Corten against the same API and compares the labels of their targets.

Corten runs the converted Prometheus file. The API then returns throttling, server and authorization errors and invalid
responses, and Corten must report each one, keep its targets and recover. A provider with a fixed host name is reached
through a proxy and a test CA.

Each provider has a module `test_NAME.py`. `test_puppetdb.py` is a short example.
"""

import json
from dataclasses import dataclass
from functools import partial

from e2e.clients.moto_server import without_credentials
from e2e.discovery.cloud_api import CloudApi
from e2e.harness import Node, Response, Tool, free_port, http, run, wait_until

SERVERS = Tool.conda("discovery", "prometheus=2.34.0", "nomad=1.11.3", "consul=1.7.3")
wait_for = partial(wait_until, seconds=90, interval=0.5)

# Debian builds Prometheus 2.42 without these mechanisms, so they use conda-forge's 2.34.
NOT_IN_DEBIAN = ("consul", "kuma", "linode")

# Prometheus adds these labels from the scrape job, not from discovery.
JOB_LABELS = {
    "job": "test",
    "__metrics_path__": "/metrics",
    "__scheme__": "http",
    "__scrape_interval__": "1m",
    "__scrape_timeout__": "10s",
}

# Each failure, and a string that the component's health message must then contain.
FAILURES = (
    (Response(429, {"message": "too many requests"}, {"Retry-After": "1"}), "429"),
    (Response(200, "<html>maintenance"), ""),
    (Response(500, {"message": "internal error"}), "500"),
    (Response(403, {"message": "access denied"}), "403"),
)


def normalize(targets):
    """Sorts targets and removes job labels and empty labels, which relabeling treats as absent."""
    kept = (sorted(pair for pair in labels.items() if pair[1] not in ("", JOB_LABELS.get(pair[0]))) for labels in targets)
    return [dict(labels) for labels in sorted(kept)]


@dataclass
class Component:
    """A discovery component in a running Corten."""

    node: Node
    name: str

    def page(self):
        return self.node.request(f"/api/v0/web/components/{self.name}", timeout=60)

    def targets(self):
        targets = self.page().json()["exports"][0]["value"]["value"]
        return normalize({label["key"]: label["value"]["value"] for label in target["value"]} for target in targets)

    def values(self, name):
        """Returns one label of each target."""
        return [labels.get(name, "") for labels in self.targets()]

    def labels(self, prefix):
        """Returns the labels of the first target that have `prefix`, without it."""
        return {name.removeprefix(prefix): value for name, value in self.targets()[0].items() if name.startswith(prefix)}

    def error(self):
        """Returns the health message if the component has a failure."""
        health = self.page().json()["health"]
        return health["message"] if health["state"] == "unhealthy" or health["message"].startswith("partly failing") else ""


class Discovery:
    """Starts servers and gateways in one directory, with `environment`."""

    def __init__(self, testbed):
        self.testbed, self.directory, self.environment = testbed, testbed.directory, without_credentials(testbed)

    def serve(self, routes, *hosts):
        return CloudApi(self.testbed, routes, *hosts)

    def process(self, *command, **options):
        return self.testbed.process(*command, environment=self.environment, start_seconds=300, **options)

    def node(self, config, flags=None):
        return self.testbed.node(config, flags=flags, environment=self.environment, cwd=self.directory)

    def component(self, mechanism, arguments):
        """Runs Corten with one discovery component."""
        return Component(self.node(f'discovery.{mechanism} "test" {{\n{arguments}\n}}\n'), f"discovery.{mechanism}.test")

    def compare(self, mechanism, settings, count, *, newer_labels=()):
        """Asserts that Prometheus, and Corten with the converted file, discover the same `count` targets.

        `settings` is one entry of `MECHANISM_sd_configs`.
        `newer_labels` are prefixes of labels that only later versions of Prometheus have; assert those separately.
        """
        port = free_port()
        config = self.prometheus_config(mechanism, settings, port)
        binary = SERVERS.path / "bin/prometheus" if mechanism in NOT_IN_DEBIAN else "prometheus"
        flags = f"--config.file={config}", f"--storage.tsdb.path={port}", f"--web.listen-address=127.0.0.1:{port}"
        prometheus = self.process(binary, *flags, ready=port)
        component = self.converted(mechanism, config)

        def expected():
            targets = http(f"http://127.0.0.1:{port}/api/v1/targets").json()["data"]["droppedTargets"]
            return normalize(target["discoveredLabels"] for target in targets)

        def without_newer(labels):
            return {name: value for name, value in labels.items() if not name.startswith(tuple(newer_labels))}

        wait_for(lambda: len(expected()) >= count, f"Prometheus has {count} targets")
        found = normalize(map(without_newer, wait_for(component.targets, "Corten has targets", details=component.error)))
        assert found == expected()
        assert len(found) == count
        prometheus.kill()
        return component

    def prometheus_config(self, mechanism, settings, port):
        """Writes a configuration with one entry of `MECHANISM_sd_configs`."""
        config, remote_write = self.directory / f"{port}.yaml", {"url": f"http://127.0.0.1:{port}/api/v1/write"}
        # Dropping every target prevents scrapes.
        job = {"job_name": "test", f"{mechanism}_sd_configs": [settings], "relabel_configs": [{"action": "drop"}]}
        config.write_text(json.dumps({"scrape_configs": [job], "remote_write": [remote_write]}))
        return config

    def discover(self, mechanism, settings):
        """Runs only Corten, with converted settings, and waits for the first refresh."""
        component = self.converted(mechanism, self.prometheus_config(mechanism, settings, free_port()))
        wait_for(lambda: component.error() or '"found ' in component.page().text, "the first refresh has ended")
        return component

    def converted(self, mechanism, config):
        """Runs Corten with a converted Prometheus configuration."""
        result = run(self.testbed.corten, "convert", "--source-format=prometheus", config, environment=self.environment)
        return Component(self.node(result.stdout), f"discovery.{mechanism}.test")


def expect(component, *addresses):
    """Asserts that the component is healthy and has these targets."""
    assert (component.error(), component.values("__address__")) == ("", list(addresses))


def check_failures(api, component, failures=FAILURES, *, only=""):
    """Asserts that the component reports each failure, keeps its targets and recovers. It must refresh often.

    `only` limits the failures to requests with that path or query parameter, such as `page=2`.
    """
    routes, targets = api.routes, component.targets()
    for failure, message in failures:
        api.routes = failing(routes, failure, only)
        subject = f"the component reports {failure.status} with {message!r}"
        wait_for(lambda message=message: (error := component.error()) and message in error, subject)
        assert component.targets() == targets
        api.routes = routes
        wait_for(lambda: not component.error(), "the component has recovered")
        assert component.targets() == targets


def failing(routes, failure, only):
    """Returns routes that respond with `failure` to the selected requests."""
    return lambda request: failure if only in ("", request.path, *map("=".join, request.query.items())) else routes(request)
