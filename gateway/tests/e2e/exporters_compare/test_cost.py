"""Measures the cost of host and container metrics for Corten and the upstream exporters, in turn.

Usage: PYTHONPATH=gateway/tests/e2e python3 cost.py CORTEN NODE_EXPORTER [CADVISOR]

The arguments are the paths of corten, node_exporter and cadvisor. With cadvisor, the script creates cgroups, which
requires root. Prints a table of medians over several rounds.
"""

import gzip
import os
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from statistics import median
from threading import Thread

from groups import groups
from program import Exporter, corten, original

ROUNDS = 7
SCRAPES = 100
CONTAINERS = 200

# A typical scrape interval, in seconds.
INTERVAL = 15

PIPELINE = """
prometheus.scrape "machine" {
	targets         = prometheus.exporter.unix.compared.targets
	scrape_interval = "INTERVALs"
	forward_to      = [prometheus.remote_write.here.receiver]
}

prometheus.remote_write "here" {
	endpoint {
		url = "http://127.0.0.1:PORT/"
	}
}
"""


class Sink(BaseHTTPRequestHandler):
    """A mock remote write backend and scrape target."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:  # noqa: N802
        """Accepts a remote write request."""
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def do_GET(self) -> None:  # noqa: N802
        """Serves one series."""
        page = gzip.compress(b'# HELP seen_total Seen.\n# TYPE seen_total counter\nseen_total{by="sink"} 1.5\n')
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Encoding", "gzip")
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page)

    def log_message(self, *_: object) -> None:
        """Disables request logging."""


@contextmanager
def sink() -> Iterator[int]:
    """Starts a sink and yields its port."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Sink) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of all threads of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def memory(pid: int, part: str) -> float:
    """Returns one component of a process's memory, in MiB."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{part}:")) / 1024


def look(exporter: Exporter) -> int:
    """Scrapes an exporter and returns its number of series."""
    with urllib.request.urlopen(exporter.url, timeout=60) as answer:
        return sum(not line.startswith(b"#") for line in answer)


def in_a_row(exporter: Exporter) -> float:
    """Returns CPU milliseconds per scrape."""
    before = cpu_seconds(exporter.pid)
    for _ in range(SCRAPES):
        look(exporter)
    return (cpu_seconds(exporter.pid) - before) / SCRAPES * 1000


def at_intervals(exporter: Exporter) -> float:
    """Returns CPU milliseconds per second, including work between scrapes."""
    before = cpu_seconds(exporter.pid)
    look(exporter)
    time.sleep(INTERVAL)
    return (cpu_seconds(exporter.pid) - before) / INTERVAL * 1000


def compare(what: str, ours: Exporter, theirs: Exporter, measure: Callable[[Exporter], float]) -> None:
    """Measures both in turn, and prints a row."""
    series = [look(ours), look(theirs)]
    rounds = [(measure(ours), measure(theirs)) for _ in range(ROUNDS)]
    here, there = (median(values) for values in zip(*rounds, strict=True))
    ratio = median(here / there for here, there in rounds)
    print(f"| {what} | {here:.2f} ms, {series[0]} series | {there:.2f} ms, {series[1]} series | {ratio:.2f} |", flush=True)


def idle(program: str) -> None:
    """Prints the program's memory use while it scrapes the host periodically."""
    with sink() as port:
        pipeline = PIPELINE.replace("PORT", str(port)).replace("INTERVAL", str(INTERVAL))
        with corten(program, "unix", {}, more=pipeline) as ours:
            time.sleep(10 * INTERVAL)
            all_of_it, own = memory(ours.pid, "VmRSS"), memory(ours.pid, "RssAnon")
    print(
        f"resident after {10 * INTERVAL} s with a scrape every {INTERVAL} s: {all_of_it:.1f} MiB, {own:.1f} MiB without the program's file"
    )


def main(program: str, node_exporter: str, cadvisor: str = "") -> None:
    """Runs the measurements and prints the table."""
    print("| CPU time | Corten | the original | ratio |\n|---|--:|--:|--:|")
    with corten(program, "unix", {}) as ours, original(node_exporter) as theirs:
        compare("a scrape of `unix`", ours, theirs, in_a_row)
    if cadvisor:
        listen = "--listen_ip=127.0.0.1 --port={port}"
        with ExitStack() as stack:
            stack.enter_context(groups(CONTAINERS))
            ours = stack.enter_context(corten(program, "cadvisor", {}))
            theirs = stack.enter_context(original(cadvisor, listen=listen))
            name = f"a second of `cadvisor` with {CONTAINERS} groups and a scrape every {INTERVAL} s"
            compare(name, ours, theirs, at_intervals)
    idle(program)


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    main(*sys.argv[1:])
