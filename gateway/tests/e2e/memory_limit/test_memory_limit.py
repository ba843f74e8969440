"""--memory.limit holds with default settings, under each of six loads and any two together.

Anonymous memory must stay below the limit, acknowledged data must arrive, a small client and a small target must keep
working, and within a minute the memory must return to its earlier level, plus 30 MiB and the state of components.

Each test runs one node for each limit at the same time, because a scenario spends most of its time waiting.
ARGS="--limits 128" selects limits; the default is 128, 256 and 512 MiB.
"""

import argparse
import functools
import itertools
import json
import multiprocessing
import resource
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path

import pytest

from e2e.harness import Certificates, http
from e2e.memory_limit.clients import MARKER, Burst, encode_spans
from e2e.memory_limit.node import LARGE_REQUEST_BYTES, SMALL_PAGE, Backend, LimitedNode

pytestmark = [pytest.mark.suite("memory-limit", part="limits"), pytest.mark.optimised]

LOADS = ("files", "burst", "explosion", "scrape", "bundle", "backlog")
# The explosion includes the burst.
BURSTS = ("burst", "explosion")
PAIRS = ["+".join(pair) for pair in itertools.combinations(LOADS, 2) if pair != BURSTS]
PROTOCOLS = ("http", "https", "grpc", "grpcs")
CASES = [(loads, one) for loads in (*LOADS, *PAIRS) for one in (PROTOCOLS if loads in BURSTS else ["http"])]
FILES, LINES, SERIES, TARGETS, TENANTS = 300, 4300, 500_000, 5000, 40


def block(name: str, *lines: str) -> str:
    return "\n".join([name + " {", *lines, "}\n"])


