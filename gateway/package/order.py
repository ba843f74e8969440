#!/usr/bin/env python3
"""Writes order.txt: the functions that a gateway runs to start, to scrape, and to forward and process OTLP.

Usage: order.py CORTEN LOADTEST: the optimised programs. It needs valgrind and strace, and takes some minutes.

build.rs has the linker put these functions beside each other. The kernel maps a program in pieces of 64 KiB and more, so
a few megabytes of code that are strewn over all of it make most of it resident. A list that has become old costs only memory.

order.txt has no symbol hashes, because most builds change them. A second list, CORTEN.order, uses them to put first those
instances of a generic function that ran. To link the same commit with it, set CORTEN_LINK_ORDER to its absolute path.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "exporters_compare"))

from cost import PIPELINE, sink  # noqa: E402
from program import corten  # noqa: E402

# Long enough for what the WAL does only now and then.
SECONDS = 45

# Letters of a name that are kept: the linker takes each function that begins with them.
NAME_MAX = 100

# Instances of a generic function from which on they are told apart.
INSTANCES_MANY = 4

# A scrape through a connection: of what the sink says to a GET.
OVER_HTTP = """
prometheus.scrape "other" {
	targets         = [{"__address__" = "127.0.0.1:PORT"}]
	scrape_interval = "INTERVALs"
	scrape_timeout  = "INTERVALs"
	forward_to      = [prometheus.remote_write.here.receiver]
}
"""


def traced(program: str, folder: Path) -> str:
    """A program that runs this one, and notes in the folder what it calls."""
    script = folder / "corten"
    tool = f"valgrind --quiet --tool=callgrind --demangle=no --show-below-main=yes --callgrind-out-file='{folder}/calls.%p'"
    # PR_GET_AUXV reports a vDSO that valgrind has unmapped. If it fails, rustix reads valgrind's /proc/self/auxv instead.
    tool = f"strace -D -f --seccomp-bpf -o /dev/null -e trace=prctl -e inject=prctl:error=EINVAL {tool}"
    script.write_text(f"#!/bin/sh\nexec {tool} '{Path(program).resolve()}' \"$@\"\n")
    script.chmod(0o755)
    return str(script)


def whole(symbol: str) -> str:
    """A name without the number of a clone, or of a recursion."""
    return re.sub(r"(\.(llvm|cold|isra|part|constprop)\b|'\d+$).*", "", symbol)


def stable(symbol: str) -> str:
    """The beginning of a name, without Rust's hash."""
    return re.sub(r"17h[0-9a-f]{16}E$", "", symbol)[:NAME_MAX]


def called(folder: Path) -> set[str]:
    """The functions that the runs in a folder have called."""
    texts = (file.read_text() for file in folder.glob("calls.*"))
    return {whole(name) for text in texts for name in re.findall(r"(?m)^c?fn=\(\d+\) (\S+)$", text)}


def ordered(functions: set[str], symbols: set[str]) -> list[list[str]]:
    """What lies together: what has run, and then the other instances of its generic functions."""
    instances = Counter(map(stable, symbols))
    own = functions & symbols
    generic = {function for function in own if instances[stable(function)] >= INSTANCES_MANY and "17h" in function}
    first = {stable(function) for function in own - generic} | {f"{stable(function)[:40]}*{function[-17:]}" for function in generic}
    return [sorted(first), sorted(set(map(stable, generic)))]


def remove_hashes(patterns: list[str]) -> list[str]:
    """Omits single instances of generic functions, and replaces the standard library's crate hashes with wildcards."""
    names = (pattern for pattern in patterns if "*" not in pattern)
    return sorted({re.sub(r"Cs[0-9A-Za-z]+(_|$)", "Cs*", name) if name.startswith("_R") else name for name in names})


def main(program: str, loadtest: str) -> None:
    """Runs, and writes the list."""
    with tempfile.TemporaryDirectory() as name, sink() as port:
        folder = Path(name)
        gateway = traced(program, folder)
        pipeline = (PIPELINE + OVER_HTTP).replace("PORT", str(port)).replace("INTERVAL", "10")
        with corten(gateway, "unix", {}, more=pipeline):
            time.sleep(SECONDS)
        load = ["--no-tonic", "--items=10", "--repeats=1", "--duration=1s", "--rate=2000"]
        subprocess.run([loadtest, "bench", f"--gateway={gateway}", *load], check=True)
        functions = called(folder)
        # The adaptive sampler's output depends on a rate that valgrind cannot reach.
        pipelines = "logs-enrich,logs-to-loki,metrics-forward,metrics-to-remote-write,traces-enrich,traces-sample"
        load = ["--items=4000", "--repeats=1", "--rate=2000", f"--pipelines={pipelines}"]
        # This benchmark kills the gateway, so callgrind cannot write its file at exit.
        periodic = {**os.environ, "VALGRIND_OPTS": "--dump-every-bb=1000000"}
        subprocess.run([loadtest, "pipelines", f"--gateway={gateway}", *load], check=True, env=periodic)
        with_processing = called(folder)
    symbols = subprocess.run(["nm", "--defined-only", "--just-symbols", program], capture_output=True, text=True, check=True)
    defined = set(map(whole, symbols.stdout.split()))
    forwarding, _ = ordered(functions, defined)
    processing, generic = ordered(with_processing, defined)
    groups = [forwarding, sorted(set(processing) - set(forwarding)), generic]
    Path(f"{program}.order").write_text("\n\n".join(map("\n".join, groups)) + "\n")
    groups = [remove_hashes(group) for group in groups]
    Path(__file__).with_name("order.txt").write_text("\n\n".join(map("\n".join, groups)) + "\n")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
