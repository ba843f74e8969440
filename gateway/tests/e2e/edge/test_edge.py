"""examples/edge loses and duplicates no data over a slow, lossy link.

The tests also measure throughput, wire size and priorities. They print whether each target is met, and do not fail
for a missed one. They need /dev/net/tun. Except in the size test, the link loses 1% of the packets in each direction.
The share of the link that a backlog uses does not count TCP retransmissions.

ARGS: --kbits RATE... (for the drain and size tests), --seconds SECONDS, --signals SIGNAL..., --seed NUMBER.
"""

import argparse
import contextlib
import gzip
import itertools
import time
from pathlib import Path

import pytest

from e2e.edge import telemetry
from e2e.edge.link import PORT, REMOTE, ShapedLink
from e2e.harness import REPOSITORY, http, run, wait_until

pytestmark = [
    pytest.mark.suite("edge", part="edge"),
    pytest.mark.needs("openssl"),
    pytest.mark.optimised,
    pytest.mark.namespaces("net"),
]

EXAMPLE = REPOSITORY / "examples/edge"
OTLP, PUSH_OTLP = 4318, 4328
TENANTS = ["red", "blue"]


@pytest.fixture
def options(arguments):
    parser = argparse.ArgumentParser()
    parser.add_argument("--kbits", nargs="+", type=int, default=[256, 2000, 100_000], help="link rates")
    parser.add_argument("--seconds", type=int, default=90, help="gzipped size of the backlog, in time on the link")
    parser.add_argument("--signals", nargs="+", choices=["logs", "traces", "metrics"], default=["logs", "traces"])
    parser.add_argument("--seed", type=int, default=1, help="selects the packets that are lost")
    return parser.parse_args(arguments)


def compressed(signal, items):
    """A request at gzip's default level, which the Collector uses."""
    return gzip.compress(telemetry.request(signal, items), 6)


def send(signal, body, tenant=TENANTS[0], port=OTLP):
    headers = {"Content-Type": "application/x-protobuf", "Content-Encoding": "gzip", "X-Scope-OrgID": tenant}
    assert http(f"http://127.0.0.1:{port}/v1/{signal}", body, headers=headers, timeout=60).status_code == 200


def seconds_until(condition, subject):
    start = time.monotonic()
    wait_until(condition, subject, 300, interval=0.2)
    return time.monotonic() - start


def report(is_met, text):
    print(f"\n{'met' if is_met else 'MISSED':7}{text}", end=" ")


class Site:
    """An edge node, its link, and a gateway that keeps the data in its WAL."""

    def __init__(self, link, gateway, edge):
        self.link, self.gateway, self.edge = link, gateway, edge

    def received(self, outcome="accepted", **labels):
        labels.update(component="otelcol.receiver.otlp.edges", outcome=outcome)
        return sum(int(self.gateway.metric("corten_ledger_items_total", tenant=one, **labels)) for one in TENANTS)

    def drain(self):
        return seconds_until(lambda: self.edge.metric("corten_queue_items") == 0, "the edge node's queues are empty")

    @contextlib.contextmanager
    def paused(self):
        self.edge.request("/api/v0/queues/pause?component=otelcol.exporter.otlp.gateway", b"")
        yield
        self.edge.request("/api/v0/queues/resume?component=otelcol.exporter.otlp.gateway", b"")

    def queue_backlog(self, size, signals):
        """Queues this many gzipped bytes and returns the items. Bodies repeat only beyond a merged request's size."""
        queues = list(itertools.product(signals, TENANTS))
        requests = ((signal, compressed(signal, 512), tenant) for _ in range(64) for signal, tenant in queues)
        items = 0
        with self.paused():
            for signal, body, tenant in itertools.cycle(requests):
                send(signal, body, tenant)
                items, size = items + 512, size - len(body)
                if size <= 0:
                    break
        return items


@pytest.fixture
def open_site(testbed, options):
    """Adds `block` to the edge node's exporter, and `components` to each named node."""
    run(EXAMPLE / "certificates.sh", f"IP:{REMOTE}", cwd=testbed.directory)

    def start_node(name, block, components):
        config = (EXAMPLE / f"{name}.alloy").read_text().replace("\tclient {", block + "\nclient {")
        config += components.get(name, "") + 'logging { level = "error" }\n'
        environment = {"GATEWAY_ENDPOINT": f"{REMOTE}:{PORT}"}
        return contextlib.closing(testbed.node(config, name=name, environment=environment, cwd=testbed.directory))

    @contextlib.contextmanager
    def open_site(kbits, loss=0.01, block="", **components):
        with (
            contextlib.closing(ShapedLink(kbits, 0.2, loss, options.seed)) as link,
            start_node("gateway", "", components) as gateway,
            start_node("edge", block, components) as edge,
        ):
            site = Site(link, gateway, edge)
            # A destination can be paused only once it has a queue.
            send("logs", compressed("logs", 1), "first")
            site.drain()
            link.packet_bytes.value = link.payload_bytes.value = 0
            gateway.request("/api/v0/queues/pause?component=otelcol.exporter.otlphttp.backend", b"")
            yield site

    return open_site


