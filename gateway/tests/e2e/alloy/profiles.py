"""Compares scraped and pushed profiles in Pyroscope."""

import base64
import collections
import gzip
import threading
import time

from e2e.harness import Response, http
from e2e.harness.wire import field, varint

NOW = int(time.time())
PAGES = 4

CONFIGURATION = """
pyroscope.scrape "all" {
	targets = [
		{__address__ = "@TARGETS@", service_name = "scraped", instance = "one", zone = "a", empty = ""},
		{__address__ = "@TARGETS@", __profile_path_prefix__ = "/other", __name__ = "x", job = "named", instance = "two"},
	]
	scrape_interval          = "4s"
	delta_profiling_duration = "2s"
	forward_to               = [pyroscope.relabel.all.receiver]

	profiling_config {
		profile.fgprof {
			enabled = true
		}

		profile.godeltaprof_memory {
			enabled = true
		}

		profile.custom "mine" {
			enabled = true
			path    = "/custom"
		}
	}
}

pyroscope.relabel "all" {
	rule {
		source_labels = ["zone"]
		target_label  = "region"
		replacement   = "eu-$1"
	}

	forward_to = [pyroscope.write.all.receiver]
}

pyroscope.receive_http "pushed" {
	http {
		listen_address = "127.0.0.1"
		listen_port    = @PROFILES@
	}

	forward_to = [pyroscope.write.all.receiver]
}

pyroscope.write "all" {
	external_labels = {cluster = "compared"}

	endpoint {
		url     = "@PYROSCOPE@"
		headers = {"X-Scope-OrgID" = "@TENANT@"}
	}
}
"""


def pprof(kinds, values, at):
    """Returns a profile of two stacks at time `at`, in seconds. `kinds` are (type, unit) pairs, and `values` has a
    list for each stack.
    """
    texts = [""]

    def text(string):
        if string not in texts:
            texts.append(string)
        return texts.index(string)

    def number(tag, value):
        return varint(tag << 3) + varint(value)

    body = b"".join(field(1, number(1, text(kind)) + number(2, text(unit))) for kind, unit in kinds)
    stacks = [("main", "work", "leaf"), ("main", "other")]
    names = sorted({name for stack in stacks for name in stack})
    for stack, of_stack in zip(stacks, values):
        places = b"".join(varint(names.index(name) + 1) for name in reversed(stack))
        body += field(2, field(1, places) + field(2, b"".join(map(varint, of_stack))))
    body += field(3, number(1, 1) + number(5, text("/bin/app")) + number(7, 1))
    for place, name in enumerate(names, 1):
        body += field(4, number(1, place) + number(2, 1) + field(4, number(1, place) + number(2, place * 10)))
        body += field(5, number(1, place) + number(2, text(name)) + number(3, text(name)) + number(4, text("main.go")))
    kind, unit = kinds[-1]
    body += field(11, number(1, text(kind)) + number(2, text(unit)))
    body += b"".join(field(6, string.encode()) for string in texts)
    return body + number(9, int(at * 1000) * 1_000_000) + number(10, 1_000_000_000) + number(12, 10_000_000)


CPU = [("samples", "count"), ("cpu", "nanoseconds")]
HEAP = [("alloc_objects", "count"), ("alloc_space", "bytes"), ("inuse_objects", "count"), ("inuse_space", "bytes")]
WAITS = [("contentions", "count"), ("delay", "nanoseconds")]


def render_profile(path, place):
    """Returns the profile for the nth request to a path."""
    grown = place + 1
    kinds, values = {
        "allocs": (HEAP, [[10 * grown, 1000 * grown, 5, 500], [grown, 10 * grown, 1, 10]]),
        "delta_heap": (HEAP, [[7, 70, 5, 500], [1, 10, 1, 10]]),
        "goroutine": ([("goroutine", "count")], [[3], [4 + place]]),
        "profile": (CPU, [[10, 100_000_000], [1, 10_000_000]]),
        "fgprof": ([("samples", "count"), ("time", "nanoseconds")], [[9, 900], [1, 100]]),
        "mutex": (WAITS, [[grown * 2, grown * 200], [1, 1]]),
        "block": (WAITS, [[grown * 3, grown * 300], [2, 2]]),
        "custom": ([("things", "count")], [[5], [6]]),
    }[path.rsplit("/", 1)[1]]
    # Pyroscope deduplicates profiles with the same labels and timestamp.
    return pprof(kinds, values, NOW - 60 + place + len(path) / 100)


