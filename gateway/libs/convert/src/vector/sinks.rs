//! Converts Vector sinks.

use super::{ON_DISK, Vector, block, template};
use crate::{
    body::{Body, label, list, quote},
    events::{self, label_name, name},
    pipes::{Form, Taker},
    report::Level,
    table::{
        Converter, Field, also, custom, duration, elsewhere, ignored, map, refused, sorted_object,
        text, within,
    },
    yaml::{Entry, Node},
};

/// Alternatives for common sinks that have no equivalent.
const INSTEAD: &[(&str, &str)] = &[
    (
        "elasticsearch",
        "send OTLP to Elasticsearch with an `otelcol.exporter.otlphttp`",
    ),
    ("file", "keep it in Vector"),
    (
        "http",
        "send OTLP with an `otelcol.exporter.otlphttp`, if the server supports it",
    ),
    (
        "prometheus_exporter",
        "metrics cannot be exposed for scraping; push them with `prometheus_remote_write`",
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

const COMMON: &[Field] = &[
    elsewhere("type"),
    elsewhere("inputs"),
    ignored("acknowledgements", ON_DISK),
    ignored("batch", "requests are sized automatically"),
    ignored("buffer", ON_DISK),
    ignored(
        "healthcheck",
        "an unreachable backend does not prevent startup",
    ),
    ignored("compression", "requests are always compressed"),
];

/// Returns a sink's consumer for this kind of data, or `None` if it has none.
pub(super) fn taker(sink: &Entry, form: Form) -> Option<Taker> {
    let key = label(&sink.key);
    let (form, component) = match (sink.value.text_of("type"), form.describe()) {
        ("loki", "logs") => (Form::Lines, "loki.process"),
        ("prometheus_remote_write", "metrics") => (Form::Series, "prometheus.remote_write"),
        ("opentelemetry", signal) => (Form::Signal(signal), "otelcol.exporter.otlphttp"),
        ("console", _) => (form, console(form)),
        _ => return None,
    };
    Some(Taker::new(form, component, &key))
}

/// The components that print data, and their receiver exports.
const CONSOLES: [(&str, &str); 3] = [
    ("loki.echo", "receiver"),
    ("prometheus.echo", "receiver"),
    ("otelcol.exporter.debug", "input"),
];

fn console(form: Form) -> &'static str {
    match form {
        Form::Lines => "loki.echo",
        Form::Series => "prometheus.echo",
        Form::Signal(_) => "otelcol.exporter.debug",
    }
}

pub(super) fn convert<'a>(vector: &mut Vector<'a>, converter: &mut Converter, sink: &'a Entry) {
    match converter.decided(&sink.value, "type") {
        "loki" => loki(vector, converter, sink),
        "prometheus_remote_write" => remote_write(vector, converter, sink),
        "opentelemetry" => otlp(vector, converter, sink),
        "console" => {
            let key = label(&sink.key);
            for (component, port) in CONSOLES {
                if vector.pipes.names(&format!("{component}.{key}.{port}")) {
                    vector
                        .pipes
                        .sink(block(component, &sink.key, Body::default()));
                }
            }
        }
        "blackhole" => {
            let message = format!("`{}` is ignored: it discards all events", sink.key);
            converter.report.add(Level::Info, sink.line, message);
        }
        "prometheus_exporter" if vector.shows_itself(sink) => {
            let message = format!("`{}` is ignored: {OWN_METRICS}", sink.key);
            converter.report.add(Level::Info, sink.line, message);
        }
        kind => {
            let instead = INSTEAD.iter().find(|(other, _)| *other == kind);
            let instead = instead.map_or(
                "keep it in Vector and send OTLP to that instance",
                |(_, instead)| instead,
            );
            let message = format!("the sink `{}` is not converted: {instead}", sink.key);
            converter.report.error(sink.line, message);
        }
    }
}

