#!/usr/bin/env python3
"""Writes order.txt, the functions that common workloads run. build.rs links them next to each other.

The kernel maps a program in pieces of 64 KiB or more, so a few megabytes of scattered code make most of it resident.
An outdated list costs only memory.

Usage: order.py target/release. It needs the packages in loadtest/collector/requirements.txt, and takes three minutes.
"""

# mypy: disable-error-code="import-not-found"

import dataclasses
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
from array import array
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

PACKAGE = Path(__file__).resolve().parent
sys.path[:0] = [str(PACKAGE.parent / "tests/exporters_compare"), str(PACKAGE.parents[1] / "loadtest/collector")]

from cost import PIPELINE, sink
from measurement import Backend, find_free_port, measure_collector
from program import corten
from telemetry import generate_input
from workloads import WORKLOADS, Workload

# Long enough for the periodic tasks of the WAL.
SCRAPE_SECONDS = 45

# lld compares every pattern with every section, so a pattern must exclude this much unused code to be worth its time.
# The first groups are resident in most gateways, so they get more patterns.
PATTERN_COST_BYTES = defaultdict(lambda: 2048, {"all workloads": 256, "batch-only": 256})

MAX_PATTERN_LENGTH = 120

PIPELINES = ["logs-enrich,traces-enrich", "traces-sample", "logs-to-loki", "metrics-forward,metrics-to-remote-write"]

HTTP_SCRAPE = """
prometheus.scrape "other" {
	targets         = [{"__address__" = "127.0.0.1:PORT"}]
	scrape_interval = "INTERVALs"
	scrape_timeout  = "INTERVALs"
	forward_to      = [prometheus.remote_write.here.receiver]
}
"""


class Function(NamedTuple):
    crate: str
    # The name of its section, without `.text.` and without hashes.
    section: str
    address: int
    size: int


class Pattern(NamedTuple):
    prefix: str
    matches: list[Function]
    unused_bytes: int


