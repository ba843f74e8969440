"""Compares processed and sampled traces in Tempo."""

import json
import time

from e2e.harness import http

BASE = int(time.time()) - 60
TRACES = 40

CONFIGURATION = """
otelcol.receiver.otlp "traces" {
	http {
		endpoint = "127.0.0.1:@OTLP_TRACES@"
	}

	output {
		traces = [otelcol.processor.attributes.all.input]
	}
}

otelcol.processor.attributes "all" {
	action {
		key    = "environment"
		value  = "test"
		action = "insert"
	}

	action {
		key    = "user.email"
		action = "hash"
	}

	action {
		key     = "http.url"
		pattern = "^https?://(?P<url_host>[^/]+)(?P<url_path>/[^?]*)"
		action  = "extract"
	}

	action {
		key            = "retries"
		converted_type = "int"
		action         = "convert"
	}

	action {
		key    = "secret"
		action = "delete"
	}

	output {
		traces = [otelcol.processor.tail_sampling.all.input]
	}
}

otelcol.processor.tail_sampling "all" {
	decision_wait = "3s"

	policy {
		name = "errors"
		type = "status_code"

		status_code {
			status_codes = ["ERROR"]
		}
	}

	policy {
		name = "slow"
		type = "latency"

		latency {
			threshold_ms = 900
		}
	}

	policy {
		name = "tenth"
		type = "probabilistic"

		probabilistic {
			sampling_percentage = 30
		}
	}

	policy {
		name = "marked"
		type = "and"

		and {
			and_sub_policy {
				name = "name"
				type = "string_attribute"

				string_attribute {
					key    = "customer"
					values = ["gold"]
				}
			}

			and_sub_policy {
				name = "size"
				type = "span_count"

				span_count {
					min_spans = 3
				}
			}
		}
	}

	output {
		traces = [otelcol.processor.batch.all.input]
	}
}

otelcol.processor.batch "all" {
	output {
		traces = [otelcol.exporter.otlphttp.tempo.input]
	}
}

otelcol.exporter.otlphttp "tempo" {
	client {
		endpoint = "@TEMPO_OTLP@"
		headers  = {"X-Scope-OrgID" = "@TENANT@"}
	}
}
"""


KNOWN = {}


def trace_id(number):
    return f"{number * 0x9E3779B97F4A7C15 % 2**64:016x}{number * 0xC2B2AE3D27D4EB4F % 2**64 or 1:016x}"


def trace(number):
    """Returns a trace whose fields vary in everything that the policies and actions match on."""
    def text(key, value):
        return {"key": key, "value": {"stringValue": value}}

    spans = []
    for place in range(number % 4 + 1):
        start = (BASE + number) * 1_000_000_000 + place * 1_000_000
        spans.append(
            {
                "traceId": trace_id(number),
                "spanId": f"{number * 16 + place + 1:016x}",
                "parentSpanId": "" if place == 0 else f"{number * 16 + 1:016x}",
                "name": f"span {place}",
                "kind": place % 5 + 1,
                "startTimeUnixNano": str(start),
                "endTimeUnixNano": str(start + (number % 10 + 1) * 100_000_000),
                "attributes": [
                    text("http.url", f"https://shop.example:8443/items/{number}?page=2"),
                    text("user.email", f"user-{number}@example.org"),
                    text("retries", str(number) if number % 3 else "many"),
                    text("secret", "x"),
                    text("customer", ("gold", "silver")[number % 3 > 0]),
                    {"key": "ratio", "value": {"doubleValue": number / 3}},
                    {"key": "tags", "value": {"arrayValue": {"values": [{"boolValue": True}, {"intValue": "3"}]}}},
                ],
                "events": [{"timeUnixNano": str(start + 5), "name": "event", "attributes": [text("a", "b")]}],
                "links": [{"traceId": trace_id(number + 1), "spanId": "00000000000000ff", "attributes": []}],
                "status": {"code": 2, "message": "failed"} if number % 7 == 0 and place == 0 else {},
                "traceState": "vendor=1" if place == 0 else "",
            }
        )
    resource = {"attributes": [text("service.name", f"service-{number % 3}"), text("host.name", "h")]}
    return {"resource": resource, "scopeSpans": [{"scope": {"name": "its.scope", "version": "3"}, "spans": spans}]}


def feed(ports):
    for number in range(1, TRACES + 1):
        http(f"http://127.0.0.1:{ports['OTLP_TRACES']}/v1/traces", json={"resourceSpans": [trace(number)]})


def canonical(value):
    """Returns a form that does not depend on attribute order."""
    if isinstance(value, dict):
        return {key: canonical(inner) for key, inner in sorted(value.items())}
    if isinstance(value, list):
        return sorted(map(canonical, value), key=lambda inner: json.dumps(inner, sort_keys=True))
    return value


def read(tempo, tenant):
    """Returns the sampled traces and their spans."""
    found = {}
    for number in range(1, TRACES + 1):
        url = f"{tempo}/api/v2/traces/{trace_id(number)}?start={BASE - 600}&end={BASE + 600}"
        response = http(url, headers={"X-Scope-OrgID": tenant, "Accept": "application/json"}, check=False)
        assert response.ok or response.status_code == 404, response.text
        trace = response.json().get("trace", {}) if response.ok else {}
        resources = trace.get("resourceSpans", trace.get("batches", []))
        found[f"trace {number}"] = "kept" if resources else "dropped"
        for resource in resources:
            for scope in resource["scopeSpans"]:
                for span in scope["spans"]:
                    about = {**span, "resource": resource["resource"], "scope": scope.get("scope")}
                    found[f"trace {number} {span['name']}"] = canonical(about)
    return found
