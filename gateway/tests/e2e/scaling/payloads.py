"""Request bodies that grow along one dimension, by protocol and dimension."""

from __future__ import annotations

import base64
import json
import struct
import time
import zlib
from collections.abc import Callable
from functools import partial

from e2e.harness.wire import double, field, label, sample, varint

Shapes = dict[str, Callable[[int], bytes]]

# Replaced in each request, so that stateful components see new series and traces.
NONCE = "NONCE000"
SECONDS = int(time.time())
NANOSECONDS = SECONDS * 10**9


def dimensions(build: Callable[..., bytes], *names: str) -> Shapes:
    """Returns one shape for each of the named count parameters of `build`."""
    return {name: partial(lambda name, size: build(**{name: size}), name) for name in names}


def repeat(count: int, build: Callable[[int], bytes]) -> bytes:
    return b"".join(map(build, range(count)))


def pairs(count: int, index: int = 0) -> dict[str, str]:
    """The keys descend, which is the worst order for insertion into a sorted list."""
    return {"id": f"{NONCE}{index}", **{f"k{n:06}": f"v{n}" for n in range(count, 0, -1)}}


def joined(template: str, separator: str, count: int, index: int = 0) -> str:
    return separator.join(template.format(*pair) for pair in pairs(count, index).items())


def text(number: int, value: str) -> bytes:
    return field(number, value.encode())


def integer(number: int, value: int) -> bytes:
    return varint(number << 3) + varint(value)


def fixed(number: int, value: int) -> bytes:
    return varint(number << 3 | 1) + struct.pack("<Q", value)


def dump(value: object) -> bytes:
    return json.dumps(value).encode()


def key_values(number: int, count: int, index: int = 0) -> bytes:
    return b"".join(field(number, text(1, k) + field(2, text(1, v))) for k, v in pairs(count, index).items())


def otlp(item: Callable[[int], bytes], items: int, scopes: int = 1, resources: int = 1, resource_attributes: int = 1) -> bytes:
    def scope(index: int) -> bytes:
        return field(2, field(1, text(1, f"s{index}")) + repeat(items, lambda n: field(2, item(index + n))))

    def resource(index: int) -> bytes:
        service = field(1, text(1, "service.name") + field(2, text(1, f"service{index}")))
        return field(1, field(1, service + key_values(1, resource_attributes, index)) + repeat(scopes, lambda n: scope(index + n)))

    return repeat(resources, resource)


def otlp_logs(records: int = 1, attributes: int = 1, body: str = "line", **parents: int) -> bytes:
    return otlp(lambda n: fixed(1, NANOSECONDS + n) + field(5, text(1, body)) + key_values(6, attributes, n), records, **parents)


def otlp_exceptions(spans: int = 1, events: int = 1) -> bytes:
    return otlp_traces(spans=spans, events=events, event_name="exception")


def otlp_traces(
    spans: int = 1, traces: int = 1, attributes: int = 1, events: int = 0, links: int = 0, event_name: str = "event", **parents: int
) -> bytes:
    def span(index: int) -> bytes:
        ids = text(1, f"{NONCE}{index % traces:08}") + text(2, f"{index:08}")
        parent = text(4, f"{index - 1:08}") if index else b""
        times = fixed(7, NANOSECONDS) + fixed(8, NANOSECONDS + 10**6)
        children = repeat(events, lambda n: field(11, text(2, event_name) + key_values(3, 0, n))) + field(13, ids) * links
        return ids + parent + text(5, "span") + integer(6, 3 - index % 2) + times + key_values(9, attributes, index) + children

    return otlp(span, spans * traces, **parents)


def otlp_metrics(temporality: int, metrics: int = 1, points: int = 1, attributes: int = 1, exemplars: int = 0,
                 histograms: int = 0, buckets: int = 0, **parents: int) -> bytes:
    times = fixed(2, NANOSECONDS - 10**9) + fixed(3, NANOSECONDS)
    examples = field(5, fixed(2, NANOSECONDS) + double(3, 1)) * exemplars
    data = repeat(points, lambda n: field(1, times + double(4, 1) + examples + key_values(7, attributes, n)))
    data = field(7, data + integer(2, temporality) + integer(3, 1))
    if histograms or buckets:
        counts = fixed(4, buckets + 1) + double(5, 1) + field(6, struct.pack("<Q", 1) * (buckets + 1))
        bounds = field(7, repeat(buckets, lambda n: struct.pack("<d", n)))
        data = repeat(histograms or 1, lambda n: field(1, times + counts + bounds + key_values(9, 1, n)))
        data = field(9, data + integer(2, temporality))
    return otlp(lambda n: text(1, f"m{n}") + data, metrics, **parents)


