"""Generates seeded OTLP/JSON requests. Every item has a number that identifies it in a program's output."""

import base64
import random
from typing import Any

Json = dict[str, Any]

EPOCH = 1_700_000_000_000_000_000
TEXTS = [
    "", " ", "a", "?a=1", "Hello World", " padded\t", "größe ÄÖ ß", "日本語 テキスト", "😀 İ", "42", "-7", "3.50", "1e3", "0x1F", "true",
    "T", "fooBarBAZ_qux-1", "a,b,,c", 'a=1 b="x y" c=', '{"a":1,"b":{"c":[1,2.5,"x",null]}}', "[1,2]", "{broken",
    "https://user:pw@shop.example:8443/a/b.html?q=1&r=%20#top", "/api/v1/users/123", "10.1.2.3", "2001:db8::1",
    "2023-11-14T22:13:20Z", "1h2m3.5s", "aGVsbG8=", '<a x="1"><b>t</b><b>u</b></a>', "card 4111111111111111 end",
    "ann@shop.example", "line\nbreak <&>",
]  # fmt: skip
VALUES: list[Any] = [
    *TEXTS, 0, 1, -5, 200, 2**53 + 1, 0.0, 2.5, -0.75, 3.0, 1e21, 1e-7, True, False, None, b"\x01ab", [], [3, 1, 2],
    ["b", "a"], [1, "a", 2.5, True], {}, {"k": "v"}, {"a": {"b": 1, "c": [1, {"d": "e"}]}, "z": "Hello"},
]  # fmt: skip


def value(plain: Any) -> Json:
    if plain is None:
        return {}
    if isinstance(plain, bytes):
        return {"bytesValue": base64.b64encode(plain).decode()}
    if isinstance(plain, list):
        return {"arrayValue": {"values": [value(one) for one in plain]}}
    if isinstance(plain, dict):
        return {"kvlistValue": {"values": pairs(plain)}}
    kind = {
        str: "stringValue",
        bool: "boolValue",
        int: "intValue",
        float: "doubleValue",
    }[type(plain)]
    return {kind: str(plain) if kind == "intValue" else plain}


def pairs(plain: Json) -> list[Json]:
    return [{"key": key, "value": value(one)} for key, one in plain.items()]


