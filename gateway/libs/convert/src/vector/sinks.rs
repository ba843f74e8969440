//! Converts Vector sinks.

use super::{QUEUED_IN_WAL, VectorTopology, labeled_block, split_template};
use crate::{
    body::{BlockBody, block_label, list, quote},
    events::{self, extracted_name, label_name},
    report::DiagnosticLevel,
    table::{
        Converter, FieldMapping, also, custom, duration, elsewhere, ignored, inexact, map,
        sorted_object, text, unsupported, within,
    },
    wiring::{DataConsumer, DataModel},
    yaml::{MapEntry, YamlNode},
};

/// Alternatives for common sinks that have no equivalent.
const ALTERNATIVES: &[(&str, &str)] = &[
    (
        "elasticsearch",
        "send OTLP to Elasticsearch with an `otelcol.exporter.otlphttp`",
    ),
    ("file", "keep it in Vector"),
    (
        "http",
        "send OTLP with an `otelcol.exporter.otlphttp`, if the server supports it",
    ),
    ("kafka", "add an `otelcol.exporter.kafka`"),
    (
        "prometheus_exporter",
        "add an `otelcol.receiver.prometheus` and an `otelcol.exporter.prometheus_pull`",
    ),
    (
        "vector",
        "send OTLP to an `opentelemetry` source in the other Vector instance",
    ),
];

const OWN_METRICS: &str =
    "Corten exposes its own metrics at `/metrics` on `--server.http.listen-addr`";

/// The field that holds all pod labels.
pub(super) const POD_LABELS: &str = "kubernetes.pod_labels";

const COMMON: &[FieldMapping] = &[
    elsewhere("type"),
    elsewhere("inputs"),
    ignored("acknowledgements", QUEUED_IN_WAL),
    ignored("batch", "requests are sized automatically"),
    ignored("buffer", QUEUED_IN_WAL),
    ignored(
        "healthcheck",
        "Corten runs no startup health checks, so an unreachable backend does not prevent startup",
    ),
    ignored("compression", "requests are always compressed"),
];

/// Returns a sink's consumer for this kind of data, or `None` if it has none.
pub(super) fn find_consumer(sink: &MapEntry, form: DataModel) -> Option<DataConsumer> {
    let key = block_label(&sink.key);
    let (form, component) = match (sink.value.text_of("type"), form.describe()) {
        ("loki", "logs") => (DataModel::Lines, "loki.process"),
        ("prometheus_remote_write", "metrics") => (DataModel::Series, "prometheus.remote_write"),
        ("opentelemetry", signal) => (DataModel::Signal(signal), "otelcol.exporter.otlphttp"),
        ("console", _) => (form, convert_console(form)),
        _ => return None,
    };
    Some(DataConsumer::new(form, component, &key))
}

/// The components that print data, and their receiver exports.
const CONSOLES: [(&str, &str); 3] = [
    ("loki.echo", "receiver"),
    ("prometheus.echo", "receiver"),
    ("otelcol.exporter.debug", "input"),
];

const IN_LINE: &str = "the line keeps all its fields; remove them with `stage.replace`";

/// Omitted fields may be secrets, which must not be printed without the operator's consent.
const CONSOLE_ENCODING: &[FieldMapping] = &[
    unsupported("except_fields", IN_LINE),
    unsupported("only_fields", IN_LINE),
];

fn convert_console(form: DataModel) -> &'static str {
    match form {
        DataModel::Lines => "loki.echo",
        DataModel::Series => "prometheus.echo",
        DataModel::Signal(_) => "otelcol.exporter.debug",
    }
}

