"""Runs servers, upstream exporters and Corten for the duration of a comparison."""

import json
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from expositions import Exposition, differences, free_port, scrape, unexpected

SERVED = "http://127.0.0.1:{port}/api/v0/component/prometheus.exporter.{exporter}.compared/metrics"


@dataclass
class Exporter:
    """A process that exposes metrics."""

    pid: int
    url: str


@contextmanager
def started(
    *command: str, user: str | None = None, folder: Path | None = None, environment: Mapping[str, str] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    """Starts a process and stops it when the context exits."""
    quiet = subprocess.DEVNULL
    running = subprocess.Popen(command, stdout=quiet, stderr=quiet, user=user, cwd=folder, env=environment)
    try:
        yield running
    finally:
        running.terminate()
        running.wait()


@contextmanager
def original(
    program: str,
    *flags: str,
    listen: str = "--web.listen-address=127.0.0.1:{port}",
    environment: Mapping[str, str] | None = None,
) -> Iterator[Exporter]:
    """Starts an upstream exporter. `listen` holds its address flags, unless the address is in the environment."""
    port = free_port()
    if environment is not None:
        environment = {name: value.replace("{port}", str(port)) for name, value in environment.items()}
    with started(program, *listen.format(port=port).split(), *flags, environment=environment) as running:
        yield shown(running, f"http://127.0.0.1:{port}/metrics")


@contextmanager
def corten(program: str, exporter: str, arguments: Mapping[str, object], blocks: str = "", more: str = "") -> Iterator[Exporter]:
    """Starts Corten with one exporter, given its arguments, its blocks and any additional configuration."""
    port = free_port()
    # JSON values are also valid in the configuration language.
    lines = "".join(f"\t{name} = {json.dumps(value)}\n" for name, value in arguments.items())
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        file = Path(folder, "config.alloy")
        file.write_text(f'prometheus.exporter.{exporter} "compared" {{\n{lines}{blocks}}}\n{more}')
        flags = (f"--storage.path={folder}/data", f"--server.http.listen-addr=127.0.0.1:{port}")
        with started(program, "run", str(file), *flags) as running:
            yield shown(running, SERVED.format(port=port, exporter=exporter))


def shown(running: subprocess.Popen[bytes], url: str) -> Exporter:
    """Waits until a process serves its metrics."""
    while True:
        try:
            urllib.request.urlopen(url, timeout=20).close()
            return Exporter(running.pid, url)
        except OSError as error:
            # These statuses mean that the endpoint exists but requires parameters.
            if getattr(error, "code", 0) in (400, 500):
                return Exporter(running.pid, url)
            if running.poll() is not None:
                raise SystemExit(f"ended with {running.returncode}: {running.args!r}") from None
            time.sleep(0.05)


def compare(ours: Exporter, theirs: Exporter, slack: float = 0.02) -> tuple[list[str], Exposition]:
    """Returns the differences between two exporters, and upstream's exposition."""
    before, there, after = scrape(ours.url), scrape(theirs.url), scrape(ours.url)
    return differences(there, before, after, slack), there


def compare_live(ours: Exporter, theirs: Exporter, known: tuple[str, ...], slack: float = 0.02) -> tuple[list[str], Exposition]:
    """Polls until all series agree at once, because a gauge of a live host can rise and fall between two scrapes."""
    deadline = time.monotonic() + 30
    while True:
        found, there = compare(ours, theirs, slack)
        if not unexpected(found, known) or time.monotonic() > deadline:
            return found, there
        time.sleep(0.5)