class Generator:
    """With `streams`, series recur in later requests. Otherwise each request has its own resources.

    With `steady`, totals never decrease or lack a value, buckets do not change, and spans end after they begin.
    """

    def __init__(self, streams: bool, steady: bool, lacks_ids: bool) -> None:
        self.random, self.streams, self.number = random.Random(15), streams, 0
        self.pick, self.steady = self.random.choice, steady
        self.lacks_ids = lacks_ids

    def next(self) -> int:
        self.number += 1
        return self.number

    def attributes(self) -> list[Json]:
        every = {
            "v": self.pick(VALUES),
            "s": self.pick(TEXTS),
            "n": self.pick([1, 7, 2.5]),
            "g": self.pick("xyz"),
        }
        every["t"] = self.pick([404, "404"])
        return pairs(
            {key: one for key, one in every.items() if self.random.random() < 0.9}
        )

    def request(self, signal: str) -> Json:
        number = self.next()
        items = {"logs": self.logs, "traces": self.spans, "metrics": self.metrics}[
            signal
        ]()
        name, field = {
            "logs": ("Logs", "logRecords"),
            "traces": ("Spans", "spans"),
            "metrics": ("Metrics", "metrics"),
        }[signal]
        resources = []
        for half, service in enumerate(self.random.sample(["shop", "cart", "büro"], 2)):
            own = {"service.name": service} | (
                {} if self.streams else {"request": number}
            )
            scope = {
                "scope": {"name": "library", "version": "1"},
                field: items[half::2],
            }
            resources.append(
                {"resource": {"attributes": pairs(own)}, f"scope{name}": [scope]}
            )
        return {f"resource{name}": resources}

    def logs(self) -> list[Json]:
        return [
            {
                "observedTimeUnixNano": str(EPOCH + self.next()),
                "timeUnixNano": str(self.pick([0, EPOCH + 123_456_789])),
                "severityNumber": self.pick([0, 5, 9, 13, 17]),
                "severityText": self.pick(["", "INFO", "error"]),
                "traceId": self.pick(["", f"{self.number:032x}"]),
                "body": value(self.pick(VALUES)),
                "attributes": self.attributes(),
            }
            for _ in range(4)
        ]

    def spans(self) -> list[Json]:
        trace, spans = f"{self.next():032x}", []
        for kind in [*self.pick([(3, 2), (4, 5)]), self.pick([0, 1]), 1]:
            number = self.next()
            spans.append({
                "traceId": "" if self.lacks_ids and number % 7 == 0 else trace,
                "spanId": f"{number:016x}",
                "parentSpanId": spans[-1]["spanId"] if spans else "",
                "traceState": self.pick(["", "a=1,b=2"]),
                "name": self.pick(["", "GET /api/v1/users/123", "größe", "query"]),
                "kind": kind,
                "startTimeUnixNano": str(EPOCH),
                "endTimeUnixNano": str(EPOCH + self.pick([0, 2, 10, 77, 1500, 60_000, 1 if self.steady else -1]) * 1_000_000),
                "status": self.pick([{}, {"code": 1}, {"code": 2, "message": "broken"}]),
                "attributes": self.attributes(),
                "events": [
                    {"name": self.pick(["exception", "retry"]), "timeUnixNano": str(EPOCH), "attributes": self.attributes()}
                    for _ in range(self.pick([0, 1, 2]))
                ],
                "links": self.pick([[], [{"traceId": trace, "spanId": "01" * 8, "attributes": pairs({"g": "x"})}]]),
            })  # fmt: skip
        return spans

    def metrics(self) -> list[Json]:
        metrics = []
        for kind in [
            "gauge",
            "sum",
            "sum",
            "histogram",
            "exponentialHistogram",
            "summary",
        ]:
            temporality, whole, monotonic = (
                self.pick([1, 2]),
                self.pick([True, False]),
                self.pick([True, True, False]),
            )
            data: Json = {
                "dataPoints": [self.point(kind, whole, group) for group in "xy"]
            }
            name = kind
            if kind not in ("gauge", "summary"):
                data["aggregationTemporality"] = temporality
                name += f".{temporality}"
            if kind == "sum":
                data["isMonotonic"] = monotonic
                name += f".{whole}.{monotonic}"
            metrics.append(
                {"name": name, "unit": "ms", "description": "made up", kind: data}
            )
        return metrics

    def point(self, kind: str, whole: bool, group: str) -> Json:
        # Totals grow for a while and then reset, as after a restart.
        size = (
            self.next() if self.steady else self.next() % 900 // 20 + self.pick([0, 1])
        )
        point: Json = {
            "timeUnixNano": str(EPOCH + self.number * 10**9),
            "startTimeUnixNano": str(0 if group == "x" else EPOCH),
            "attributes": pairs({"g": group}) if self.streams else self.attributes(),
        }
        if self.random.random() < 0.02 and not self.steady:
            point["flags"] = 1
        if kind in ("gauge", "sum"):
            return point | ({"asInt": str(size)} if whole else {"asDouble": size / 4})
        point |= {"count": str(3 * size), "sum": size * 2.5}
        if kind == "summary":
            return point | {"quantileValues": [{"quantile": 0.5, "value": 2.0}]}
        point |= self.pick([{}, {"min": 0.5, "max": 20.0}])
        if kind == "histogram":
            return point | {
                "explicitBounds": [1.0, 10.0],
                "bucketCounts": [str(size)] * 3,
            }
        offset, scale = (
            (1, 1)
            if self.steady
            else (self.pick([1, 1, 1, -2]), self.pick([1, 1, 1, 0]))
        )
        buckets = {"offset": offset, "bucketCounts": [str(size)] * 2}
        return point | {"scale": scale, "zeroCount": str(size), "positive": buckets}