pub(super) fn convert<'a>(
    vector: &mut VectorTopology<'a>,
    converter: &mut Converter,
    sink: &'a MapEntry,
) {
    match converter.constant(&sink.value, "type") {
        "loki" => convert_loki(vector, converter, sink),
        "prometheus_remote_write" => remote_write(vector, converter, sink),
        "opentelemetry" => convert_otlp(vector, converter, sink),
        "console" => {
            if encodes_fields(sink) {
                if let Some(encoding) = sink.value.get("encoding") {
                    converter.part(CONSOLE_ENCODING, encoding);
                }
                let message =
                    "lines are printed as they were read, without the other fields of the event";
                converter.report.inexact(sink.line, message);
            }

            let key = block_label(&sink.key);
            for (component, port) in CONSOLES {
                if vector.wiring.names(&format!("{component}.{key}.{port}")) {
                    vector
                        .wiring
                        .sink(labeled_block(component, &sink.key, BlockBody::default()));
                }
            }
        }
        "blackhole" => {
            let message = format!("`{}` is ignored: it discards all events", sink.key);
            converter
                .report
                .add(DiagnosticLevel::Info, sink.line, message);
        }
        "prometheus_exporter" if vector.exposes_own_metrics(sink) => {
            let message = format!("the port of `{}` is not opened: {OWN_METRICS}", sink.key);
            converter.report.inexact(sink.line, message);
        }
        kind => {
            let alternative = ALTERNATIVES.iter().find(|(other, _)| *other == kind);
            let alternative = alternative.map_or(
                "keep it in Vector and send OTLP to that instance",
                |(_, alternative)| alternative,
            );
            let message = format!("the sink `{}` is not converted: {alternative}", sink.key);
            converter.report.error(sink.line, message);
        }
    }
}

/// Returns the templates in a sink's labels, structured metadata and tenant.
pub(super) fn list_templates(sink: &YamlNode) -> impl Iterator<Item = &str> {
    let maps = ["labels", "structured_metadata"]
        .into_iter()
        .filter_map(|key| sink.get(key));
    let values = maps
        .flat_map(YamlNode::entries)
        .filter(|entry| !entry.key.contains('*'));
    values
        .filter_map(|entry| entry.value.text())
        .chain([sink.text_of("tenant_id")])
}

/// Whether a sink encodes all fields of an event rather than only its message.
pub(super) fn encodes_fields(sink: &MapEntry) -> bool {
    let codec = sink.value.get("encoding").map(|it| it.text_of("codec"));
    matches!(sink.value.text_of("type"), "loki" | "console")
        && !matches!(codec, None | Some("text" | "raw_message"))
}

/// Reports a `tenant_id` template that cannot be converted.
fn check_tenant(converter: &mut Converter, sink: &YamlNode) {
    if let Some(tenant) = sink.get("tenant_id")
        && tenant
            .text()
            .is_some_and(|it| it.contains("{{") || it.contains('%'))
    {
        let message = "this `tenant_id` template is not converted: use a constant, or a single field in a Loki sink";
        converter.report.error(tenant.line, message);
    }
}

fn convert_settings(
    converter: &mut Converter,
    fields: &'static [FieldMapping],
    sink: &YamlNode,
) -> BlockBody {
    converter.convert(&[also(COMMON), also(fields)], sink)
}

/// Converts a client's credentials.
pub(super) fn convert_auth(converter: &mut Converter, client: &YamlNode, body: &mut BlockBody) {
    const BASIC: &[FieldMapping] = &[
        elsewhere("strategy"),
        text("user").named("username"),
        text("password"),
    ];
    let Some(auth) = client.get("auth") else {
        return;
    };
    match converter.constant(auth, "strategy") {
        "basic" => {
            let credentials = converter.convert(BASIC, auth);
            body.block("basic_auth", credentials);
        }
        "bearer" => {
            let mut authorization = BlockBody::default();
            let token = auth.get("token").cloned().unwrap_or_default();
            authorization.set("type", quote("Bearer"));
            authorization.set("credentials", converter.text(&token));
            body.block("authorization", authorization);
        }
        _ => {
            let message =
                "`auth` is not converted: set the credentials in the generated configuration";
            converter.report.error(auth.line, message);
        }
    }
}

