"""Tests prometheus.exporter.gcp against a mock of Cloud Monitoring."""

import time
from datetime import datetime

import google_api
from cloud_test import CloudTest
from mock_api import Request, Response

BUCKETS = {"exponentialBuckets": {"numFiniteBuckets": 2, "growthFactor": 1.4, "scale": 1}}
METRICS = {
    "a.com/up": ("GAUGE", "BOOL", {"boolValue": True}),
    "a.com/requests": ("DELTA", "INT64", {"int64Value": "5"}),
    "a.com/latency": ("DELTA", "DISTRIBUTION", {"distributionValue": {"count": "2", "mean": 1.25, "bucketOptions": BUCKETS, "bucketCounts": ["0", "2"]}}),
}
DESCRIPTORS = [
    {"type": name, "metricKind": kind, "valueType": value_type, "unit": "1", "metadata": {"ingestDelay": "240s"}}
    for name, (kind, value_type, _) in METRICS.items()
]
LABELS = 'project_id="p",unit="1"'


class CloudMonitoringTest(CloudTest):
    def exporter(self, arguments: str) -> None:
        self.minutes = 1
        self.failures: list[Response] = []
        self.api = self.serve(google_api.authenticated(self.handle, "monitoring.read"), "monitoring.googleapis.com")
        self.environment |= google_api.variables(self.api)
        self.gateway(f'prometheus.exporter.gcp "test" {{\nmetrics_prefixes = ["a.com", "a.com/up"]\n{arguments}\n}}')

    def handle(self, request: Request) -> object:
        if request.path.endswith("/metricDescriptors"):
            return google_api.page(request, "metricDescriptors", DESCRIPTORS)
        name = next(name for name in METRICS if f'"{name}"' in request.query["filter"])
        if name == "a.com/requests" and request.query.get("pageToken") == "2+=" and self.failures:
            return self.failures.pop()
        # The page size limits points, so one series spans pages, with its latest point first.
        points = [{"interval": {"endTime": f"1970-01-01T00:0{minute}:00Z"}, "value": METRICS[name][2]} for minute in range(self.minutes, 0, -1)]
        series = {"metric": {"type": name}, "resource": {"type": "vm", "labels": {"project_id": "p"}}}
        return google_api.page(request, "timeSeries", [series | {"points": [point]} for point in points])

    def samples(self) -> list[str]:
        return [line.removeprefix("stackdriver_vm_a_com_") for line in self.scrape("gcp") if "_monitoring_" not in line]

    def test_overlapping_projects_and_prefixes_count_once(self) -> None:
        self.exporter('project_ids = ["p", "scope"]')
        self.assertIn(f"requests{{{LABELS}}} 5 60000", self.samples())
        self.minutes = 3
        buckets = {"1": 0, "1.4": 6, "1.9599999999999997": 6, "+Inf": 6}
        others = {"latency_sum": 7.5, "latency_count": 6, "requests": 15, "up": 1}
        expected = [f'latency_bucket{{{LABELS},le="{bound}"}} {count} 180000' for bound, count in buckets.items()]
        self.assertEqual(self.samples(), expected + [f"{name}{{{LABELS}}} {value} 180000" for name, value in others.items()])

    def test_failed_page_loses_no_delta(self) -> None:
        self.exporter('project_ids = ["p"]')
        self.scrape("gcp")
        self.minutes, self.failures = 3, [google_api.error(429, "quota"), google_api.error(403, "denied")]
        page = self.scrape("gcp")
        self.assertIn('stackdriver_monitoring_last_scrape_error{project_id="p"} 1', page)
        self.assertIn(f"stackdriver_vm_a_com_up{{{LABELS}}} 1 180000", page)
        self.assertIn(f"requests{{{LABELS}}} 15 180000", self.samples())
        self.wait_until(lambda: "403 Forbidden: denied" in self.log.read_text(), "the error in the log")

    def test_filters_and_time_range(self) -> None:
        self.exporter('project_ids = ["scope"]\ndrop_delegated_projects = true\ningest_delay = true\nrequest_offset = "1m"\nextra_filters = ["a.com/up:x:1"]')
        before = time.time()
        self.assertEqual(self.samples(), [])
        filters = {request.query.get("filter") for request in self.api.requests}
        self.assertIn('project = "scope" AND metric.type = "a.com/up" AND (x:1)', filters)
        self.assertIn('project = "scope" AND metric.type = "a.com/requests"', filters)
        start, end = (datetime.fromisoformat(self.api.requests[-1].query[f"interval.{name}Time"]) for name in ("start", "end"))
        self.assertEqual((end - start).total_seconds(), 300)
        self.assertTrue(before <= end.timestamp() + 300 <= time.time())
