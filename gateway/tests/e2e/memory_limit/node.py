"""A gateway that is killed at its memory limit, and the mock that is its backend and its scrape targets."""

import collections
import contextlib
import re
import threading
import time
from pathlib import Path

from e2e.harness import Node, Response, wait_until

SMALL_PAGE = b"orders_total 1\n"
LARGE_REQUEST_BYTES = 4_000_000


class Backend:
    """`counts` has the scrapes or the received bytes of each path."""

    def __init__(self, testbed):
        self.large_page = SMALL_PAGE
        self.accepts_large = threading.Event()
        self.markers = set()
        self.counts = collections.Counter()
        self.address = testbed.backend(self.handle, keep_requests=False).address

    def handle(self, request):
        page = b""
        if request.method == "GET":
            self.counts[request.path] += 1
            page = self.large_page if request.path == "/large" else SMALL_PAGE
        self.counts[request.path] += len(request.body)
        if request.path == "/v1/traces":
            if len(request.body) >= LARGE_REQUEST_BYTES:
                self.accepts_large.wait(180)
            self.markers.update(re.findall(rb"request-\d{7}", request.body))
        elif request.path == "/write/small":
            self.counts["small samples"] += request.decompressed().count(b"orders_total")
        return Response(200, page, {"Content-Type": "text/plain"})


class LimitedNode(Node):
    """`limit` and `peak` are anonymous resident memory in MiB."""

    def __init__(self, binary, directory, config, limit):
        super().__init__(binary, directory, config, flags={"memory.limit": f"{limit}MiB"}, ports=("small", "burst"))
        self.limit, self.peak = limit, 0

    def start(self):
        super().start(wait=False)
        threading.Thread(target=self.watch, daemon=True).start()
        self.wait_until_ready()
        return self

    def resident(self):
        found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())
        return int(found[1]) >> 10 if found else 0

    def watch(self):
        with contextlib.suppress(OSError):
            while self.peak < self.limit:
                self.peak = max(self.peak, self.resident())
                time.sleep(0.01)
            self.kill()

    def wait_until(self, condition, subject, seconds=180):
        def is_met():
            assert self.is_running(), f"{self.name} exited, with a peak of {self.peak} MiB"
            return condition()

        wait_until(is_met, subject, seconds, interval=0.5, details=lambda: f"{self.name} uses {self.resident()} MiB")