const TLS: &[FieldMapping] = &[
    text("ca_file"),
    text("crt_file").named("cert_file"),
    text("key_file"),
    text("server_name"),
    elsewhere("verify_certificate"),
    elsewhere("verify_hostname"),
    elsewhere("enabled"),
    unsupported(
        "key_pass",
        "store the key unencrypted, with restricted file permissions",
    ),
    ignored("alpn_protocols", "ALPN is negotiated automatically"),
];

/// Converts TLS settings for a Prometheus-style HTTP client.
pub(super) fn convert_tls(converter: &mut Converter, client: &YamlNode, body: &mut BlockBody) {
    let tls_config = client_tls(converter, client);
    if !tls_config.is_empty() {
        body.block("tls_config", tls_config);
    }
}

fn client_tls(converter: &mut Converter, client: &YamlNode) -> BlockBody {
    let Some(tls) = client.get("tls") else {
        return BlockBody::default();
    };
    let mut tls_config = converter.convert(TLS, tls);
    if tls.text_of("verify_certificate") == "false" {
        tls_config.set("insecure_skip_verify", "true");
    } else {
        converter.require(
            tls,
            "verify_hostname",
            "true",
            "set `server_name` to a name in the certificate",
        );
    }
    tls_config
}

/// Converts the request headers. Concurrency and retries are automatic.
fn convert_request(converter: &mut Converter, client: &YamlNode, body: &mut BlockBody) {
    const FOUND: &str = "request concurrency adapts automatically";
    const TRIED: &str = "requests are retried until the backend accepts them";
    const REQUEST: &[FieldMapping] = &[
        map("headers"),
        ignored("concurrency", FOUND),
        ignored("adaptive_concurrency", FOUND),
        ignored("rate_limit_duration_secs", FOUND),
        inexact("rate_limit_num", FOUND),
        ignored("retry_attempts", TRIED),
        ignored("retry_backoff_secs", TRIED),
        ignored("retry_initial_backoff_secs", TRIED),
        ignored("retry_jitter_mode", TRIED),
        ignored("retry_max_duration_secs", TRIED),
        ignored("timeout_secs", TRIED),
    ];
    if let Some(request) = client.get("request") {
        body.append(converter.convert(REQUEST, request));
    }
}

fn convert_loki<'a>(
    vector: &mut VectorTopology<'a>,
    converter: &mut Converter,
    sink: &'a MapEntry,
) {
    const ENDPOINT: &[FieldMapping] = &[
        elsewhere("endpoint"),
        elsewhere("path"),
        elsewhere("labels"),
        elsewhere("structured_metadata"),
        elsewhere("tenant_id"),
        elsewhere("encoding"),
        custom("request", convert_request),
        custom("auth", convert_auth),
        custom("tls", convert_tls),
        custom("out_of_order_action", |converter, sink, _| {
            if sink.text_of("out_of_order_action") != "accept" {
                let message = "`out_of_order_action` is converted exactly only if it is `accept`: lines are always sent with their original timestamps";
                converter.report.inexact(sink.line, message);
            }
        }),
        ignored("remove_label_fields", "log lines have no named fields"),
        ignored(
            "remove_structured_metadata_fields",
            "log lines have no named fields",
        ),
        ignored("remove_timestamp", "log lines have no named fields"),
        unsupported("proxy", "set `proxy_url` in the generated configuration"),
    ];

    let mut endpoint = BlockBody::default();
    let path = sink.value.get("path").and_then(YamlNode::text);
    let path = path.unwrap_or("/loki/api/v1/push");
    let url = sink.value.text_of("endpoint").trim_end_matches('/');
    endpoint.set(
        "url",
        converter.variables.expression(&format!("{url}{path}")),
    );

    let mut stages = BlockBody::default();
    let tenant = split_template(sink.value.text_of("tenant_id"));
    match tenant.as_slice() {
        [] => {}
        [(true, path)] => {
            let mut stage = BlockBody::default();
            stage.set("source", quote(&extracted_name(path)));
            stages.block("stage.tenant", stage);
        }
        _ => {
            check_tenant(converter, &sink.value);
            let tenant = sink.value.text_of("tenant_id");
            endpoint.set("tenant_id", converter.variables.expression(tenant));
        }
    }

    endpoint.append(convert_settings(converter, ENDPOINT, &sink.value));
    add_label_stages(vector, converter, sink, &mut stages);
    check_encoding(converter, sink, &mut stages);

    let key = block_label(&sink.key);
    stages.set("forward_to", list(&[format!("loki.write.{key}.receiver")]));
    vector
        .wiring
        .sinks
        .push(labeled_block("loki.process", &sink.key, stages));

    let mut write = BlockBody::default();
    write.block("endpoint", endpoint);
    vector
        .wiring
        .sinks
        .push(labeled_block("loki.write", &sink.key, write));
}