class Targets:
    """Serves profiles that grow by one step with each request, regardless of timing."""

    def __init__(self):
        self.scrapes = collections.Counter()
        self.lock = threading.Lock()

    def is_done(self):
        with self.lock:
            return min(self.scrapes.values(), default=0) > PAGES

    def handle(self, request):
        with self.lock:
            place = self.scrapes[request.path]
            self.scrapes[request.path] += 1
        try:
            status, body = 200, gzip.compress(render_profile(request.path, place))
        except KeyError:
            status, body = 404, b"no such profile"
        if place >= PAGES:
            status, body = 404, b"over"
        return Response(status, body, {"Content-Type": "application/octet-stream"})


KNOWN = {
    "^memory:alloc_": "Alloy does not mark godeltaprof's profiles as deltas, so Pyroscope computes deltas of them",
}


def feed(ports):
    base = f"http://127.0.0.1:{ports['PROFILES']}"

    def labels(**pairs):
        return [{"name": name.replace("__dash__", "-"), "value": value} for name, value in pairs.items()]

    raw = base64.b64encode(gzip.compress(pprof(CPU, [[1, 7_000], [2, 9_000]], NOW - 30))).decode()
    series = [
        {"labels": labels(__name__="process_cpu", service_name="pushed", b="2", a="1"), "samples": [{"rawProfile": raw}]},
        {"labels": labels(__name__="process_cpu", service_name="two"), "samples": [{"rawProfile": raw}, {"rawProfile": raw}]},
    ]
    http(f"{base}/push.v1.PusherService/Push", json={"series": series})
    window = {"from": NOW - 40, "until": NOW - 30}
    query = {"name": "ingested{region=eu,a.b=c}", **window, "format": "folded", "sampleRate": 100, "spyName": "test"}
    folded = b"main;work 5\nmain;other 7\n"
    http(f"{base}/ingest", folded, params=query, headers={"Content-Type": "binary/octet-stream"})
    boundary = "b0undary"
    parts = f'--{boundary}\r\nContent-Disposition: form-data; name="profile"; filename="p.pprof"\r\n\r\n'.encode()
    parts += pprof(CPU, [[1, 50], [2, 60]], NOW - 20) + f"\r\n--{boundary}--\r\n".encode()
    query = {"name": "parts{}", **window, "spyName": "gospy"}
    http(f"{base}/ingest", parts, params=query, headers={"Content-Type": f"multipart/form-data; boundary={boundary}"})


def read(pyroscope, tenant):
    """Returns the labels of each series, and the value of each stack by series and profile type."""
    window = {"start": (NOW - 3600) * 1000, "end": int(time.time() + 60) * 1000}

    def call_api(method, **request):
        url = f"{pyroscope}/querier.v1.QuerierService/{method}"
        return http(url, json=window | request, headers={"X-Scope-OrgID": tenant}).json()

    found = {}
    for labels in call_api("Series").get("labelsSet", []):
        pairs = {label["name"]: label["value"] for label in labels["labels"]}
        selector = "{" + ", ".join(f'{name}="{value}"' for name, value in sorted(pairs.items()) if not name.startswith("__")) + "}"
        kind = pairs["__profile_type__"]
        text = f"{kind} {selector} ({pairs.get('__name__')}, {pairs.get('__type__')})"
        profile = call_api("SelectMergeProfile", profile_typeID=kind, label_selector=selector)
        texts = profile.get("stringTable", [])
        functions = {one["id"]: texts[int(one["name"])] for one in profile.get("function", [])}
        places = {
            one["id"]: "+".join(functions[line["functionId"]] for line in one["line"]) for one in profile.get("location", [])
        }
        found[text] = {
            ";".join(places[place] for place in reversed(one["locationId"])): one["value"] for one in profile.get("sample", [])
        }
    return found
