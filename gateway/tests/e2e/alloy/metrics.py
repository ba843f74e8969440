"""Compares metrics in Cortex: scraped series, remote write and OTLP."""

import collections
import struct
import threading
import time

from e2e.harness import Response, http
from e2e.harness.wire import (
    double,
    exemplar,
    field,
    histogram,
    label,
    sample,
    snappy,
    varint,
)

PAGES = 12
INTERVAL = 1  # second
TEXT = "text/plain; version=0.0.4; charset=utf-8"
OPEN = "application/openmetrics-text; version=1.0.0; charset=utf-8"
PROTOBUF = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"

CONFIGURATION = """
discovery.relabel "targets" {
	targets = [
		{__address__ = "@TARGETS@", __metrics_path__ = "/types", instance = "types", __meta_zone = "a"},
		{__address__ = "@TARGETS@", __metrics_path__ = "/openmetrics", instance = "openmetrics", __meta_zone = "b"},
		{__address__ = "@TARGETS@", __metrics_path__ = "/protobuf", instance = "protobuf"},
		{__address__ = "@TARGETS@", __metrics_path__ = "/churn", instance = "churn"},
		{__address__ = "@TARGETS@", __metrics_path__ = "/broken", instance = "broken"},
		{__address__ = "@TARGETS@", __metrics_path__ = "/times", instance = "times"},
		{__address__ = "@TARGETS@", __metrics_path__ = "/odd", instance = "odd"},
		{__address__ = "@TARGETS@", __metrics_path__ = "/dropped", instance = "dropped", __meta_drop = "yes"},
	]

	rule {
		source_labels = ["__meta_zone"]
		target_label  = "zone"
	}

	rule {
		source_labels = ["__meta_drop"]
		regex         = "yes"
		action        = "drop"
	}
}

prometheus.scrape "all" {
	targets                            = discovery.relabel.targets.output
	job_name                           = "scraped"
	scrape_interval                    = "1s"
	scrape_timeout                     = "1s"
	scrape_protocols                   = ["PrometheusProto", "OpenMetricsText1.0.0", "PrometheusText0.0.4"]
	scrape_native_histograms           = true
	honor_metadata                     = true
	extra_metrics                      = true
	sample_limit                       = 200
	label_value_length_limit           = 100
	forward_to                         = [prometheus.relabel.all.receiver]
}

prometheus.scrape "honest" {
	targets         = [{__address__ = "@TARGETS@", __metrics_path__ = "/honest", instance = "honest"}]
	job_name        = "honest"
	scrape_interval = "1s"
	scrape_timeout  = "1s"
	honor_labels    = true
	forward_to      = [prometheus.remote_write.all.receiver]
}

prometheus.relabel "all" {
	rule {
		source_labels = ["__name__"]
		regex         = "types_drop_.*"
		action        = "drop"
	}

	rule {
		source_labels = ["path"]
		regex         = "/(\\\\w+)/.*"
		replacement   = "$1"
		target_label  = "first"
	}

	rule {
		regex  = "secret_.*"
		action = "labeldrop"
	}

	rule {
		source_labels = ["path", "zone"]
		modulus       = 7
		target_label  = "shard"
		action        = "hashmod"
	}

	rule {
		source_labels = ["zone"]
		target_label  = "zone"
		action        = "uppercase"
	}

	forward_to = [prometheus.remote_write.all.receiver]
}

prometheus.receive_http "pushed" {
	http {
		listen_address = "127.0.0.1"
		listen_port    = @REMOTE_WRITE@
	}

	forward_to = [prometheus.remote_write.all.receiver]
}

otelcol.receiver.otlp "metrics" {
	http {
		endpoint = "127.0.0.1:@OTLP_METRICS@"
	}

	output {
		metrics = [otelcol.exporter.prometheus.all.input]
	}
}

otelcol.exporter.prometheus "all" {
	resource_to_telemetry_conversion = false
	forward_to                       = [prometheus.remote_write.all.receiver]
}

prometheus.remote_write "all" {
	external_labels = {
		cluster = "compared",
	}

	endpoint {
		url                    = "@CORTEX@/api/v1/push"
		headers                = {"X-Scope-OrgID" = "@TENANT@"}
		send_native_histograms = true

		queue_config {
			batch_send_deadline = "200ms"
		}

		metadata_config {
			send_interval = "2s"
		}
	}
}
"""


KNOWN = {
    "^metadata of ": "Alloy sends no metadata",
    "^visible .*broken_": "Alloy writes the samples before a parse error, although `up` is 0",
    "^samples of .*scrape_.*broken": "Corten stops reading a response at its first error, so its counts end there",
    '__name__="changes_total"': "Alloy drops deltas",
    "^exemplars of .*shop/": "Alloy omits the filtered attributes of exemplars",
}