def test_drain_of_a_backlog(open_site, options):
    for kbits in options.kbits:
        with open_site(kbits) as site:
            items = site.queue_backlog(site.link.rate * options.seconds, options.signals)
            seconds = site.drain()
            used, resent = site.link.packet_bytes.value / site.link.rate / seconds, site.received("repeated") / items
            assert site.received() == items
            text = f"{used:.0%} of the link for {seconds:.0f} s, {resent:.1%} resent, all {items} items stored"
            report(used >= 0.85 and resent < 0.01, f"{kbits} kbit/s: {text}")


def test_size_compared_with_gzip(open_site, options):
    """Compares TCP payload, including TLS and HTTP/2, with the gzipped bodies alone."""
    # Items per request, requests, and the seconds between them. Without an interval they are a backlog.
    shapes = [(5, 100, 0.03), (5, 300, 0), (50, 100, 0), (512, 24, 0)]
    for kbits in options.kbits:
        with open_site(kbits, loss=0) as site:
            # The compression depends on the link's rate, which the exporter measures during a backlog.
            site.queue_backlog(site.link.rate * 2, options.signals)
            site.drain()
            for signal, (items, requests, interval) in itertools.product(["logs", "traces", "metrics"], shapes):
                bodies, before = [compressed(signal, items) for _ in range(requests)], site.link.payload_bytes.value
                with contextlib.nullcontext() if interval else site.paused():
                    for body in bodies:
                        send(signal, body)
                        time.sleep(interval)
                site.drain()
                saved = 1 - (site.link.payload_bytes.value - before) / sum(map(len, bodies))
                shape = f"{signal}, {items} per request, {'live' if interval else 'backlog'}"
                report(saved >= 0.4, f"{kbits} kbit/s, {shape}: {saved:.0%} below gzip")


def test_priority_of_metrics(open_site):
    with open_site(256) as site:
        site.queue_backlog(site.link.rate * 120, ["logs"])
        time.sleep(15)
        delays = []
        for items in range(50, 300, 50):
            send("metrics", compressed("metrics", 50))
            delays.append(seconds_until(lambda items=items: site.received(signal="metrics") == items, "metrics arrive"))
        has_backlog = site.edge.metric("corten_queue_items", signal="logs") > 0
        report(max(delays) < 10 and has_backlog, f"metrics pass a log backlog at 256 kbit/s within {max(delays):.1f} s")


def test_bandwidth_limit(open_site, options):
    with open_site(2000, block='link { max_bandwidth = "64KiB" }') as site:
        site.queue_backlog(25 * 65536, options.signals)
        seconds = site.drain()
        rate = site.link.payload_bytes.value / seconds / 1024
        report(55 < rate < 67, f"{rate:.0f} KiB/s with a limit of 64 KiB/s")


def test_push_through_loki_write_and_remote_write(open_site):
    configs = {name: Path(__file__).with_name(f"push-{name}.alloy").read_text() for name in ("edge", "gateway")}
    with open_site(2000, **configs) as site:
        for signal, receiver in (("logs", "loki.source.api"), ("metrics", "prometheus.receive_http")):
            bodies = [compressed(signal, 512) for _ in range(12 if signal == "logs" else 60)]
            start, before = time.monotonic(), site.link.payload_bytes.value
            for body in bodies:
                send(signal, body, port=PUSH_OTLP)
            site.drain()
            rate = (site.link.payload_bytes.value - before) / (time.monotonic() - start) / 1024
            items = site.gateway.metric("corten_ledger_items_total", component=f"{receiver}.push", outcome="accepted")
            assert items >= 512 * len(bodies), receiver
            report(18 < rate < 27, f"{receiver} gets {rate:.0f} KiB/s with a limit of 24 KiB/s")


def test_outage_that_loses_responses(open_site, options):
    with open_site(2000) as site:
        items = site.queue_backlog(site.link.rate * 10, options.signals)
        seconds_until(lambda: site.received() > items / 2, "half of the backlog has arrived")
        site.link.drops_responses.value = True
        time.sleep(25)
        site.link.drops_responses.value = False
        site.drain()
        assert site.received() == items
        report(True, f"responses lost for 25 s: all {items} items stored, {site.received('repeated')} deduplicated")
