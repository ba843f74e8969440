"""Measures the paint time and size of each page on a gateway with 500 components, as the median of ten visits.

Usage: PYTHONPATH=gateway/tests/e2e weigh.py CORTEN CHROMIUM
"""

import statistics
import subprocess
import sys
import tempfile
import urllib.request

from browser import Browser, Page
from check import PATIENCE, WEIGHT, free, get, wait

COMPONENTS = 500
VISITS = 10
PAINT = 100  # milliseconds

# The time of the first paint, in milliseconds since navigation began.
PAINTED = """new Promise((done) => new PerformanceObserver((list) => {
  const [painted] = list.getEntriesByName("first-contentful-paint");
  if (painted) done(painted.startTime);
}).observe({ type: "paint", buffered: true }))"""

PAGES = {
    "overview": "/",
    "pipeline": "/graph",
    "component": "/component/prometheus.relabel.r7",
    "queues": "/queues",
    "live": "/live",
    "missing": "/missing",
    "missing target": "/missing?q=shop-7",
    "missing trace": "/missing?q=" + "a" * 32,
    "cost": "/cost",
    "cluster": "/clustering",
}


DESTINATION = """
prometheus.remote_write "w%d" {
	endpoint {
		url = "http://%s/push"
	}
}
"""

SCRAPE = """
discovery.relabel "d%(number)d" {
	targets = [{ __address__ = "%(address)s", app = "shop-%(number)d" }]
}

prometheus.scrape "s%(number)d" {
	targets    = discovery.relabel.d%(number)d.output
	forward_to = [prometheus.relabel.r%(number)d.receiver]
}

prometheus.relabel "r%(number)d" {
	forward_to = [prometheus.remote_write.w%(to)d.receiver]

	rule {
		action = "labeldrop"
		regex  = "x"
	}
}
"""


def configuration(address):
    """Returns scrape components, each with its own rules, that write to ten unreachable destinations."""
    destinations = [DESTINATION % (number, address) for number in range(10)]
    scrapes = [
        SCRAPE % {"number": number, "address": address, "to": number % 10} for number in range((COMPONENTS - 10) // 3)
    ]
    return "".join(destinations + scrapes)


def main(corten, chromium):
    admin, closed = free(2)
    with tempfile.TemporaryDirectory() as folder:
        with open(f"{folder}/config.alloy", "w") as file:
            file.write(configuration(closed))
        command = [corten, "run", f"{folder}/config.alloy", f"--server.http.listen-addr={admin}", f"--storage.path={folder}/data"]
        with open(f"{folder}/log", "w") as log:
            gateway = subprocess.Popen(command, stdout=log, stderr=log)
        browser = Browser(chromium)
        try:
            wait("the gateway is ready", lambda: get(admin, "/-/ready"))
            page, is_over = Page(browser), False
            page.show(1280, 900)
            page.call("Network.setCacheDisabled", cacheDisabled=True)
            for name, path in PAGES.items():
                paints, weights = [], []
                for _ in range(VISITS):
                    page.open(f"http://{admin}{path}")
                    paints.append(page.run(PAINTED))
                    page.note()
                    weights.append(page.bytes)
                paint, weight = statistics.median(paints), statistics.median(weights)
                is_over |= paint > PAINT or weight > WEIGHT
                print(f"{name:15} {weight / 1000:6.1f} kB, painted after {paint:4.0f} ms")
        finally:
            browser.close()
            gateway.terminate()
            gateway.wait(PATIENCE)
    if is_over:
        raise SystemExit(f"above {WEIGHT / 1000:.0f} kB or {PAINT} ms")


if __name__ == "__main__":
    main(*sys.argv[1:3])
