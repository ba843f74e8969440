"""Splits requests into items and fields, so that comparisons ignore order and batching."""

import math
import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from e2e.collector.scenarios import Scenario
from e2e.collector.telemetry import Json

KINDS = ("gauge", "sum", "histogram", "exponentialHistogram", "summary")
NUMBERS = {
    "count",
    "zeroCount",
    "timeUnixNano",
    "startTimeUnixNano",
    "endTimeUnixNano",
    "observedTimeUnixNano",
}
# In these fields, zero differs from absent.
OPTIONAL = {"asInt", "asDouble", "min", "max", "sum"}


def plain(value: Json) -> str:
    """Formats a value with its type, and with map keys sorted."""
    for kind, inner in value.items():
        if kind == "arrayValue":
            return "[" + ", ".join(plain(one) for one in inner.get("values", [])) + "]"
        if kind == "kvlistValue":
            entries = (
                f"{one.get('key', '')}: {plain(one.get('value', {}))}"
                for one in inner.get("values", [])
            )
            return "{" + ", ".join(sorted(entries)) + "}"
        if kind == "doubleValue":
            return repr(float(inner))
        return {"intValue": str(inner), "bytesValue": f"bytes({inner})"}.get(
            kind, repr(inner)
        )
    return "nil"


def fields(message: Json, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yields the leaf fields of a message by path, except the defaults that protobuf omits."""
    for name, value in message.items():
        if name in ("attributes", "metadata", "filteredAttributes"):
            for one in value:
                yield (
                    f"{prefix}{name}[{one.get('key', '')}]",
                    plain(one.get("value", {})),
                )
        elif name == "body":
            if value:
                yield prefix + name, plain(value)
        elif isinstance(value, dict):
            yield from fields(value, f"{prefix}{name}.")
        elif isinstance(value, list) and value and isinstance(value[0], dict):
            for index, one in enumerate(value):
                yield from fields(one, f"{prefix}{name}.{index}.")
        elif name in OPTIONAL or (value and not (name in NUMBERS and value == "0")):
            yield prefix + name, value


def items(request: Json) -> Iterator[Json]:
    """Yields each log record, span and data point with its enclosing fields."""
    for name, field in [
        ("Logs", "logRecords"),
        ("Spans", "spans"),
        ("Metrics", "metrics"),
    ]:
        for resource in request.get(f"resource{name}", []):
            for scope in resource.get(f"scope{name}", []):
                around = {
                    "resource": resource.get("resource", {}),
                    "scope": scope.get("scope", {}),
                }
                for item in scope.get(field, []):
                    kind = next((one for one in KINDS if one in item), None)
                    if kind is None:
                        yield dict(fields(around | item))
                        continue
                    metric = (
                        item | item[kind] | {"type": kind, kind: {}, "dataPoints": []}
                    )
                    for point in item[kind].get("dataPoints", []):
                        yield dict(fields(around | {"metric": metric} | point))


def gather(scenario: Scenario, requests: list[Json]) -> dict[str, Json]:
    found: dict[str, Json] = {}
    for item in (one for request in requests for one in items(request)):
        if scenario.is_connector:
            # These fields depend on the clock and on the program's identity.
            item = {
                name: one
                for name, one in item.items()
                if not re.search(r"[tT]imeUnixNano|\.instance\.", name)
            }
            key = str(
                sorted(
                    pair
                    for pair in item.items()
                    if "attributes[" in pair[0] or pair[0] == "metric.name"
                )
            )
        elif "metric.type" in item:
            key = f"{item.get('metric.name')} {item.get('timeUnixNano')}"
        else:
            key = item.get("observedTimeUnixNano") or item["spanId"]
        # For a total that is sent repeatedly, the last value counts. Other duplicates must remain visible.
        while key in found and not (scenario.is_connector and scenario.streams):
            key += " again"
        found[key] = item
    return found


def is_same(ours: Any, theirs: Any) -> bool:
    if isinstance(ours, int | float) and isinstance(theirs, int | float):
        return math.isclose(ours, theirs, rel_tol=1e-12)
    return ours == theirs


def differences(
    ours: dict[str, Json], theirs: dict[str, Json]
) -> dict[str, dict[str, str]]:
    """Returns, for each field that differs, one example per input."""
    found: dict[str, dict[str, str]] = defaultdict(dict)
    for key in sorted(ours.keys() | theirs.keys()):
        if key not in ours or key not in theirs:
            item = ours.get(key) or theirs[key]
            side = "Corten" if key in ours else "the Collector"
            found[f"{item.get('metric.name', '')} only from {side}"][key] = str(item)
            continue
        for field in sorted(ours[key].keys() | theirs[key].keys()):
            one, other = ours[key].get(field), theirs[key].get(field)
            if not is_same(one, other):
                event = re.match(r"events[.][0-9]+[.]|", field)
                cause = theirs[key].get(
                    f"{event[0] if event else ''}attributes[v]", key
                )
                name = f"{theirs[key].get('metric.name', '')} {re.sub(r'[.][0-9]+[.]', '.', field)}".strip()
                found[name][cause] = f"{cause}: Corten {one}, the Collector {other}"
    return found
