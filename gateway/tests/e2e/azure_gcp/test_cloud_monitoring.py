"""Tests prometheus.exporter.gcp against a mock of Cloud Monitoring, with paging, throttling and errors."""

import time
from datetime import datetime

from e2e.azure_gcp.gateway import MARKERS, create_gateway, scrape, wait
from e2e.discovery import google_api
from e2e.discovery.cloud_api import CloudApi

pytestmark = MARKERS
BUCKETS = {"exponentialBuckets": {"numFiniteBuckets": 2, "growthFactor": 1.4, "scale": 1}}
DISTRIBUTION = {"count": "2", "mean": 1.25, "bucketOptions": BUCKETS, "bucketCounts": ["0", "2"]}
METRICS = {
    "a.com/up": ("GAUGE", "BOOL", {"boolValue": True}),
    "a.com/requests": ("DELTA", "INT64", {"int64Value": "5"}),
    "a.com/latency": ("DELTA", "DISTRIBUTION", {"distributionValue": DISTRIBUTION}),
}
DESCRIPTORS = [
    {"type": name, "metricKind": kind, "valueType": value_type, "unit": "1", "metadata": {"ingestDelay": "240s"}}
    for name, (kind, value_type, _) in METRICS.items()
]
LABELS = 'project_id="p",unit="1"'


class CloudMonitoring:
    """The mock, and an exporter that queries it."""

    def __init__(self, testbed, *arguments):
        self.minutes, self.failures = 1, []
        handler = google_api.authenticated(self.handle, "monitoring.read")
        self.api = CloudApi(testbed, handler, "monitoring.googleapis.com")
        lines = ['prometheus.exporter.gcp "test" {', 'metrics_prefixes = ["a.com", "a.com/up"]', *arguments, "}"]
        self.node = create_gateway(testbed, "\n".join(lines), google_api.variables(self.api)).start()

    def handle(self, request):
        if request.path.endswith("/metricDescriptors"):
            return google_api.page(request, "metricDescriptors", DESCRIPTORS)
        name = next(name for name in METRICS if f'"{name}"' in request.query["filter"])
        if name == "a.com/requests" and request.query.get("pageToken") == "2+=" and self.failures:
            return self.failures.pop()
        # The page size limits points, so one series spans pages, with its latest point first.
        ends = [f"1970-01-01T00:0{minute}:00Z" for minute in range(self.minutes, 0, -1)]
        points = [{"interval": {"endTime": end}, "value": METRICS[name][2]} for end in ends]
        series = {"metric": {"type": name}, "resource": {"type": "vm", "labels": {"project_id": "p"}}}
        return google_api.page(request, "timeSeries", [series | {"points": [point]} for point in points])

    def samples(self):
        page = scrape(self.node, "gcp")
        return [line.removeprefix("stackdriver_vm_a_com_") for line in page if "_monitoring_" not in line]


def test_overlapping_projects_and_prefixes_count_once(testbed):
    cloud = CloudMonitoring(testbed, 'project_ids = ["p", "scope"]')
    assert f"requests{{{LABELS}}} 5 60000" in cloud.samples()
    cloud.minutes = 3
    buckets = {"1": 0, "1.4": 6, "1.9599999999999997": 6, "+Inf": 6}
    others = {"latency_sum": 7.5, "latency_count": 6, "requests": 15, "up": 1}
    expected = [f'latency_bucket{{{LABELS},le="{bound}"}} {count} 180000' for bound, count in buckets.items()]
    assert cloud.samples() == expected + [f"{name}{{{LABELS}}} {value} 180000" for name, value in others.items()]


def test_failed_page_loses_no_delta(testbed):
    cloud = CloudMonitoring(testbed, 'project_ids = ["p"]')
    scrape(cloud.node, "gcp")
    cloud.minutes, cloud.failures = 3, [google_api.error(429, "quota"), google_api.error(403, "denied")]
    page = scrape(cloud.node, "gcp")
    assert 'stackdriver_monitoring_last_scrape_error{project_id="p"} 1' in page
    assert f"stackdriver_vm_a_com_up{{{LABELS}}} 1 180000" in page
    assert f"requests{{{LABELS}}} 15 180000" in cloud.samples()
    wait(lambda: "403 Forbidden: denied" in cloud.node.output(), "the error is logged")


def test_filters_and_time_range(testbed):
    arguments = ['project_ids = ["scope"]', "drop_delegated_projects = true", 'extra_filters = ["a.com/up:x:1"]']
    cloud = CloudMonitoring(testbed, *arguments, "ingest_delay = true", 'request_offset = "1m"')
    before = time.time()
    assert cloud.samples() == []
    filters = {request.query.get("filter") for request in cloud.api.requests}
    assert 'project = "scope" AND metric.type = "a.com/up" AND (x:1)' in filters
    assert 'project = "scope" AND metric.type = "a.com/requests"' in filters
    query = cloud.api.requests[-1].query
    start, end = (datetime.fromisoformat(query[f"interval.{name}Time"]) for name in ("start", "end"))
    assert (end - start).total_seconds() == 300
    assert before <= end.timestamp() + 300 <= time.time()
