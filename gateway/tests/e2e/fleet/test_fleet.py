"""Twenty edges revert six bad changes, and good ones survive outages. Alloy's generated client polls as 10,000 edges.

`TESTS=rollout` selects the tests with real edges, and `FLEET_EDGES=4` starts fewer of them.
"""

import contextlib
import hashlib
import itertools
import os
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from e2e.fleet.fleet_bed import PERIOD, POLL, FleetBed, ItemStore, wait_for
from e2e.fleet.reference_server import start_nginx
from e2e.harness import Tool, free_port, http, run
from e2e.harness.tools import OPTIMISED_GO

pytestmark = [pytest.mark.suite("fleet", part="edge"), pytest.mark.needs("openssl"), pytest.mark.optimised]

CLIENT = Tool.go("go/fleet-client", Path(__file__).with_name("client"), ".", OPTIMISED_GO)

PIPELINE = """
otelcol.receiver.otlp "applications" {
    http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }
    output { traces = [otelcol.processor.filter.noise.input] }
}
otelcol.processor.filter "noise" {
    traces { span = [`name == "health"`] }
    output { traces = [otelcol.exporter.otlphttp.backend.input] }
}
loki.source.file "host" {
    targets = [{__path__ = sys.env("LOGS") + "/" + sys.env("NAME") + ".*.log"}]
    forward_to = [otelcol.receiver.loki.host.receiver]
    file_match { enabled = true }
}
otelcol.receiver.loki "host" {
    output { logs = [otelcol.exporter.otlphttp.backend.input] }
}
otelcol.exporter.otlphttp "backend" {
    client {
        endpoint = "http://" + sys.env("BACKEND")
        compression = "none"
        headers = {Authorization = "right"}
    }
}
"""

# Each change, and a part of the reason that `corten fleet wait` must print. A filter loses data, so it is last.
BAD_CHANGES = {
    "syntax": (PIPELINE + "}", "syntax error"),
    "endpoint": (PIPELINE.replace("BACKEND", "CLOSED").replace("backend", "renamed"), "without delivering"),
    "credentials": (PIPELINE.replace("right", "wrong"), "401"),
    "port": (PIPELINE.replace('"127.0.0.1:" + sys.env("OTLP_PORT")', 'sys.env("BACKEND")'), "cannot listen"),
    "file pattern": (PIPELINE.replace(".*.log", ".*.txt"), "logs arrive at"),
    "filter": (PIPELINE.replace("==", "!="), "traces arrive at"),
}


def revision_of(text):
    return hashlib.sha256(text.encode()).hexdigest()[:16]


@pytest.fixture
def bed(testbed):
    bed = FleetBed(testbed)
    bed.write("stable", PIPELINE)
    return bed


class Rollout:
    """Two gateways, and edges under load."""

    def __init__(self, bed, edges):
        self.bed, self.backend, self.edges = bed, ItemStore(), []
        self.acknowledged, self.stop = set(), threading.Event()
        backend = bed.testbed.backend(self.backend, keep_requests=False)
        variables = {"BACKEND": backend.address, "CLOSED": f"127.0.0.1:{free_port()}", "LOGS": bed.directory}
        bed.start_gateways(2)
        for name in (f"store-{number + 1}" for number in range(edges)):
            (bed.directory / f"{name}.0.log").touch()
            self.edges.append(bed.start_edge(name, **variables))
            sender = threading.Thread(target=self.send, args=[self.edges[-1]])
            sender.start()
            bed.testbed.callback(sender.join)
            bed.testbed.callback(self.stop.set)
        # These are the lowest 20% of the ID hashes.
        self.canaries = [edge for edge in self.edges if edge.name in ("store-4", "store-12", "store-14")]
        self.wait_for_fleet(PIPELINE, "loaded")
        time.sleep(PERIOD)  # The edges measure their baseline.

    def send(self, edge):
        """Sends five spans and five log lines each second."""
        numbers = itertools.count()
        while not self.stop.wait(1):
            lines, names = ([f"<item {edge.name} {next(numbers)}>" for _ in range(5)] for _ in range(2))
            with (self.bed.directory / f"{edge.name}.0.log").open("a") as file:
                file.write("\n".join(lines) + "\n")
            self.acknowledged.update(lines)

            spans = [{"name": name, "traceId": "ab" * 16, "spanId": "cd" * 8} for name in names]
            body = {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}
            with contextlib.suppress(OSError):
                http(f"http://127.0.0.1:{edge.ports['otlp']}/v1/traces", json=body)
                self.acknowledged.update(names)

    def wait_for_fleet(self, text, verdict):
        expected = [(revision_of(text), verdict)] * len(self.edges)
        wait_for(
            lambda: [(edge["running_revision"], edge["verdict"]) for edge in self.bed.edges()] == expected,
            f"all edges are {verdict}",
        )

    def wait_for_canaries(self, text, message):
        pattern = f"{revision_of(text)} {message}"
        wait_for(lambda: all(re.search(pattern, edge.output()) for edge in self.canaries), f"the canaries log {pattern}")

    def expect_verdict(self, status, reason):
        result = self.bed.fleet("wait", "stores", "next.alloy", "--timeout=4m")
        assert result.returncode == status, result
        assert reason in (result.stderr if status else result.stdout)

    def expect_whole_group(self, summary):
        result = self.bed.fleet("wait", "stores", "stable.alloy", "--all", "--timeout=4m")
        assert result.returncode == 0, result
        assert summary in result.stdout.splitlines()[-1]

    def expect_no_loss(self):
        expected = set(self.acknowledged)
        wait_for(lambda: expected <= self.backend.items, "all acknowledged items have arrived")
        print(f"  all {len(expected)} acknowledged items arrived", flush=True)

    def start_trial(self, span_name):
        text = PIPELINE.replace("health", span_name)
        self.bed.write("next", text)
        self.wait_for_canaries(text, "pending: on trial")
        return text


