"""Sends telemetry that contains HTML, which the pages must escape."""

import time

from e2e.harness import http
from e2e.harness.wire import field, varint

HOSTILE = "</td><script>alert('log line')</script>"
# The name, parent, start and duration in milliseconds.
SPANS = [(HOSTILE, 0, 0, 90), ("GET /cart", 1, 5, 60), ("SELECT cart", 2, 12, 30), ("POST /pay", 1, 70, 18)]


def attribute(name, value):
    return {"key": name, "value": {"stringValue": value}}


def send_line_and_trace(port):
    resource = {"attributes": [attribute("service.name", "shop")]}
    now = time.time_ns()
    line = {"timeUnixNano": str(now), "severityText": "WARN", "body": {"stringValue": HOSTILE}}
    spans = [
        {
            "traceId": "a" * 32, "spanId": f"{number:016x}", "parentSpanId": f"{parent:016x}" if parent else "",
            "name": name, "attributes": [attribute("step", str(number))], "status": {"code": 2 if number == 4 else 0},
            "startTimeUnixNano": str(now + start * 10**6), "endTimeUnixNano": str(now + (start + length) * 10**6),
        }
        for number, (name, parent, start, length) in enumerate(SPANS, 1)
    ]  # fmt: skip
    url = f"http://127.0.0.1:{port}/v1"
    http(f"{url}/logs", json={"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [line]}]}]})
    http(f"{url}/traces", json={"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]})


def message(*fields):
    """Encodes a protobuf message from (field number, value) pairs."""
    return b"".join(varint(tag << 3) + varint(it) if isinstance(it, int) else field(tag, it) for tag, it in fields)


def send_profile(port):
    """Sends a profile with 10 ms of samples."""
    strings = [(6, text.encode()) for text in ["", "cpu", "nanoseconds", "main", HOSTILE, "write"]]
    functions = [(5, message((1, number), (2, number + 2))) for number in (1, 2, 3)]
    locations = [(4, message((1, number), (4, message((1, number))))) for number in (1, 2, 3)]
    stacks = [([2, 1], 6 * 10**6), ([3, 1], 3 * 10**6), ([1], 10**6)]
    samples = [(2, message(*[(1, location) for location in stack], (2, value))) for stack, value in stacks]
    body = message((1, message((1, 1), (2, 2))), *samples, *locations, *functions, *strings)
    now = int(time.time())
    query = {"name": "shop{region=eu}", "format": "pprof", "from": now - 10, "until": now}
    http(f"http://127.0.0.1:{port}/ingest", body, params=query)
