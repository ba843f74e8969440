"""Runs Faro's Web SDK in a browser and sends one item of each kind to `faro.receiver` from another origin.

Usage: faro.py CORTEN CHROMIUM NODE_MODULES
"""

import http.server
import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from browser import Browser, Page
from check import free

PATIENCE = 30  # seconds

CONFIG = """
faro.receiver "browsers" {
	log_format = "json"

	server {
		listen_port          = %(port)s
		api_key              = "key"
		cors_allowed_origins = ["%(site)s"]
	}

	sourcemaps {
		download_from_origins = ["%(site)s"]
		download_timeout      = "20s"
	}

	output {
		logs   = [otelcol.receiver.loki.lines.receiver]
		traces = [otelcol.exporter.otlphttp.sink.input]
	}
}

otelcol.receiver.loki "lines" {
	output {
		logs = [otelcol.exporter.otlphttp.sink.input]
	}
}

otelcol.exporter.otlphttp "sink" {
	encoding = "json"

	client {
		endpoint    = "%(site)s"
		compression = "none"
	}
}
"""

PAGE = """<!doctype html><meta charset="utf-8"><link rel="icon" href="data:,"><title>Shop</title>
<script src="/faro-web-sdk.js"></script><script src="/faro-web-tracing.js"></script><script src="/shop.min.js"></script>
"""
PROGRAM = 'function p(){throw new TypeError("no cart")}\n//# sourceMappingURL=shop.min.js.map\n'
# Maps the script's whole first line to line 7 of the source.
MAP = {"version": 3, "sources": ["cart.ts"], "names": [], "mappings": "AAMA,aAAE,+BAAA"}

SCRIPT = """{
  const { api } = GrafanaFaroWebSdk.initializeFaro({
    url: "http://%(receiver)s/collect",
    requestCompression: %(compressed)s,
    apiKey: "key",
    app: { name: "%(app)s", version: "1.2.3" },
    instrumentations: [...GrafanaFaroWebSdk.getWebInstrumentations(), new GrafanaFaroWebTracing.TracingInstrumentation()],
  });
  api.pushLog(["größe 日本"], { level: "warn", context: { shelf: "7" } });
  api.pushEvent("checkout", { items: "3" }, "sales");
  api.pushMeasurement({ type: "cart", values: { weight: 2.5 } });
  setTimeout(p);
  const span = api.getOTEL().trace.getTracer("till").startSpan("pay", { attributes: { cents: 1250, rate: 0.5 } });
  span.addEvent("card read");
  span.end();
  span.spanContext();
}"""

LINES = [
    {"kind": "log", "message": "größe 日本", "level": "warn", "context_shelf": "7"},
    {
        "kind": "event",
        "event_name": "checkout",
        "event_domain": "sales",
        "event_data_items": "3",
    },
    {"kind": "measurement", "type": "cart", "value_weight": 2.5},
    {"kind": "exception", "type": "TypeError", "value": "no cart"},
]


class Site(http.server.ThreadingHTTPServer):
    """Serves the page and accepts Corten's output."""

    def __init__(self, modules: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.files = {
            "/": PAGE,
            "/shop.min.js": PROGRAM,
            "/shop.min.js.map": json.dumps(MAP),
        }
        for name in ("faro-web-sdk", "faro-web-tracing"):
            self.files[f"/{name}.js"] = (
                modules / f"@grafana/{name}/dist/bundle/{name}.iife.js"
            ).read_text("utf-8")
        self.arrived = threading.Condition()
        self.lines: list[dict[str, Any]] = []
        self.spans: list[dict[str, Any]] = []

    def take(self, request: dict[str, Any]) -> None:
        with self.arrived:
            for resource in request.get("resourceLogs", []):
                for scope in resource["scopeLogs"]:
                    self.lines += [
                        json.loads(one["body"]["stringValue"])
                        for one in scope["logRecords"]
                    ]
            for resource in request.get("resourceSpans", []):
                for scope in resource["scopeSpans"]:
                    self.spans += [
                        one | {"resource": resource["resource"]}
                        for one in scope["spans"]
                    ]
            self.arrived.notify_all()

    def find(
        self, among: list[dict[str, Any]], wanted: dict[str, Any], page: Page
    ) -> dict[str, Any]:
        with self.arrived:
            found = self.arrived.wait_for(
                lambda: [one for one in among if wanted.items() <= one.items()],
                PATIENCE,
            )
        if not found:
            page.run("0")
            page.note()
            raise SystemExit(
                f"never arrived: {wanted}\nthe browser says: {page.faults}\narrived: {among}"
            )
        return found[0]


class Handler(http.server.BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        text = self.server.files.get(self.path)
        self.send_response(200 if text else 404)
        self.send_header(
            "Content-Type",
            f"text/{'html' if self.path == '/' else 'javascript'}; charset=utf-8",
        )
        self.end_headers()
        self.wfile.write((text or "").encode())

    def do_POST(self) -> None:
        self.server.take(
            json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        )
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


def await_port(port: int, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + PATIENCE
    while process.poll() is None and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.05)
    raise SystemExit("the receiver does not listen")


def expect(holds: bool, what: str, item: Any) -> None:
    if not holds:
        raise SystemExit(f"{what}: {item}")


def attributes(item: dict[str, Any]) -> dict[str, Any]:
    return {one["key"]: one["value"] for one in item["attributes"]}


def check(site: Site, page: Page, receiver: str, compressed: bool) -> None:
    app = "packed" if compressed else "shop"
    page.open(site.url)
    ids = page.run(
        SCRIPT
        % {"receiver": receiver, "app": app, "compressed": json.dumps(compressed)}
    )
    for wanted in LINES:
        line = site.find(site.lines, wanted | {"app_name": app}, page)
        expect("session_id" in line, "no session", line)
        if wanted["kind"] == "exception":
            expect(
                "cart.ts:7:" in line["stacktrace"], "not the place in the source", line
            )
    span = site.find(
        site.spans,
        {"name": "pay", "traceId": ids["traceId"], "spanId": ids["spanId"]},
        page,
    )
    numbers = {"cents": {"intValue": "1250"}, "rate": {"doubleValue": 0.5}}
    expect(numbers.items() <= attributes(span).items(), "other attributes", span)
    expect(
        [one["name"] for one in span["events"]] == ["card read"], "other events", span
    )
    expect(
        attributes(span["resource"])["service.name"] == {"stringValue": app},
        "another service",
        span,
    )


def main() -> None:
    corten, chromium, modules = sys.argv[1:]
    with tempfile.TemporaryDirectory() as folder, Site(Path(modules)) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        receiver, admin = free(2)
        port, config = int(receiver.split(":")[1]), Path(folder, "config.alloy")
        config.write_text(CONFIG % {"port": port, "site": site.url})
        flags = [f"--storage.path={folder}/data", f"--server.http.listen-addr={admin}"]
        process = subprocess.Popen([corten, "run", str(config), *flags])
        try:
            await_port(port, process)
            browser = Browser(chromium)
            try:
                for compressed in (False, True):
                    check(site, Page(browser), receiver, compressed)
            finally:
                browser.close()
        finally:
            process.kill()
            process.wait()
            site.shutdown()
    print("Faro's log, event, measurement, exception and span have arrived")


if __name__ == "__main__":
    main()
