"""Runs Corten with a Collector configuration, and records what it exports."""

import json
import time

import pytest

from e2e.harness import Node, Response, Tool, run, wait_until

SERVERS = Tool.conda("scraped-servers", "nginx", "redis-server")
KUBECONFIG_AUTH = {"auth_type": "kubeConfig"}


def scrapers_suite(*needs):
    suite = pytest.mark.suite("scrapers", part="exporters")
    return [suite, pytest.mark.needs("root", *needs), pytest.mark.namespaces("net", "mount", "pid")]


def expect(subject, condition):
    wait_until(condition, subject, 120, interval=1)


def attributes(owner):
    return {pair["key"]: str(*pair["value"].values()) for pair in owner.get("attributes", [])}


class Gateway(Node):
    """A running node and its backend. `metrics` and `logs` are receivers, and `overlay` replaces whole sections."""

    def __init__(self, testbed, metrics=None, logs=None, extensions=None, overlay=None, **options):
        self.points, self.records, self.times, self.is_backend_down = [], [], [], False
        metrics, logs, extensions = metrics or {}, logs or {}, extensions or {}
        exporter = {"endpoint": testbed.backend(self.respond).url, "encoding": "json", "compression": "none"}
        pipelines = {
            signal: {"receivers": list(receivers), "exporters": ["otlphttp"]}
            for signal, receivers in (("metrics", metrics), ("logs", logs))
            if receivers
        }
        schedule = {"collection_interval": "1s", "timeout": "20s"}
        config = {
            "receivers": {name: schedule | settings for name, settings in metrics.items()} | logs,
            "exporters": {"otlphttp": exporter},
            "extensions": extensions,
            "service": {"extensions": list(extensions), "pipelines": pipelines},
        }
        name = testbed.unique("node")
        path = testbed.directory / f"{name}.yaml"
        path.write_text(json.dumps(config | (overlay or {})))
        super().__init__(testbed.corten, testbed.directory / name, path, flags={"config.format": "otelcol"}, **options)
        testbed.adopt(self)

    def respond(self, request):
        if self.is_backend_down:
            return Response(503)
        export = json.loads(request.body)
        for entry in export.get("resourceLogs", []):
            self.records += entry["scopeLogs"][0]["logRecords"]
        for entry in export.get("resourceProfiles", []):
            scope = entry["scopeProfiles"][0]
            labels = attributes(entry["resource"]) | attributes(scope["scope"])
            for profile in scope["profiles"]:
                name = export["dictionary"]["stringTable"][profile["sampleType"]["typeStrindex"]]
                self.times.append((name, int(profile["timeUnixNano"])))
                self.points.append((name, labels, len(profile["samples"])))
        for entry in export.get("resourceMetrics", []):
            for metric in entry["scopeMetrics"][0]["metrics"]:
                for point in (metric.get("sum") or metric["gauge"])["dataPoints"]:
                    self.times.append((metric["name"], int(point["timeUnixNano"])))
                    labels = attributes(entry.get("resource", {})) | attributes(point)
                    self.points.append((metric["name"], labels, float(point.get("asInt", point.get("asDouble")))))
        return None

    def value(self, metric, *values):
        """Returns the latest point whose attributes include all `values`."""
        points = reversed(self.points)
        return next((n for name, labels, n in points if name == metric and set(values) <= set(labels.values())), None)

    def queued(self):
        return self.metric("corten_queue_items")

    def status(self):
        return run(self.binary, "status", f"--server={self.url}", timeout=60, check=False).stdout

    def health(self, receiver):
        return self.request(f"/api/v0/web/components/otelcol.receiver.{receiver}").json()["health"]["message"]

    def check_kill(self, *metrics):
        """Kills the node during an outage. All queued points must arrive, including some of each metric."""
        self.is_backend_down = True
        time.sleep(10)
        queued = self.queued()
        self.kill()
        killed_at, self.times, self.is_backend_down = time.time_ns(), [], False
        self.start()

        def is_complete():
            names = [name for name, timestamp in self.times if timestamp < killed_at]
            return len(names) >= queued > 0 and set(metrics) <= set(names)

        expect(f"{queued:.0f} queued points survive a kill", is_complete)
