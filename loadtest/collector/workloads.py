"""The pipelines of the comparison, in the Collector's configuration format."""

from dataclasses import dataclass, field, replace
from typing import Literal

# The number of SDKs or Prometheus servers. Each has its own connection.
SENDERS = 100


@dataclass(frozen=True)
class Workload:
    signal: Literal["logs", "metrics", "traces"]
    processors: dict[str, object] = field(default_factory=dict)
    source: Literal["protobuf", "json", "file", "sdk", "remote-write", "influx", "scrape"] = "protobuf"
    items_per_request: int = 200
    # A run consists of whole cycles, which differ only in timestamps and trace IDs.
    items_per_cycle: int = 20_000
    exporter: Literal["otlphttp", "prometheusremotewrite"] = "otlphttp"
    has_batch: bool = True
    has_span_metrics: bool = False
    relabel_rules: list[dict[str, object]] = field(default_factory=list)
    # Otherwise, requests are sent as fast as they are acknowledged.
    has_fixed_rate: bool = False

    @property
    def peer(self) -> str:
        return "vmagent" if self.source in ("remote-write", "influx", "scrape") else "otelcol"

    @property
    def is_sampled(self) -> bool:
        return "tail_sampling" in self.processors


def transform(context: str, *statements: str) -> dict[str, object]:
    signal = {"log": "log", "span": "trace", "datapoint": "metric"}[context]
    return {"transform": {"error_mode": "ignore", f"{signal}_statements": [{"context": context, "statements": statements}]}}


def transform_logs(*statements: str) -> Workload:
    return Workload("logs", transform("log", *statements))


EMAIL = "[a-z0-9.]+@[a-z]+[.][a-z]+"
CARD_NUMBER = "4[0-9]{12}(?:[0-9]{3})?"
FILTER = 'IsMatch(attributes["url.path"], "^/api/(cart|users)/")'
ACTIONS = [{"key": "user.email", "action": "hash"}, {"key": "client.address", "action": "delete"}]

TUNED = {
    "batch-only": Workload("traces"),
    "five-spans-a-request": Workload("traces", items_per_request=5, items_per_cycle=10_000),
    "one-log-a-request": Workload("logs", items_per_request=1, items_per_cycle=2000),
    "otlp-json": Workload("traces", source="json"),
    "parse-json-body": transform_logs('merge_maps(attributes, ParseJSON(body), "upsert")', 'set(body, attributes["msg"])'),
    "mask-body": transform_logs(f'replace_pattern(body, "{EMAIL}", "***")', 'replace_pattern(body, "token=[0-9a-f]+", "token=***")'),
    "redaction": Workload("traces", {"redaction": {"allow_all_keys": True, "blocked_values": [EMAIL, CARD_NUMBER]}}),
    "filter-spans": Workload("traces", {"filter": {"traces": {"span": [FILTER]}}}),
    "attributes": Workload("traces", {"attributes": {"actions": ACTIONS}}),
    "delta-to-cumulative": Workload("metrics", {"deltatocumulative": {}}),
    "container-logs": Workload("logs", source="file"),
}

SET_CLUSTER: dict[str, object] = {"resource": {"attributes": [{"key": "k8s.cluster.name", "value": "prod-eu-1", "action": "upsert"}]}}
SDK_SPANS = Workload("traces", SET_CLUSTER, "sdk", items_per_request=20)
SDK_LOGS = replace(SDK_SPANS, signal="logs")
SDK_HISTOGRAMS = Workload("metrics", SET_CLUSTER, "sdk", items_per_request=30, items_per_cycle=15_000)
REMOTE_WRITE = Workload("metrics", source="remote-write", items_per_request=2000, items_per_cycle=1_000_000, exporter="prometheusremotewrite")

SAMPLING = {
    "decision_wait": "1s",
    "policies": [
        {"name": "failed", "type": "status_code", "status_code": {"status_codes": ["ERROR"]}},
        {"name": "slow", "type": "latency", "latency": {"threshold_ms": 95}},
        {"name": "baseline", "type": "probabilistic", "probabilistic": {"sampling_percentage": 10}},
    ],
}
COPY_NAMESPACE = 'set(attributes["namespace"], resource.attributes["k8s.namespace.name"])'
SPAN_STATEMENTS = [
    r'replace_pattern(attributes["url.path"], "^/api/(\\w+)/\\d+", "/api/$$1/{id}")',
    'set(name, Concat([attributes["http.request.method"], attributes["url.path"]], " "))',
    f'replace_all_patterns(attributes, "value", "{EMAIL}", "***")',
    f'{COPY_NAMESPACE} where IsMatch(resource.attributes["k8s.pod.name"], "^shop-")',
]
RELABEL_RULES: list[dict[str, object]] = [
    {"source_labels": ["__name__"], "regex": "go_.*", "action": "drop"},
    {"source_labels": ["pod"], "regex": "(.*)-[0-9a-f]+", "target_label": "workload"},
]

REALISTIC = {
    "sdk-spans": SDK_SPANS,
    "sdk-logs": SDK_LOGS,
    "span-metrics-and-sampling": replace(SDK_SPANS, processors={"tail_sampling": SAMPLING}, has_span_metrics=True),
    "edit-spans": replace(SDK_SPANS, processors=transform("span", *SPAN_STATEMENTS)),
    "edit-data-points": replace(SDK_HISTOGRAMS, processors=transform("datapoint", COPY_NAMESPACE)),
    "histograms-to-remote-write": replace(SDK_HISTOGRAMS, exporter="prometheusremotewrite"),
    "relay-remote-write": REMOTE_WRITE,
    "relabel-remote-write": replace(REMOTE_WRITE, relabel_rules=RELABEL_RULES),
    "scrape": Workload("metrics", source="scrape"),
}

FIXED_RATE = {
    "fixed-rate-one-log": replace(TUNED["one-log-a-request"], has_fixed_rate=True),
    "fixed-rate-five-spans": replace(TUNED["five-spans-a-request"], has_fixed_rate=True),
    "fixed-rate-sdk-spans": replace(SDK_SPANS, has_fixed_rate=True),
}

# An item is a field, which becomes one sample.
INFLUX = {
    f"influx-{fields}-fields": Workload("metrics", source="influx", items_per_request=fields, items_per_cycle=500 * fields, exporter="prometheusremotewrite")
    for fields in (100, 1000)
}

WORKLOADS = TUNED | REALISTIC | FIXED_RATE | INFLUX
