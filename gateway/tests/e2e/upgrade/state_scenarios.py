"""Records the queues and state of stateful components, and the state of tenants."""

import base64
import hashlib
import json
import signal
import time
from pathlib import Path
from typing import Any

from e2e.harness import run
from e2e.prometheus.clients import json_request, resource, wait_for
from e2e.upgrade.recording import Recording, build_request

Request = tuple[str, dict[str, str], bytes]

ERROR = {"code": 2}
INTERNAL, SERVER, CLIENT = 1, 2, 3
START_NANOSECONDS = 1_767_225_600 * 10**9


def build_json(path: str, tenant: str, body: object) -> Request:
    return json_request(path, body, {"X-Scope-OrgID": tenant})


def make_id(text: str, length: int) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:length]


def build_span(trace: str, name: str, parent: str | None = "root", **more: object) -> dict[str, Any]:
    span = {"traceId": make_id(trace, 32), "spanId": make_id(name, 16), "name": name, **more}
    return {**span, "parentSpanId": make_id(parent, 16)} if parent else span


def build_traces(tenant: str, spans_by_service: dict[str, list[dict[str, Any]]]) -> Request:
    resources = [
        {"resource": resource(service), "scopeSpans": [{"spans": spans}]} for service, spans in spans_by_service.items()
    ]
    return build_json("/v1/traces", tenant, {"resourceSpans": resources})


def record_sampler(recording: Recording, path: Path) -> None:
    """Records undecided traces, and the decision for a trace whose late span no policy would sample."""
    node = recording.start_node()
    [root] = recording.number_items("sampler/traces-valid", 1)
    [failed, succeeded] = recording.number_items("sampler/traces-undecided")
    spans = [
        build_span("sampled", root, None, status=ERROR),
        build_span("undecided", failed, status=ERROR),
        build_span("undecided", succeeded),
        build_span("unwanted", "item:sampler/traces-unwanted/0;"),
    ]
    recording.post(node, "traces", None, build_traces("sampler", {"shop": spans}))
    recording.require_valid_items()

    [late] = recording.number_items("sampler/traces-late", 1)
    recording.save_request("late span", "traces", build_traces("sampler", {"shop": [build_span("sampled", late)]}))
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def record_outgoing(recording: Recording, path: Path) -> None:
    """Records spans that wait for a frozen owner."""
    node, owner = (member.start() for member in recording.create_members("recorded", "owner"))

    def is_forwarding() -> float:
        recording.post(node, "traces", None, build_traces("sampler", {"shop": [build_span(str(time.time()), "probe")]}))
        return node.metric("corten_cluster_forwarded_items_total")

    wait_for(is_forwarding, "the node forwards spans")
    owner.send_signal(signal.SIGSTOP)
    spans = [build_span(name, name, status=ERROR) for name in recording.number_items("sampler/traces-outgoing", 16)]
    recording.post(node, "traces", None, build_traces("sampler", {"shop": spans}))
    with recording.finish(node, path, settle_seconds=1) as archive:
        recording.add_storage(archive)


def record_revisions(recording: Recording, path: Path) -> None:
    """Records WAL format 3: undecided traces and their logs, from before and after an edit of the next processor."""
    current = recording.config.read_text()
    recording.config.write_text(current.replace('"current"', '"earlier"'))
    node = recording.start_node()

    def send_trace(revision: str) -> None:
        span, line = (
            recording.number_items(f"sampler/{kind}-{revision}", 1)[0].replace(revision, "REVISION")
            for kind in ("traces", "logs")
        )
        spans = [build_span(revision, span, status=ERROR)]
        recording.post(node, "traces", None, build_traces("sampler", {"shop": spans}))
        record = {"traceId": make_id(revision, 32), "body": {"stringValue": line}}
        logs = {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}
        recording.post(node, "logs", None, build_json("/v1/logs", "sampler", logs))

    send_trace("earlier")
    node.reload(current)
    send_trace("current")
    with recording.finish(node, path) as archive:
        recording.add_storage(archive)