def otlp_json(records: int = 1, attributes: int = 1, duplicate_keys: int = 1) -> bytes:
    values = joined('{{"key":"{}","value":{{"stringValue":"{}"}}}}', ",", attributes)
    record = "{" + '"severityText":"a",' * duplicate_keys + f'"attributes":[{values}]}}'
    return ('{"resourceLogs":[{"scopeLogs":[{"logRecords":[' + ",".join([record] * records) + "]}]}]}").encode()


def loki(lines: int = 1, streams: int = 1, labels: int = 1, metadata: int = 0, line: str = "line") -> bytes:
    extra = b"".join(field(3, text(1, f"m{k}") + text(2, v)) for k, v in pairs(metadata).items())
    entries = repeat(lines, lambda n: field(2, field(1, integer(1, SECONDS) + integer(2, n)) + text(2, line) + extra))
    return repeat(streams, lambda n: field(1, text(1, "{" + joined('{}="{}"', ",", labels, n) + "}") + entries))


def loki_json(lines: int = 1, streams: int = 1, labels: int = 1, metadata: int = 0) -> bytes:
    values = [[str(NANOSECONDS + n), "line", pairs(metadata)] for n in range(lines)]
    return dump({"streams": [{"stream": pairs(labels, n), "values": values} for n in range(streams)]})


def remote_write(series: int = 1, metrics: int = 1, targets: int = 1, labels: int = 1, samples: int = 1) -> bytes:
    def one(index: int) -> bytes:
        names = {"__name__": f"m{index % metrics}", "job": "job", "instance": f"i{index % targets}", **pairs(labels, index)}
        values = repeat(samples, lambda n: sample(1, SECONDS * 1000 - samples + n))
        return field(1, b"".join(label(*pair) for pair in names.items()) + values)

    return repeat(series * metrics * targets, one)


def exposition(series: int = 1, metrics: int = 1, labels: int = 1) -> bytes:
    return repeat(series * metrics, lambda n: (f"m{n % metrics}{{" + joined('{}="{}"', ",", labels, n) + "} 1\n").encode())


def statsd(lines: int = 1, tags: int = 1) -> bytes:
    return repeat(lines, lambda n: f"m{tags}:1|c|#{joined('{}:{}', ',', tags, n)}\n".encode())


def profiles(series: int = 1, samples: int = 1) -> bytes:
    strings = text(6, "") + text(6, "cpu") + text(6, "count")
    profile = field(1, integer(1, 1) + integer(2, 2)) + field(2, integer(2, 1)) * samples + strings

    def one(index: int) -> bytes:
        names = {"__name__": "cpu", "service_name": "service", **pairs(1, index)}
        return field(1, b"".join(label(*pair) for pair in names.items()) + field(2, field(1, profile)))

    return repeat(series, one)


def zipkin(spans: int = 1, tags: int = 1, annotations: int = 0) -> bytes:
    events = [{"timestamp": 1, "value": "event"}] * annotations
    return dump([{"traceId": "1", "id": f"{n + 1:x}", "tags": pairs(tags, n), "annotations": events} for n in range(spans)])


def jaeger(spans: int = 1, tags: int = 1) -> bytes:
    def string(number: int, value: str) -> bytes:
        return struct.pack(">bhi", 11, number, len(value)) + value.encode()

    def structs(number: int, items: list[bytes]) -> bytes:
        return struct.pack(">bhbi", 15, number, 12, len(items)) + b"\0".join(items) + b"\0"

    values = structs(10, [string(1, k) + struct.pack(">bhi", 8, 2, 0) + string(3, v) for k, v in pairs(tags).items()])
    items = [struct.pack(">bhqbhq", 10, 1, 1, 10, 3, n + 1) + string(5, "span") + values for n in range(spans)]
    return struct.pack(">bh", 12, 1) + string(1, "service") + b"\0" + structs(2, items) + b"\0"


def datadog_traces(spans: int = 1, traces: int = 1, tags: int = 1) -> bytes:
    return dump([[{"trace_id": t + 1, "span_id": n + 1, "name": "span", "meta": pairs(tags)} for n in range(spans)] for t in range(traces)])


def datadog_series(series: int = 1, points: int = 1, tags: int = 1) -> bytes:
    values = [[SECONDS - n, 1] for n in range(points)]
    return dump({"series": [{"metric": "m", "points": values, "tags": joined("{}:{}", " ", tags, n).split()} for n in range(series)]})


def datadog_logs(records: int = 1, attributes: int = 1) -> bytes:
    return dump([{"message": "line", **pairs(attributes, n)} for n in range(records)])


def splunk(events: int = 1, fields: int = 1) -> bytes:
    return repeat(events, lambda n: dump({"event": "line", "host": f"h{n}", "fields": pairs(fields, n)}))


def influx(lines: int = 1, tags: int = 1, fields: int = 1) -> bytes:
    return repeat(lines, lambda n: f"m,{joined('{}={}', ',', tags, n)} {joined('{}=1', ',', fields)}\n".encode())


