"""Checks converted configurations against Prometheus.

Prometheus and Corten run the same relabeling rules, and must produce the same series. Prometheus also scrapes a
converted Collector `prometheus` exporter in each exposition format.

Usage: converted.py CORTEN
"""

import contextlib
import json
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from check import PATIENCE, Process, ask, free

Json = dict[str, Any]

AWKWARD = 'a "quoted" \\ line\nbreak é'
TRACE = "0a" * 16

RULES: list[Json] = [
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


@contextlib.contextmanager
def running(program: str, config: Json, *flags: str) -> Iterator[str]:
    """Runs Prometheus or Corten and yields its address."""
    address = f"127.0.0.1:{free()}"
    with tempfile.TemporaryDirectory() as directory, open(f"{directory}/log", "w") as log:
        file, data = Path(directory, "config.yaml"), f"{directory}/data"
        file.write_text(json.dumps(config))
        if program == "prometheus":
            own = [f"--config.file={file}", f"--storage.tsdb.path={data}", f"--web.listen-address={address}"]
        else:
            own = ["run", str(file), f"--storage.path={data}", f"--server.http.listen-addr={address}"]
        process = Process([program, *own, *flags], log, f"http://{address}/-/ready")
        try:
            process.start()
            yield address
        except BaseException:
            print(Path(log.name).read_text(), file=sys.stderr)
            raise
        finally:
            process.end()


def series(prometheus: str, query: str, count: int = 1) -> list[Json]:
    """Waits until a query returns `count` series."""
    for _ in range(PATIENCE * 5):
        found = ask(prometheus, "query", query=query)["result"]
        if len(found) == count:
            return found
        time.sleep(0.2)
    raise SystemExit(f"{query}: expected {count} series, got {found}; targets: {ask(prometheus, 'targets')}")


def send_metrics(otlp: str) -> None:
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
        body = json.dumps({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).encode()
        request = urllib.request.Request(f"http://{otlp}/v1/metrics", body, {"Content-Type": "application/json"})
        urllib.request.urlopen(request, timeout=PATIENCE).read()


def job(name: str, target: str) -> Json:
    return {"job_name": name, "scrape_interval": "2s", "static_configs": [{"targets": [target]}]}


def check_exposition(prometheus: str, name: str) -> None:
    """Checks the series of the job that scrapes in the format `name`."""
    of = f'job="{name}"'
    series(prometheus, f"app_orders_total{{{of}}} == 10")
    assert series(prometheus, f"app_load_ratio{{{of}}} == 0")[0]["metric"]["the_text"] == AWKWARD
    buckets = series(prometheus, f"app_wait_seconds_bucket{{{of}}}", 3)
    assert {it["metric"]["le"]: it["value"][1] for it in buckets} == {"0.5": "0", "2.5": "4", "+Inf": "6"}, buckets
    series(prometheus, f'app_pause{{{of},quantile="0.5"}} == 1.25')
    if name == "protobuf":
        native = series(prometheus, "app_size")[0]["histogram"][1]
        assert native["buckets"] == [[0, "1", "2", "4"], [0, "2", "4", "2"]], native
    else:
        series(prometheus, f"app_size_sum{{{of}}} == 9")
    if name != "text":
        query = f'{{{of},__name__=~"app_orders_total|app_wait_seconds_bucket"}}'
        # Prometheus commits exemplars just before or after the samples, so wait for a second scrape.
        series(prometheus, f"count_over_time(up{{{of}}}[1h]) > 1")
        found = ask(prometheus, "query_exemplars", query=query)
        assert [it["exemplars"][0]["labels"] for it in found] == [{"trace_id": TRACE}] * 2, found


def relabeled_job(target: str) -> Json:
    groups = [{"targets": [target], "labels": {"tier": tier, "emptied": "x"}} for tier in ("web", "db", "cache")]
    return {
        **job("shop", target),
        "static_configs": groups,
        "params": {"module": ["small", "large"]},
        "relabel_configs": RULES,
        "metric_relabel_configs": [{"source_labels": ["__name__", "job"], "target_label": "seen"}],
    }


def check_relabeling(corten: str, prometheus: str, shop: Json) -> None:
    config = {
        "global": {"external_labels": {"via": "corten"}},
        "scrape_configs": [shop],
        "remote_write": [{"url": f"http://{prometheus}/api/v1/write"}],
    }

    def labels(via: str) -> list[Json]:
        found = series(prometheus, f'app_orders_total{{job="shop",via="{via}"}}', 2)
        return sorted(({**it["metric"], "via": ""} for it in found), key=lambda it: it["tier"])

    with running(corten, config, "--config.format=prometheus"):
        assert labels("corten") == labels(""), (labels("corten"), labels(""))


def main(corten: str) -> None:
    otlp, text, open_metrics, internal = (f"127.0.0.1:{free()}" for _ in range(4))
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
    shop, exemplars = relabeled_job(text), "--enable-feature=exemplar-storage"
    jobs = [job("text", text), job("open_metrics", open_metrics), job("internal", internal), shop]
    with running(corten, collector, "--config.format=otelcol"):
        send_metrics(otlp)
        with running("prometheus", {"scrape_configs": jobs}, exemplars, "--web.enable-remote-write-receiver") as server:
            check_exposition(server, "text")
            check_exposition(server, "open_metrics")
            series(server, 'otelcol_receiver_accepted_metric_points{receiver="otlp"} == 10')
            check_relabeling(corten, server, shop)
        jobs = [job("protobuf", text)]
        with running("prometheus", {"scrape_configs": jobs}, f"{exemplars},native-histograms") as server:
            check_exposition(server, "protobuf")
    print("converted configurations agree with Prometheus")


if __name__ == "__main__":
    main(sys.argv[1])
