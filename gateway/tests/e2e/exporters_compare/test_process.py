"""Compares ncabatoff's process-exporter with Corten on the same processes.

Usage: PYTHONPATH=gateway/tests/e2e process.py CORTEN EXPORTER [PATTERN]

The arguments are the paths of corten and process-exporter, and a pattern for command lines. Without PATTERN, the
script starts its own processes. Exits with 0 if all differences are known.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from expositions import tell
from program import compare_live, corten, original

OWN = "work-to-[c]ompare"

MATCHER = """
	matcher {
		name    = "{{.Comm}}"
		cmdline = [%s]
	}
"""

WORKER = """
import os, subprocess, threading, time
name = "{name}"
open("/proc/self/comm", "w").write(name)
named = threading.Barrier({threads} + 1)
def work():
    open("/proc/thread-self/comm", "w").write(name + "-thread")
    named.wait()
    while True:
        sum(range(10000))
        time.sleep(0.01)
for _ in range({threads}):
    threading.Thread(target=work).start()
if {children}:
    child = subprocess.Popen(["sleep", "300"])
with open(os.devnull, "w") as held:
    named.wait()
    print("ready", flush=True)
    time.sleep(300)
"""

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process.
    r": (go|process|promhttp)_|process_exporter_build_info",
    # They change from one moment to the next.
    r"value of namedprocess_namegroup_(states|threads_wchan)",
    # Reading them causes context switches.
    r"value of namedprocess_namegroup_(thread_)?context_switches_total",
    # Upstream does not count a thread's usage from before it first saw the thread.
    r"value of namedprocess_namegroup_thread_\w+\{'groupname': 'late'",
    # Partial reads depend on which processes exit during the scrape.
    r"value of namedprocess_scrape_",
)


def main(program: str, exporter: str, pattern: str = "") -> int:
    """Runs the comparison and prints the differences."""
    running: list[subprocess.Popen[bytes]] = []

    def work(name: str, threads: int, children: int) -> None:
        code = WORKER.format(name=name, threads=threads, children=children)
        # Use a new process group, so that its children can be stopped with it.
        worker = subprocess.Popen([sys.executable, "-c", code, "work-to-compare"], start_new_session=True, stdout=subprocess.PIPE)
        running.append(worker)
        assert worker.stdout and worker.stdout.readline(), f"the worker {name} did not start"

    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        try:
            if not pattern:
                for name, threads, children in (("web", 3, 0), ("web", 3, 1), ("single", 0, 1), ("busy", 1, 0)):
                    work(name, threads, children)
                time.sleep(1)
            config = Path(folder, "config.yml")
            group = {"name": "{{.Comm}}", "cmdline": [pattern or OWN]}
            config.write_text(json.dumps({"process_names": [group]}))
            # Each exporter has its own baseline, so no page fault may occur between their starts.
            for process in running:
                os.killpg(process.pid, signal.SIGSTOP)
                os.waitpid(process.pid, os.WUNTRACED)
            ours = stack.enter_context(corten(program, "process", {}, MATCHER % json.dumps(pattern or OWN)))
            flags = ("-children", "-threads", "-gather-smaps", f"-config.path={config}")
            theirs = stack.enter_context(original(exporter, *flags, listen="-web.listen-address=127.0.0.1:{port}"))
            for process in running:
                os.killpg(process.pid, signal.SIGCONT)
            # Both count from their first scrape. Processes started later count from their start.
            time.sleep(1)
            if not pattern:
                work("late", 2, 1)
            time.sleep(2)
            found, there = compare_live(ours, theirs, KNOWN, slack=0.2)
        finally:
            for process in running:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