def fluent(records: int = 1, fields: int = 1) -> bytes:
    strings = b"".join(bytes([0xA0 | len(part)]) + part.encode() for pair in pairs(fields).items() for part in pair)
    record = struct.pack(">BBIBI", 0x92, 0xCE, SECONDS, 0xDF, fields + 1) + strings
    return b"\x92\xa1t\xdd" + struct.pack(">I", records) + record * records


def syslog(lines: int = 1, parameters: int = 1) -> bytes:
    return ("<13>1 - host app - - [data " + joined('{}="{}"', " ", parameters) + "] line\n").encode() * lines


def heroku(lines: int = 1) -> bytes:
    return b"27 <13>1 - host app web - line" * lines


def firehose(records: int = 1) -> bytes:
    return dump({"records": [{"data": base64.b64encode(b"line").decode()}] * records})


def gcplog(labels: int = 1) -> bytes:
    data = base64.b64encode(dump({"textPayload": "line", "labels": pairs(labels)})).decode()
    return dump({"subscription": "s", "message": {"messageId": "1", "data": data}})


def faro(events: int = 1, attributes: int = 1) -> bytes:
    return dump({"events": [{"name": "event", "attributes": pairs(attributes, n)} for n in range(events)]})


def gelf(fields: int = 1) -> bytes:
    return dump({"version": "1.1", "host": "host", "short_message": "line", **{f"_{key}": 1 for key in pairs(fields)}})


def gelf_chunks(message: bytes) -> list[bytes]:
    """Compresses a message, so that its datagrams fit into the receive buffer."""
    data, size = zlib.compress(message), 8000
    parts = [data[start : start + size] for start in range(0, len(data), size)]
    header = b"\x1e\x0f" + struct.pack(">Q", time.time_ns())
    return [header + bytes([n, len(parts)]) + part for n, part in enumerate(parts)]


def pod_log(lines: int = 1) -> bytes:
    second = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(SECONDS))
    return repeat(lines, lambda n: f"{second}.{NONCE}0Z line {n}\n".encode())


def docker_log(lines: int = 1) -> bytes:
    return b"".join(struct.pack(">B3xI", 1, len(line)) + line for line in pod_log(lines).splitlines(keepends=True))


def journal(entries: int = 1, fields: int = 1) -> bytes:
    rest = f"__REALTIME_TIMESTAMP={SECONDS}000000\nMESSAGE=line\n" + joined("{}={}\n", "", fields).upper()
    return repeat(entries, lambda n: f"__CURSOR=s=1;i={NONCE}{n:08x}\n{rest}\n".encode())


def journal_json(entries: int = 1, fields: int = 1) -> bytes:
    rest = {"__REALTIME_TIMESTAMP": f"{SECONDS}000000", "MESSAGE": "line", **pairs(fields)}
    return repeat(entries, lambda n: dump({"__CURSOR": f"s=1;i={NONCE}{n:08x};b=1;m=1;t=1;x=1", **rest}) + b"\n")


def kubernetes_events(events: int = 1) -> bytes:
    now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(SECONDS))

    def one(index: int) -> bytes:
        metadata = {"namespace": "shop"} | dict.fromkeys(("name", "uid", "resourceVersion"), f"1{NONCE}{index:08}")
        event = {"metadata": metadata, "involvedObject": {"name": "pod"}, "message": "started", "lastTimestamp": now}
        return dump({"type": "ADDED", "object": event}) + b"\n"

    return repeat(events, one)


# Single log lines with a growing number of fields.
LINES: dict[str, Callable[[int], str]] = {
    "json": lambda size: json.dumps(pairs(size)),
    "array": lambda size: json.dumps([{"name": key} for key in pairs(size)]),
    "logfmt": partial(joined, "{}={}", " "),
    "xml": lambda size: "<r>" + joined('<{0} a="1">{1}</{0}>', "", size) + "</r>",
    "xml attributes": lambda size: "<r " + joined('{}="{}"', " ", size) + "/>",
    "url": lambda size: "http://host/path?" + joined("{}={}", "&", size),
    "cef": lambda size: "CEF:0|vendor|product|1|1|name|1|" + joined("{}={}", " ", size),
    "leef": lambda size: "LEEF:1.0|vendor|product|1|1|" + joined("{}={}", "\t", size),
    "windows": lambda size: "Event\r\n\r\nSubject:\r\n" + joined("\t{}:\t{}", "\r\n", size),
    "secrets": partial(joined, "\x1b[1m4111111111111111 token=ghp_{}aB3dE5fG7hJ9kL1mN2pQ4rS6tU8vW", " "),
    "cri": lambda size: "2026-01-02T03:04:05Z stdout F " + "word " * size,
    "docker": lambda size: json.dumps({"log": "line\n", "stream": "stdout", "time": "2026-01-02T03:04:05Z", **pairs(size)}),
}
