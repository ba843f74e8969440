"""Starts a built-in exporter and its upstream exporter, and compares their metrics.

Each test file lists the known differences, with their reasons, as regular expressions in KNOWN.
"""

import json
import os
from dataclasses import dataclass
from pathlib import Path
from threading import Thread

import pytest

from e2e.exporters_compare.expositions import differences, fetch, scrape, unexpected
from e2e.harness import Process, free_port, wait_until

SINGLE_DASH_LISTEN = "-web.listen-address=127.0.0.1:{port}"
CADVISOR_LISTEN = "--listen_ip=127.0.0.1 --port={port}"


def exporters_suite(*needs):
    """The markers for exporters that Debian packages or that build quickly."""
    return [pytest.mark.suite("exporters", part="exporters"), pytest.mark.needs(*needs), pytest.mark.timeout(300)]


def upstream_suite(*needs):
    """The markers for exporters that are slow to build. The namespace has no external link."""
    suite = pytest.mark.suite("upstream-exporters", part="exporters")
    return [suite, pytest.mark.needs("root", *needs), pytest.mark.namespaces("net"), pytest.mark.timeout(900)]


def cadvisor_binary():
    assert os.environ.get("CADVISOR"), "set CADVISOR to the path of a cAdvisor binary"
    return Path(os.environ["CADVISOR"]).resolve()


@dataclass
class Exporter:
    process: Process
    url: str

    def start(self):
        """Scrapes exactly once. With the status 400 or 500, the endpoint exists but requires parameters."""
        self.process.ready = lambda: fetch(self.url, check=False).status_code in (200, 400, 500)
        self.process.start()
        return self


def start_builtin(testbed, name, arguments, blocks="", other_components=""):
    # JSON values are also valid in the configuration language.
    lines = "".join(f"\t{argument} = {json.dumps(value)}\n" for argument, value in arguments.items())
    config = f'prometheus.exporter.{name} "compared" {{\n{lines}{blocks}}}\n{other_components}'
    node = testbed.node(config, start=False)
    return Exporter(node, f"{node.url}/api/v0/component/prometheus.exporter.{name}.compared/metrics").start()


def start_upstream(testbed, program, *flags, listen="--web.listen-address=127.0.0.1:{port}", environment=None):
    """A free port replaces {port} in the `listen` flags and in the environment."""
    port = free_port()
    environment = {name: value.format(port=port) for name, value in (environment or {}).items()}
    process = testbed.process(program, *listen.format(port=port).split(), *flags, environment=environment, start=False)
    return Exporter(process, f"http://127.0.0.1:{port}/metrics").start()


def serve(testbed, server):
    """Runs a mock of the `socketserver` module until the test ends, and returns its port."""
    server.daemon_threads = True
    Thread(target=testbed.enter_context(server).serve_forever, daemon=True).start()
    testbed.callback(server.shutdown)
    return server.server_address[1]


def compare(ours, theirs, known, slack=0.02, **options):
    """Returns the unexpected differences and upstream's exposition. The options are those of `scrape`."""
    before, upstream, after = (scrape(exporter.url, **options) for exporter in (ours, theirs, ours))
    return unexpected(differences(upstream, before, after, slack), known), upstream


def assert_same(ours, theirs, known, slack=0.02, **options):
    """Returns upstream's exposition."""
    found, upstream = compare(ours, theirs, known, slack, **options)
    assert not found, "\n".join(found)
    return upstream


def wait_until_same(ours, theirs, known, slack=0.02):
    """Polls until all series agree at once, because a gauge of a live host can rise and fall between two scrapes."""
    found = []

    def is_same():
        try:
            found[:], _ = compare(ours, theirs, known, slack)
        except OSError as error:
            pytest.fail(f"a scrape failed: {error}")
        return not found

    wait_until(is_same, "the exporters agree", 30, interval=0.5, details=lambda: found)