def build_metric(name: str, kind: str, *values: int) -> Request:
    start = {"startTimeUnixNano": str(START_NANOSECONDS)}
    points = [{**start, "timeUnixNano": str(START_NANOSECONDS + value), "asInt": value} for value in values]
    cumulative = {"aggregationTemporality": 2, "isMonotonic": True} if kind == "sum" else {}
    metric = {"name": name, kind: {"dataPoints": points, **cumulative}}
    return build_json("/v1/metrics", "stateful", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})


def record_stateful(recording: Recording, path: Path) -> None:
    """Records a baseline, and the input of interval, span connectors, multiline and aggregation."""
    node = recording.start_node()

    recording.post(node, "metrics", None, build_metric("delta", "sum", 100))
    recording.save_request("next total", "metrics", build_metric("delta", "sum", 107))
    recording.post(node, "metrics", None, build_metric("latest", "gauge", 1, 2))

    clients = [build_span(trace, "call", kind=CLIENT) for trace in "abc"]
    servers = [build_span(trace, "handle", "call", kind=SERVER) for trace in "abc"]
    request = build_traces("stateful", {"shop": clients, "store": servers + [build_span("d", "handle", kind=INTERNAL)]})
    recording.post(node, "traces", None, request)

    values = [[str(START_NANOSECONDS + index), line] for index, line in enumerate(["item:stateful/", "joined/", "0;"])]
    streams = [{"stream": {"job": "multiline"}, "values": values}]
    recording.post(node, "loki", None, build_json("/loki/api/v1/push", "stateful", {"streams": streams}))

    calls = ["traces.span.metrics.calls/1", "traces.span.metrics.calls/3", "traces_service_graph_request_total/3"]
    recording.derived += [f"stateful/{item}" for item in ("delta/7", "latest/2", "joined/0", *calls)]
    time.sleep(8)
    # The process is killed before it has saved the state of these samples.
    recording.send_counters(node)
    with recording.finish(node, path, settle_seconds=0) as archive:
        recording.add_storage(archive)


def encode_url_safe(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def issue_token(recording: Recording, tenant: str) -> str:
    """Publishes a new signing key, and returns a token that is valid until the year 2200."""
    run("openssl", "genpkey", "-algorithm", "ed25519", "-out", "issuer.pem")
    public = run("openssl", "pkey", "-in", "issuer.pem", "-pubout", "-outform", "DER", text=False).stdout[-32:]
    recording.api.serve(["/keys"], {"keys": [{"kty": "OKP", "crv": "Ed25519", "x": encode_url_safe(public)}]})
    claims = {"iss": "http://issuer.invalid", "aud": "corten", "sub": tenant, "exp": 7_258_118_400}
    signed = ".".join(encode_url_safe(json.dumps(part).encode()) for part in ({"alg": "EdDSA", "typ": "JWT"}, claims))
    Path("claims").write_text(signed)
    signature = run("openssl", "pkeyutl", "-sign", "-rawin", "-inkey", "issuer.pem", "-in", "claims", text=False).stdout
    return f"{signed}.{encode_url_safe(signature)}"


def record_tenants(recording: Recording, path: Path) -> None:
    """Records usage, overrides and signing keys. In the tests, the overrides are invalid and the issuer is down."""
    overrides = Path("overrides.yaml")
    overrides.write_text("overrides:\n  limited:\n    active_streams: 1\n")
    token = issue_token(recording, "limited")
    node = recording.start_node()

    def build_lines(source: str, numbers: range) -> Request:
        url, headers, body = build_request("loki", [(source, number) for number in numbers])
        return url, {**headers, "Authorization": f"Bearer {token}"}, body

    recording.post(node, "loki", None, build_lines("limited/loki-valid", range(3)))
    recording.sent["limited/loki-valid"] = 4
    recording.save_request("first stream", "loki", build_lines("limited/loki-valid", range(3, 4)))
    recording.save_request("second stream", "loki", build_lines("limited/loki-excess", range(1)))
    usage = node.request("/api/v0/tenants").json()

    # Usage is saved every ten seconds.
    with recording.finish(node, path, lambda: overrides.write_text("overrides: [\n"), settle_seconds=15) as archive:
        archive.writestr("usage.json", json.dumps(usage))
        recording.add_files(archive, "overrides.yaml")
        recording.add_storage(archive)
