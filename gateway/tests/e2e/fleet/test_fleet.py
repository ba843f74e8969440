"""Measures fleet rollouts, and fails if a target is missed. Usage: check.py CORTEN CLIENT [TEST...]"""

import contextlib
import hashlib
import http.client
import itertools
import json
import os
import subprocess
import sys
import threading
import time
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fleet_bed import PERIOD, POLL, Backend, FleetBed, Node, wait_until
from ports import free_ports
from reference_server import start_nginx

CORTEN, CLIENT = (str(Path(path).resolve()) for path in sys.argv[1:3])

# The first canary is the fourth edge.
EDGES = max(4, int(os.environ.get("FLEET_EDGES", "20")))

PIPELINE = """
otelcol.receiver.otlp "applications" {
    http { endpoint = "127.0.0.1:" + sys.env("PORT") }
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
    "port": (PIPELINE.replace('"127.0.0.1:" + sys.env("PORT")', 'sys.env("BACKEND")'), "cannot listen"),
    "file pattern": (PIPELINE.replace(".*.log", ".*.txt"), "logs arrive at"),
    "filter": (PIPELINE.replace("==", "!="), "traces arrive at"),
}


def revision_of(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


class FleetCase(unittest.TestCase):
    def setUp(self) -> None:
        self.bed = self.enterContext(FleetBed(CORTEN))
        self.bed.write("stable", PIPELINE)


class Rollouts(FleetCase):
    def start_fleet(self, edges: int) -> None:
        self.backend = Backend()
        closed = f"127.0.0.1:{free_ports(1)[0]}"
        self.bed.variables.update(BACKEND=self.bed.serve(self.backend), CLOSED=closed, LOGS=str(self.bed.directory))
        self.bed.start_gateways(2)
        self.edges: list[Node] = []
        self.acknowledged: set[str] = set()
        self.stop = threading.Event()
        for name in (f"store-{number + 1}" for number in range(edges)):
            (self.bed.directory / f"{name}.0.log").touch()
            self.edges.append(Node(self.bed, name, ["edge.alloy"]))
            sender = threading.Thread(target=self.send, args=[self.edges[-1]])
            sender.start()
            self.addCleanup(sender.join)
            self.addCleanup(self.stop.set)
        # These are the lowest 20% of the ID hashes.
        self.canaries = [edge for edge in self.edges if edge.name in ("store-4", "store-12", "store-14")]
        self.wait_for_fleet(PIPELINE, "loaded")
        time.sleep(PERIOD)  # The edges measure their baseline.

    def send(self, edge: Node) -> None:
        """Sends five spans and five log lines each second."""
        numbers = itertools.count()
        while not self.stop.wait(1):
            lines, names = ([f"<item {edge.name} {next(numbers)}>" for _ in range(5)] for _ in range(2))
            with (self.bed.directory / f"{edge.name}.0.log").open("a") as file:
                file.write("\n".join(lines) + "\n")
            self.acknowledged.update(lines)

            spans = [{"name": name, "traceId": "ab" * 16, "spanId": "cd" * 8} for name in names]
            body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}).encode()
            url = f"http://127.0.0.1:{edge.port}/v1/traces"
            request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
            with contextlib.suppress(OSError, http.client.HTTPException), urllib.request.urlopen(request, timeout=30):
                self.acknowledged.update(names)

    def wait_for_fleet(self, text: str, verdict: str) -> None:
        expected = [(revision_of(text), verdict)] * len(self.edges)
        wait_until(
            f"all edges are {verdict}",
            lambda: [(edge["running_revision"], edge["verdict"]) for edge in self.bed.edges()] == expected,
        )

    def wait_for_canaries(self, text: str, message: str) -> None:
        pattern = f"{revision_of(text)} {message}"
        wait_until(f"the canaries log {pattern}", lambda: all(edge.has_logged(pattern) for edge in self.canaries))

    def expect_verdict(self, status: int, reason: str) -> None:
        result = self.bed.fleet("wait", "stores", "next.alloy", "--timeout=4m")
        self.assertEqual(result.returncode, status, result)
        self.assertIn(reason, result.stderr if status else result.stdout)

    def expect_whole_group(self, summary: str) -> None:
        result = self.bed.fleet("wait", "stores", "stable.alloy", "--all", "--timeout=4m")
        self.assertEqual(result.returncode, 0, result)
        self.assertIn(summary, result.stdout.splitlines()[-1])

    def expect_no_loss(self) -> None:
        expected = set(self.acknowledged)
        wait_until("all acknowledged items have arrived", lambda: expected <= self.backend.items)
        print(f"  all {len(expected)} acknowledged items arrived", flush=True)

    def test_bad_changes(self) -> None:
        self.start_fleet(EDGES)
        for name, (text, reason) in BAD_CHANGES.items():
            started = time.monotonic()
            self.bed.write("next", text)
            if name == "syntax":
                wait_until("the error is found", lambda: b"syntax" in self.bed.gateways[0].request("/api/v0/status"))
                time.sleep(POLL + 1)  # Every edge polls while the file is invalid.
            else:
                self.wait_for_canaries(text, "(failed|pending: reverted)")
                seconds = time.monotonic() - started
                print(f"{name}: reverted after {seconds:.0f} s", flush=True)
                self.assertLess(seconds, PERIOD + 2 * POLL)
                self.wait_for_canaries(text, "failed")
            self.expect_verdict(1, reason)

            reached = [edge for edge in self.edges if edge.has_logged(revision_of(text))]
            self.assertEqual(reached, [] if name == "syntax" else self.canaries)
            self.assertEqual({edge["running_revision"] for edge in self.bed.edges()}, {revision_of(PIPELINE)})
            if name != "filter":
                self.expect_no_loss()

    def start_trial(self, span_name: str) -> str:
        text = PIPELINE.replace("health", span_name)
        self.bed.write("next", text)
        self.wait_for_canaries(text, "pending: on trial")
        return text

    def test_outages(self) -> None:
        self.start_fleet(4)
        text = self.start_trial("backend outage")
        self.backend.is_down = True
        self.wait_for_canaries(text, "inconclusive")
        self.backend.is_down = False
        self.expect_verdict(0, "1 verified")

        text = self.start_trial("gateway outage")
        for gateway in self.bed.gateways:
            gateway.kill()
        self.wait_for_canaries(text, "verified")
        for gateway in self.bed.gateways:
            gateway.start()
        self.expect_verdict(0, "1 verified")

        text = self.start_trial("killed nodes")
        self.bed.gateways[1].kill()
        self.canaries[0].kill()
        self.canaries[0].start()
        self.expect_verdict(0, "1 verified")

        self.bed.write("stable", text)
        self.bed.write("next", "")
        self.expect_whole_group("4 verified")
        self.wait_for_fleet(text, "verified")

        self.backend.is_down = True
        wait_until("all edges are unhealthy", lambda: "4 unhealthy" in self.bed.fleet("status").stdout)
        self.bed.write("stable", PIPELINE)
        self.expect_whole_group("rollback")
        self.backend.is_down = False
        self.wait_for_fleet(PIPELINE, "loaded")
        self.expect_no_loss()


class AlloyClient(FleetCase):
    def run_client(self, port: int, *arguments: str) -> None:
        url = f"https://store:secret@127.0.0.1:{port}"
        command = [CLIENT, "-url", url, "-ca", "tls/ca.crt", *arguments]
        subprocess.run(command, cwd=self.bed.directory, check=True, timeout=900)

    def test_protocol(self) -> None:
        self.bed.start_gateways(2)
        self.run_client(self.bed.gateways[1].port)
        wait_until("the other node lists the edges", lambda: len(self.bed.edges()) == 4)
        table = self.bed.fleet("status").stdout
        loaded = "loaded, delivery unverified"
        for name, verdict in {"get": loaded, "post": loaded, "failed": "failed: typo", "stopped": "stopped"}.items():
            self.assertRegex(table, rf"\n{name} +stores +v1\.18\.1 .* {verdict}")
        series = b'group="stores",state="failed"} 1'
        wait_until("the metric counts the failure", lambda: series in self.bed.gateways[0].request("/metrics"))

    def test_ten_thousand_edges(self) -> None:
        self.bed.start_gateways(1)
        gateway, [nginx_port] = self.bed.gateways[0], free_ports(1)
        with ThreadPoolExecutor() as pool:
            nginx = pool.submit(self.measure_polls, start_nginx(self.bed, nginx_port), nginx_port)
            percent, mebibytes = self.measure_polls(gateway.process.pid, gateway.port)
        nginx_percent, _ = nginx.result()
        print(f"10,000 edges: {mebibytes:.0f} MiB, {percent:.1f}% of a core (nginx: {nginx_percent:.1f}%)", flush=True)
        self.assertEqual(self.bed.fleet("status").stdout.count("loaded"), 10000)
        self.assertLess(mebibytes, 50)

    def measure_polls(self, pid: int, port: int) -> tuple[float, float]:
        """The percentage of a core and the additional MiB that a server needs for 10,000 edges."""
        process = Path(f"/proc/{pid}")

        def usage(memory_field: str) -> tuple[float, float]:
            ticks = sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:13]))
            kibibytes = (process / "status").read_text().partition(memory_field)[2].split()[0]
            return ticks / os.sysconf("SC_CLK_TCK"), int(kibibytes) / 1024

        cpu_before, memory_before = usage("VmRSS:")
        self.run_client(port, "-edges", "10000")
        cpu, memory = usage("VmHWM:")
        # The client makes the polls of two minutes.
        return (cpu - cpu_before) / 120 * 100, memory - memory_before


if __name__ == "__main__":
    unittest.main(argv=[sys.argv[0], *sys.argv[3:]])
