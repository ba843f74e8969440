"""Compares logs in Loki: lines from files, syslog, push requests and OTLP, through every kind of stage."""

import json
import socket
import time

from e2e.harness import http

NOW = int(time.time())


def stamp(second, layout="%Y-%m-%dT%H:%M:%SZ"):
    return time.strftime(layout, time.gmtime(NOW - 600 + second))


def literal(value):
    """Formats a value in the configuration language."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {literal(inner)}" for key, inner in value.items()) + "}"
    return json.dumps(value)


def stage(name, *inner, **arguments):
    """Formats a `stage.NAME` block."""
    lines = [f"{key} = {literal(value)}" for key, value in arguments.items()]
    return "\n".join([f"stage.{name} {{", *lines, *inner, "}"])


TIME = stage("timestamp", source="time", format="RFC3339")

# The stages and input lines of each job.
FILES = {
    "plain": ([], ["first", "second with\ttab", "", "  blanks  ", "ünïcode ☃", "a" * 5000, "windows\r"]),
    "docker": (
        [stage("docker")],
        [
            json.dumps({"log": f"line {n}\n", "stream": ("stdout", "stderr")[n % 2], "time": stamp(n), "attrs": {"a": "b"}})
            for n in range(6)
        ]
        + ["no json"],
    ),
    "cri": (
        [stage("cri")],
        [
            f"{stamp(1)} stdout F whole",
            f"{stamp(2)} stdout P part ",
            f"{stamp(3)} stdout P of ",
            f"{stamp(4)} stdout F it",
            f"{stamp(5)} stderr F other",
            "not cri",
            f"{stamp(6)} stdout F ",
        ],
    ),
    "logfmt": (
        [
            stage("logfmt", mapping={"time": "ts", "level": "", "user": "u", "missing": "nothing"}),
            TIME,
            stage("labels", values={"level": ""}),
            stage("structured_metadata", values={"user": ""}),
        ],
        [f'ts={stamp(n)} level={("info", "warn")[n % 2]} u="a b" msg="hello {n}"' for n in range(6)]
        + [f'ts={stamp(7)} broken= =x "half', f"ts={stamp(8)} level"],
    ),
    "json": (
        [
            stage("json", expressions={"time": "t", "level": "log.level", "first": "list[0]", "all": "list",
                                       "number": "n", "yes": "b", "nothing": "z", "deep": "m"}),
            TIME,
            stage("labels", values={"level": "", "first": "", "number": "", "yes": ""}),
            stage("structured_metadata", values={"all": "", "deep": "", "nothing": ""}),
        ],
        [
            json.dumps({"t": stamp(n), "log": {"level": "debug"}, "m": {"x": [1, "a"]}, "list": ["é", 2, None], "n": number, "b": True, "z": None})
            for n, number in enumerate((1, 1.5, 1e21, 123456789012, -0.000001, "text"))
        ]
        + ["{broken", f'{{"t": "{stamp(9)}"}}', "[1, 2]"],
    ),
    "regex": (
        [
            stage("regex", expression=r"^(?P<time>\S+) (?P<ip>[\d.]+) (?:(?P<verb>GET|POST) )?(?P<rest>.*)$"),
            TIME,
            stage("labels", values={"verb": ""}),
            stage("output", source="rest"),
        ],
        [f"{stamp(n)} 10.0.0.{n} {('GET', 'POST')[n % 2]} /path/{n}" for n in range(5)]
        + [f"{stamp(6)} 1.1.1.1 other", "nothing fits"],
    ),
    "pattern": (
        [
            stage("pattern", pattern='<ip> - <_> [<day>] "<method> <path> <_>" <status>', labels_from_groups=False),
            stage("labels", values={"method": "", "status": ""}),
        ],
        [f'10.0.0.{n} - - [today] "GET /{n} HTTP/1.1" {200 + n % 2}' for n in range(4)] + ["does not fit"],
    ),
    "template": (
        [
            stage("json", expressions={"name": "", "number": "n", "text": "s"}),
            *(
                stage("template", source=source, template=template)
                for source, template in {
                    "made": '{{ .name | ToUpper }}-{{ Replace .text "a" "b" -1 }}-{{ if .missing }}x{{ else }}y{{ end }}-{{ .number }}',
                    "trimmed": '{{ TrimSpace .text }}|{{ trunc 3 .name }}|{{ .Entry | len }}|{{ Sha2Hash .name "salt" }}|{{ printf "%5s%%" .name }}',
                    "more": '{{ regexReplaceAll "a+" .text "-" }}|{{ .name | title }}|{{ default "none" .missing }}|{{ .text | trim | upper | quote }}',
                    "lists": '{{ splitList "a" .text | join "+" }}|{{ add 1 2 }}|{{ .name | b64enc }}|{{ .missing }}',
                    "range": '{{ range $i, $c := splitList "" .name }}{{ $i }}{{ $c }}{{ end }}{{ with .text }}[{{ . }}]{{ end }}',
                    "output": "{{ .made }} {{ .trimmed }} {{ .more }} {{ .lists }} {{ .range }}",
                }.items()
            ),
            stage("output", source="output"),
        ],
        [json.dumps({"name": name, "n": n, "s": " banana "}) for n, name in enumerate(("anna", "Bob", "ünal"))],
    ),
    "replace": (
        [
            stage("replace", expression=r"password=(\S+)", replace="****"),
            stage("replace", expression=r"(\d{3})-(\d{2})", replace="<{{ .Value | len }}>"),
            stage("luhn"),
            stage("decolorize"),
        ],
        ["password=secret and 123-45", "card 4111111111111111 here", "\x1b[31mred\x1b[0m text", "nothing", "password=a password=b"],
    ),
    "multiline": (
        [stage("multiline", firstline="^START", max_wait_time="1s", max_lines=4)],
        ["before", "START one", "  at a", "  at b", "START two", "START three", "1", "2", "3", "4", "5"],
    ),
    "match": (
        [
            stage("logfmt", mapping={"app": "", "level": ""}),
            stage("labels", values={"app": ""}),
            stage("match", stage("static_labels", values={"kind": "failure"}), selector='{app="shop"} |= "error"'),
            stage("match", selector='{app=~"d.*"} !~ "keep"', action="drop"),
            stage("match", stage("template", source="app2", template="{{ .app }}!"), stage("labels", values={"app2": ""}),
                  selector='{app!="shop"}'),
        ],
        ["app=shop msg=error", "app=shop msg=fine", "app=drop x", "app=drop keep", "app=other error"],
    ),
    "pack": (
        [
            stage("static_labels", values={"pod": "p-1", "zone": "z"}),
            stage("pack", labels=["pod", "missing"], ingest_timestamp=False),
        ],
        ["packed one", 'packed "two"', "<&>"],
    ),
    "drop": (
        [
            stage("drop", expression="debug"),
            stage("drop", longer_than="30B"),
            stage("logfmt", mapping={"level": "", "a": ""}),
            stage("drop", source="level", value="trace"),
            stage("drop", source="level,a", separator="-", expression="x-y"),
        ],
        ["a debug line", "x" * 40, "level=trace", "level=info", "level=x a=y", "stays"],
    ),
    "labels": (
        [
            stage("static_labels", values={"one": "1", "two": "2", "three": "3", "empty": ""}),
            stage("label_drop", values=["one"]),
            stage("label_keep", values=["job", "two", "filename"]),
        ],
        ["labelled"],
    ),
    "truncate": (
        [stage("truncate", 'rule {\nlimit = "10B"\nsuffix = "..."\n}')],
        ["short", "much too long for it", "ääääääääää"],
    ),
    "times": (
        [
            stage("regex", expression=r"^\[(?P<time>[^\]]+)\]"),
            stage("timestamp", source="time", format="02/Jan/2006:15:04:05 -0700", location="Europe/Berlin",
                  fallback_formats=["Unix", "2006-01-02 15:04:05.000", "RFC1123"]),
        ],
        [
            f"[{stamp(1, '%d/%b/%Y:%H:%M:%S +0000')}] apache",
            f"[{NOW - 500}] unix",
            f"[{stamp(3630, '%Y-%m-%d %H:%M:%S')}.250] local",
            f"[{stamp(40, '%a, %d %b %Y %H:%M:%S')} GMT] web",
            f"[{stamp(50, '%d/%b/%Y:%H:%M:%S +0000')}] twice",
            f"[{stamp(50, '%d/%b/%Y:%H:%M:%S +0000')}] twice",
            "[never] fudged",
        ],
    ),
    "windows": (
        [
            stage("json", expressions={"message": ""}),
            stage("eventlogmessage", source="message"),
            stage("labels", values={"Subject": "", "Security_ID": "", "Logon_Type": ""}),
        ],
        [json.dumps({"message": "Logged on.\r\nSubject: me\r\nSecurity ID: S-1-5\r\nLogon Type:\t3\r\n"})],
    ),
    "split": ([stage("split_json")], ['[{"a": 1}, {"b": "c"}, 3, "text"]', "{}", "no list"]),
}

KNOWN = {
    'job="syslog".*app_name="a"|app_name="a".*job="syslog"': "Alloy closes the connection of a sender at the first malformed message",
    'job="truncate"': "Alloy truncates within multibyte characters",
}

# Jobs whose entries get the time at which they are read.
TIMELESS = {"plain", "pattern", "template", "replace", "multiline", "match", "pack", "drop", "labels", "truncate", "windows", "split"}

SOURCES = """
loki.source.api "pushed" {
	http {
		listen_address = "127.0.0.1"
		listen_port    = @LOKI_PUSH@
	}

	use_incoming_timestamp = true
	labels                 = {job = "pushed"}
	forward_to             = [loki.write.all.receiver]
}