fn known(converter: &mut Converter, fields: &'static [Field], sink: &Node) -> Body {
    converter.convert(&[also(COMMON), also(fields)], sink)
}

/// Converts a client's credentials.
pub(super) fn auth(converter: &mut Converter, client: &Node, body: &mut Body) {
    const BASIC: &[Field] = &[
        elsewhere("strategy"),
        text("user").named("username"),
        text("password"),
    ];
    let Some(auth) = client.get("auth") else {
        return;
    };
    match converter.decided(auth, "strategy") {
        "basic" => {
            let credentials = converter.convert(BASIC, auth);
            body.block("basic_auth", credentials);
        }
        "bearer" => {
            let mut authorization = Body::default();
            let token = auth.get("token").cloned().unwrap_or_default();
            authorization.set("type", quote("Bearer"));
            authorization.set("credentials", converter.text(&token));
            body.block("authorization", authorization);
        }
        _ => {
            let message = "`auth` is not converted: set the credentials in the result";
            converter.report.error(auth.line, message);
        }
    }
}

const TLS: &[Field] = &[
    text("ca_file"),
    text("crt_file").named("cert_file"),
    text("key_file"),
    text("server_name"),
    elsewhere("verify_certificate"),
    elsewhere("verify_hostname"),
    elsewhere("enabled"),
    refused(
        "key_pass",
        "store the key unencrypted, with restricted file permissions",
    ),
    ignored("alpn_protocols", "ALPN is negotiated automatically"),
];

/// Converts TLS settings for a Prometheus-style HTTP client.
pub(super) fn tls(converter: &mut Converter, client: &Node, body: &mut Body) {
    let made = client_tls(converter, client);
    if !made.is_empty() {
        body.block("tls_config", made);
    }
}

fn client_tls(converter: &mut Converter, client: &Node) -> Body {
    let Some(tls) = client.get("tls") else {
        return Body::default();
    };
    let mut made = converter.convert(TLS, tls);
    let lax = ["verify_certificate", "verify_hostname"];
    if lax.iter().any(|key| tls.text_of(key) == "false") {
        made.set("insecure_skip_verify", "true");
    }
    made
}