def page_of_types(number):
    return f"""# HELP types_requests_total Requests, by path.
# TYPE types_requests_total counter
types_requests_total{{path="/api/items",code="200",secret_token="x"}} {number * 7}
types_requests_total{{path="/api/items",code="500",secret_token="x"}} {number // 3}
types_requests_total{{path="/home/",code="200",secret_token="x"}} {number * 1e12 + 0.5}
# HELP types_temperature_celsius Degrees \\\\ with an escape\\nand a line.
# TYPE types_temperature_celsius gauge
types_temperature_celsius {20 - number / 7}
types_temperature_celsius{{room="a \\"quoted\\" one \\\\ with\\nline"}} {-number}
# TYPE types_latency_seconds histogram
types_latency_seconds_bucket{{le="0.1"}} {number}
types_latency_seconds_bucket{{le="1"}} {number * 2}
types_latency_seconds_bucket{{le="+Inf"}} {number * 3}
types_latency_seconds_sum {number * 1.25}
types_latency_seconds_count {number * 3}
# TYPE types_size_bytes summary
types_size_bytes{{quantile="0.5"}} {number}
types_size_bytes{{quantile="0.99"}} NaN
types_size_bytes_sum {number * 10}
types_size_bytes_count {number}
# TYPE types_drop_me gauge
types_drop_me 1
types_without_type{{a="1",b=""}} {number}
types_infinite +Inf
types_infinite{{sign="minus"}} -Inf
types_exponent 1.5e-300
types_not_a_number NaN
"""


def page_of_openmetrics(number):
    return f"""# TYPE open_requests counter
# UNIT open_requests requests
# HELP open_requests Requests.
open_requests_total{{path="/a/b"}} {number}.0 # {{trace_id="t{number}"}} {number}.5
open_requests_created{{path="/a/b"}} 1700000000.0
# TYPE open_delay_seconds histogram
# UNIT open_delay_seconds seconds
open_delay_seconds_bucket{{le="0.5"}} {number} # {{trace_id="h{number}"}} 0.25
open_delay_seconds_bucket{{le="+Inf"}} {number + 1}
open_delay_seconds_sum {number * 2}
open_delay_seconds_count {number + 1}
# TYPE open_build info
open_build_info{{version="1.2"}} 1
# TYPE open_mode stateset
open_mode{{open_mode="on"}} {number % 2}
open_mode{{open_mode="off"}} {1 - number % 2}
# TYPE open_queue gaugehistogram
open_queue_bucket{{le="+Inf"}} {number}
open_queue_gsum {number}
open_queue_gcount {number}
# TYPE open_other unknown
open_other {number}
# EOF
"""


def page_of_churn(number):
    lines = ["# TYPE churn gauge"]
    lines += [f'churn{{series="{bit}"}} {number}' for bit in range(4) if number >> bit & 1]
    return "\n".join(lines) + "\n"


def page_of_broken(number):
    good = f"broken_value {number}\nbroken_other 1\n"
    return {
        2: (500, TEXT, "no"),
        4: (200, TEXT, good + "broken_half{"),
        6: (200, TEXT, good + 'broken_long{a="' + "x" * 200 + '"} 1\n'),
        8: (200, TEXT, "".join(f'broken_many{{n="{n}"}} 1\n' for n in range(300))),
        9: (200, TEXT, ""),
        10: (200, "text/html", good),
    }.get(number, (200, TEXT, good))


def page_of_times(number):
    return (
        f"times_now {number}\n"
        f"times_fixed 1 {BASE}\n"
        f"times_rising {number} {BASE + number * 1000}\n"
    )


def page_of_odd(number):
    return f"""odd_value{{job="mine",instance="its own",exported_job="older"}} {number}
odd_twice 1
odd_twice 2
odd_empty{{a=""}} 1
odd_unsorted{{z="1",a="2"}} {number}
odd:recorded:rate5m {number}
"""


