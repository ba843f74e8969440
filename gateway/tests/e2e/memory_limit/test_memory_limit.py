"""Checks that --memory.limit holds with default settings, under each load and any two together.

Anonymous memory must stay below the limit, acknowledged data must arrive, a small client and a small target must keep working,
and within a minute the memory must return to its earlier level, plus 30 MiB and the state of components.
"""

import argparse
import asyncio
import contextlib
import functools
import itertools
import json
import resource
import ssl
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path

from clients import MARKER, Burst, encode_spans
from node import LARGE_REQUEST_BYTES, SMALL_PAGE, Backend, Node, request
from ports import free_ports

ROWS = ("files", "burst", "explosion", "scrape", "bundle", "backlog")
PROTOCOLS = ("http", "https", "grpc", "grpcs")
FILES, LINES, SERIES, TARGETS, TENANTS = 300, 4300, 500_000, 5000, 40


def block(name: str, *lines: str) -> str:
    return "\n".join([name + " {", *lines, "}\n"])


@functools.cache
def large_page() -> bytes:
    row = b'kube_pod_status_phase{namespace="team-%d",pod="checkout-7d9f8c6b5-%06x",uid="0a1b2c3d-1111-2222-3333-%012x",phase="p%d"} 1\n'
    return b"".join(row % (n % 200, n // 5, n // 5, n % 5) for n in range(SERIES))


def write_logs(directory: Path) -> None:
    text = b"".join(b'2026-03-01T10:00:00.000000001Z stdout F {"level":"info","msg":"order %06d %s"}\n' % (n, b"accepted " * 9) for n in range(LINES - 1))
    directory.mkdir()
    for n in range(FILES):
        (directory / f"{n}.log").write_bytes(b"file %d\n" % n + text)


class Scenario:
    def __init__(self, rows: list[str], protocol: str, directory: Path, backend: Backend, ports: list[int]) -> None:
        self.rows, self.protocol, self.directory, self.backend = rows, protocol, directory, backend
        self.port, self.burst_port = ports
        self.acknowledged: set[bytes] = set()
        self.numbers = itertools.count()
        self.tls: ssl.SSLContext | None = None

    def configure(self) -> str:
        address = self.backend.address
        exporter = "otelcol.exporter.otlphttp.out.input"
        config = block('otelcol.exporter.otlphttp "out"', block("client", f'endpoint = "http://{address}"', 'compression = "none"'))
        config += self.configure_scrape("small", f'[{{__address__ = "{address}"}}]', "2s")
        if "explosion" in self.rows:
            settings = 'metrics_flush_interval = "5s"', block("histogram", block("explicit")), block("output", f"metrics = [{exporter}]")
            config += block('otelcol.connector.spanmetrics "all"', *settings)
            exporter += ", otelcol.connector.spanmetrics.all.input"
        output = block("output", f"traces = [{exporter}]")
        config += block('otelcol.receiver.otlp "small"', block("http", f'endpoint = "127.0.0.1:{self.port}"', "include_metadata = true"), output)
        config += block('otelcol.receiver.otlp "burst"', block(self.protocol[:4], f'endpoint = "127.0.0.1:{self.burst_port}"', self.configure_tls()), output)

        if "files" in self.rows:
            match = block("file_match", "enabled = true", 'sync_period = "1s"')
            config += block('loki.source.file "all"', f'targets = [{{__path__ = "{self.directory}/*.log"}}]', match, "forward_to = [loki.write.out.receiver]")
            config += block('loki.write "out"', block("endpoint", f'url = "http://{address}/push"'))
        if "scrape" in self.rows:
            config += self.configure_scrape("large", f'[{{__address__ = "{address}"}}]', "10s")
        if "bundle" in self.rows:
            prefix = "__meta_kubernetes_pod_label_"
            groups = [{"targets": [address], "labels": {f"{prefix}{k}": f"value-{k}-{n}" for k in range(30)}} for n in range(TARGETS)]
            (self.directory / "targets.json").write_text(json.dumps(groups))
            rules = [block("rule", f'source_labels = ["{prefix}{k}"]', f'target_label = "label_{k}"') for k in range(5)]
            config += block('discovery.file "pods"', f'files = ["{self.directory}/targets.json"]')
            config += block('discovery.relabel "pods"', "targets = discovery.file.pods.targets", *rules)
            config += self.configure_scrape("pods", "discovery.relabel.pods.output", "30m")
        return config

    def configure_scrape(self, name: str, targets: str, interval: str) -> str:
        settings = f"targets = {targets}", f'metrics_path = "/{name}"', f'scrape_interval = "{interval}"', f'scrape_timeout = "{interval}"'
        scrape = block(f'prometheus.scrape "{name}"', *settings, f"forward_to = [prometheus.remote_write.{name}.receiver]")
        return scrape + block(f'prometheus.remote_write "{name}"', block("endpoint", f'url = "http://{self.backend.address}/write/{name}"'))

    def configure_tls(self) -> str:
        if not self.protocol.endswith("s"):
            return ""
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout key -out cert"
        subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)
        self.tls = ssl.create_default_context(cafile=self.directory / "cert")
        self.tls.set_alpn_protocols(["h2" if self.protocol == "grpcs" else "http/1.1"])
        return block("tls", f'cert_file = "{self.directory}/cert"', f'key_file = "{self.directory}/key"')

    def export(self, body: bytes, tenant: str = "") -> bool:
        marker = b"request-%07d" % next(self.numbers)
        status, _ = request(self.port, "/v1/traces", body.replace(MARKER, marker, 1), tenant)
        assert status in (0, 200, 429, 503), f"status {status} is not retryable"
        if status == 200:
            self.acknowledged.add(marker)
        return status == 200

    def explode(self, node: Node) -> None:
        template = encode_spans(b"GET /users/######/orders/%d" % n for n in range(2000))

        def is_at_limit() -> float:
            for _ in range(10):
                self.export(template.replace(b"######", b"%06d" % next(self.numbers)))
            return node.metric("corten_memory_state_refusals_total")

        node.wait_until(is_at_limit, "span metrics to reach their limit")

    def send_burst(self, _node: Node) -> str:
        outcomes = asyncio.run(Burst(self.burst_port, self.protocol.startswith("grpc"), self.tls).send(self.acknowledged))
        assert outcomes["accepted"] and set(outcomes) <= {"accepted", "refused"}, dict(outcomes)
        return f"{outcomes['accepted']} requests accepted"

    def build_backlog(self, node: Node) -> str:
        """Many tenants send large requests, for which the backend hangs."""
        body = encode_spans([b"x" * 4000] * (LARGE_REQUEST_BYTES // 4000))
        for n in range(2 * TENANTS):
            node.wait_until(functools.partial(self.export, body, f"team-{n % TENANTS}"), "a large request to be accepted")
        node.wait_until(lambda: request(self.port, "/v1/traces", encode_spans([b"small"]).replace(MARKER, b"request-2000000"), "quiet")[0] == 200, "a quiet tenant's request")
        node.wait_until(lambda: b"request-2000000" in self.backend.markers, "a quiet tenant's delivery", 15)
        self.backend.accepts_large.set()
        return f"backlog of {TENANTS} tenants"

    def read_files(self, node: Node) -> str:
        for file in (self.directory.parent / "logs").iterdir():
            (self.directory / file.name).hardlink_to(file)
        node.wait_until(lambda: node.metric("loki_write_sent_entries_total") >= FILES * LINES, "all lines")
        return "all lines delivered"

    def begin_large_scrapes(self, node: Node) -> None:
        self.backend.large_page = large_page()
        self.backend.counts["/large"] = 0
        node.wait_until(lambda: self.backend.counts["/large"], "the first large scrape")

    def end_large_scrapes(self, node: Node) -> str:
        node.wait_until(lambda: self.backend.counts["/large"] > 1, "the second large scrape")
        self.backend.large_page = SMALL_PAGE
        node.wait_until(lambda: self.backend.counts["/large"] > 2, "the end of the large scrapes")
        return "large target " + ("stored" if self.backend.counts["/write/large"] > SERIES else "failed")

    def download_bundle(self, node: Node) -> str:
        status, body = request(node.admin, "/-/support?duration=1")
        assert status == 200, f"the support bundle has status {status}"
        return f"bundle of {len(body) >> 10} KiB"

    def run(self, node: Node) -> str:
        node.wait_until(lambda: self.backend.counts["small samples"], "the first sample")
        if "bundle" in self.rows:
            node.wait_until(lambda: node.metric("prometheus_scrape_targets_gauge") > TARGETS, "the targets")
        before = node.resident()
        if "explosion" in self.rows:
            self.explode(node)
        if "scrape" in self.rows:
            self.begin_large_scrapes(node)

        loads = {
            "files": self.read_files,
            "burst": self.send_burst,
            "explosion": self.send_burst,
            "scrape": self.end_large_scrapes,
            "bundle": self.download_bundle,
            "backlog": self.build_backlog,
        }
        with ThreadPoolExecutor(len(loads)) as pool:
            running = [pool.submit(load, node) for load in dict.fromkeys(loads[row] for row in self.rows)]
            while not all(load.done() for load in running):
                node.wait_until(lambda: self.export(encode_spans([b"small"])), "a small request to be accepted", 15)
                time.sleep(0.5)
            results = [load.result() for load in running]

        scrapes = self.backend.counts["/small"]
        node.wait_until(lambda: self.backend.counts["small samples"] > scrapes, "samples of the small target", 30)
        node.wait_until(lambda: self.acknowledged <= self.backend.markers, "the acknowledged requests")
        node.wait_until(lambda: node.resident() <= before + 30 + node.metric("corten_memory_state_bytes") / 2**20, f"a return to {before} MiB", 60)
        return ", ".join([f"before {before}", f"after {node.resident()}", *results])


def check(binary: str, root: str, rows: str, limit: int, protocol: str, ports: list[int]) -> bool:
    with tempfile.TemporaryDirectory(dir=root) as directory, Backend() as backend:
        scenario = Scenario(rows.split("+"), protocol, Path(directory), backend, ports[1:])
        with contextlib.closing(Node(binary, Path(directory), scenario.configure(), limit, ports[0])) as node:
            try:
                result, has_passed = scenario.run(node), node.peak < limit
            except (AssertionError, OSError) as error:
                result, has_passed = repr(error), False
        backend.shutdown()
    print(f"{'ok' if has_passed else 'FAILED'} {rows} over {protocol}: peak {node.peak} of {limit} MiB, {result}", flush=True)
    return has_passed


def main() -> None:
    # The explosion includes the burst.
    pairs = ["+".join(pair) for pair in itertools.combinations(ROWS, 2) if pair != ("burst", "explosion")]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--rows", nargs="+", default=[*ROWS, *pairs], help=f"any of {', '.join(ROWS)}; a+b runs both together")
    parser.add_argument("--limits", nargs="+", type=int, default=[128, 256, 512], help="in MiB")
    parser.add_argument("--protocols", nargs="+", choices=PROTOCOLS, help="of the burst; by default all if it runs alone, and otherwise http")
    parser.add_argument("--jobs", type=int, default=3, help="scenarios that run at a time, because each spends most of its time waiting")
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    with tempfile.TemporaryDirectory() as root, ProcessPoolExecutor(options.jobs) as pool:
        if any("files" in rows for rows in options.rows):
            write_logs(Path(root) / "logs")
        results = [
            pool.submit(check, options.binary, root, rows, limit, protocol, free_ports(3))
            for limit, rows in itertools.product(options.limits, options.rows)
            for protocol in options.protocols or (PROTOCOLS if rows in ("burst", "explosion") else ["http"])
        ]
    sys.exit(not all(result.result() for result in results))


if __name__ == "__main__":
    main()