@functools.cache
def large_page() -> bytes:
    row = b'kube_pod_status_phase{namespace="team-%d",pod="checkout-7d9f8c6b5-%06x",'
    row += b'uid="0a1b2c3d-1111-2222-3333-%012x",phase="p%d"} 1\n'
    return b"".join(row % (n % 200, n // 5, n // 5, n % 5) for n in range(SERIES))


@functools.cache
def write_logs(directory: Path) -> list[Path]:
    line = b'2026-03-01T10:00:00.000000001Z stdout F {"level":"info","msg":"order %06d %s"}\n'
    text = b"".join(line % (n, b"accepted " * 9) for n in range(LINES - 1))
    for n in range(FILES):
        (directory / f"{n}.log").write_bytes(b"file %d\n" % n + text)
    return list(directory.iterdir())


class Scenario:
    def __init__(self, testbed, loads, protocol, limit, log_files):
        self.loads, self.protocol, self.log_files = loads, protocol, log_files
        self.directory = testbed.directory / f"input-{limit}"
        self.certificates = Certificates(self.directory)
        self.backend = Backend(testbed)
        self.acknowledged = set()
        self.numbers = itertools.count()
        node = LimitedNode(testbed.corten, testbed.directory / f"limit-{limit}", self.configure(), limit)
        self.node = testbed.adopt(node)

    def configure(self):
        address = self.backend.address
        exporter = "otelcol.exporter.otlphttp.out.input"
        client = block("client", f'endpoint = "http://{address}"', 'compression = "none"')
        config = block('otelcol.exporter.otlphttp "out"', client)
        config += self.configure_scrape("small", f'[{{__address__ = "{address}"}}]', "2s")
        if "explosion" in self.loads:
            blocks = block("histogram", block("explicit")), block("output", f"metrics = [{exporter}]")
            config += block('otelcol.connector.spanmetrics "all"', 'metrics_flush_interval = "5s"', *blocks)
            exporter += ", otelcol.connector.spanmetrics.all.input"
        output = block("output", f"traces = [{exporter}]")
        small = block("http", 'endpoint = "127.0.0.1:" + sys.env("SMALL_PORT")', "include_metadata = true")
        tls = block("tls", f'cert_file = "{self.certificates.cert_file}"', f'key_file = "{self.certificates.key_file}"')
        tls = tls if self.protocol.endswith("s") else ""
        burst = block(self.protocol[:4], 'endpoint = "127.0.0.1:" + sys.env("BURST_PORT")', tls)
        config += block('otelcol.receiver.otlp "small"', small, output)
        config += block('otelcol.receiver.otlp "burst"', burst, output)

        if "files" in self.loads:
            match = block("file_match", "enabled = true", 'sync_period = "1s"')
            targets = f'targets = [{{__path__ = "{self.directory}/*.log"}}]'
            config += block('loki.source.file "all"', targets, match, "forward_to = [loki.write.out.receiver]")
            config += block('loki.write "out"', block("endpoint", f'url = "http://{address}/push"'))
        if "scrape" in self.loads:
            config += self.configure_scrape("large", f'[{{__address__ = "{address}"}}]', "10s")
        if "bundle" in self.loads:
            prefix = "__meta_kubernetes_pod_label_"
            labels = ({f"{prefix}{k}": f"value-{k}-{n}" for k in range(30)} for n in range(TARGETS))
            groups = [{"targets": [address], "labels": one} for one in labels]
            (self.directory / "targets.json").write_text(json.dumps(groups))
            rules = [block("rule", f'source_labels = ["{prefix}{k}"]', f'target_label = "label_{k}"') for k in range(5)]
            config += block('discovery.file "pods"', f'files = ["{self.directory}/targets.json"]')
            config += block('discovery.relabel "pods"', "targets = discovery.file.pods.targets", *rules)
            config += self.configure_scrape("pods", "discovery.relabel.pods.output", "30m")
        return config

    def configure_scrape(self, name, targets, interval):
        return f"""
            prometheus.scrape "{name}" {{
                targets         = {targets}
                metrics_path    = "/{name}"
                scrape_interval = "{interval}"
                scrape_timeout  = "{interval}"
                forward_to      = [prometheus.remote_write.{name}.receiver]
            }}
            prometheus.remote_write "{name}" {{
                endpoint {{ url = "http://{self.backend.address}/write/{name}" }}
            }}
        """

    def export(self, body, tenant="", marker=None):
        """Returns whether the node has acknowledged the request."""
        marker = marker or b"request-%07d" % next(self.numbers)
        url = f"http://127.0.0.1:{self.node.ports['small']}/v1/traces"
        headers = {"Content-Type": "application/x-protobuf"} | ({"X-Scope-OrgID": tenant} if tenant else {})
        try:
            status = http(url, body.replace(MARKER, marker, 1), headers=headers, check=False, timeout=60).status_code
        except OSError:
            return False
        assert status in (200, 429, 503), f"status {status} is not retryable"
        if status == 200:
            self.acknowledged.add(marker)
        return status == 200

    def explode(self):
        template = encode_spans(b"GET /users/######/orders/%d" % n for n in range(2000))

        def is_at_limit():
            for _ in range(10):
                self.export(template.replace(b"######", b"%06d" % next(self.numbers)))
            return self.node.metric("corten_memory_state_refusals_total")

        self.node.wait_until(is_at_limit, "span metrics reach their limit")

    def send_burst(self):
        ca_file = self.certificates.ca_file if self.protocol.endswith("s") else None
        burst = Burst(self.node.ports["burst"], self.protocol.startswith("grpc"), ca_file)
        # In this process, the clients would compete with the backends and the memory sampling for the GIL.
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            outcomes, acknowledged = pool.submit(burst.run).result()
        self.acknowledged.update(acknowledged)
        assert outcomes["accepted"] and set(outcomes) <= {"accepted", "refused"}, f"{self.node.peak} MiB: {outcomes}"
        return f"{outcomes['accepted']} requests accepted"

    def build_backlog(self):
        """Many tenants send large requests, for which the backend hangs."""
        body = encode_spans([b"x" * 4000] * (LARGE_REQUEST_BYTES // 4000))
        wait, marker = self.node.wait_until, b"request-2000000"
        for n in range(2 * TENANTS):
            wait(functools.partial(self.export, body, f"team-{n % TENANTS}"), "a large request is accepted")
        wait(lambda: self.export(encode_spans([b"small"]), "quiet", marker), "a quiet tenant's request is accepted")
        wait(lambda: marker in self.backend.markers, "a quiet tenant's request is delivered", 15)
        self.backend.accepts_large.set()
        return f"backlog of {TENANTS} tenants"

    def read_files(self):
        for file in self.log_files:
            (self.directory / file.name).hardlink_to(file)
        sent = "loki_write_sent_entries_total"
        self.node.wait_until(lambda: self.node.metric(sent) >= FILES * LINES, "all lines are delivered")
        return "all lines delivered"

    def begin_large_scrapes(self):
        self.backend.large_page = large_page()
        self.backend.counts["/large"] = 0
        self.node.wait_until(lambda: self.backend.counts["/large"], "the first large scrape begins")

    def end_large_scrapes(self):
        self.node.wait_until(lambda: self.backend.counts["/large"] > 1, "the second large scrape begins")
        self.backend.large_page = SMALL_PAGE
        self.node.wait_until(lambda: self.backend.counts["/large"] > 2, "the large scrapes have ended")
        return "large target " + ("stored" if self.backend.counts["/write/large"] > SERIES else "failed")

    def download_bundle(self):
        response = self.node.request("/-/support?duration=1", timeout=60)
        assert response.status_code == 200
        return f"bundle of {len(response.content) >> 10} KiB"

    def run(self):
        node, counts = self.node, self.backend.counts
        node.wait_until(lambda: counts["small samples"], "the first sample arrives")
        if "bundle" in self.loads:
            node.wait_until(lambda: node.metric("prometheus_scrape_targets_gauge") > TARGETS, "the targets are active")
        before = node.resident()
        if "explosion" in self.loads:
            self.explode()
        if "scrape" in self.loads:
            self.begin_large_scrapes()

        steps = {
            "files": self.read_files,
            "burst": self.send_burst,
            "explosion": self.send_burst,
            "scrape": self.end_large_scrapes,
            "bundle": self.download_bundle,
            "backlog": self.build_backlog,
        }
        with ThreadPoolExecutor(len(steps)) as pool:
            running = [pool.submit(steps[load]) for load in self.loads]
            while not all(step.done() for step in running):
                node.wait_until(lambda: self.export(encode_spans([b"small"])), "a small request is accepted", 15)
                time.sleep(0.5)
            results = ", ".join(step.result() for step in running)

        def has_shrunk():
            return node.resident() <= before + 30 + node.metric("corten_memory_state_bytes") / 2**20

        scrapes = counts["/small"]
        node.wait_until(lambda: counts["small samples"] > scrapes, "samples of the small target arrive", 30)
        node.wait_until(lambda: self.acknowledged <= self.backend.markers, "the acknowledged requests arrive")
        node.wait_until(has_shrunk, f"the memory returns to {before} MiB", 60)
        print(f"\npeak {node.peak} of {node.limit} MiB, before {before}, after {node.resident()}, {results}", end=" ")
        assert node.peak < node.limit
        node.kill()


@pytest.mark.parametrize(("loads", "protocol"), CASES)
def test_node_stays_within_its_memory(testbed, module_testbed, arguments, loads, protocol):
    parser = argparse.ArgumentParser()
    parser.add_argument("--limits", nargs="+", type=int, default=[128, 256, 512], help="in MiB")
    limits = parser.parse_args(arguments).limits
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))

    log_files = write_logs(module_testbed.directory) if "files" in loads else []
    scenarios = [Scenario(testbed, loads.split("+"), protocol, limit, log_files) for limit in limits]
    with ThreadPoolExecutor(len(scenarios)) as pool:
        list(pool.map(Scenario.run, scenarios))
