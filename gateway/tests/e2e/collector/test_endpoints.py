"""The receivers and exporters of Corten and the OpenTelemetry Collector produce the same output."""

import contextlib
import json
import re
import socket
import time
from collections import Counter
from subprocess import TimeoutExpired

import pytest

from e2e.collector.endpoint_scenarios import SCENARIOS
from e2e.collector.items import items
from e2e.collector.programs import READY_MESSAGE
from e2e.harness import free_port, http, wait_until
from e2e.harness.node import parse_metrics
from e2e.harness.programs import COLLECTOR
from e2e.harness.wire import fields

pytestmark = [pytest.mark.suite("collector", part="protocols"), pytest.mark.needs(COLLECTOR)]


def send_input(scenario, port):
    data = scenario.data.encode()
    if scenario.transport.startswith("/"):
        http(f"http://127.0.0.1:{port}{scenario.transport}", data, headers={"Content-Type": "application/json"})
    elif scenario.transport != "file":
        with socket.socket(type=socket.SOCK_DGRAM if scenario.transport == "udp" else socket.SOCK_STREAM) as client:
            client.connect(("127.0.0.1", port))
            client.sendall(data)


def normalize(item):
    recent = [key for key in item if key.endswith("UnixNano") and abs(int(item[key]) / 1e9 - time.time()) < 600]
    numbers = {key: float(value) for key, value in item.items() if isinstance(value, int)}
    bounds = {"explicitBounds": [float(bound) for bound in item.get("explicitBounds", [])]}
    return json.dumps(item | numbers | bounds | dict.fromkeys(recent, "now"), sort_keys=True)


def read_output(scenario, sink, scrape_port):
    if "prometheus" in scenario.exporter:
        for sample in parse_metrics(http(f"http://127.0.0.1:{scrape_port}/metrics").text):
            yield str((sample.name, sorted(pair for pair in sample.labels.items() if pair[1]), float(sample.value)))

    for request in sink.requests:
        if "prometheus_remote_write" in scenario.exporter:
            for series in fields(request.decompressed(), 1):
                pairs = [fields(label, 1) + fields(label, 2) for label in fields(series, 1)]
                yield from (str((pairs, sample)) for sample in fields(series, 2))
        else:
            yield from map(normalize, items(json.loads(request.body)))


def collect_output(testbed, is_corten, scenario):
    sink = testbed.backend()
    ports = {"@IN": free_port(), "@OUT": sink.port, "@SCRAPE": free_port()}
    config = re.sub("|".join(ports), lambda name: f"127.0.0.1:{ports[name[0]]}", scenario.to_config())
    (testbed.directory / "config.yaml").write_text(config)
    (testbed.directory / "input.log").write_text(scenario.data)

    # Corten gets the Collector's command line, which has no subcommand.
    if is_corten:
        admin = f"127.0.0.1:{free_port()}"
        flags = [f"--server.http.listen-addr={admin}", "--storage.path=data"]
        process = testbed.process(testbed.corten, "--config=config.yaml", *flags, start=False)
        process.ready = f"http://{admin}/-/ready"
    else:
        process = testbed.process(COLLECTOR.path, "--config=config.yaml", start=False)
        process.ready = lambda: READY_MESSAGE in process.output()
    process.start_seconds = 30
    process.start()

    def count_items():
        return Counter(read_output(scenario, sink, ports["@SCRAPE"]))

    send_input(scenario, ports["@IN"])
    subject = f"{process.name} outputs {scenario.items} items"
    wait_until(lambda: count_items().total() >= scenario.items, subject, 30, details=count_items)
    received = count_items()
    # The Collector's StatsD receiver does not stop after a TCP connection.
    with contextlib.suppress(TimeoutExpired):
        process.stop(30 if is_corten else 3)
    process.kill()
    return received if "prometheus" in scenario.exporter else count_items()


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=list(SCENARIOS))
def test_output_matches_the_collector(testbed, scenario):
    ours, theirs = (collect_output(testbed, is_corten, scenario) for is_corten in (True, False))
    only_ours, only_theirs = ([item[:700] for item in sorted(extra)[:3]] for extra in (ours - theirs, theirs - ours))
    assert not only_ours + only_theirs, f"only from Corten: {only_ours}\nonly from the Collector: {only_theirs}"
    assert theirs.total() == scenario.items
