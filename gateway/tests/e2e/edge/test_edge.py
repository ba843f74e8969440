"""Measures examples/edge over a shaped link, in a new network namespace. Fails only for lost or duplicated data."""

import argparse
import contextlib
import gzip
import http.client
import itertools
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import telemetry
from link import PORT, REMOTE, ShapedLink

EXAMPLE = Path(__file__).resolve().parents[4] / "examples/edge"
EDGE, GATEWAY, OTLP, PUSH_OTLP = 12345, 12355, 4318, 4328
EXPORTER = "otelcol.exporter.otlp.gateway"
TENANTS = ["red", "blue"]


def call(port: int, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> str:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET" if body is None else "POST", path, body, headers or {})
        response = connection.getresponse()
        text = response.read().decode(errors="replace")
    if response.status != 200:
        raise ConnectionError(f"{path} returned {response.status}: {text}")
    return text


def wait(description: str, condition: Callable[[], object], seconds: float = 300) -> float:
    start = time.monotonic()
    while time.monotonic() - start < seconds:
        with contextlib.suppress(ConnectionError):
            if condition():
                return time.monotonic() - start
        time.sleep(0.2)
    sys.exit(f"timed out waiting for {description}")


def total(port: int, name: str, **labels: str) -> int:
    lines = (line for line in call(port, "/metrics").splitlines() if line.startswith(name + "{"))
    return sum(int(float(line.split()[-1])) for line in lines if all(f'{k}="{v}"' in line for k, v in labels.items()))


def received(outcome: str = "accepted", **labels: str) -> int:
    labels.update(component="otelcol.receiver.otlp.edges", outcome=outcome)
    return sum(total(GATEWAY, "corten_ledger_items_total", tenant=tenant, **labels) for tenant in TENANTS)


def compressed(signal: str, items: int) -> bytes:
    """A request at gzip's default level, which the Collector uses."""
    return gzip.compress(telemetry.request(signal, items), 6)


def send(signal: str, body: bytes, tenant: str = TENANTS[0], port: int = OTLP) -> None:
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "gzip", "X-Scope-OrgID": tenant}
    call(port, f"/v1/{signal}", body, headers)


def drain() -> float:
    return wait("the edge node's queues to drain", lambda: total(EDGE, "corten_queue_items") == 0)


@contextlib.contextmanager
def paused() -> Iterator[None]:
    call(EDGE, f"/api/v0/queues/pause?component={EXPORTER}", b"")
    yield
    call(EDGE, f"/api/v0/queues/resume?component={EXPORTER}", b"")


def queue_backlog(size: float, signals: list[str]) -> int:
    """Queues this many gzipped bytes and returns the items. Bodies repeat only beyond the size of a merged request."""
    queues = list(itertools.product(signals, TENANTS))
    requests = ((signal, compressed(signal, 512), tenant) for _ in range(64) for signal, tenant in queues)
    items = 0
    with paused():
        for signal, body, tenant in itertools.cycle(requests):
            send(signal, body, tenant)
            items, size = items + 512, size - len(body)
            if size <= 0:
                break
    return items


@contextlib.contextmanager
def site(
    options: argparse.Namespace, kbits: int, loss: float = 0.01, block: str = "", **components: str
) -> Iterator[ShapedLink]:
    """Runs both nodes, with `block` added to the edge node's exporter and `components` to each named node.

    The data stays in the gateway's WAL.
    """
    with contextlib.ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        link = stack.enter_context(contextlib.closing(ShapedLink(kbits, 0.2, loss, options.seed)))
        subprocess.run([EXAMPLE / "certificates.sh", f"IP:{REMOTE}"], cwd=work, check=True, capture_output=True)
        for name, port, extra in (("gateway", GATEWAY, ""), ("edge", EDGE, block)):
            config = (EXAMPLE / f"{name}.alloy").read_text().replace("\tclient {", extra + "\nclient {")
            (work / f"{name}.alloy").write_text(config + components.get(name, "") + 'logging { level = "error" }\n')
            flags = [f"--storage.path={name}", f"--server.http.listen-addr=127.0.0.1:{port}"]
            command = [options.corten, "run", f"{name}.alloy", *flags]
            process = subprocess.Popen(command, cwd=work, env={"GATEWAY_ENDPOINT": f"{REMOTE}:{PORT}"})
            stack.callback(stack.enter_context(process).kill)
            wait(f"the {name} node to start", lambda port=port: call(port, "/-/ready"), 60)
        # A destination can be paused only once it has a queue.
        send("logs", compressed("logs", 1), "first")
        drain()
        link.packet_bytes.value = link.payload_bytes.value = 0
        call(GATEWAY, "/api/v0/queues/pause?component=otelcol.exporter.otlphttp.backend", b"")
        yield link


Results = Iterator[tuple[bool, str]]


def require_items(stored: int, sent: int) -> None:
    if stored != sent:
        sys.exit(f"the gateway stored {stored} of {sent} items")


def measure_drain(options: argparse.Namespace) -> Results:
    for kbits in options.kbits:
        with site(options, kbits) as link:
            items = queue_backlog(link.rate * options.seconds, options.signals)
            seconds = drain()
            used, resent = link.packet_bytes.value / link.rate / seconds, received("repeated") / items
            stored = received()
            require_items(stored, items)
            text = f"{used:.0%} of the link for {seconds:.0f} s, {resent:.1%} resent, {stored} of {items} items stored"
            yield used >= 0.85 and resent < 0.01, f"{kbits} kbit/s: {text}"