def test_rollout_reverts_bad_changes(bed):
    # The first canary is the fourth edge.
    rollout = Rollout(bed, max(4, int(os.environ.get("FLEET_EDGES", "20"))))
    for name, (text, reason) in BAD_CHANGES.items():
        started = time.monotonic()
        bed.write("next", text)
        if name == "syntax":
            wait_for(lambda: "syntax" in bed.gateways[0].request("/api/v0/status").text, "the error is found")
            time.sleep(POLL + 1)  # Every edge polls while the file is invalid.
        else:
            rollout.wait_for_canaries(text, "(failed|pending: reverted)")
            seconds = time.monotonic() - started
            print(f"{name}: reverted after {seconds:.0f} s", flush=True)
            assert seconds < PERIOD + 2 * POLL
            rollout.wait_for_canaries(text, "failed")
        rollout.expect_verdict(1, reason)

        reached = [edge for edge in rollout.edges if revision_of(text) in edge.output()]
        assert reached == ([] if name == "syntax" else rollout.canaries)
        assert {edge["running_revision"] for edge in bed.edges()} == {revision_of(PIPELINE)}
        if name != "filter":
            rollout.expect_no_loss()


def test_rollout_survives_outages(bed):
    rollout = Rollout(bed, 4)
    text = rollout.start_trial("backend outage")
    rollout.backend.is_down = True
    rollout.wait_for_canaries(text, "inconclusive")
    rollout.backend.is_down = False
    rollout.expect_verdict(0, "1 verified")

    text = rollout.start_trial("gateway outage")
    for gateway in bed.gateways:
        gateway.kill()
    rollout.wait_for_canaries(text, "verified")
    for gateway in bed.gateways:
        gateway.start()
    rollout.expect_verdict(0, "1 verified")

    text = rollout.start_trial("killed nodes")
    bed.gateways[1].kill()
    rollout.canaries[0].kill()
    rollout.canaries[0].start()
    rollout.expect_verdict(0, "1 verified")

    bed.write("stable", text)
    bed.write("next", "")
    rollout.expect_whole_group("4 verified")
    rollout.wait_for_fleet(text, "verified")

    rollout.backend.is_down = True
    wait_for(lambda: "4 unhealthy" in bed.fleet("status").stdout, "all edges are unhealthy")
    bed.write("stable", PIPELINE)
    rollout.expect_whole_group("rollback")
    rollout.backend.is_down = False
    rollout.wait_for_fleet(PIPELINE, "loaded")
    rollout.expect_no_loss()


def run_client(bed, port, *arguments):
    url = f"https://store:secret@127.0.0.1:{port}"
    run(CLIENT.path, "-url", url, "-ca", "tls/ca.crt", *arguments, cwd=bed.directory, timeout=900)


@pytest.mark.needs(CLIENT)
def test_alloy_client(bed):
    bed.start_gateways(2)
    run_client(bed, bed.gateways[1].ports["fleet"])
    wait_for(lambda: len(bed.edges()) == 4, "the other node lists the edges")
    table = bed.fleet("status").stdout
    loaded = "loaded, delivery unverified"
    for name, verdict in {"get": loaded, "post": loaded, "failed": "failed: typo", "stopped": "stopped"}.items():
        assert re.search(rf"\n{name} +stores +v1\.18\.1 .* {verdict}", table)
    series = 'group="stores",state="failed"} 1'
    wait_for(lambda: series in bed.gateways[0].request("/metrics").text, "the metric counts the failure")


@pytest.mark.needs(CLIENT, "nginx")
def test_ten_thousand_edges(bed):
    bed.start_gateways(1)
    gateway, nginx_port = bed.gateways[0], free_port()
    with ThreadPoolExecutor() as pool:
        nginx = pool.submit(measure_polls, bed, start_nginx(bed.testbed, nginx_port), nginx_port)
        percent, mebibytes = measure_polls(bed, gateway, gateway.ports["fleet"])
    nginx_percent, _ = nginx.result()
    print(f"10,000 edges: {mebibytes:.0f} MiB, {percent:.1f}% of a core (nginx: {nginx_percent:.1f}%)", flush=True)
    assert bed.fleet("status").stdout.count("loaded") == 10000
    assert mebibytes < 50


def measure_polls(bed, server, port):
    """The percentage of a core and the additional MiB that a server needs for 10,000 edges."""
    cpu_before, bytes_before = server.cpu_seconds(), psutil.Process(server.pid).memory_info().rss
    run_client(bed, port, "-edges", "10000")
    peak_kibibytes = int(Path(f"/proc/{server.pid}/status").read_text().partition("VmHWM:")[2].split()[0])
    # The client makes the polls of two minutes.
    return (server.cpu_seconds() - cpu_before) / 120 * 100, (peak_kibibytes - bytes_before / 1024) / 1024
