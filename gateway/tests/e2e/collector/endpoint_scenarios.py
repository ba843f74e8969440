"""The scenarios of test_endpoints.py. `@IN`, `@OUT` and `@SCRAPE` stand for addresses."""

import json
from dataclasses import dataclass, field

from e2e.collector.telemetry import Json, pairs

OTLP_EXPORTER = {
    "otlp_http": {"endpoint": "http://@OUT", "encoding": "json", "compression": "none"}
}


@dataclass
class EndpointScenario:
    signal: str
    receiver: Json
    transport: str  # "file", "tcp", "udp" or an HTTP path
    data: str
    items: int
    exporter: Json = field(default_factory=OTLP_EXPORTER.copy)

    def to_config(self) -> str:
        pipeline = {"receivers": list(self.receiver), "exporters": list(self.exporter)}
        service = {
            "telemetry": {"metrics": {"level": "none"}},
            "pipelines": {self.signal: pipeline},
        }
        return json.dumps(
            {"receivers": self.receiver, "exporters": self.exporter, "service": service}
        )


def read_file(data: str, items: int, **settings: object) -> EndpointScenario:
    receiver = {
        "file_log": {"include": ["input.log"], "start_at": "beginning", **settings}
    }
    return EndpointScenario("logs", receiver, "file", data, items)


def receive_syslog(transport: str, data: str, items: int) -> EndpointScenario:
    receiver = {"syslog": {"protocol": "rfc5424", transport: {"listen_address": "@IN"}}}
    return EndpointScenario("logs", receiver, transport, data, items)


def receive_statsd(
    lines: str, items: int, transport: str = "udp", **settings: object
) -> EndpointScenario:
    receiver = {
        "statsd": {
            "endpoint": "@IN",
            "transport": transport,
            "aggregation_interval": "2s",
            **settings,
        }
    }
    return EndpointScenario(
        "metrics", receiver, transport, lines.replace(" ", "\n") + "\n", items
    )


def observe_timers(observer: str, **settings: object) -> EndpointScenario:
    mapping = [{"statsd_type": "timer", "observer_type": observer, observer: settings}]
    lines = "wait:3|ms wait:250|ms|@0.25 wait:0|ms wait:-8|ms wait:3|ms wait:64|ms idle:0|ms size:1|h"
    return receive_statsd(lines, 2, timer_histogram_mapping=mapping)


def export_metrics(exporter: str, items: int, **settings: object) -> EndpointScenario:
    point = {
        "timeUnixNano": "1700000000000000000",
        "attributes": pairs({"http.route": "/cart", "2xx": True}),
    }
    number = {"dataPoints": [point | {"asDouble": 2.5}]}
    buckets = {
        "dataPoints": [
            point
            | {"count": 3, "sum": 4.5, "bucketCounts": [1, 2], "explicitBounds": [0.5]}
        ]
    }
    metrics = [
        {"name": "disk.rate", "unit": "By/s", "gauge": number},
        {
            "name": "cpu.time",
            "unit": "s",
            "sum": number | {"aggregationTemporality": 2, "isMonotonic": True},
        },
        {
            "name": "wait",
            "unit": "ms",
            "histogram": buckets | {"aggregationTemporality": 2},
        },
    ]
    resource = {
        "resource": {
            "attributes": pairs(
                {"service.name": "shop", "service.instance.id": "a", "host.name": "h"}
            )
        },
        "scopeMetrics": [
            {"scope": {"name": name, "version": "1"}, "metrics": metrics}
            for name in ("one", "two")
        ],
    }
    receiver = {"otlp": {"protocols": {"http": {"endpoint": "@IN"}}}}
    data = json.dumps({"resourceMetrics": [resource]})
    return EndpointScenario(
        "metrics", receiver, "/v1/metrics", data, items, {exporter: settings}
    )


SYSLOG = '<134>1 2024-05-06T07:08:09.5Z web shop 12 order [cart@1 size="3"] paid\n'
SEVERITY = {
    "type": "severity_parser",
    "parse_from": "body",
    "overwrite_text": True,
    "mapping": {
        "13": "w",
        "default": "info",
        "debug": None,
        "FATAL": ["4xx", {"min": 9, "max": 5}],
    },
}
COUNTS = "hits:2|c|#a:b hits:1|c|@0.3|#a:b hits:1|c|c:box|T1700000000 depth:7|g depth:-2|g wait:3|ms size:4|d"
INVALID = "plain set:1|s :1|c nan:NaN|g tag:1|c|#bare late:1|ms|T1 odd:1|c|x"
ZIPKIN = {
    "traceId": "1" * 32,
    "id": "2" * 16,
    "name": "get",
    "kind": "CLIENT",
    "timestamp": 10**15,
    "duration": 9,
}
ZIPKIN_PEER = {
    "localEndpoint": {"serviceName": "web"},
    "remoteEndpoint": {"serviceName": "db", "ipv4": "192.0.2.1"},
}
# Corten writes `target_info` on its own schedule.
WRITE: Json = {"endpoint": "http://@OUT", "target_info": {"enabled": False}}

SCENARIOS = {
    "file_log": read_file(" one \r\n\ntwo\n", 2, include_file_record_offset=True),
    "file_log/json": read_file(
        '{"a":{"b":1}}\nplain\n', 2, operators=[{"type": "json_parser"}]
    ),
    "file_log/multiline": read_file(
        "#1\n at a\n#2\n", 2, multiline={"line_start_pattern": "^#"}
    ),
    "file_log/truncate": read_file(
        f"{'a' * 3_000_000}\nnext\n", 2, max_log_size_behavior="truncate"
    ),
    "file_log/severity": read_file(
        "W\ninfo\n404\n17\nErr2\n7\nother\n", 7, operators=[SEVERITY]
    ),
    "syslog/tcp": receive_syslog("tcp", SYSLOG + "no header\n" + SYSLOG, 3),
    "syslog/udp": receive_syslog("udp", SYSLOG, 1),
    "statsd": receive_statsd(f"{INVALID} {COUNTS}", 5),
    "statsd/tcp": receive_statsd(
        f"{COUNTS} tag:1|c|#bare",
        6,
        "tcp",
        counter_type="float",
        enable_metric_type=True,
        enable_simple_tags=True,
        is_monotonic_counter=True,
    ),
    "statsd/summary": observe_timers("summary"),
    "statsd/exponential": observe_timers("histogram", max_size=10),
    "statsd/explicit": observe_timers(
        "histogram", explicit_buckets=[{"matcher_pattern": "^w", "buckets": [3, 100]}]
    ),
    "zipkin": EndpointScenario(
        "traces",
        {"zipkin": {"endpoint": "@IN"}},
        "/api/v2/spans",
        json.dumps([ZIPKIN | ZIPKIN_PEER]),
        1,
    ),
    "prometheus": export_metrics("prometheus", 13, endpoint="@SCRAPE"),
    "prometheus/namespace": export_metrics(
        "prometheus",
        13,
        endpoint="@SCRAPE",
        namespace="my-shop",
        const_labels={"zone": "eu"},
    ),
    "remote_write": export_metrics("prometheus_remote_write", 12, **WRITE),
    "remote_write/labels": export_metrics(
        "prometheus_remote_write",
        12,
        **WRITE,
        external_labels={"k8s.zone": "eu"},
        resource_to_telemetry_conversion={"enabled": True},
    ),
}
