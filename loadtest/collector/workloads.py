"""The pipelines of the comparison, in the Collector's configuration format."""

from dataclasses import dataclass, field
from typing import Literal


@dataclass(frozen=True)
class Workload:
    signal: Literal["logs", "metrics", "traces"]
    processors: dict[str, object] = field(default_factory=dict)
    source: Literal["protobuf", "json", "file"] = "protobuf"
    items_per_request: int = 200
    items: int = 100_000


def transform_logs(*statements: str) -> Workload:
    group = {"context": "log", "statements": statements}
    return Workload("logs", {"transform": {"error_mode": "ignore", "log_statements": [group]}})


EMAIL = "[a-z0-9.]+@[a-z]+[.][a-z]+"
CARD_NUMBER = "4[0-9]{12}(?:[0-9]{3})?"
FILTER = 'IsMatch(attributes["url.path"], "^/api/(cart|users)/")'
ACTIONS = [{"key": "user.email", "action": "hash"}, {"key": "client.address", "action": "delete"}]

WORKLOADS = {
    "batch-only": Workload("traces"),
    "five-spans-a-request": Workload("traces", items_per_request=5, items=20_000),
    "otlp-json": Workload("traces", source="json"),
    "parse-json-body": transform_logs('merge_maps(attributes, ParseJSON(body), "upsert")', 'set(body, attributes["msg"])'),
    "mask-body": transform_logs(f'replace_pattern(body, "{EMAIL}", "***")', 'replace_pattern(body, "token=[0-9a-f]+", "token=***")'),
    "redaction": Workload("traces", {"redaction": {"allow_all_keys": True, "blocked_values": [EMAIL, CARD_NUMBER]}}),
    "filter-spans": Workload("traces", {"filter": {"traces": {"span": [FILTER]}}}),
    "attributes": Workload("traces", {"attributes": {"actions": ACTIONS}}),
    "delta-to-cumulative": Workload("metrics", {"deltatocumulative": {}}),
    "container-logs": Workload("logs", source="file"),
}
