"""The scraping receivers of Corten and the OpenTelemetry Collector produce the same metrics for a page and a host."""

import json
import re
from pathlib import Path

import pytest

from e2e.collector.items import differences, items
from e2e.collector.telemetry import Json
from e2e.harness import Response, free_port, wait_until
from e2e.harness.programs import COLLECTOR

pytestmark = [pytest.mark.suite("collector", part="protocols"), pytest.mark.needs(COLLECTOR)]

PAGE_HEADERS = {"Content-Type": "application/openmetrics-text; version=1.0.0"}
PAGE = b"""# TYPE sent_bytes counter
# UNIT sent_bytes bytes
sent_bytes_total{cluster="own"} 5
sent_bytes_created{cluster="own"} 1700000000
# TYPE queue gauge
queue{otel_scope_name="cart",otel_scope_version="1",otel_scope_tier="web"} 1
queue{otel_scope_name="cart",otel_scope_version="1",otel_scope_tier="db"} 2
queue{otel_scope_tier="db"} 3
# TYPE otel_scope info
otel_scope_info{otel_scope_name="cart",owner="shop"} 1
# TYPE wait_seconds histogram
# UNIT wait_seconds seconds
wait_seconds_bucket{le="0.5",otel_scope_tier="db"} 1
wait_seconds_bucket{le="+Inf",otel_scope_tier="db"} 3
wait_seconds_count{otel_scope_tier="db"} 3
wait_seconds_sum{otel_scope_tier="db"} 4.5
# TYPE target info
target_info{region="north"} 1
untyped_total 7
# EOF
"""

HOST_FILES = {
    "bound/file": "",
    "dev/dm-0": "",
    "home/file": "",
    "proc/1/mountinfo": "1 0 8:1 / / rw - ext4 /dev/root rw\n"
    "2 1 253:0 / /home ro - ext4 /dev/mapper/home ro\n"
    "3 1 8:1 /var /bound rw - ext4 /dev/root rw\n",
    "proc/diskstats": "8 0 sda 1 2 3 4 5 6 7 8 9 1500 11\n8 16 sdb 2 3 4 5 6 7 8 9 10 2500 12\n",
    "proc/filesystems": "nodev\ttmpfs\n\text4\n",
    "proc/loadavg": "3.0 2.0 1.0 1/2 3\n",
    "proc/meminfo": "MemTotal: 80 kB\nMemFree: 30 kB\nMemAvailable: 60 kB\nCached: 20 kB\nSReclaimable: 1 kB\n",
    "proc/stat": "cpu  300 0 50 100 0 0 0 0\ncpu0 100 0 50 100 0 0 0 0\ncpu1 200 0 0 0 0 0 0 0\nbtime 1700000000\n",
    "proc/uptime": "60.5 1\n",
}
HOST_LINKS = {"dev/mapper/home": "../dm-0", "sys/dev/block/8:1": "../../devices/sda1"}

# Two series of PAGE differ only in the name and version of their scope, and the order of scopes varies.
IDENTITY = re.compile(r"(scope.)?attributes|(metric|scope).name")
# Fields that differ between runs or programs, as `METRIC FIELD`.
IGNORED = re.compile(
    r" timeUnixNano$| metric.description$|^system.* (startTimeUnixNano|scope.version)$"
    r"|^(scrape_duration|system.filesystem).* as(Int|Double)$"
)


def create_host(root: Path) -> None:
    for name, content in (HOST_FILES | HOST_LINKS).items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if name in HOST_LINKS:
            path.symlink_to(content)
        else:
            path.write_text(content)


def list_receivers(target: str, root: str) -> dict[str, Json]:
    def prometheus(labels: Json, external: Json) -> Json:
        job = {"job_name": "shop", "static_configs": [{"targets": [target], "labels": labels}]}
        return {"config": {"global": {"scrape_interval": "3s", "external_labels": external}, "scrape_configs": [job]}}

    def host(**scrapers: Json) -> Json:
        return {"root_path": root, "scrapers": scrapers}

    disk_metrics = {
        "system.disk.io": {"attributes": ["direction"]},
        "system.disk.io_time": {"attributes": [], "aggregation_strategy": "min"},
        "system.disk.merged": {"attributes": ["direction"], "aggregation_strategy": "avg"},
    }
    return {
        "prometheus": prometheus({}, {}),
        "prometheus/labels": prometheus({"instance": "shop-1:80"}, {"cluster": "eu"}),
        "prometheus/trimmed": prometheus({}, {}) | {"trim_metric_suffixes": True},
        "hostmetrics": host(cpu={}, disk={}, filesystem={}, load={}, memory={}),
        "hostmetrics/attributes": host(
            cpu={"metrics": {"system.cpu.time": {"attributes": ["cpu", "state"]}}},
            disk={"metrics": disk_metrics},
            filesystem={"include_virtual_filesystems": True},
        ),
    }


def scrape_once(testbed, command, name, settings):
    """Returns the points of the first request, by their scope, metric and attributes."""
    sink = testbed.backend()
    pipelines = {"metrics": {"receivers": [name], "exporters": ["otlp_http"]}}
    config = {
        "receivers": {name: settings},
        "exporters": {"otlp_http": {"endpoint": sink.url, "encoding": "json", "compression": "none"}},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines},
    }
    process = testbed.process(*command, f"--config=yaml:{json.dumps(config)}")
    wait_until(lambda: sink.requests, f"{process.name} exports metrics", 30)
    process.stop(30)

    points = {}
    for point in items(json.loads(sink.requests[0].body)):
        identity = sorted(pair for pair in point.items() if IDENTITY.match(pair[0]))
        points.setdefault(str(identity), point)
    return points


@pytest.mark.parametrize("name", list_receivers("", ""))
def test_metrics_match_the_collector(testbed, name):
    root = testbed.directory / "host"
    create_host(root)
    target = testbed.backend(lambda _: Response(200, PAGE, PAGE_HEADERS))
    settings = list_receivers(target.address, str(root))[name]

    ours = scrape_once(testbed, [testbed.corten, f"--server.http.listen-addr=127.0.0.1:{free_port()}"], name, settings)
    theirs = scrape_once(testbed, [COLLECTOR.path], name, settings)
    found = {field: next(iter(examples.values()))[:700] for field, examples in differences(ours, theirs).items()}
    assert {field: example for field, example in found.items() if not IGNORED.search(field)} == {}
