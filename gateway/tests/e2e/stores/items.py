"""Builds numbered items, and finds their numbers in a text."""

import re
import time

ITEMS = 1200
SIGNALS = ("logs", "metrics", "traces")
START = time.time_ns()


def attributes(values):
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]


def item(signal, number, **values):
    """An item that contains `item-SIGNAL-NUMBER` once."""
    name, now = f"item-{signal}-{number}", str(START + number * 1000)
    if signal == "logs":
        return {"timeUnixNano": now, "body": {"stringValue": f'{name} "é"\n\\'}, "attributes": attributes(values)}
    if signal == "metrics":
        point = {"timeUnixNano": now, "asDouble": 1.5, "attributes": attributes({"item": name} | values)}
        return {"name": "load", "gauge": {"dataPoints": [point]}}
    return {
        "traceId": "1" * 32,
        "spanId": f"{number + 1:016x}",
        "name": name,
        "kind": 3,
        "startTimeUnixNano": now,
        "endTimeUnixNano": str(int(now) + 5000),
        "attributes": attributes({"peer.service": "db"} | values),
        "events": [{"name": "retry", "timeUnixNano": now}],
    }


def numbers(signal, text):
    return sorted(map(int, re.findall(rf"item-{signal}-(\d+)", text)))