def measure_size(options: argparse.Namespace) -> Results:
    for kbits in options.kbits:
        yield from compare_sizes(options, kbits)


def compare_sizes(options: argparse.Namespace, kbits: int) -> Results:
    """Compares TCP payload, including TLS and HTTP/2, with the gzipped bodies alone."""
    with site(options, kbits, loss=0) as link:
        # The compression depends on the link's rate, which the exporter measures during a backlog.
        queue_backlog(link.rate * 2, options.signals)
        drain()
        # Items per request, requests, and the seconds between them. Without an interval they are a backlog.
        shapes = [(5, 100, 0.03), (5, 300, 0), (50, 100, 0), (512, 24, 0)]
        for signal, (items, requests, interval) in itertools.product(["logs", "traces", "metrics"], shapes):
            bodies, before = [compressed(signal, items) for _ in range(requests)], link.payload_bytes.value
            with contextlib.nullcontext() if interval else paused():
                for body in bodies:
                    send(signal, body)
                    time.sleep(interval)
            drain()
            saved = 1 - (link.payload_bytes.value - before) / sum(map(len, bodies))
            shape = f"{signal}, {items} per request, {'live' if interval else 'backlog'}"
            yield saved >= 0.4, f"{kbits} kbit/s, {shape}: {saved:.0%} below gzip"


def measure_priority(options: argparse.Namespace) -> Results:
    with site(options, 256) as link:
        queue_backlog(link.rate * 120, ["logs"])
        time.sleep(15)
        delays = []
        for count in range(1, 6):
            send("metrics", compressed("metrics", 50))
            delays.append(wait("metrics", lambda count=count: received(signal="metrics") == 50 * count))
        has_backlog = total(EDGE, "corten_queue_items", signal="logs") > 0
        yield max(delays) < 10 and has_backlog, f"metrics pass a log backlog at 256 kbit/s within {max(delays):.1f} s"


def measure_limit(options: argparse.Namespace) -> Results:
    with site(options, 2000, block='link { max_bandwidth = "64KiB" }') as link:
        queue_backlog(25 * 65536, options.signals)
        seconds = drain()
        rate = link.payload_bytes.value / seconds / 1024
        yield 55 < rate < 67, f"{rate:.0f} KiB/s with a limit of 64 KiB/s"


def measure_push(options: argparse.Namespace) -> Results:
    """Sends through loki.write and prometheus.remote_write, each with a bandwidth limit."""
    configs = {name: (Path(__file__).parent / f"push-{name}.alloy").read_text() for name in ("edge", "gateway")}
    with site(options, 2000, **configs) as link:
        for signal, receiver in (("logs", "loki.source.api"), ("metrics", "prometheus.receive_http")):
            bodies = [compressed(signal, 512) for _ in range(12 if signal == "logs" else 60)]
            start, before = time.monotonic(), link.payload_bytes.value
            for body in bodies:
                send(signal, body, port=PUSH_OTLP)
            drain()
            rate = (link.payload_bytes.value - before) / (time.monotonic() - start) / 1024
            items = total(GATEWAY, "corten_ledger_items_total", component=f"{receiver}.push", outcome="accepted")
            text = f"{receiver} gets {rate:.0f} KiB/s with a limit of 24 KiB/s"
            if items < 512 * len(bodies):
                sys.exit(f"{receiver} accepted {items} of at least {512 * len(bodies)} items")
            yield 18 < rate < 27, text


def measure_outage(options: argparse.Namespace) -> Results:
    with site(options, 2000) as link:
        items = queue_backlog(link.rate * 10, options.signals)
        wait("half of the backlog", lambda: received() > items / 2)
        link.drops_responses.value = True
        time.sleep(25)
        link.drops_responses.value = False
        drain()
        text = f"{received()} of {items} items stored, {received('repeated')} deduplicated"
        require_items(received(), items)
        yield True, f"responses lost for 25 s: {text}"


MEASUREMENTS = {
    "drain": measure_drain,
    "size": measure_size,
    "priority": measure_priority,
    "limit": measure_limit,
    "push": measure_push,
    "outage": measure_outage,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("corten", type=os.path.abspath)
    parser.add_argument("--rows", nargs="+", choices=MEASUREMENTS, default=list(MEASUREMENTS))
    parser.add_argument("--kbits", nargs="+", type=int, default=[256, 2000, 100_000], help="link rates for drain and size")
    parser.add_argument("--seconds", type=int, default=90, help="gzipped size of the backlog, in time on the link")
    parser.add_argument("--signals", nargs="+", choices=["logs", "traces", "metrics"], default=["logs", "traces"])
    parser.add_argument("--seed", type=int, default=1, help="selects the packets that are lost")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.in_namespace:
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, "-B", *sys.argv, "--in-namespace"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for row in options.rows:
        for is_met, text in MEASUREMENTS[row](options):
            print(f"{'met' if is_met else 'MISSED':7}{text}", flush=True)


if __name__ == "__main__":
    main()
