"""The `process` exporter matches ncabatoff's process-exporter on the same processes, threads and children."""

import json
import os
import signal
import sys
import time

from e2e.exporters_compare.exporters import (
    SINGLE_DASH_LISTEN,
    exporters_suite,
    start_builtin,
    start_upstream,
    wait_until_same,
)

UPSTREAM = "prometheus-process-exporter"
pytestmark = exporters_suite(UPSTREAM)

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


def test_process_matches_upstream(testbed):
    # Only the workers of this run have the marker in their command line.
    marker = f"worker-of-{os.getpid()}-"

    def start_worker(name, threads, children):
        code = WORKER.format(name=name, threads=threads, children=children)
        worker = testbed.process(sys.executable, "-c", code, marker, name=name, start=False)
        worker.ready = lambda: "ready" in worker.output()
        return worker.start()

    workers = [start_worker(*shape) for shape in (("web", 3, 0), ("web", 3, 1), ("single", 0, 1), ("busy", 1, 0))]
    time.sleep(1)
    config = testbed.directory / "config.yml"
    config.write_text(json.dumps({"process_names": [{"name": "{{.Comm}}", "cmdline": [marker]}]}))

    # Each exporter has its own baseline, so no page fault may occur between their starts.
    for worker in workers:
        os.killpg(worker.pid, signal.SIGSTOP)
        os.waitpid(worker.pid, os.WUNTRACED)
    ours = start_builtin(testbed, "process", {}, MATCHER % json.dumps(marker))
    flags = ("-children", "-threads", "-gather-smaps", f"-config.path={config}")
    theirs = start_upstream(testbed, UPSTREAM, *flags, listen=SINGLE_DASH_LISTEN)
    for worker in workers:
        os.killpg(worker.pid, signal.SIGCONT)

    # Both count from their first scrape. Processes started later count from their start.
    time.sleep(1)
    start_worker("late", 2, 1)
    time.sleep(2)
    wait_until_same(ours, theirs, KNOWN, slack=0.2)