/// Checks the encoding. Only the `text` and `raw_message` codecs send the line unchanged.
fn check_encoding(converter: &mut Converter, sink: &MapEntry, stages: &mut BlockBody) {
    const ENCODING: &[FieldMapping] = &[
        elsewhere("codec"),
        elsewhere("except_fields"),
        unsupported("only_fields", IN_LINE),
        ignored(
            "timestamp_format",
            "the timestamp is sent separately from the line",
        ),
    ];

    let Some(encoding) = sink.value.get("encoding") else {
        return;
    };
    converter.part(ENCODING, encoding);

    if encodes_fields(sink) {
        let message = "this `codec` is not converted: the generated configuration sends each line \
            as it was read, not the encoded event; only `text` and `raw_message` are exact";
        // Omitted fields may be secrets, which must not be sent without the operator's consent.
        if ["except_fields", "only_fields"]
            .into_iter()
            .any(|key| encoding.get(key).is_some())
        {
            converter.report.error(encoding.line, message);
        } else {
            converter.report.inexact(encoding.line, message);
        }
    }

    let fields = encoding.get("except_fields").map(YamlNode::elements);
    for field in fields.unwrap_or_default() {
        let path = field.text().unwrap_or_default().trim_start_matches('.');
        if path == "message" {
            converter.report.error(
                field.line,
                "excluding `message` is not converted: it is the log line",
            );
        } else if encodes_fields(sink) {
            events::add_redaction_stage(path, stages);
        }
    }
}