/// Converts the request headers. Concurrency and retries are automatic.
fn request(converter: &mut Converter, client: &Node, body: &mut Body) {
    const FOUND: &str = "request concurrency adapts automatically";
    const TRIED: &str = "requests are retried until the backend accepts them";
    const REQUEST: &[Field] = &[
        map("headers"),
        ignored("concurrency", FOUND),
        ignored("adaptive_concurrency", FOUND),
        ignored("rate_limit_duration_secs", FOUND),
        ignored("rate_limit_num", FOUND),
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

fn loki<'a>(vector: &mut Vector<'a>, converter: &mut Converter, sink: &'a Entry) {
    const ENDPOINT: &[Field] = &[
        elsewhere("endpoint"),
        elsewhere("path"),
        elsewhere("labels"),
        elsewhere("structured_metadata"),
        elsewhere("tenant_id"),
        elsewhere("encoding"),
        custom("request", request),
        custom("auth", auth),
        custom("tls", tls),
        ignored(
            "out_of_order_action",
            "lines are sent with their original timestamps, even if they are out of order",
        ),
        ignored("remove_label_fields", "log lines have no named fields"),
        ignored(
            "remove_structured_metadata_fields",
            "log lines have no named fields",
        ),
        ignored("remove_timestamp", "log lines have no named fields"),
        ignored("proxy", "set `proxy_url` in the result"),
    ];
    let mut endpoint = Body::default();
    let path = sink.value.get("path").and_then(Node::text);
    let path = path.unwrap_or("/loki/api/v1/push");
    let url = sink.value.text_of("endpoint").trim_end_matches('/');
    endpoint.set(
        "url",
        converter.variables.expression(&format!("{url}{path}")),
    );
    let mut stages = Body::default();
    let tenant = template(sink.value.text_of("tenant_id"));
    match tenant.as_slice() {
        [] => {}
        [(true, path)] => {
            let mut stage = Body::default();
            stage.set("source", quote(&name(path)));
            stages.block("stage.tenant", stage);
        }
        _ => {
            let tenant = sink.value.text_of("tenant_id");
            endpoint.set("tenant_id", converter.variables.expression(tenant));
        }
    }
    endpoint.append(known(converter, ENDPOINT, &sink.value));
    if sink
        .value
        .get("encoding")
        .is_some_and(|encoding| encoding.text_of("codec") == "json")
    {
        let message = "a line is what was read, and no longer JSON with all fields of the event";
        converter.report.warn(sink.line, message);
    }
    keep(vector, converter, sink, &mut stages);
    encoding(converter, sink, &mut stages);
    let key = label(&sink.key);
    stages.set("forward_to", list(&[format!("loki.write.{key}.receiver")]));
    vector
        .pipes
        .sinks
        .push(block("loki.process", &sink.key, stages));
    let mut write = Body::default();
    write.block("endpoint", endpoint);
    vector
        .pipes
        .sinks
        .push(block("loki.write", &sink.key, write));
}

/// Checks the encoding. Only the `text` and `raw_message` codecs send the line unchanged.
fn encoding(converter: &mut Converter, sink: &Entry, stages: &mut Body) {
    const ENCODING: &[Field] = &[
        elsewhere("codec"),
        elsewhere("except_fields"),
        refused(
            "only_fields",
            "the line keeps all its fields; remove them with `stage.replace`",
        ),
        ignored(
            "timestamp_format",
            "the timestamp is sent separately from the line",
        ),
    ];
    let Some(encoding) = sink.value.get("encoding") else {
        return;
    };
    converter.part(ENCODING, encoding);
    let fields = encoding.get("except_fields").map(Node::elements);
    for field in fields.unwrap_or_default() {
        let path = field.text().unwrap_or_default().trim_start_matches('.');
        events::remove(converter, field.line, path, stages);
    }
}

/// Adds the stages that set a sink's labels and structured metadata.
fn keep<'a>(vector: &Vector<'a>, converter: &mut Converter, sink: &'a Entry, stages: &mut Body) {
    // `source_type` is a constant only if all upstream sources have the same type.
    let kind = vector.kind_of_sources(sink);
    for key in ["structured_metadata", "labels"] {
        let Some(templates) = sink.value.get(key) else {
            continue;
        };
        let (mut fixed, mut found, mut all) = (Vec::new(), Vec::new(), false);
        for entry in templates.entries() {
            let target = label_name(&entry.key);
            let text = entry.value.text().unwrap_or_default();
            let text = match (template(text).as_slice(), kind) {
                ([(true, path)], Some(kind)) if path == "source_type" => kind,
                _ => text,
            };
            match template(text).as_slice() {
                // The Kubernetes source creates these labels.
                [(true, path)]
                    if key == "labels" && entry.key.ends_with('*') && path == POD_LABELS =>
                {
                    all = true;
                }
                _ if entry.key.contains('*') => {
                    let message =
                        "this label is not converted: list each label with a constant name";
                    converter.report.error(entry.line, message);
                }
                [(true, path)] if path == "source_type" => {
                    let message = "`source_type` is not converted, because this sink has sources of \
                         several types; add a `stage.static_labels` after each source";
                    converter.report.error(entry.line, message);
                }
                [(true, path)] => found.push((target, quote(&name(path)))),
                parts if parts.iter().any(|(field, _)| *field) => {
                    let part = |(field, text): &(bool, String)| match field {
                        true => format!("{{{{ .{} }}}}", name(text)),
                        false => text.clone(),
                    };
                    let text: String = parts.iter().map(part).collect();
                    let mut made = Body::default();
                    made.set("source", quote(&target));
                    made.set("template", converter.variables.expression(&text));
                    stages.block("stage.template", made);
                    found.push((target, quote("")));
                }
                _ => fixed.push((target, converter.variables.expression(text))),
            }
        }
        if all {
            // The pod labels are not known in advance, so `stage.label_keep` cannot be used.
            events::values("stage.labels", found, stages);
            events::values("stage.static_labels", fixed, stages);
        } else if key == "labels" {
            events::only(found, fixed, stages);
        } else {
            found.extend(fixed.iter().map(|(name, _)| (name.clone(), quote(""))));
            events::values("stage.static_labels", fixed, stages);
            events::values("stage.structured_metadata", found, stages);
        }
    }
}

