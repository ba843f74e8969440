"""Runs Corten with a Collector configuration, and records what it exports."""

import http.server
import json
import os
import re
import subprocess
import threading
import time
import urllib.request
from pathlib import Path
from typing import Any

from install_chart import expect, start

Json = dict[str, Any]


def attributes(owner: Json) -> dict[str, str]:
    return {pair["key"]: str(*pair["value"].values()) for pair in owner.get("attributes", [])}


class Gateway:
    def __init__(
        self, port: int, metrics: Json, logs: Json | None = None, extensions: Json | None = None, overlay: Json | None = None,
    ) -> None:
        self.port = port
        self.points: list[tuple[str, dict[str, str], float]] = []
        self.records: list[Json] = []
        self.is_down = False
        self.times: list[tuple[str, int]] = []
        gateway = self

        class Backend(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                request, is_down = json.loads(self.rfile.read(int(self.headers["Content-Length"]))), gateway.is_down
                if not is_down:
                    gateway.store(request)
                self.send_response_only(503 if is_down else 200)
                self.end_headers()

        backend = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Backend)
        threading.Thread(target=backend.serve_forever, daemon=True).start()
        exporter = {"endpoint": f"http://127.0.0.1:{backend.server_port}", "encoding": "json", "compression": "none"}
        pipelines = {
            signal: {"receivers": list(receivers), "exporters": ["otlphttp"]}
            for signal, receivers in (("metrics", metrics), ("logs", logs))
            if receivers
        }
        schedule = {"collection_interval": "1s", "timeout": "20s"}
        config = {
            "receivers": {name: schedule | settings for name, settings in metrics.items()} | (logs or {}),
            "exporters": {"otlphttp": exporter},
            "extensions": extensions or {},
            "service": {"extensions": list(extensions or {}), "pipelines": pipelines},
        }
        Path(f"{port}.yaml").write_text(json.dumps(config | (overlay or {})))
        self.process = self.start()

    def start(self) -> subprocess.Popen[bytes]:
        return start([
            os.environ["CORTEN"], "run", "--config.format=otelcol", f"--storage.path=data-{self.port}",
            f"--server.http.listen-addr=127.0.0.1:{self.port}", f"{self.port}.yaml",
        ])

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def queued(self) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics", timeout=10) as response:
            return sum(map(float, re.findall(r"^corten_queue_items{.*} (\S+)$", response.read().decode(), re.MULTILINE)))

    def check_kill(self, *metrics: str) -> None:
        """Kills the gateway during an outage. All queued points must arrive, including some of each metric."""
        self.is_down = True
        time.sleep(10)
        queued = self.queued()
        self.kill()
        killed_at, self.times, self.is_down = time.time_ns(), [], False
        self.process = self.start()

        def is_complete() -> bool:
            names = [name for name, timestamp in self.times if timestamp < killed_at]
            return len(names) >= queued > 0 and set(metrics) <= set(names)

        expect(f"{queued:.0f} queued points survive a kill", is_complete)

    def store(self, request: Json) -> None:
        for entry in request.get("resourceLogs", []):
            self.records += entry["scopeLogs"][0]["logRecords"]
        for entry in request.get("resourceProfiles", []):
            scope = entry["scopeProfiles"][0]
            for profile in scope["profiles"]:
                name = request["dictionary"]["stringTable"][profile["sampleType"]["typeStrindex"]]
                self.times.append((name, int(profile["timeUnixNano"])))
                self.points.append((name, attributes(entry["resource"]) | attributes(scope["scope"]), len(profile["samples"])))
        for entry in request.get("resourceMetrics", []):
            for metric in entry["scopeMetrics"][0]["metrics"]:
                for point in (metric.get("sum") or metric["gauge"])["dataPoints"]:
                    self.times.append((metric["name"], int(point["timeUnixNano"])))
                    labels = attributes(entry.get("resource", {})) | attributes(point)
                    self.points.append((metric["name"], labels, float(point.get("asInt", point.get("asDouble")))))

    def value(self, metric: str, *values: str) -> float | None:
        """Returns the latest point whose attributes include all `values`."""
        points = reversed(self.points)
        return next((n for name, labels, n in points if name == metric and set(values) <= set(labels.values())), None)

    def status(self) -> str:
        command = [os.environ["CORTEN"], "status", f"--server=http://127.0.0.1:{self.port}"]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout

    def health(self, receiver: str) -> str:
        url = f"http://127.0.0.1:{self.port}/api/v0/web/components/otelcol.receiver.{receiver}"
        with urllib.request.urlopen(url, timeout=10) as response:
            return str(json.load(response)["health"]["message"])
