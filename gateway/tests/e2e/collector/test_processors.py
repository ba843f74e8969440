"""The processors and connectors of Corten and OpenTelemetry Collector 0.165 output the same for the same requests.

The Collector that the suite builds lacks servicegraph. OTELCOL=PATH compares with a contrib binary, which has it.
"""

import json
import os
import re
import time

import pytest

from e2e.collector.items import differences, gather
from e2e.collector.known import KNOWN
from e2e.collector.scenarios import SCENARIOS
from e2e.collector.telemetry import Generator
from e2e.harness import free_port, http, wait_until
from e2e.harness.programs import COLLECTOR

pytestmark = [pytest.mark.suite("collector", part="protocols"), pytest.mark.needs(COLLECTOR)]

CONTRIB_BINARY = os.environ.get("OTELCOL")
COMPARED = [one for one in SCENARIOS if CONTRIB_BINARY or not one.component.startswith("servicegraph")]
CORTEN_FLAGS = {"config.format": "otelcol", "stability.level": "experimental", "storage.drain-timeout": "20s"}
REQUESTS_PER_SIGNAL = 120


def render_config(scenario, port, url):
    name = scenario.component
    exporter = {"endpoint": url, "encoding": "json", "compression": "none", "sending_queue": {"num_consumers": 1}}
    if scenario.is_connector:
        pipelines = {signal: {"receivers": ["otlp"], "exporters": [name]} for signal in scenario.signals}
        pipelines["metrics/made"] = {"receivers": [name], "exporters": ["otlphttp"]}
    else:
        pipeline = {"receivers": ["otlp"], "processors": [name], "exporters": ["otlphttp"]}
        pipelines = dict.fromkeys(scenario.signals, pipeline)
    config = {
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{port}"}}}},
        "connectors" if scenario.is_connector else "processors": {name: scenario.settings},
        "exporters": {"otlphttp": exporter},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": pipelines},
    }
    return json.dumps(config, indent=1)


def wait_for_two_flushes(sink):
    """The Collector's first flush of a series is zero, and a flush can arrive long after it began."""
    start, earlier = time.time_ns(), len(sink.requests)

    def is_done():
        times = (re.findall(rb'"timeUnixNano":"(\d+)"', one.body) for one in sink.requests[earlier:])
        flushes = sum(max(map(int, found), default=0) > start for found in times)
        # Without new data, a connector may not flush again.
        return flushes >= 2 or time.time_ns() > start + 3e9

    wait_until(is_done, "two flushes")


def collect_output(testbed, is_corten, scenario, requests):
    """Returns the items that a program outputs for the requests. Both programs drain their queues before exiting."""
    sink, port, config = testbed.backend(), free_port(), testbed.directory / "config.yaml"
    config.write_text(render_config(scenario, port, sink.url))
    options = {"ready": port, "start_seconds": 30}
    if is_corten:
        process = testbed.node(config, flags=CORTEN_FLAGS, **options)
    else:
        process = testbed.process(os.path.abspath(CONTRIB_BINARY or COLLECTOR.path), f"--config={config}", **options)

    refused = {}
    for number, (signal, body) in enumerate(requests):
        url = f"http://127.0.0.1:{port}/v1/{signal}"
        response = http(url, body, headers={"Content-Type": "application/json"}, check=False)
        if response.status_code != 200:
            refused[f"request {number}"] = {"refused": response.content.decode(errors="replace")}
    if scenario.is_connector and scenario.streams:
        wait_for_two_flushes(sink)
    process.stop(30)
    return refused | gather(scenario, [json.loads(one.body.decode(errors="replace")) for one in sink.requests])


def find_reason(scenario, difference):
    for scenarios, pattern, reason in KNOWN:
        if re.fullmatch(scenarios, scenario.component) and re.search(pattern, difference):
            return reason
    return None


@pytest.mark.parametrize("scenario", COMPARED, ids=lambda scenario: scenario.component)
def test_output_matches_the_collector(testbed, scenario):
    generator = Generator(scenario.streams, scenario.steady, scenario.lacks_ids)
    signals = scenario.signals * REQUESTS_PER_SIGNAL
    requests = [(signal, json.dumps(generator.request(signal)).encode()) for signal in signals]
    ours, theirs = (collect_output(testbed, is_corten, scenario, requests) for is_corten in (True, False))
    assert theirs, "the Collector output nothing"

    reasons, unknown = set(), {}
    for field, examples in sorted(differences(ours, theirs).items()):
        for example in examples.values():
            if reason := find_reason(scenario, f"{field} <- {example}"):
                reasons.add(reason)
            else:
                unknown.setdefault(field, []).append(example[:400])
    print(f"{len(ours)} and {len(theirs)} items", *(f"known: {reason}" for reason in sorted(reasons)), sep="\n  ")
    assert not unknown, "\n".join(f"{field} ({len(examples)}): {examples[:3]}" for field, examples in unknown.items())