loki.relabel "syslog" {
	forward_to = []

	rule {
		action = "labelmap"
		regex  = "__syslog_message_(hostname|app_name|severity|facility|proc_id|msg_id|sd_.*)"
	}
}

loki.source.syslog "lines" {
	listener {
		address                = "127.0.0.1:@SYSLOG@"
		label_structured_data  = true
		use_incoming_timestamp = true
		labels                 = {job = "syslog"}
	}

	relabel_rules = loki.relabel.syslog.rules
	forward_to    = [loki.write.all.receiver]
}

otelcol.receiver.otlp "logs" {
	http {
		endpoint = "127.0.0.1:@OTLP_LOGS@"
	}

	output {
		logs = [otelcol.exporter.loki.all.input, otelcol.exporter.otlphttp.loki.input]
	}
}

otelcol.exporter.loki "all" {
	forward_to = [loki.write.all.receiver]
}

otelcol.exporter.otlphttp "loki" {
	client {
		endpoint = "@LOKI@/otlp"
		headers  = {"X-Scope-OrgID" = "@TENANT@"}
	}
}

loki.write "all" {
	external_labels = {cluster = "compared"}

	endpoint {
		url       = "@LOKI@/loki/api/v1/push"
		tenant_id = "@TENANT@"
	}
}
"""

NEWLINE = "\n"
CONFIGURATION = SOURCES + "".join(
    f"""
