"""The pipelines that the scaling benchmark measures.

In a configuration, `@PORT@` is the port of the source, `@GRPC@` a spare port, `@SINK@` the address of
the mock backend, `@API@` and `@KAFKA@` those of the mocks in remote.py, `@FILE@` the log file, and
`@GEOIP@` a GeoIP database.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from e2e.scaling import documents, payloads
from e2e.scaling.payloads import LINES, Shapes, dimensions


@dataclass(frozen=True)
class Input:
    name: str
    # An HTTP path, or "tcp", "gelf", "kafka", "file", "poll" or "scrape". "stream" is the API response called `name`.
    route: str
    shapes: Shapes
    content_type: str = "application/json"
    snappy: bool = False


@dataclass(frozen=True)
class Case:
    name: str
    config: str
    inputs: tuple[Input, ...]
    forwards: bool = True


def block(name: str, *lines: str) -> str:
    return "\n".join([name + " {", *lines, "}\n"])


def output(to: str = "otelcol.exporter.otlphttp.sink", signals: str = "logs metrics traces") -> str:
    return block("output", *(f"{signal} = [{to}.input]" for signal in signals.split()))


def only(source: Input, *names: str) -> Input:
    return replace(source, shapes={name: source.shapes[name] for name in names})


PROTOBUF = "application/x-protobuf"
PARENTS = ("attributes", "scopes", "resources", "resource_attributes")
POINTS = ("metrics", "points", "exemplars", "histograms", "buckets", *PARENTS)
LOGS = Input("logs", "/v1/logs", dimensions(payloads.otlp_logs, "records", *PARENTS), PROTOBUF)
TRACES = Input("traces", "/v1/traces", dimensions(payloads.otlp_traces, "spans", "traces", "events", "links", *PARENTS), PROTOBUF)
METRICS = Input("metrics", "/v1/metrics", dimensions(partial(payloads.otlp_metrics, 2), *POINTS), PROTOBUF)
DELTAS = replace(METRICS, shapes=dimensions(partial(payloads.otlp_metrics, 1), *POINTS))
SIGNALS = (LOGS, only(METRICS, "metrics", "points", "attributes"), only(TRACES, "spans", "events", "attributes"))
LOKI = Input("push", "/loki/api/v1/push", dimensions(payloads.loki, "lines", "streams", "labels", "metadata"), PROTOBUF, True)
SERIES = dimensions(payloads.remote_write, "series", "metrics", "targets", "labels", "samples")
WRITE = Input("write", "/api/v1/metrics/write", SERIES, PROTOBUF, True)
PROFILES = Input("push", "/push.v1.PusherService/Push", dimensions(payloads.profiles, "series", "samples"), "application/proto")

ENDPOINT = 'endpoint = "127.0.0.1:@PORT@"'
ADDRESS = 'listen_address = "127.0.0.1:@PORT@"'
LISTEN = 'listen_address = "127.0.0.1"\nlisten_port = @PORT@'
HTTP = block("http", LISTEN)
TO_LOKI = "forward_to = [loki.write.sink.receiver]"
TO_PROMETHEUS = "forward_to = [prometheus.remote_write.sink.receiver]"
TO_PYROSCOPE = "forward_to = [pyroscope.write.sink.receiver]"
TO_LOGS, TO_METRICS, TO_TRACES = (output(signals=signal) for signal in ("logs", "metrics", "traces"))
# Lines are grouped into patterns only above the budget.
TINY_BUDGET = 'bytes_per_second = "1KiB"'
URL = 'url = "http://@SINK@"'
SINKS = {
    "otelcol.exporter.otlphttp": block("client", 'endpoint = "http://@SINK@"', 'compression = "none"'),
    "loki.write": block("endpoint", URL, 'batch_wait = "10ms"'),
    "prometheus.remote_write": block("endpoint", URL, block("queue_config", 'batch_send_deadline = "10ms"')),
    "pyroscope.write": block("endpoint", URL),
}


def case(name: str, inputs: tuple[Input, ...], *arguments: str, others: str = "") -> Case:
    """The first word of `name` is the component. The exporters that it refers to are added."""
    config = others + block(f'{name.split()[0]} "measured"', *arguments)
    sinks = [block(f'{sink} "sink"', body) for sink, body in SINKS.items() if f"{sink}.sink" in config]
    return Case(name, config + "".join(sinks), inputs, bool(sinks))


def after_otlp(name: str, inputs: tuple[Input, ...], *arguments: str, others: str = "") -> Case:
    to = output(f"otelcol.{name.split()[0]}.measured", " ".join({source.name for source in inputs}))
    return case(f"otelcol.{name}", inputs, *arguments, others=others + block('otelcol.receiver.otlp "in"', block("http", ENDPOINT), to))


def after(receiver: str, name: str, source: Input, *arguments: str) -> Case:
    return case(name, (source,), *arguments, others=block(f'{receiver} "in"', HTTP, f"forward_to = [{name.split()[0]}.measured.receiver]"))


def receivers() -> Iterator[Case]:
    json = Input("json", "/v1/logs", dimensions(payloads.otlp_json, "records", "attributes", "duplicate_keys"))
    yield case("otelcol.receiver.otlp", (LOGS, METRICS, TRACES, json), block("http", ENDPOINT), output())
    zipkin = Input("v2", "/api/v2/spans", dimensions(payloads.zipkin, "spans", "tags", "annotations"))
    yield case("otelcol.receiver.zipkin", (zipkin,), ENDPOINT, TO_TRACES)
    jaeger = Input("thrift", "/api/traces", dimensions(payloads.jaeger, "spans", "tags"), "application/x-thrift")
    yield case("otelcol.receiver.jaeger", (jaeger,), block("protocols", block("thrift_http", ENDPOINT)), TO_TRACES)
    datadog = (
        Input("traces", "/v0.4/traces", dimensions(payloads.datadog_traces, "spans", "traces", "tags")),
        Input("metrics", "/api/v1/series", dimensions(payloads.datadog_series, "series", "points", "tags")),
        Input("logs", "/api/v2/logs", dimensions(payloads.datadog_logs, "records", "attributes")),
    )
    yield case("otelcol.receiver.datadog", datadog, ENDPOINT, output())
    splunk = Input("hec", "/services/collector", dimensions(payloads.splunk, "events", "fields"))
    yield case("otelcol.receiver.splunkhec", (splunk,), ENDPOINT, TO_LOGS)
    influx = Input("write", "/write", dimensions(payloads.influx, "lines", "tags", "fields"), "text/plain")
    yield case("otelcol.receiver.influxdb", (influx,), ENDPOINT, TO_METRICS)
    fluent = Input("tcp", "tcp", dimensions(payloads.fluent, "records", "fields"))
    yield case("otelcol.receiver.fluentforward", (fluent,), ENDPOINT, TO_LOGS)
    syslog = Input("tcp", "tcp", dimensions(payloads.syslog, "lines", "parameters"))
    yield case("otelcol.receiver.tcplog", (syslog,), ADDRESS, TO_LOGS)
    yield case("otelcol.receiver.syslog", (syslog,), block("tcp", ADDRESS), TO_LOGS)
    listener = block("listener", 'address = "127.0.0.1:@PORT@"', "label_structured_data = true", "max_message_length = 1000000")
    yield case("loki.source.syslog", (syslog,), listener, TO_LOKI)
    yield case("loki.source.file", (replace(syslog, name="file", route="file"),), 'targets = [{__path__ = "@FILE@"}]', TO_LOKI)
    json = Input("json", LOKI.route, dimensions(payloads.loki_json, *LOKI.shapes))
    yield case("loki.source.api", (LOKI, json, replace(LOGS, route="/otlp/v1/logs")), HTTP, TO_LOKI)
    yield case("otelcol.receiver.loki_push", (LOKI, json), block("http", ENDPOINT), TO_LOGS)
    yield case("loki.source.heroku", (Input("drain", "/heroku/api/v1/drain", {"lines": payloads.heroku}),), HTTP, TO_LOKI)
    yield case("loki.source.awsfirehose", (Input("push", "/awsfirehose/api/v1/push", {"records": payloads.firehose}),), HTTP, TO_LOKI)
    yield case("loki.source.gcplog", (Input("push", "/gcp/api/v1/push", {"labels": payloads.gcplog}),), block("push", HTTP), TO_LOKI)
    faro = Input("collect", "/collect", dimensions(payloads.faro, "events", "attributes"))
    yield case("faro.receiver", (faro,), block("server", LISTEN), block("output", "logs = [loki.write.sink.receiver]"))
    yield case("otelcol.receiver.faro", (replace(faro, route="/"),), ENDPOINT, TO_LOGS)
    records = Input("json", "/tag", dimensions(payloads.datadog_logs, "records", "attributes"))
    yield case("otelcol.receiver.fluenthttp", (records,), ENDPOINT, TO_LOGS)
    yield case("prometheus.receive_http", (WRITE,), HTTP, TO_PROMETHEUS)
    yield case("otelcol.receiver.prometheus_remote_write", (replace(WRITE, route="/api/v1/write"),), ENDPOINT, TO_METRICS)
    page = Input("text", "scrape", dimensions(payloads.exposition, "series", "metrics", "labels"), "text/plain; version=0.0.4")
    timing = 'scrape_interval = "1s"\nscrape_timeout = "1s"'
    yield case("prometheus.scrape", (page,), 'targets = [{__address__ = "@SINK@"}]', timing, TO_PROMETHEUS)
    statsd = Input("tcp", "tcp", dimensions(payloads.statsd, "lines"))
    yield case("prometheus.exporter.statsd", (statsd,), 'listen_tcp = "127.0.0.1:@PORT@"', 'listen_udp = ""')
    yield case("otelcol.receiver.statsd", (statsd,), ENDPOINT, 'transport = "tcp"', 'aggregation_interval = "100ms"', TO_METRICS)
    yield case("pyroscope.receive_http", (PROFILES,), HTTP, TO_PYROSCOPE)


def remote() -> Iterator[Case]:
    yield case("loki.source.gelf", (Input("udp", "gelf", {"fields": payloads.gelf}),), ADDRESS, TO_LOKI)
    yield case("loki.source.journal", (Input("export", "file", dimensions(payloads.journal, "entries", "fields")),), TO_LOKI)
    yield case("otelcol.receiver.journald", (Input("json", "file", dimensions(payloads.journal_json, "entries", "fields")),), TO_LOGS)
    container = 'host = "tcp://@API@"\ntargets = [{__meta_docker_container_id = "app", job = "a"}]'
    yield case("loki.source.docker", (Input("logs", "stream", {"lines": payloads.docker_log}),), container, TO_LOKI)
    client = block("client", 'api_server = "http://@API@"')
    pod = 'targets = [{__pod_namespace__ = "shop", __pod_name__ = "pod", __pod_container_name__ = "app", __pod_uid__ = "1"}]'
    yield case("loki.source.kubernetes", (Input("log", "stream", {"lines": payloads.pod_log}),), client, pod, TO_LOKI)
    yield case("loki.source.kubernetes_events", (Input("events", "stream", {"events": payloads.kubernetes_events}),), client, TO_LOKI)
    yield after_otlp("processor.k8sattributes", (LOGS,), 'auth_type = "kubeConfig"', TO_LOGS)
    brokers, topics = 'brokers = ["@KAFKA@"]', 'topics = ["@PORT@"]'
    version, earliest = 'protocol_version = "2.1.0"', 'initial_offset = "earliest"\ngroup_id = "@PORT@"'
    records = Input("topic", "kafka", {"records": payloads.pod_log})
    yield case("loki.source.kafka", (records,), brokers, topics, TO_LOKI)
    yield case("otelcol.receiver.kafka", (records,), brokers, version, earliest, block("logs", topics, 'encoding = "raw"'), TO_LOGS)
    reader = block('otelcol.receiver.kafka "reader"', brokers, version, earliest, block("traces", topics), TO_TRACES)
    by_trace = "partition_traces_by_id = true\n" + block("traces", 'topic = "@PORT@"') + block("producer", 'compression = "lz4"')
    yield after_otlp("exporter.kafka", (only(TRACES, "spans", "traces"),), brokers, version, by_trace, others=reader)


def polling() -> Iterator[Case]:
    refresh = 'refresh_interval = "1s"'
    groups = Input("groups", "poll", dimensions(documents.target_groups, "groups", "targets", "labels"))
    rule = block("rule", 'action = "labelmap"', 'regex = "k(.*)"', 'replacement = "a$1"')
    yield case("discovery.relabel", (groups,), "targets = discovery.http.in.targets", rule, others=block('discovery.http "in"', URL, refresh))
    yield case("discovery.kubelet", (Input("pods", "poll", dimensions(documents.pod_list, "pods", "labels")),), URL, refresh)
    summary = Input("summary", "poll", dimensions(documents.kubelet_summary, "pods", "containers"))
    yield case("otelcol.receiver.kubeletstats", (summary,), 'endpoint = "http://@SINK@"', 'auth_type = "none"', 'collection_interval = "1s"', TO_METRICS)
    only_goroutines = block("profiling_config", *(block(f"profile.{name}", "enabled = false") for name in ("block", "memory", "mutex", "process_cpu")))
    target = 'targets = [{__address__ = "@SINK@", service_name = "a"}]\nscrape_interval = "1s"'
    yield case("pyroscope.scrape", (Input("pprof", "poll", {"samples": documents.pprof}),), target, only_goroutines, TO_PYROSCOPE)


def otelcol() -> Iterator[Case]:
    condition = '[`{}.attributes["id"] == resource.schema_url or scope.name == "none"`]'
    contexts = {"log": "log", "metric": "datapoint", "trace": "spanevent"}
    aggregate = block("operation", 'action = "aggregate_labels"', 'label_set = ["id"]')
    policy = block("policy", 'name = "all"', 'type = "ottl_condition"', block("ottl_condition", 'error_mode = "propagate"', 'span = [`name != ""`]'))
    for name, inputs, arguments in [
        ("attributes", SIGNALS, "".join(block("action", 'pattern = "^k"', f'action = "{action}"') for action in ("hash", "delete"))),
        ("batch", SIGNALS, 'timeout = "10ms"\nsend_batch_size = 100\nsend_batch_max_size = 100'),
        ("cumulativetodelta", (METRICS,), 'initial_value = "keep"'),
        ("deltatocumulative", (DELTAS,), ""),
        ("discovery", (TRACES,), 'targets = [{__address__ = "127.0.0.1", rack = "a"}]'),
        ("filter", SIGNALS, "".join(block(f"{signal}_conditions", "conditions = " + condition.format(context)) for signal, context in contexts.items())),
        ("groupbyattrs", SIGNALS, 'keys = ["id"]'),
        ("interval", (METRICS,), 'interval = "100ms"'),
        ("log_budget", (LOGS,), f'{TINY_BUDGET}\nby = ["id"]\noverflow_to = [otelcol.exporter.otlphttp.sink.input]'),
        ("memory_limiter", (LOGS,), 'check_interval = "1s"\nlimit = "4GiB"'),
        ("metric_start_time", (METRICS,), 'strategy = "true_reset_point"'),
        ("metricstransform", (METRICS,), block("transform", 'include = ".*"\nmatch_type = "regexp"\naction = "update"', aggregate)),
        ("probabilistic_sampler", (TRACES,), 'sampling_percentage = 99.99\nmode = "proportional"'),
        ("redaction (mask)", SIGNALS, 'allow_all_keys = true\nblocked_values = ["v"]\nsummary = "debug"'),
        ("redaction (remove)", (LOGS,), 'allowed_keys = ["id"]\nsummary = "debug"'),
        ("resource", (LOGS,), block("action", 'pattern = "^k"', 'action = "hash"')),
        ("resourcedetection", (LOGS,), 'detectors = ["env"]'),
        ("span", (TRACES,), block("name", 'from_attributes = ["id"]')),
        ("tail_sampling", (TRACES,), 'decision_wait = "100ms"\n' + policy),
        ("tenant", (LOGS,), 'from_resource = "k000001"'),
    ]:
        yield after_otlp(f"processor.{name}", inputs, arguments, output(signals=" ".join(source.name for source in inputs)))
    flush, by_id = 'metrics_flush_interval = "100ms"', block("dimension", 'name = "id"')
    key = block("attributes", 'key = "id"')
    sums = [block(kind, f'name = "{kind}"', key, block("sum", 'value = "1"')) for kind in ("logs", "datapoints", "spans")]
    histogram, events = block("histogram", block("explicit")), block("events", "enabled = true", by_id)
    yield after_otlp("connector.count", SIGNALS, TO_METRICS)
    yield after_otlp("connector.forward", (LOGS,), TO_LOGS)
    route = block("route", 'context = "log"', 'condition = `IsMatch(attributes["id"], "[13579]$")`', TO_LOGS)
    yield after_otlp("connector.routing", (LOGS,), route, TO_LOGS)
    exceptions = Input("traces", "/v1/traces", dimensions(payloads.otlp_exceptions, "spans", "events"), TRACES.content_type)
    yield after_otlp("connector.exceptions", (exceptions,), TO_METRICS)
    yield after_otlp("connector.host_info", (TRACES,), 'host_identifiers = ["id"]', flush, TO_METRICS)
    yield after_otlp("connector.servicegraph", (only(TRACES, "spans"),), flush, TO_METRICS)
    yield after_otlp("connector.signaltometrics", SIGNALS, *sums, TO_METRICS)
    yield after_otlp("connector.spanlogs", (TRACES,), "spans = true\nevents = true\nprocesses = true", 'span_attributes = ["id"]', TO_LOGS)
    yield after_otlp("connector.spanmetrics", (TRACES,), flush, 'aggregation_temporality = "DELTA"', histogram, events, TO_METRICS)
    yield after_otlp("exporter.debug", SIGNALS, 'verbosity = "detailed"', "sampling_initial = 1000")
    yield after_otlp("exporter.loki", (LOGS,), TO_LOKI)
    yield after_otlp("exporter.prometheus", (METRICS,), "resource_to_telemetry_conversion = true", TO_PROMETHEUS)
    grpc, plain = 'endpoint = "127.0.0.1:@GRPC@"', block("tls", "insecure = true")
    yield after_otlp("exporter.prometheus_pull", (METRICS,), grpc)
    backend = block('otelcol.receiver.otlp "backend"', block("grpc", grpc), output())
    resolver = block("resolver", block("static", 'hostnames = ["127.0.0.1:@GRPC@", "localhost:@GRPC@"]'))
    yield after_otlp("exporter.otlp", (TRACES,), block("client", grpc, plain), others=backend)
    jaeger = block('otelcol.receiver.jaeger "backend"', block("protocols", block("grpc", grpc)), TO_TRACES)
    yield after_otlp("exporter.jaeger", (TRACES,), block("client", grpc, plain), others=jaeger)
    yield after_otlp("exporter.loadbalancing", (TRACES,), resolver, block("protocol", block("otlp", block("client", plain))), others=backend)


def stores() -> Iterator[Case]:
    client = block("client", 'endpoint = "http://@SINK@"')
    queue = block("sending_queue", block("batch", 'flush_timeout = "10ms"', "max_size = 0"))
    bucket = 'endpoint = "http://@SINK@"\ns3_bucket = "bucket"\ns3_force_path_style = true'
    uploader = block("s3_uploader", bucket)
    for name, inputs, arguments in [
        ("awss3", SIGNALS, uploader),
        ("clickhouse", SIGNALS, "create_schema = false\n" + client),
        ("elasticsearch", (LOGS, TRACES), client),
        ("httplog", (LOGS,), client),
        ("influxdb", SIGNALS, 'org = "org"\nbucket = "bucket"\n' + client),
        ("opensearch", (LOGS, TRACES), client),
        ("s3logs", (LOGS,), bucket + '\nregion = "mock"\npath = "%{uuid_flush}"'),
        ("splunkhec", SIGNALS, client + block("splunk", 'token = "token"')),
        ("zipkin", (TRACES,), client),
    ]:
        yield replace(after_otlp(f"exporter.{name}", inputs, arguments, queue), forwards=True)
    yield after_otlp("exporter.file", SIGNALS, 'path = "@FILE@"')
    yield after_otlp("exporter.logfile", (LOGS,), 'path = "@FILE@"', queue)
    for exporter, receiver in [("fluentforward", "fluentforward"), ("logstash", "beats")]:
        server = block(f'otelcol.receiver.{receiver} "backend"', 'endpoint = "127.0.0.1:@GRPC@"', TO_LOGS)
        yield after_otlp(f"exporter.{exporter}", (LOGS,), 'endpoints = ["127.0.0.1:@GRPC@"]', queue, others=server)
    server = block('otelcol.receiver.tcplog "backend"', 'listen_address = "127.0.0.1:@GRPC@"', TO_LOGS)
    yield after_otlp("exporter.syslog", (LOGS,), 'endpoint = "127.0.0.1"\nport = @GRPC@', block("tls", "insecure = true"), others=server)
    yield after_otlp("connector.failover", (LOGS,), block("priority_level", "logs = [otelcol.exporter.otlphttp.sink.input]"))


def ottl() -> Iterator[Case]:
    def transform(source: Input, statement: str) -> Case:
        statements = block("statements", f"{source.name[:-1]} = [`{statement}`]")
        return after_otlp(f"processor.transform {statement}", (source,), 'error_mode = "propagate"', statements, output())

    def body(kind: str) -> Input:
        return replace(LOGS, shapes={f"{kind} fields": lambda size: payloads.otlp_logs(body=LINES[kind](size))})

    for statement in [
        'delete_matching_keys(log.attributes, "^k")',
        'keep_keys(log.attributes, ["id"])',
        "limit(log.attributes, 1, [])",
        "truncate_all(log.attributes, 1)",
        'flatten(log.attributes, "prefix")',
        'replace_all_patterns(log.attributes, "key", "^k", "x")',
        'replace_all_matches(log.attributes, "v*", "x")',
        'merge_maps(resource.attributes, log.attributes, "insert")',
        "set(log.body, Sort(Keys(log.attributes)))",
        "set(log.body, ToKeyValueString(log.attributes))",
        "set(log.body, String(log.attributes)) where log.attributes == log.attributes",
    ]:
        yield transform(only(LOGS, "attributes"), statement)
    yield transform(body("json"), 'merge_maps(log.attributes, ParseJSON(log.body), "upsert")')
    yield transform(body("logfmt"), 'replace_pattern(log.body, "v", "x")')
    for kind, value in [
        ("array", 'SliceToMap(ParseJSON(log.body), ["name"])'),
        ("logfmt", "ParseKeyValue(log.body)"),
        ("logfmt", 'ParseCSV(log.body, log.body, " ")'),
        ("logfmt", 'Split(ToSnakeCase(log.body), "_")'),
        ("logfmt", 'ExtractGrokPatterns(log.body, "%{WORD:a}=%{GREEDYDATA:b}")'),
        ("url", "URL(log.body)"),
        ("cef", "ParseCEF(log.body)"),
        ("leef", "ParseLEEF(log.body)"),
        ("xml", "ParseXML(log.body)"),
        ("xml attributes", "ParseXML(log.body)"),
        ("xml", "ParseSimplifiedXML(log.body)"),
        ("xml", 'GetXML(log.body, "//*[@a]")'),
        ("xml", 'RemoveXML(log.body, "/r/*")'),
        ("xml", 'InsertXML(log.body, "/r/*", "<b/>")'),
        ("xml", "ConvertTextToElementsXML(ConvertAttributesToElementsXML(log.body))"),
    ]:
        yield transform(body(kind), f"set(log.body, {value})")
    yield transform(LOGS, 'set(resource.attributes["a"], [log.body, scope.name, scope.schema_url, resource.schema_url])')
    yield transform(TRACES, 'set(spanevent.attributes["a"], [span.name, span.status.code, span.attributes["id"], span.trace_id.string])')
    yield transform(only(TRACES, "events"), 'set(span.attributes["a"], spanevent.name)')
    for statement in [
        'set(datapoint.attributes["a"], [metric.name, metric.type, metric.is_monotonic, metric.aggregation_temporality])',
        'set(metric.description, datapoint.attributes["id"])',
        'aggregate_on_attributes("sum", ["id"]) where metric.name != ""',
        'copy_metric(unit = "copy") where metric.unit == ""',
        'scale_metric(2.0) where metric.name != ""',
        'extract_count_metric(true) where metric.type == METRIC_DATA_TYPE_HISTOGRAM',
    ]:
        yield transform(only(METRICS, "metrics", "points", "histograms"), statement)


def stanza() -> Iterator[Case]:
    def filelog(name: str, shapes: Shapes, arguments: str) -> Case:
        files = 'include = ["@FILE@"]\nstart_at = "beginning"\npoll_interval = "50ms"'
        return case(f"otelcol.receiver.filelog {name}", (Input("file", "file", shapes),), files, arguments, TO_LOGS)

    def lines(kind: str, lines: int = 1, fields: int = 1) -> bytes:
        return (LINES[kind](fields) + "\n").encode() * lines

    nested = '{type = "json_parser", parse_to = "attributes.a"}, '
    for operator, kind, before, settings in [
        ("json_parser", "json", "", ""),
        ("json_array_parser", "array", "", 'parse_to = "body"'),
        ("key_value_parser", "logfmt", "", ""),
        ("regex_parser", "logfmt", "", 'regex = "^(?P<a>[^ ]+)"'),
        ("regex_replace", "logfmt", "", 'field = "body", regex = "v", replace_with = "x"'),
        ("uri_parser", "url", "", ""),
        ("container", "docker", "", "add_metadata_from_filepath = false"),
        ("copy", "json", nested, 'from = "attributes.a", to = "body"'),
        ("remove", "json", nested, 'field = "attributes.a.id"'),
        ("retain", "json", nested, 'fields = ["attributes.a"]'),
        ("csv_parser", "logfmt", '{type = "copy", from = "body", to = "attributes.a"}, ', 'header_attribute = "a", delimiter = " "'),
        ("filter", "json", nested, 'expr = `"none" in attributes.a`'),
        ("sanitize_utf8", "logfmt", "", 'field = "body"'),
        ("severity_parser", "logfmt", "", 'parse_from = "body"'),
        ("flatten", "json", nested, 'field = "attributes.a"'),
        ("move", "json", nested, 'from = "attributes.a", to = "resource"'),
        ("add", "json", nested, 'field = "body", value = "EXPR(sort(uniq(map(keys(attributes.a), upper(#)))))"'),
    ]:
        operators = f'operators = [{before}{{type = "{operator}", on_error = "drop", {settings}}}]'
        yield filelog(operator, dimensions(partial(lines, kind), "lines", "fields"), operators)
    parts: Shapes = {"lines": lambda size: b"one line of a long stack trace\n" * size + b"END\n"}
    unlimited = 'combine_field = "body", max_batch_size = 0, max_unmatched_batch_size = 0'
    yield filelog("recombine", parts, f'operators = [{{type = "recombine", is_last_entry = `body == "END"`, {unlimited}}}]')
    yield filelog("multiline", parts, block("multiline", 'line_end_pattern = "END"'))


def labelled() -> Iterator[Case]:
    rules = block("rule", 'action = "labelmap"', 'regex = "k(.*)"', 'replacement = "a$1"') + block("rule", 'action = "labeldrop"', 'regex = "k.*"')
    targets = 'targets = [{k000001 = "v1", rack = "a"}]\ntarget_match_label = "k000001"'
    for receiver, source, to in [("loki.source.api", LOKI, TO_LOKI), ("prometheus.receive_http", WRITE, TO_PROMETHEUS), ("pyroscope.receive_http", PROFILES, TO_PYROSCOPE)]:
        family = receiver.split(".")[0]
        yield after(receiver, f"{family}.relabel", source, rules, to)
        yield after(receiver, f"{family}.enrich", source, targets, to)
    yield after("loki.source.api", "loki.echo", LOKI)
    yield after("loki.source.api", "otelcol.receiver.loki", LOKI, TO_LOGS)
    yield after("prometheus.receive_http", "prometheus.tenant", WRITE, 'from_label = "job"', TO_PROMETHEUS)
    aggregation = block("rule", 'match = `{__name__=~".+"}`', 'type = "counter"', "by = []")
    yield after("prometheus.receive_http", "prometheus.aggregate", WRITE, 'interval = "1s"', 'delay = "1s"', aggregation, TO_PROMETHEUS)
    yield after("prometheus.receive_http", "prometheus.echo", WRITE)
    yield after("prometheus.receive_http", "otelcol.receiver.prometheus", WRITE, TO_METRICS)


def stages() -> Iterator[Case]:
    def lines(kind: str) -> Input:
        return replace(LOKI, shapes=dimensions(lambda lines=1, fields=1: payloads.loki(lines, line=LINES[kind](fields)), "lines", "fields"))

    yield after("loki.source.api", "loki.secretfilter", lines("secrets"), TO_LOKI)
    message = block("stage.template", 'source = "message"', 'template = "{{ .Entry }}"')
    budget = f"{TINY_BUDGET}\noverflow_to = [loki.write.sink.receiver]\n"
    for stage, source, before, arguments in [
        ("budget (services)", LOKI, "", budget + 'by = ["id"]'),
        ("budget (patterns)", lines("json"), "", budget),
        ("cri", lines("cri"), "", ""),
        ("decolorize", lines("secrets"), "", ""),
        ("docker", lines("docker"), "", ""),
        ("drop", lines("logfmt"), "", 'expression = "none"'),
        ("eventlogmessage", lines("windows"), message, ""),
        ("geoip", LOKI, block("stage.template", 'source = "ip"', 'template = "192.0.2.1"'), 'db = "@GEOIP@"\nsource = "ip"\ndb_type = "asn"'),
        ("json", lines("json"), "", 'regex = ".*"'),
        ("label_drop", LOKI, "", 'values = ["k000001"]'),
        ("label_keep", LOKI, "", 'values = ["id"]'),
        ("labels", LOKI, "", 'values = {copy = "id"}'),
        ("limit", LOKI, "", 'rate = 1000000\nburst = 1000000\ndrop = true\nby_label_name = "id"'),
        ("logfmt", lines("logfmt"), "", 'regex = ".*"'),
        ("luhn", lines("secrets"), "", ""),
        ("match", LOKI, "", 'selector = `{id="none"}`\naction = "drop"'),
        ("metrics", LOKI, "", block("metric.counter", 'name = "lines"', "match_all = true", 'action = "inc"')),
        ("multiline", LOKI, "", 'firstline = "^line"\nmax_wait_time = "20ms"'),
        ("output", lines("logfmt"), message, 'source = "message"'),
        ("pack", LOKI, "", 'labels = ["k000001"]'),
        ("pattern", lines("logfmt"), "", 'pattern = "<a> <b>"'),
        ("regex", lines("logfmt"), "", 'expression = "^(?P<a>[^ ]+)"'),
        ("replace", lines("logfmt"), "", 'expression = "(v)"\nreplace = "{{ .Value }}x"'),
        ("sampling", only(LOKI, "lines"), "", "rate = 1"),
        ("split_json", lines("array"), "", ""),
        ("static_labels", LOKI, "", 'values = {a = "b"}'),
        ("structured_metadata", LOKI, "", 'regex = "k.*"'),
        ("structured_metadata_drop", LOKI, "", 'values = ["mid"]'),
        ("template", LOKI, "", 'source = "a"\ntemplate = "{{ .id }}"'),
        ("tenant", LOKI, "", 'value = "a"'),
        ("timestamp", LOKI, block("stage.template", 'source = "a"', f'template = "{payloads.SECONDS}"'), 'source = "a"\nformat = "Unix"'),
        ("truncate", LOKI, "", "".join(block("rule", 'limit = "1B"', f'source_type = "{kind}"') for kind in ("label", "structured_metadata", "extracted"))),
        ("windowsevent", lines("windows"), message, ""),
    ]:
        yield after("loki.source.api", f"loki.process stage.{stage}", source, before, block(f"stage.{stage.split()[0]}", arguments), TO_LOKI)


CASES = [*receivers(), *remote(), *polling(), *otelcol(), *stores(), *ottl(), *stanza(), *labelled(), *stages()]

# Prefixes of the components that need no pipeline.
OMITTED = (
    # No telemetry passes through them.
    *("discovery.", "fleet.", "import.", "local.", "loki.rules.", "mimir.", "remote."),
    *("otelcol.auth.", "otelcol.extension.", "otelcol.storage."),
    # They only choose targets for the code of `prometheus.scrape` and `loki.source.kubernetes`.
    *("prometheus.operator.", "loki.source.podlogs"),
    # They poll a host, process or service for which the benchmark has no mock.
    *("database_observability.", "loki.source.cloudflare", "prometheus.exporter."),
    *(f"otelcol.receiver.{name}" for name in ("awss3", "docker_stats", "hostmetrics", "httpcheck", "nginx", "postgresql", "redis")),
    *("otelcol.receiver.awscloudwatch", "otelcol.receiver.awsecscontainermetrics"),
    *("loki.source.azure_event_hubs", "otelcol.receiver.googlecloudpubsub"),
    "otelcol.receiver.k8s",
    *(f"otelcol.receiver.{name}" for name in ("kafkametrics", "profiling", "receiver_creator")),
    *("pyroscope.ebpf", "pyroscope.java"),
    # Only `otelcol.receiver.awss3` uses them.
    "otelcol.encoding.",
)