/// Adds the stages that set a sink's labels and structured metadata.
fn add_label_stages<'a>(
    vector: &VectorTopology<'a>,
    converter: &mut Converter,
    sink: &'a MapEntry,
    stages: &mut BlockBody,
) {
    // `source_type` is a constant only if all upstream sources have the same type.
    let kind = vector.kind_of_sources(sink);
    for key in ["structured_metadata", "labels"] {
        let Some(templates) = sink.value.get(key) else {
            continue;
        };

        let mut static_labels = Vec::new();
        let mut extracted_labels = Vec::new();
        let mut has_all_pod_labels = false;

        for entry in templates.entries() {
            let target = label_name(&entry.key);
            let text = entry.value.text().unwrap_or_default();
            let text = match (split_template(text).as_slice(), kind) {
                ([(true, path)], Some(kind)) if path == "source_type" => kind,
                _ => text,
            };

            match split_template(text).as_slice() {
                // The Kubernetes source creates these labels.
                [(true, path)]
                    if key == "labels" && entry.key.ends_with('*') && path == POD_LABELS =>
                {
                    has_all_pod_labels = true;
                }
                _ if text.contains('%') => {
                    let message =
                        "this label is not converted: time formats in templates are not supported";
                    converter.report.error(entry.line, message);
                }
                _ if entry.key.contains('*') || entry.key.contains("{{") => {
                    let message =
                        "this label is not converted: list each label with a constant name";
                    converter.report.error(entry.line, message);
                }
                [(true, path)] if path == "source_type" => {
                    let message = "`source_type` is not converted, because this sink has sources of \
                         several types; add a `stage.static_labels` after each source";
                    converter.report.error(entry.line, message);
                }
                [(true, path)] => extracted_labels.push((target, quote(&extracted_name(path)))),
                parts if parts.iter().any(|(field, _)| *field) => {
                    let part = |(field, text): &(bool, String)| {
                        if *field {
                            format!("{{{{ .{} }}}}", extracted_name(text))
                        } else {
                            text.clone()
                        }
                    };
                    let text: String = parts.iter().map(part).collect();
                    // Vector omits the label if one of its fields is missing.
                    let fields = parts.iter().filter(|(is_field, _)| *is_field);
                    let present: String = fields
                        .map(|(_, path)| format!(" .{}", extracted_name(path)))
                        .collect();
                    let text = format!("{{{{ if and true{present} }}}}{text}{{{{ end }}}}");

                    let mut stage = BlockBody::default();
                    // Another label may still need the field that has this label's name.
                    let rendered = format!("rendered_{target}");
                    stage.set("source", quote(&rendered));
                    stage.set("template", converter.variables.expression(&text));
                    stages.block("stage.template", stage);
                    extracted_labels.push((target, quote(&rendered)));
                }
                _ => static_labels.push((target, converter.variables.expression(text))),
            }
        }

        if has_all_pod_labels {
            events::with_pod_labels(extracted_labels, static_labels, &vector.read, stages);
        } else if key == "labels" {
            events::add_exclusive_labels(extracted_labels, static_labels, stages);
        } else {
            extracted_labels.extend(
                static_labels
                    .iter()
                    .map(|(name, _)| (name.clone(), quote(""))),
            );
            events::add_values_stage("stage.static_labels", static_labels, stages);
            events::add_values_stage("stage.structured_metadata", extracted_labels, stages);
        }
    }
}

fn remote_write(vector: &mut VectorTopology<'_>, converter: &mut Converter, sink: &MapEntry) {
    const WRITE: &[FieldMapping] = &[
        within(
            "endpoint",
            &[
                text("endpoint").named("url"),
                custom("auth", convert_auth),
                custom("tls", convert_tls),
                custom("request", convert_request),
                custom("tenant_id", |converter, sink, body| {
                    check_tenant(converter, sink);
                    let tenant = sink.get("tenant_id").cloned().unwrap_or_default();
                    if sink
                        .get("request")
                        .is_some_and(|it| it.get("headers").is_some())
                    {
                        let message = "move `tenant_id` to `request.headers`, as `X-Scope-OrgID`";
                        converter.report.error(tenant.line, message);
                    }
                    let header = ("X-Scope-OrgID".to_owned(), converter.text(&tenant));
                    body.set("headers", sorted_object(vec![header]));
                }),
            ],
        ),
        unsupported(
            "aws",
            "set `sigv4` in the `endpoint` block of the generated configuration",
        ),
        unsupported(
            "default_namespace",
            "add the prefix with a `prometheus.relabel` rule",
        ),
        ignored("buckets", "histograms are forwarded unchanged"),
        ignored("quantiles", "summaries are forwarded unchanged"),
        ignored(
            "expire_metrics_secs",
            "series go stale when they stop receiving samples",
        ),
    ];

    let write = convert_settings(converter, WRITE, &sink.value);
    vector
        .wiring
        .sinks
        .push(labeled_block("prometheus.remote_write", &sink.key, write));
}