loki.source.file "{job}" {{
	targets    = [{{__path__ = "@DIRECTORY@/{job}.log", job = "{job}"}}]
	forward_to = [loki.process.{job}.receiver]
}}

loki.process "{job}" {{
	{NEWLINE.join(stages)}
	forward_to = [loki.write.all.receiver]
}}
"""
    for job, (stages, _) in FILES.items()
)


def prepare(directory):
    """Writes the input files."""
    for job, (_, lines) in FILES.items():
        (directory / f"{job}.log").write_bytes("".join(line + "\n" for line in lines).encode())


def pushed():
    def at(second):
        return str((NOW - 300 + second) * 1_000_000_000)

    return {
        "streams": [
            {"stream": {"app": "one", "__drop": "x"}, "values": [[at(1), "a"], [at(2), "b", {"trace_id": "1", "user-id": "2"}]]},
            {"stream": {"app": "two"}, "values": [[at(3), "same"], [at(3), "same"], [at(3), "other"], [at(2), "earlier"]]},
            {"stream": {"app": "three", "job": "its own"}, "values": [[at(4), ""], [at(5), "line\nwith line"]]},
        ]
    }


def otlp():
    def text(key, value):
        return {"key": key, "value": {"stringValue": value}}

    def record(second, body, *attributes, **more):
        return {"timeUnixNano": str((NOW - 300 + second) * 1_000_000_000), "body": body, "attributes": list(attributes), **more}

    hints = [text("loki.attribute.labels", "level"), text("level", "warn")]
    structured = {"kvlistValue": {"values": [text("a", "b"), {"key": "n", "value": {"intValue": "7"}}]}}
    return {
        "resourceLogs": [
            {
                "resource": {"attributes": [text("service.name", "checkout"), text("service.namespace", "shop"),
                                            text("service.instance.id", "i-1"), text("k8s.pod.name", "p-1"),
                                            text("loki.resource.labels", "k8s.pod.name")]},
                "scopeLogs": [
                    {
                        "scope": {"name": "its.scope", "version": "2"},
                        "logRecords": [
                            record(1, {"stringValue": "plain"}, text("user", "u"), severityText="WARN", severityNumber=13),
                            record(2, {"stringValue": "hinted"}, *hints, severityNumber=9),
                            record(3, structured, traceId="0102030405060708090a0b0c0d0e0f10", spanId="0102030405060708", flags=1),
                            record(4, {"stringValue": "raw"}, text("loki.format", "raw")),
                            record(5, {"stringValue": "fmt"}, text("loki.format", "logfmt"), text("x y", 'a "b"')),
                            record(6, {"intValue": "5"}, {"key": "list", "value": {"arrayValue": {"values": [{"intValue": "1"}]}}}),
                        ],
                    }
                ],
            }
        ]
    }


def feed(ports):
    http(f"http://127.0.0.1:{ports['LOKI_PUSH']}/loki/api/v1/push", json=pushed())
    http(f"http://127.0.0.1:{ports['OTLP_LOGS']}/v1/logs", json=otlp())
    messages = [
        f'<{pri}>1 {stamp(pri)} host-1 app {pri} ID{pri} [ex@1 k="v {pri}" e="a\\"b"] message {pri}' for pri in (13, 34, 165)
    ] + [f"<14>1 {stamp(99)} - - - - - bare", "not syslog at all", f"<14>1 {stamp(100)} h a - - - last"]
    with socket.create_connection(("127.0.0.1", ports["SYSLOG"])) as connection:
        connection.sendall("".join(f"{len(text.encode())} {text}" for text in messages[:4]).encode())
    with socket.create_connection(("127.0.0.1", ports["SYSLOG"])) as connection:
        connection.sendall("".join(f"{text}\n" for text in messages[4:]).encode())


def read(loki, tenant):
    """Returns the tenant's lines by stream and timestamp, or by position for jobs without their own timestamps."""
    found = {}
    start, end = (NOW - 3600) * 1_000_000_000, int(time.time() + 60) * 1_000_000_000
    for selector in ('{cluster="compared"}', '{service_name=~".+"}'):
        query = {"query": selector, "limit": 5000, "start": start, "end": end, "direction": "forward"}
        headers = {"X-Scope-OrgID": tenant, "X-Loki-Response-Encoding-Flags": "categorize-labels"}
        streams = http(f"{loki}/loki/api/v1/query_range", params=query, headers=headers).json()["data"]["result"]
        lines = {}
        for stream in streams:
            labels = ", ".join(f'{name}="{value}"' for name, value in sorted(stream["stream"].items()))
            for at, line, *rest in stream["values"]:
                about = rest[0].get("structuredMetadata", {}) if rest else {}
                lines.setdefault(labels, []).append((int(at), line, sorted(about.items())))
        for labels, entries in lines.items():
            timeless = any(f'job="{job}"' in labels for job in TIMELESS)
            entries.sort(key=lambda entry: entry[0])
            for place, (at, line, about) in enumerate(entries):
                is_timed = not timeless and at < NOW * 1_000_000_000
                when = f"line {place}" + (f" at {(at / 1e9 - NOW):.9f}" if is_timed else "")
                found[f"{{{labels}}} {when}"] = (line, about)
    return found
