"""Faro's Web SDK runs in Chromium, and sends one item of each kind to `faro.receiver` from another origin."""

import json

import pytest

from e2e.harness import Response, wait_until
from e2e.ui.browser import NODE_PACKAGES, Browser, Page

pytestmark = [pytest.mark.suite("ui", part="protocols"), pytest.mark.needs("chromium", NODE_PACKAGES)]

CONFIG = """
faro.receiver "browsers" {
	log_format = "json"

	server {
		listen_port          = encoding.from_json(sys.env("FARO_PORT"))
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
    url: "http://127.0.0.1:%(port)s/collect",
    requestCompression: %(compressed)s,
    apiKey: "key",
    app: { name: "shop", version: "1.2.3" },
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
    {"kind": "event", "event_name": "checkout", "event_domain": "sales", "event_data_items": "3"},
    {"kind": "measurement", "type": "cart", "value_weight": 2.5},
    {"kind": "exception", "type": "TypeError", "value": "no cart"},
]


@pytest.fixture
def site(start_backend):
    """Serves the page, and accepts Corten's output."""
    files = {"/": PAGE, "/shop.min.js": PROGRAM, "/shop.min.js.map": json.dumps(MAP)}
    for name in ("faro-web-sdk", "faro-web-tracing"):
        bundle = NODE_PACKAGES.path / f"node_modules/@grafana/{name}/dist/bundle/{name}.iife.js"
        files[f"/{name}.js"] = bundle.read_bytes()

    def serve(request):
        if request.method == "POST":
            return None
        headers = {"Content-Type": f"text/{'html' if request.path == '/' else 'javascript'}; charset=utf-8"}
        return Response(200, files[request.path], headers) if request.path in files else Response(404)

    return start_backend(serve)


def received_resources(site, key):
    return [one for request in site.requests if request.body for one in json.loads(request.body).get(key, [])]


def received_lines(site):
    scopes = [scope for resource in received_resources(site, "resourceLogs") for scope in resource["scopeLogs"]]
    return [json.loads(record["body"]["stringValue"]) for scope in scopes for record in scope["logRecords"]]


def received_spans(site):
    return [
        span | {"resource": resource["resource"]}
        for resource in received_resources(site, "resourceSpans")
        for scope in resource["scopeSpans"]
        for span in scope["spans"]
    ]


def attributes(item):
    return {one["key"]: one["value"] for one in item["attributes"]}


@pytest.mark.parametrize("compressed", [False, True], ids=["plain", "compressed"])
def test_every_kind_of_item_arrives(testbed, site, compressed):
    node = testbed.node(CONFIG % {"site": site.url}, ports=["faro"])
    page = Page(Browser(testbed))
    page.open(site.url)
    ids = page.run(SCRIPT % {"port": node.ports["faro"], "compressed": json.dumps(compressed)})

    def find(read, wanted):
        def details():
            page.run("0")
            page.process_events()
            return f"received {read(site)}, and the browser logged {page.errors}"

        def first_match():
            return next((one for one in read(site) if wanted.items() <= one.items()), None)

        return wait_until(first_match, f"{wanted} arrives", 30, details=details)

    for wanted in LINES:
        line = find(received_lines, wanted | {"app_name": "shop"})
        assert "session_id" in line
        if wanted["kind"] == "exception":
            assert "cart.ts:7:" in line["stacktrace"]
    span = find(received_spans, {"name": "pay", "traceId": ids["traceId"], "spanId": ids["spanId"]})
    assert {"cents": {"intValue": "1250"}, "rate": {"doubleValue": 0.5}}.items() <= attributes(span).items()
    assert [event["name"] for event in span["events"]] == ["card read"]
    assert attributes(span["resource"])["service.name"] == {"stringValue": "shop"}