fn convert_otlp<'a>(
    vector: &mut VectorTopology<'a>,
    converter: &mut Converter,
    sink: &'a MapEntry,
) {
    const PROTOCOL: &[FieldMapping] = &[
        elsewhere("type"),
        elsewhere("uri"),
        elsewhere("auth"),
        elsewhere("tls"),
        elsewhere("request"),
        ignored("method", "OTLP always uses POST"),
        ignored("encoding", "Corten always sends OTLP as protobuf"),
        ignored("framing", "Corten always sends OTLP as protobuf"),
        ignored("payload_prefix", "Corten always sends OTLP as protobuf"),
        ignored("payload_suffix", "Corten always sends OTLP as protobuf"),
        ignored("batch", "requests are sized automatically"),
        ignored("compression", "requests are always compressed"),
        ignored(
            "healthcheck",
            "Corten runs no startup health checks, so an unreachable backend does not prevent startup",
        ),
        duration("timeout"),
    ];
    const ALL_FIELDS: &str =
        "all fields are sent; remove them with an `otelcol.processor.transform`";
    const ENCODING: &[FieldMapping] = &[
        unsupported("except_fields", ALL_FIELDS),
        unsupported("only_fields", ALL_FIELDS),
    ];
    const FIELDS: &[FieldMapping] = &[elsewhere("protocol")];

    convert_settings(converter, FIELDS, &sink.value);

    let empty_node = YamlNode::default();
    let protocol = sink.value.get("protocol").unwrap_or(&empty_node);
    converter.convert(PROTOCOL, protocol);
    if !matches!(protocol.text_of("type"), "" | "http") {
        converter.report.warn(
            protocol.line,
            "`type` is ignored: the sink uses OTLP over HTTP",
        );
    }
    if let Some(encoding) = protocol.get("encoding") {
        converter.part(ENCODING, encoding);
    }

    let is_lines = |kind: &&str| super::sources::data_model(kind) == Some(DataModel::Lines);
    if vector.source_kinds(sink).iter().any(is_lines) {
        let message = "this sink is not converted exactly: the generated configuration builds \
            OTLP records from log lines and their labels, not from the event's fields";
        converter.report.inexact(sink.line, message);
    }
    if vector.source_kinds(sink).contains("fluent") {
        let message = "this sink is not converted exactly: `otelcol.receiver.fluentforward` maps records to OTLP in its own way";
        converter.report.inexact(sink.line, message);
    }

    let uri = protocol.text_of("uri");
    let mut client = BlockBody::default();
    let mut exporter = BlockBody::default();
    let signal = ["traces", "metrics", "logs"].into_iter().find(|signal| {
        uri.trim_end_matches('/')
            .ends_with(&format!("/v1/{signal}"))
    });
    match signal {
        Some(signal) => {
            client.set("endpoint", quote(""));
            let uri = converter.variables.expression(uri);
            exporter.set(&format!("{signal}_endpoint"), uri);
        }
        None => {
            let message = "`uri` must end in `/v1/logs`, `/v1/metrics` or `/v1/traces`, because \
                the generated configuration appends that path; set the signal's endpoint in the \
                generated configuration";
            converter.report.inexact(sink.line, message);
            client.set("endpoint", converter.variables.expression(uri));
        }
    }

    convert_request(converter, protocol, &mut client);
    let tls = client_tls(converter, protocol);
    if !tls.is_empty() {
        client.block("tls", tls);
    }

    if let Some(auth) = protocol.get("auth") {
        let key = block_label(&sink.key);
        let (component, credentials) = match converter.constant(auth, "strategy") {
            "basic" => {
                const BASIC: &[FieldMapping] = &[
                    elsewhere("strategy"),
                    text("user").named("username"),
                    text("password"),
                ];
                ("otelcol.auth.basic", converter.convert(BASIC, auth))
            }
            _ => {
                const BEARER: &[FieldMapping] = &[elsewhere("strategy"), text("token")];
                ("otelcol.auth.bearer", converter.convert(BEARER, auth))
            }
        };

        client.set("auth", format!("{component}.{key}.handler"));
        vector
            .wiring
            .sinks
            .push(labeled_block(component, &sink.key, credentials));
    }

    exporter.block("client", client);
    vector.wiring.sinks.push(labeled_block(
        "otelcol.exporter.otlphttp",
        &sink.key,
        exporter,
    ));
}