def read_output(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def remove_hashes(section: str) -> str:
    """The standard library's names start with `_R` and contain hashes throughout."""
    return re.sub(r"(?<=17h)[0-9a-f]{16}E.*|(?<=\b_R).*|\.(llvm|isra|part|constprop)\b.*", "", section)[:MAX_PATTERN_LENGTH]


def read_sections(build: Path) -> dict[str, dict[str, str]]:
    """Maps each symbol to its section in each crate that defines it."""
    standard_library = Path(read_output("rustc", "--print=target-libdir").strip())
    sections: dict[str, dict[str, str]] = defaultdict(dict)
    for archive in sorted([*build.glob("deps/*.rlib"), *standard_library.glob("*.rlib")], key=os.path.getmtime):
        crate = archive.name.removeprefix("lib").split("-")[0]
        for section, symbol in re.findall(r" F \.text\.(\S+)\t\w+ (?:\.\w+ )?(\S+)", read_output("objdump", "--syms", archive)):
            sections[symbol][crate] = section
    return sections


def read_functions(build: Path) -> list[Function]:
    """Lists the binary's functions that have a section of their own."""
    sections = read_sections(build)
    functions = set()
    current_crate = ""
    for line in read_output("readelf", "--syms", "--wide", build / "corten").splitlines():
        match line.split():
            case [_, _, _, "FILE", *_, name]:
                current_crate = name.split(".")[0]
            case [_, address, size, "FUNC", *_, symbol] if symbol in sections:
                # The copies of an inline function share a name. Each is listed after the name of its object file.
                crate = current_crate if current_crate in sections[symbol] else min(sections[symbol])
                functions.add(Function(crate, remove_hashes(sections[symbol][crate]), int(address, 16), int(size, 0)))
    return sorted(functions)


def run_collector_workload(workload: Workload, gateway: str) -> None:
    workload = dataclasses.replace(workload, items=workload.items // 5)
    flags = ["--config.format=otelcol", "--stability.level=experimental", f"--server.http.listen-addr=127.0.0.1:{find_free_port()}"]
    measurement = measure_collector([gateway, "run", *flags], workload, generate_input(workload), Backend(), None)
    if not measurement.delivered_items:
        sys.exit("the gateway delivered nothing in time, so the list would be incomplete; retry on an idle host")


def run_loadtest(build: Path, arguments: list[str], gateway: str) -> None:
    read_output(build / "loadtest", *arguments, "--repeats=1", f"--gateway={gateway}")


def run_tenants(build: Path, gateway: str) -> None:
    # So few requests cannot meet the CPU targets, so the report shows success better than the exit status does.
    command = [str(build / "loadtest"), "tenants", "--rows=many-tenants", "--requests=40", f"--gateway={gateway}"]
    if "idle tenants" not in subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout:
        sys.exit("the tenants workload failed, so the list would be incomplete")


def run_scrapes(gateway: str) -> None:
    with sink() as port:
        pipeline = (PIPELINE + HTTP_SCRAPE).replace("PORT", str(port)).replace("INTERVAL", "10")
        with corten(gateway, "unix", {}, more=pipeline):
            time.sleep(SCRAPE_SECONDS)


def list_workloads(build: Path) -> Iterator[tuple[str, Callable[[str], None]]]:
    for name, workload in WORKLOADS.items():
        yield name, partial(run_collector_workload, workload)
    for name in PIPELINES:
        yield name, partial(run_loadtest, build, ["pipelines", "--items=20000", "--rate=20000", f"--pipelines={name}"])
    yield "forwarding", partial(run_loadtest, build, ["bench", "--no-tonic", "--items=10", "--duration=1s", "--rate=2000"])
    yield "tenants", partial(run_tenants, build)
    yield "scraping", run_scrapes


def trace_workloads(build: Path, functions: list[Function]) -> dict[str, set[int]]:
    """Returns the addresses of the functions that each workload calls."""
    with tempfile.TemporaryDirectory() as directory:
        files = {name: Path(directory, name) for name in ("LD_PRELOAD", "FUNCTIONS_FILE", "CALLS_FILE")}
        read_output("cc", "-O2", "-shared", "-fPIC", PACKAGE / "first_calls.c", "-o", files["LD_PRELOAD"])
        files["FUNCTIONS_FILE"].write_bytes(array("Q", sorted({function.address for function in functions})))

        command = ["env", *(f"{name}={path}" for name, path in files.items()), str(build / "corten")]
        gateway = Path(directory, "corten")
        gateway.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        gateway.chmod(0o755)

        calls = {}
        for name, run_workload in list_workloads(build):
            run_workload(str(gateway))
            calls[name] = set(array("Q", files["CALLS_FILE"].read_bytes()))
            files["CALLS_FILE"].unlink()
            print(f"{name}: {len(calls[name])} functions", flush=True)
        return calls


def choose_patterns(functions: list[Function], called: set[int], cost: int) -> list[Pattern]:
    """Finds the cheapest prefixes that match all called functions. `functions` are sorted, and belong to one crate."""
    names = [function.section for function in functions if function.address in called]
    if not names:
        return []

    prefix = os.path.commonprefix(names)
    matches = [function for function in functions if function.section.startswith(prefix)]
    single = Pattern(prefix, matches, sum(function.size for function in matches if function.address not in called))
    if prefix in names:
        return [single]

    branches = groupby(matches, lambda function: function.section[: len(prefix) + 1])
    separate = [pattern for _, branch in branches for pattern in choose_patterns(list(branch), called, cost)]
    return min([single], separate, key=lambda patterns: sum(cost + pattern.unused_bytes for pattern in patterns))


def choose_crate_patterns(functions: list[Function], called: set[int], cost: int) -> list[Pattern]:
    """A crate that mostly runs, such as the allocator, is kept whole: its other functions depend on timing."""
    unused_bytes = sum(function.size for function in functions if function.address not in called)
    if 2 * unused_bytes < sum(function.size for function in functions):
        return [Pattern("", functions, unused_bytes)]
    return choose_patterns(functions, called, cost)


def format_order(functions: list[Function], calls: dict[str, set[int]]) -> str:
    """Starts with the functions that all workloads call. Each workload then adds those that are still missing."""
    lines = ["# Generated by order.py. Each crate is followed by patterns for its sections."]
    for name, called in {"all workloads": set.intersection(*calls.values()), **calls}.items():
        lines += ["", f"# {name}"]
        placed: set[Function] = set()
        for crate, members in groupby(functions, lambda function: function.crate):
            if patterns := choose_crate_patterns(list(members), called, PATTERN_COST_BYTES[name]):
                lines += [f"[{crate}]", *(f".text.{pattern.prefix}*" for pattern in patterns)]
                placed.update(*(pattern.matches for pattern in patterns))

        functions = [function for function in functions if function not in placed]
        print(f"{name}: {sum(function.size for function in placed) >> 10} KiB")
    return "\n".join(lines) + "\n"


def main(build: Path) -> None:
    functions = read_functions(build)
    (PACKAGE / "order.txt").write_text(format_order(functions, trace_workloads(build, functions)))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).resolve())