def page_of_protobuf(number):
    def family(name, kind, metric, text="Of one kind."):
        body = field(1, name.encode()) + field(2, text.encode()) + varint(3 << 3) + varint(kind) + field(4, metric)
        return varint(len(body)) + body

    def timestamp(seconds):
        return varint(1 << 3) + varint(seconds)

    pair = field(1, field(1, b"path") + field(2, b"/a/b"))
    counter = double(1, number) + field(2, pair + double(2, 0.5)) + field(3, timestamp(1700000000))
    spans = field(12, varint(1 << 3) + varint(2) + varint(2 << 3) + varint(2))
    deltas = field(13, varint(number + 1 << 1) + varint(0))  # as many in the second bucket
    native = varint(1 << 3) + varint(2 * (number + 1)) + double(2, number * 1.5)
    native += varint(5 << 3) + varint(0) + double(6, 1e-128) + varint(7 << 3) + varint(0) + spans + deltas
    classic = varint(1 << 3) + varint(number + 2) + double(2, number)
    classic += field(3, varint(1 << 3) + varint(number) + double(2, 0.5))
    quantile = field(3, double(1, 0.5) + double(2, 3))
    summary = varint(1 << 3) + varint(1) + double(2, 2) + quantile
    return (
        family("proto_total", 0, pair + field(3, counter))
        + family("proto_gauge", 1, field(2, double(1, -number)))
        + family("proto_native", 4, field(7, native))
        + family("proto_classic", 4, field(7, classic))
        + family("proto_summary", 2, field(4, summary))
    )


PATHS = {
    "/types": lambda number: (200, TEXT, page_of_types(number)),
    "/openmetrics": lambda number: (200, OPEN, page_of_openmetrics(number)),
    "/protobuf": lambda number: (200, PROTOBUF, page_of_protobuf(number)),
    "/churn": lambda number: (200, TEXT, page_of_churn(number)),
    "/broken": page_of_broken,
    "/times": lambda number: (200, TEXT, page_of_times(number)),
    "/odd": lambda number: (200, TEXT, page_of_odd(number)),
    "/honest": lambda number: (200, TEXT, page_of_odd(number)),
}

# In milliseconds, and in the future, because Alloy sends no samples from before its start.
BASE = int(time.time()) * 1000 + 45_000


class Targets:
    """Serves the pages of each path in order, so that both scrapers see the same sequence whenever they scrape."""

    def __init__(self):
        self.scrapes = collections.Counter()
        self.lock = threading.Lock()

    def is_done(self):
        return all(self.scrapes[path] > PAGES for path in PATHS)

    def handle(self, request):
        with self.lock:
            number = self.scrapes[request.path]
            self.scrapes[request.path] += 1
        status, kind, body = PATHS[request.path](number) if number < PAGES else (404, TEXT, "over")
        return Response(status, body, {"Content-Type": kind})


def pushed():
    """Returns a remote write 1.0 request that uses every feature."""
    def series(name, *rest):
        return field(1, label("__name__", name) + label("job", "pushed") + b"".join(rest))

    moments = [BASE + second * 1000 for second in range(30)]
    return b"".join(
        [
            series("pushed_value", *(sample(at % 977, at) for at in moments)),
            series("pushed_histogram", *(histogram(n + 1, n * 1.5, at) for n, at in enumerate(moments))),
            series("pushed_total", sample(1, moments[0]), exemplar("e1", 0.5, moments[0])),
            series("pushed_stale", sample(1, moments[0]), sample(STALE, moments[5])),
        ]
    )


STALE = struct.unpack("<d", struct.pack("<Q", 0x7FF0000000000002))[0]