fn remote_write(vector: &mut Vector<'_>, converter: &mut Converter, sink: &Entry) {
    const WRITE: &[Field] = &[
        within(
            "endpoint",
            &[
                text("endpoint").named("url"),
                custom("auth", auth),
                custom("tls", tls),
                custom("request", request),
                custom("tenant_id", |converter, sink, body| {
                    let tenant = sink.get("tenant_id").cloned().unwrap_or_default();
                    let header = ("X-Scope-OrgID".to_owned(), converter.text(&tenant));
                    body.set("headers", sorted_object(vec![header]));
                }),
            ],
        ),
        refused("aws", "set `sigv4` in the `endpoint` block of the result"),
        ignored(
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
    let write = known(converter, WRITE, &sink.value);
    vector
        .pipes
        .sinks
        .push(block("prometheus.remote_write", &sink.key, write));
}

fn otlp(vector: &mut Vector<'_>, converter: &mut Converter, sink: &Entry) {
    const PROTOCOL: &[Field] = &[
        elsewhere("type"),
        elsewhere("uri"),
        elsewhere("auth"),
        elsewhere("tls"),
        elsewhere("request"),
        ignored("method", "OTLP always uses POST"),
        ignored("encoding", "OTLP is sent as protobuf"),
        ignored("framing", "OTLP is sent as protobuf"),
        ignored("payload_prefix", "OTLP is sent as protobuf"),
        ignored("payload_suffix", "OTLP is sent as protobuf"),
        ignored("batch", "requests are sized automatically"),
        ignored("compression", "requests are always compressed"),
        ignored(
            "healthcheck",
            "an unreachable backend does not prevent startup",
        ),
        duration("timeout"),
    ];
    const FIELDS: &[Field] = &[elsewhere("protocol")];
    known(converter, FIELDS, &sink.value);
    let nothing = Node::default();
    let protocol = sink.value.get("protocol").unwrap_or(&nothing);
    converter.convert(PROTOCOL, protocol);
    let uri = protocol.text_of("uri");
    let mut client = Body::default();
    let mut exporter = Body::default();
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
        None => client.set("endpoint", converter.variables.expression(uri)),
    }
    request(converter, protocol, &mut client);
    let tls = client_tls(converter, protocol);
    if !tls.is_empty() {
        client.block("tls", tls);
    }
    if let Some(auth) = protocol.get("auth") {
        let key = label(&sink.key);
        let (component, credentials) = match converter.decided(auth, "strategy") {
            "basic" => {
                const BASIC: &[Field] = &[
                    elsewhere("strategy"),
                    text("user").named("username"),
                    text("password"),
                ];
                ("otelcol.auth.basic", converter.convert(BASIC, auth))
            }
            _ => {
                const BEARER: &[Field] = &[elsewhere("strategy"), text("token")];
                ("otelcol.auth.bearer", converter.convert(BEARER, auth))
            }
        };
        client.set("auth", format!("{component}.{key}.handler"));
        vector
            .pipes
            .sinks
            .push(block(component, &sink.key, credentials));
    }
    exporter.block("client", client);
    vector
        .pipes
        .sinks
        .push(block("otelcol.exporter.otlphttp", &sink.key, exporter));
}
