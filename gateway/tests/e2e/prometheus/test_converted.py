"""Converted configurations agree with Prometheus.

Prometheus and Corten run the same relabeling rules, and must produce the same series. Prometheus also scrapes a
converted Collector `prometheus` exporter in each exposition format.
"""

import json
import time

import pytest

from e2e.harness import free_ports, http, wait_until
from e2e.prometheus.prometheus_server import Prometheus

pytestmark = [pytest.mark.suite("prometheus", part="protocols"), pytest.mark.needs("prometheus")]

AWKWARD = 'a "quoted" \\ line\nbreak é'
TRACE = "0a" * 16

RULES = [
    {"source_labels": ["job", "tier"], "regex": "shop;(web|db)", "action": "keep"},
    {"source_labels": ["__scheme__", "__metrics_path__"], "separator": "", "target_label": "how"},
    {"source_labels": ["__scrape_interval__", "__scrape_timeout__"], "target_label": "times"},
    {"regex": "__param_(.+)", "replacement": "param_$1", "action": "labelmap"},
    {"source_labels": ["tier"], "modulus": 97, "target_label": "shard", "action": "hashmod"},
    {"source_labels": ["tier"], "target_label": "upper", "action": "uppercase"},
    {"source_labels": ["tier"], "regex": "(?P<first>w).*", "target_label": "is_${first}", "replacement": "${1}x$1x"},
    {"source_labels": ["instance"], "regex": "", "target_label": "no_instance_yet", "replacement": "true"},
    {"target_label": "emptied", "replacement": ""},
]


def series(prometheus, query, count=1):
    """Waits until a query returns `count` series."""
    return wait_until(
        lambda: len(found := prometheus.query(query)) == count and found,
        f"{query} returns {count} series",
        details=lambda: (prometheus.query(query), prometheus.api("targets")),
    )


def send_metrics(otlp):
    """Sends two adjacent intervals of every metric type."""
    now = time.time_ns()
    for start in (now - 2 * 10**9, now - 10**9):
        base = {"startTimeUnixNano": str(start), "timeUnixNano": str(start + 10**9)}
        exemplars = [{"traceId": TRACE, "asDouble": 0.7, "timeUnixNano": str(start)}]
        totals = {**base, "count": 3, "sum": 4.5}
        delta = {"aggregationTemporality": 1}
        counter = {**base, "asInt": 5, "exemplars": exemplars}
        gauge = {**base, "asDouble": 0, "attributes": [{"key": "the.text", "value": {"stringValue": AWKWARD}}]}
        classic = {**totals, "explicitBounds": [0.5, 2.5], "bucketCounts": [0, 2, 1], "exemplars": exemplars}
        native = {**totals, "scale": 0, "positive": {"offset": 0, "bucketCounts": [2, 1]}}
        summary = {**totals, "quantileValues": [{"quantile": 0.5, "value": 1.25}]}
        metrics = [
            {"name": "app.orders", "sum": {**delta, "isMonotonic": True, "dataPoints": [counter]}},
            {"name": "app.load", "unit": "1", "description": AWKWARD, "gauge": {"dataPoints": [gauge]}},
            {"name": "app.wait", "unit": "s", "histogram": {**delta, "dataPoints": [classic]}},
            {"name": "app.size", "exponentialHistogram": {**delta, "dataPoints": [native]}},
            {"name": "app.pause", "summary": {"dataPoints": [summary]}},
        ]
        http(f"http://{otlp}/v1/metrics", json={"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]})


def job(name, target):
    return {"job_name": name, "scrape_interval": "2s", "static_configs": [{"targets": [target]}]}


def relabeled_job(target):
    groups = [{"targets": [target], "labels": {"tier": tier, "emptied": "x"}} for tier in ("web", "db", "cache")]
    return {
        **job("shop", target),
        "static_configs": groups,
        "params": {"module": ["small", "large"]},
        "relabel_configs": RULES,
        "metric_relabel_configs": [{"source_labels": ["__name__", "job"], "target_label": "seen"}],
    }


@pytest.fixture(scope="module")
def endpoints(module_testbed):
    """The scrape targets of a converted Collector that has received metrics."""
    otlp, text, open_metrics, internal = (f"127.0.0.1:{port}" for port in free_ports(4))
    exporters = {
        "prometheus": {"endpoint": text},
        "prometheus/open": {"endpoint": open_metrics, "enable_open_metrics": True, "send_timestamps": True},
    }
    collector = {
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": otlp}}}},
        "exporters": exporters,
        "service": {
            "telemetry": {"metrics": {"address": internal}},
            "pipelines": {"metrics": {"receivers": ["otlp"], "exporters": list(exporters)}},
        },
    }
    module_testbed.node(json.dumps(collector), name="collector", flags={"config.format": "otelcol"})
    send_metrics(otlp)
    return {"text": text, "open_metrics": open_metrics, "internal": internal}


@pytest.fixture(scope="module")
def prometheus(module_testbed, endpoints):
    jobs = [*(job(name, target) for name, target in endpoints.items()), relabeled_job(endpoints["text"])]
    return Prometheus(module_testbed, {"scrape_configs": jobs}, "--enable-feature=exemplar-storage")


@pytest.mark.parametrize("name", ["text", "open_metrics", "protobuf"])
def test_exposition_format(name, testbed, endpoints, prometheus):
    if name == "protobuf":
        config = {"scrape_configs": [job(name, endpoints["text"])]}
        prometheus = Prometheus(testbed, config, "--enable-feature=exemplar-storage,native-histograms")

    of = f'job="{name}"'
    series(prometheus, f"app_orders_total{{{of}}} == 10")
    assert series(prometheus, f"app_load_ratio{{{of}}} == 0")[0]["metric"]["the_text"] == AWKWARD
    buckets = series(prometheus, f"app_wait_seconds_bucket{{{of}}}", 3)
    assert {it["metric"]["le"]: it["value"][1] for it in buckets} == {"0.5": "0", "2.5": "4", "+Inf": "6"}
    series(prometheus, f'app_pause{{{of},quantile="0.5"}} == 1.25')
    if name == "protobuf":
        native = series(prometheus, "app_size")[0]["histogram"][1]
        assert native["buckets"] == [[0, "1", "2", "4"], [0, "2", "4", "2"]]
    else:
        series(prometheus, f"app_size_sum{{{of}}} == 9")
    if name != "text":
        query = f'{{{of},__name__=~"app_orders_total|app_wait_seconds_bucket"}}'
        # Prometheus commits exemplars just before or after the samples, so wait for a second scrape.
        series(prometheus, f"count_over_time(up{{{of}}}[1h]) > 1")
        found = prometheus.api("query_exemplars", query=query)
        assert [it["exemplars"][0]["labels"] for it in found] == [{"trace_id": TRACE}] * 2


def test_internal_metrics_of_the_collector(prometheus):
    series(prometheus, 'otelcol_receiver_accepted_metric_points{receiver="otlp"} == 10')


def test_relabeling(start_node, endpoints, prometheus):
    config = {
        "global": {"external_labels": {"via": "corten"}},
        "scrape_configs": [relabeled_job(endpoints["text"])],
        "remote_write": [{"url": f"{prometheus.url}/api/v1/write"}],
    }
    start_node(json.dumps(config), flags={"config.format": "prometheus"})

    def labels(via):
        found = series(prometheus, f'app_orders_total{{job="shop",via="{via}"}}', 2)
        return sorted(({**it["metric"], "via": ""} for it in found), key=lambda it: it["tier"])

    assert labels("corten") == labels("")