def otlp():
    """Returns an OTLP request with every metric type at three timestamps."""
    def text(key, value):
        return {"key": key, "value": {"stringValue": value}}

    def points(make, **fields):
        return {
            **fields,
            "dataPoints": [
                {
                    "attributes": [text("http.route", "/a"), text("9digit", "x"), text("dotted.name", "y")],
                    "startTimeUnixNano": str(BASE * 1_000_000),
                    "timeUnixNano": str((BASE + moment * 10_000) * 1_000_000),
                    **make(moment),
                }
                for moment in range(1, 4)
            ],
        }

    spotted = {"exemplars": [{"asDouble": 1.5, "timeUnixNano": str((BASE + 10_000) * 1_000_000),
                              "traceId": "0102030405060708090a0b0c0d0e0f10", "spanId": "0102030405060708",
                              "filteredAttributes": [text("user", "u1")]}]}
    buckets = {"explicitBounds": [1, 2.5], "bucketCounts": ["1", "2", "3"], "count": "6", "sum": 11}
    exponential = {
        "count": "10", "sum": 25.5, "scale": 2, "zeroCount": "1",
        "positive": {"offset": -1, "bucketCounts": ["1", "2", "0", "3"]},
        "negative": {"offset": 0, "bucketCounts": ["3"]},
    }
    cumulative, delta = 2, 1
    metrics = [
        {"name": "http.server.requests", "unit": "1", "description": "Requests.",
         "sum": points(lambda n: {"asInt": str(n * 5), **(spotted if n == 1 else {})},
                       isMonotonic=True, aggregationTemporality=cumulative)},
        {"name": "queue.size", "unit": "{items}",
         "sum": points(lambda n: {"asInt": str(-n)}, isMonotonic=False, aggregationTemporality=cumulative)},
        {"name": "system.memory.usage", "unit": "By", "gauge": points(lambda n: {"asDouble": n / 3})},
        {"name": "cpu.utilization", "unit": "1", "gauge": points(lambda n: {"asDouble": n / 10})},
        {"name": "speed", "unit": "m/s", "gauge": points(lambda n: {"asDouble": n})},
        {"name": "request.duration", "unit": "ms", "histogram": points(
            lambda n: {**buckets, **(spotted if n == 1 else {})}, aggregationTemporality=cumulative)},
        {"name": "payload.size", "unit": "By", "exponentialHistogram": points(
            lambda n: exponential, aggregationTemporality=cumulative)},
        {"name": "quantiles", "unit": "s", "summary": points(
            lambda n: {"count": str(n), "sum": n * 2, "quantileValues": [{"quantile": 0.5, "value": n}]})},
        {"name": "changes", "sum": points(lambda n: {"asInt": "1"}, isMonotonic=True, aggregationTemporality=delta)},
        {"name": "gone", "gauge": points(lambda n: {"flags": 1} if n == 3 else {"asDouble": 1})},
    ]
    return {
        "resourceMetrics": [
            {
                "resource": {"attributes": [text("service.name", name), text("service.namespace", "shop"),
                                            text("service.instance.id", "i-1"), text("cloud.region", "eu")]},
                "scopeMetrics": [{"scope": {"name": "its.scope", "version": "1.0"}, "metrics": metrics}],
            }
            for name in ("checkout", "cart")
        ]
    }


def feed(ports):
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}
    headers["X-Prometheus-Remote-Write-Version"] = "0.1.0"
    http(f"http://127.0.0.1:{ports['REMOTE_WRITE']}/api/v1/metrics/write", snappy(pushed()), headers=headers)
    http(f"http://127.0.0.1:{ports['OTLP_METRICS']}/v1/metrics", json=otlp())


def call_api(cortex, tenant, path, **parameters):
    url = f"{cortex}/prometheus/api/v1/{path}"
    return http(url, params=parameters, headers={"X-Scope-OrgID": tenant}).json()["data"]


def text_of(labels):
    return "{" + ", ".join(f'{name}="{value}"' for name, value in sorted(labels.items())) + "}"


# Durations cannot be compared.
TIMED = {"scrape_duration_seconds"}


def read(cortex, tenant):
    """Returns the tenant's samples, keyed by scrape number if they were scraped and otherwise by timestamp."""
    found = {}
    start, end = BASE / 1000 - 600, BASE / 1000 + 120

    def samples(selector):
        for series in call_api(cortex, tenant, "query", query=f"{selector}[15m]", time=end)["result"]:
            yield series["metric"], [*series.get("values", []), *series.get("histograms", [])]

    scrapes = {
        (labels["job"], labels["instance"]): [at for at, _ in values][:PAGES]
        for labels, values in samples('up{job=~"scraped|honest"}')
    }
    for (job, instance), times in scrapes.items():
        places = {at: place for place, at in enumerate(times)}
        selector = f'{{instance="{instance}",job="{job}"}}'
        if job == "honest":
            # This target sets its own job label.
            selector = '{job="mine"}'
        for labels, values in samples(selector):
            shown = {
                places.get(at, f"at {round(at * 1000) - BASE}"): "" if labels["__name__"] in TIMED else value
                for at, value in values
                # The samples of one page have explicit timestamps.
                if at <= times[-1] or labels["__name__"].startswith("times_")
            }
            found[f"samples of {text_of(labels)}"] = shown
        for place, at in enumerate(times):
            for series in call_api(cortex, tenant, "query", query=selector, time=at + INTERVAL / 2)["result"]:
                found.setdefault(f"visible {text_of(series['metric'])}", []).append(place)
    for labels, values in samples('{job=~"pushed|shop/.*"}'):
        for at, value in values:
            # target_info is written with its arrival time.
            is_timed = labels["__name__"] != "target_info"
            found[text_of(labels) + (f" at {round(at * 1000) - BASE}" if is_timed else "")] = value
    for series in call_api(cortex, tenant, "query_exemplars", query='{cluster="compared"}', start=start, end=end):
        spotted = [(one["labels"], one["value"]) for one in series["exemplars"]]
        found[f"exemplars of {text_of(series['seriesLabels'])}"] = spotted
    for name, entries in call_api(cortex, tenant, "metadata").items():
        found[f"metadata of {name}"] = sorted(map(str, entries))
    return found
