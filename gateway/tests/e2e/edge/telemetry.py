"""Synthetic OTLP requests of twelve web services on Kubernetes, following the semantic conventions.

Every ID, address, time and value is drawn anew. The load generator repeats its bodies, which would flatter merging.
"""

import random
import struct
import time
import uuid

from e2e.harness.wire import double, field, varint

SERVICES = ["checkout", "cart", "catalog", "payment", "shipping", "search", "web", "auth", "tax", "email", "ads", "stock"]
ROUTES = ["/api/v1/orders", "/api/v1/carts", "/api/v1/products", "/api/v1/payments", "/api/v1/users", "/api/v2/search"]
AGENTS = [
    "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0",
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/126.0.0.0 Safari/537.36",
    "okhttp/4.12.0",
]
RANDOM = random.Random(1)


def attributes(number: int, pairs: dict[str, str | int]) -> bytes:
    def value(content: str | int) -> bytes:
        return field(1, content.encode()) if isinstance(content, str) else b"\x18" + varint(content)

    return b"".join(field(number, field(1, key.encode()) + field(2, value(content))) for key, content in pairs.items())


def fixed(number: int, value: int) -> bytes:
    return varint(number << 3 | 1) + struct.pack("<Q", value)


def resource(service: str) -> bytes:
    return attributes(1, {
        "service.name": service,
        "service.version": f"1.{RANDOM.randrange(40)}.0",
        "service.instance.id": str(uuid.UUID(bytes=RANDOM.randbytes(16))),
        "deployment.environment.name": "production",
        "k8s.namespace.name": "shop",
        "k8s.pod.name": f"{service}-{RANDOM.randbytes(7).hex()}",
        "k8s.node.name": f"node-{RANDOM.randrange(4)}",
        "telemetry.sdk.name": "opentelemetry",
        "telemetry.sdk.language": "java",
        "telemetry.sdk.version": "1.40.0",
    })


RESOURCES = [resource(service) for service in SERVICES]


def address() -> str:
    return f"10.2.{RANDOM.randrange(8)}.{RANDOM.randrange(256)}"


def log_record(now: int, trace: bytes) -> bytes:
    number, took = RANDOM.randrange(10**6), int(RANDOM.lognormvariate(3, 1))
    body = RANDOM.choice([
        f'{address()} "GET {RANDOM.choice(ROUTES)}/{number} HTTP/1.1" 200 {took * 37} "{RANDOM.choice(AGENTS)}"',
        f"Order {number} accepted with {RANDOM.randrange(1, 9)} items, total {RANDOM.uniform(5, 300):.2f} EUR",
        f"Cache miss for key product:{number}, loaded from the database in {took} ms",
        f"Request to {RANDOM.choice(SERVICES)} at {address()}:8080 completed in {took} ms",
    ])
    times = fixed(1, now) + fixed(11, now + RANDOM.randrange(50) * 1000)
    thread = attributes(6, {"thread.name": f"http-nio-8080-exec-{trace[0] % 16}"})
    text = b"\x10\x09" + field(3, b"INFO") + field(5, field(1, body.encode()))
    return times + text + thread + field(9, trace) + field(10, RANDOM.randbytes(8))


def span(now: int, trace: bytes) -> bytes:
    route = RANDOM.choice(ROUTES)
    ids = field(1, trace) + field(2, RANDOM.randbytes(8)) + field(4, trace[8:])
    times = fixed(7, now) + fixed(8, now + int(RANDOM.lognormvariate(16, 1)))
    return ids + field(5, f"GET {route}/{{id}}".encode()) + b"\x30\x02" + times + attributes(9, {
        "http.request.method": "GET",
        "http.route": route + "/{id}",
        "http.response.status_code": RANDOM.choices([200, 404, 500], [95, 4, 1])[0],
        "url.path": f"{route}/{RANDOM.randrange(10**6)}",
        "url.scheme": "https",
        "client.address": address(),
        "user_agent.original": RANDOM.choice(AGENTS),
    })


def metric(now: int, series: range) -> bytes:
    points = b""
    for index in series:
        labels = attributes(7, {"http.route": ROUTES[index % 6], "server.address": SERVICES[index // 6 % 12]})
        value = RANDOM.choice([0, RANDOM.randrange(100), RANDOM.randrange(10**6), RANDOM.random()])
        points += field(1, fixed(3, now) + double(4, value) + labels)
    return field(1, f"shop.requests.stage_{series.start // 10}".encode()) + field(5, points)


def request(signal: str, items: int) -> bytes:
    """An export request of one service. Four consecutive records or spans belong to one trace."""
    now, trace, entries = time.time_ns() // 1000 * 1000, b"", []
    if signal == "metrics":
        entries = [metric(now, range(start, min(start + 10, items))) for start in range(0, items, 10)]
    else:
        for index in range(items):
            trace = trace if index % 4 else RANDOM.randbytes(16)
            now += RANDOM.randrange(5000) * 1000
            entries.append((log_record if signal == "logs" else span)(now, trace))
    scope = field(1, field(1, b"io.opentelemetry.tomcat-10.0")) + b"".join(field(2, entry) for entry in entries)
    return field(1, field(1, RANDOM.choice(RESOURCES)) + field(2, scope))
