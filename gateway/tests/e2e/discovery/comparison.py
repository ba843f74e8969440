"""Runs Prometheus and Corten against the same API and compares the labels of their targets.

Each provider has a module `test_NAME.py`. `test_puppetdb.py` is a short example.
"""

import json
import os
import subprocess
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from mock_api import Handler, MockApi, Response
from processes import ProcessTest, free_port, get

Labels = dict[str, str]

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


def normalize(targets: Iterable[Labels]) -> list[Labels]:
    """Sorts targets and removes job labels and empty labels, which relabeling treats as absent."""
    kept = (sorted((name, value) for name, value in labels.items() if value not in ("", JOB_LABELS.get(name))) for labels in targets)
    return [dict(labels) for labels in sorted(kept)]


@dataclass
class Component:
    """A discovery component in a running Corten."""

    url: str

    def targets(self) -> list[Labels]:
        targets = json.loads(get(self.url))["exports"][0]["value"]["value"]
        return normalize({label["key"]: label["value"]["value"] for label in target["value"]} for target in targets)

    def values(self, name: str) -> list[str]:
        """Returns one label of each target."""
        return [labels.get(name, "") for labels in self.targets()]

    def labels(self, prefix: str) -> Labels:
        """Returns the labels of the first target that have `prefix`, without it."""
        return {name.removeprefix(prefix): value for name, value in self.targets()[0].items() if name.startswith(prefix)}

    def error(self) -> str:
        """Returns the health message if the component has a failure."""
        health = json.loads(get(self.url))["health"]
        return health["message"] if health["state"] == "unhealthy" or health["message"].startswith("partly failing") else ""


class DiscoveryTest(ProcessTest):
    """Both processes get `self.environment` as their environment."""

    maxDiff = None

    def serve(self, handler: Handler, *hosts: str) -> MockApi:
        """Starts a mock API whose certificate is also valid for `hosts`."""
        api = self.enterContext(MockApi(handler, hosts, Path(tempfile.mkdtemp(dir=self.directory))))
        self.addCleanup(api.shutdown)
        return api

    def component(self, mechanism: str, arguments: str) -> Component:
        """Runs Corten with one discovery component."""
        url = self.corten(f'discovery.{mechanism} "test" {{\n{arguments}\n}}\n')
        return Component(f"{url}/api/v0/web/components/discovery.{mechanism}.test")

    def compare(
        self,
        mechanism: str,
        settings: Mapping[str, object],
        count: int,
        *,
        arguments: str | None = None,
        newer_labels: Sequence[str] = (),
    ) -> Component:
        """Asserts that both discover the same `count` targets.

        `settings` is one entry of `MECHANISM_sd_configs`. Corten runs the converted file, or a component with `arguments`.
        `newer_labels` are prefixes of labels that only later versions of Prometheus have; assert those separately.
        """
        port = free_port()
        config = self.prometheus_config(mechanism, settings, port)
        binary = os.environ["CONDA_PROMETHEUS"] if mechanism in NOT_IN_DEBIAN else "prometheus"
        prometheus = self.start(port, binary, f"--config.file={config}", f"--storage.tsdb.path={port}", f"--web.listen-address=127.0.0.1:{port}")
        component = self.converted(mechanism, config) if arguments is None else self.component(mechanism, arguments)

        def expected() -> list[Labels]:
            targets = json.loads(get(f"http://127.0.0.1:{port}/api/v1/targets"))["data"]["droppedTargets"]
            return normalize(target["discoveredLabels"] for target in targets)

        self.wait_until(lambda: len(expected()) >= count, f"{count} targets in Prometheus")
        self.wait_until(component.targets, "targets in Corten")
        found = [{name: value for name, value in labels.items() if not name.startswith(tuple(newer_labels))} for labels in component.targets()]
        self.assertEqual(normalize(found), expected())
        self.assertEqual(len(found), count)
        prometheus.kill()
        return component

    def prometheus_config(self, mechanism: str, settings: Mapping[str, object], port: int) -> Path:
        """Writes a configuration with one entry of `MECHANISM_sd_configs`."""
        config = self.directory / f"{port}.yaml"
        # Dropping every target prevents scrapes.
        job = {"job_name": "test", f"{mechanism}_sd_configs": [settings], "relabel_configs": [{"action": "drop"}]}
        config.write_text(json.dumps({"scrape_configs": [job], "remote_write": [{"url": f"http://127.0.0.1:{port}/api/v1/write"}]}))
        return config

    def discover(self, mechanism: str, settings: Mapping[str, object]) -> Component:
        """Runs only Corten, with converted settings, and waits for the first refresh."""
        component = self.converted(mechanism, self.prometheus_config(mechanism, settings, free_port()))
        self.wait_until(lambda: component.error() or '"found ' in get(component.url), "a refresh")
        return component

    def expect(self, component: Component, *addresses: str) -> None:
        """Asserts that the component is healthy and has these targets."""
        self.assertEqual((component.error(), component.values("__address__")), ("", list(addresses)))

    def converted(self, mechanism: str, config: Path) -> Component:
        """Runs Corten with a converted Prometheus configuration."""
        command = [os.environ["CORTEN"], "convert", "--source-format=prometheus", config]
        result = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)
        self.assertEqual(result.returncode, 0, result.stderr)
        return Component(f"{self.corten(result.stdout)}/api/v0/web/components/discovery.{mechanism}.test")

    def check_failures(self, api: MockApi, component: Component, failures: Iterable[tuple[Response, str]] = FAILURES, *, only: str = "") -> None:
        """Asserts that the component reports each failure, keeps its targets and recovers. It needs a short `refresh_interval`.

        `only` limits the failures to requests with that path or query parameter, such as `page=2`.
        """
        handler, targets = api.handler, component.targets()
        for failure, message in failures:
            api.handler = failing(handler, failure, only)
            self.wait_until(lambda message=message: (error := component.error()) and message in error, f"an error for {failure}")
            self.assertEqual(component.targets(), targets)
            api.handler = handler
            self.wait_until(lambda: not component.error(), "recovery")
            self.assertEqual(component.targets(), targets)


def failing(handler: Handler, failure: Response, only: str) -> Handler:
    """Returns a handler that responds with `failure` to the selected requests."""
    return lambda request: failure if only in ("", request.path, *map("=".join, request.query.items())) else handler(request)
