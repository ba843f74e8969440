//! Converts Fluent Bit outputs.

use std::collections::BTreeSet;

use super::{
    FluentBitPipeline, FluentBitPlugin, accessor_to_path, convert_settings, is_line, is_on, records,
};
use crate::{
    body::{BlockBody, GeneratedBlock, quote},
    events::{self, extracted_name, label_name},
    report::DiagnosticLevel,
    table::{
        Converter, FieldMapping, also, custom, elsewhere, ignored, sorted_object, text, unsupported,
    },
    wiring::{DataConsumer, DataModel},
    yaml::YamlNode,
};

/// The field path that stands for all pod labels.
pub(super) const ALL_LABELS: &str = "kubernetes.labels.*";

/// Alternatives for common outputs that have no equivalent.
const ALTERNATIVES: &[(&str, &str)] = &[
    (
        "es",
        "send OTLP to Elasticsearch with an `otelcol.exporter.otlphttp`",
    ),
    ("forward", "send OTLP with the `opentelemetry` output"),
    (
        "http",
        "send OTLP with the `opentelemetry` output, if the server supports it",
    ),
    ("kafka", "add an `otelcol.exporter.kafka`"),
    (
        "opensearch",
        "send OTLP to Data Prepper with the `opentelemetry` output",
    ),
    (
        "prometheus_exporter",
        "add an `otelcol.receiver.prometheus` and an `otelcol.exporter.prometheus_pull`",
    ),
];

/// Returns an output's consumer for this kind of data, or `None` if it has none.
pub(super) fn find_consumer(output: &FluentBitPlugin<'_>, form: DataModel) -> Option<DataConsumer> {
    let (form, component) = match (output.plugin.as_str(), form.describe()) {
        ("loki" | "grafana-loki", "logs") => (DataModel::Lines, "loki.process"),
        ("prometheus_remote_write", "metrics") => (DataModel::Series, "prometheus.remote_write"),
        ("opentelemetry", signal) if is_on(output.settings, "grpc") => {
            (DataModel::Signal(signal), "otelcol.exporter.otlp")
        }
        ("opentelemetry", signal) => (DataModel::Signal(signal), "otelcol.exporter.otlphttp"),
        ("stdout", "logs") => (DataModel::Lines, "loki.echo"),
        ("stdout", "metrics") => (DataModel::Series, "prometheus.echo"),
        _ => return None,
    };
    Some(DataConsumer::new(form, component, &output.key))
}

/// Where the value of a label comes from.
enum LabelValue {
    /// The path of a field of the record.
    Field(String),
    Constant(String),
}

/// Returns an output's labels.
fn list_labels(settings: &YamlNode) -> Vec<(String, LabelValue)> {
    let mut label_values = Vec::new();
    // `$a['b']` is the label `a_b`.
    let field_label = |path: String| (label_name(&path), LabelValue::Field(path));

    // Grafana's plugin uses braces and quotes.
    let labels = settings.text_of("labels").trim_matches(['{', '}']);
    for label in labels
        .split(',')
        .map(str::trim)
        .filter(|label| !label.is_empty())
    {
        label_values.push(match label.split_once('=') {
            None => field_label(accessor_to_path(label)),
            Some((key, value)) => {
                let value = value.trim().trim_matches('"');
                let value = if value.starts_with('$') && !value.starts_with("${") {
                    LabelValue::Field(accessor_to_path(value))
                } else {
                    LabelValue::Constant(value.to_owned())
                };
                (label_name(key.trim()), value)
            }
        });
    }

    for key in ["label_keys", "labelkeys"] {
        let keys = settings.text_of(key).split(',').map(str::trim);
        label_values.extend(
            keys.filter(|key| !key.is_empty())
                .map(|key| field_label(accessor_to_path(key))),
        );
    }

    if label_values.is_empty() {
        label_values.push((
            "job".to_owned(),
            LabelValue::Constant("fluent-bit".to_owned()),
        ));
    }
    label_values
}

/// Collects the fields that an output uses.
pub(super) fn collect_used_fields(settings: &YamlNode, read: &mut BTreeSet<String>) {
    if settings.text_of("name").to_lowercase().ends_with("loki") {
        read.extend(
            list_labels(settings)
                .into_iter()
                .filter_map(|(_, value)| match value {
                    LabelValue::Field(path) => Some(path),
                    LabelValue::Constant(_) => None,
                }),
        );
        for key in ["auto_kubernetes_labels", "autokuberneteslabels"] {
            if is_on(settings, key) {
                read.insert(ALL_LABELS.to_owned());
            }
        }
        let tenant = settings.text_of("tenant_id_key");
        read.extend(Some(accessor_to_path(tenant)).filter(|path| !path.is_empty()));
    }
}

pub(super) fn convert(pipeline: &mut FluentBitPipeline<'_>, converter: &mut Converter) {
    let outputs = std::mem::take(&mut pipeline.outputs);
    for output in &outputs {
        match output.plugin.as_str() {
            "loki" => convert_loki(pipeline, converter, output),
            "grafana-loki" => convert_grafana(pipeline, converter, output),
            "opentelemetry" => convert_otlp(pipeline, converter, output),
            "prometheus_remote_write" => remote_write(pipeline, converter, output),
            "stdout" => {
                convert_settings(converter, STDOUT, output.settings);
                if !has_only_lines(pipeline, output, &[], |_| false) {
                    let message = format!("{AS_READ}, without the other keys of the record");
                    converter.report.inexact(output.settings.line, message);
                }

                for component in ["loki.echo", "prometheus.echo"] {
                    if pipeline
                        .wiring
                        .names(&format!("{component}.{}.receiver", output.key))
                    {
                        let echo =
                            GeneratedBlock::new(component, &output.key, BlockBody::default());
                        pipeline.wiring.sink(echo);
                    }
                }
            }
            "null" => {
                let message = "the `null` output is ignored: it discards all records";
                converter
                    .report
                    .add(DiagnosticLevel::Info, output.settings.line, message);
            }
            "prometheus_exporter" if exposes_own_metrics(pipeline, output) => {
                let message = "the port of the `prometheus_exporter` output is not opened: Corten \
                    exposes its own metrics at `/metrics` on `--server.http.listen-addr`";
                converter.report.inexact(output.settings.line, message);
            }
            plugin => {
                let alternative = ALTERNATIVES.iter().find(|(other, _)| *other == plugin);
                let alternative = alternative.map_or(
                    "keep it in Fluent Bit and send OTLP to that instance",
                    |(_, alternative)| alternative,
                );
                let message = format!("the `{plugin}` output is not converted: {alternative}");
                converter.report.error(output.settings.line, message);
            }
        }
    }

    pipeline.outputs = outputs;
}

const AS_READ: &str = "lines are printed as they were read";

const STDOUT: &[FieldMapping] = &[
    ignored("format", AS_READ),
    ignored("json_date_key", AS_READ),
    ignored("json_date_format", AS_READ),
];

/// Whether the log records that an output receives have only the `log` key, apart from `removed`.
/// Inputs for which `skip` returns `true` are not checked.
fn has_only_lines(
    pipeline: &FluentBitPipeline<'_>,
    output: &FluentBitPlugin<'_>,
    removed: &[String],
    skip: impl Fn(&FluentBitPlugin<'_>) -> bool,
) -> bool {
    let inputs = pipeline.inputs.iter();
    let mut inputs = inputs.filter(|input| {
        records::LOG_INPUTS.contains(&input.plugin.as_str())
            && output.matches(&input.tag())
            && !skip(input)
    });
    inputs.all(|input| {
        records::keys_after_filters(pipeline, input.settings, &input.tag()).is_some_and(|keys| {
            keys.iter()
                .filter(|key| !removed.contains(&accessor_to_path(key)))
                .eq(["log"])
        })
    })
}

/// Whether an output receives only Fluent Bit's internal metrics.
fn exposes_own_metrics(pipeline: &FluentBitPipeline<'_>, output: &FluentBitPlugin<'_>) -> bool {
    let mut inputs = pipeline
        .inputs
        .iter()
        .filter(|input| output.matches(&input.tag()));
    inputs.all(|input| input.plugin == "fluentbit_metrics")
}

/// Returns an expression for an output's URL.
fn build_url(converter: &Converter, settings: &YamlNode, port: &str, uri: &str) -> String {
    let or = |key: &str, default: &str| match settings.text_of(key) {
        "" => default.to_owned(),
        text => text.to_owned(),
    };
    let scheme = if is_on(settings, "tls") {
        "https"
    } else {
        "http"
    };
    let host = or("host", "127.0.0.1");
    let port = or("port", port);
    converter
        .variables
        .expression(&format!("{scheme}://{host}:{port}{uri}"))
}

const CLIENT: &[FieldMapping] = &[
    elsewhere("host"),
    elsewhere("port"),
    elsewhere("uri"),
    elsewhere("tls"),
    elsewhere("tls.verify"),
    elsewhere("tls.verify_hostname"),
    elsewhere("tls.ca_file"),
    elsewhere("tls.crt_file"),
    elsewhere("tls.key_file"),
    elsewhere("tls.vhost"),
    ignored("tls.debug", "logging is configured globally"),
    unsupported(
        "tls.ca_path",
        "combine the certificates in one file and set `tls.ca_file`",
    ),
    unsupported(
        "tls.key_passwd",
        "store the key unencrypted, with restricted file permissions",
    ),
    elsewhere("http_user"),
    elsewhere("http_passwd"),
    elsewhere("header"),
    elsewhere("bearer_token"),
    unsupported("proxy", "set `proxy_url` in the generated configuration"),
    unsupported("aws_auth", "set `sigv4` in the generated configuration"),
    ignored("compress", "requests are always compressed"),
    ignored(
        "log_response_payload",
        "rejected data is stored as dead letters with the backend's response",
    ),
];

const TLS: &[FieldMapping] = &[
    text("tls.ca_file").named("ca_file"),
    text("tls.crt_file").named("cert_file"),
    text("tls.key_file").named("key_file"),
    text("tls.vhost").named("server_name"),
    custom("tls.verify", |_, settings, body| {
        if !is_on(settings, "tls.verify") {
            body.set("insecure_skip_verify", "true");
        }
    }),
];

const BASIC: &[FieldMapping] = &[
    text("http_user").named("username"),
    text("http_passwd").named("password"),
];

/// Converts credentials, headers and TLS settings for a Prometheus-style HTTP client.
fn convert_client(converter: &mut Converter, settings: &YamlNode, body: &mut BlockBody) {
    convert_headers(converter, settings, body);
    if settings.get("http_user").is_some() {
        let credentials = converter.part(BASIC, settings);
        body.block("basic_auth", credentials);
    } else if let Some(token) = settings.get("bearer_token") {
        let mut authorization = BlockBody::default();
        authorization.set("credentials", converter.text(token));
        body.block("authorization", authorization);
    }
    let tls = converter.part(TLS, settings);
    if is_on(settings, "tls") && !tls.is_empty() {
        body.block("tls_config", tls);
    }
}

fn convert_headers(converter: &mut Converter, settings: &YamlNode, body: &mut BlockBody) {
    let headers = settings
        .get("header")
        .map(YamlNode::elements)
        .unwrap_or_default();
    let mut found = Vec::new();
    for header in headers.iter().filter_map(YamlNode::text) {
        let (key, value) = header
            .split_once(char::is_whitespace)
            .unwrap_or((header, ""));
        found.push((key.to_owned(), converter.variables.expression(value.trim())));
    }
    if !found.is_empty() {
        body.set("headers", sorted_object(found));
    }
}

fn convert_loki(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    output: &FluentBitPlugin<'_>,
) {
    const FIELDS: &[FieldMapping] = &[
        also(CLIENT),
        elsewhere("labels"),
        elsewhere("label_keys"),
        elsewhere("auto_kubernetes_labels"),
        elsewhere("tenant_id"),
        elsewhere("tenant_id_key"),
        elsewhere("line_format"),
        elsewhere("drop_single_key"),
        unsupported(
            "label_map_path",
            "label map files are not read; list the fields in `label_keys` and convert again",
        ),
        unsupported("structured_metadata", "use `stage.structured_metadata`"),
        unsupported(
            "structured_metadata_map_keys",
            "use `stage.structured_metadata`",
        ),
        elsewhere("remove_keys"),
        ignored(
            "tenant_id_key_error_handling",
            "each tenant has its own queue",
        ),
    ];

    convert_settings(converter, FIELDS, output.settings);

    let uri = match output.settings.text_of("uri") {
        "" => "/loki/api/v1/push",
        uri => uri,
    };
    let mut endpoint = BlockBody::default();
    endpoint.set("url", build_url(converter, output.settings, "3100", uri));
    convert_client(converter, output.settings, &mut endpoint);
    if let Some(tenant) = output.settings.get("tenant_id") {
        endpoint.set("tenant_id", converter.text(tenant));
    }

    let is_raw = output
        .settings
        .text_of("drop_single_key")
        .eq_ignore_ascii_case("raw")
        || (is_on(output.settings, "drop_single_key")
            && output.settings.text_of("line_format") == "key_value");
    add_loki_write(pipeline, converter, output, is_raw, endpoint);
}

/// Converts Grafana's `grafana-loki` plugin, which has different key names.
fn convert_grafana(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    output: &FluentBitPlugin<'_>,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("url"),
        elsewhere("tenantid"),
        elsewhere("labels"),
        elsewhere("labelkeys"),
        elsewhere("autokuberneteslabels"),
        unsupported(
            "labelmappath",
            "label map files are not read; list the fields in `LabelKeys` and convert again",
        ),
        elsewhere("removekeys"),
        ignored("lineformat", "lines are sent as they were read"),
        elsewhere("dropsinglekey"),
        ignored("batchwait", super::QUEUED_IN_WAL),
        ignored("batchsize", super::QUEUED_IN_WAL),
        ignored("timeout", super::QUEUED_IN_WAL),
        ignored("minbackoff", super::QUEUED_IN_WAL),
        ignored("maxbackoff", super::QUEUED_IN_WAL),
        ignored("maxretries", super::QUEUED_IN_WAL),
        ignored(
            "loglevel",
            "the level is set globally in the `logging` block",
        ),
        ignored("buffertype", super::QUEUED_IN_WAL),
        ignored("dqueuedir", super::QUEUED_IN_WAL),
        ignored("dqueuesegmentsize", super::QUEUED_IN_WAL),
        ignored("dqueuesync", super::QUEUED_IN_WAL),
        ignored("dqueuename", super::QUEUED_IN_WAL),
    ];
    const ENDPOINT: &[FieldMapping] = &[text("url"), text("tenantid").named("tenant_id")];

    convert_settings(converter, FIELDS, output.settings);
    let endpoint = converter.part(ENDPOINT, output.settings);

    let is_raw =
        output.settings.get("dropsinglekey").is_none() || is_on(output.settings, "dropsinglekey");
    add_loki_write(pipeline, converter, output, is_raw, endpoint);
}

/// Adds a `loki.write`, preceded by stages that set the output's labels. `is_raw` is whether
/// the output sends a record with a single key as just its value.
fn add_loki_write(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    output: &FluentBitPlugin<'_>,
    is_raw: bool,
    endpoint: BlockBody,
) {
    let mut stages = BlockBody::default();
    if let Some(tenant) = output
        .settings
        .get("tenant_id_key")
        .and_then(YamlNode::text)
    {
        let mut stage = BlockBody::default();
        stage.set("source", quote(&extracted_name(&accessor_to_path(tenant))));
        stages.block("stage.tenant", stage);
    }

    let mut extracted_labels = Vec::new();
    let mut static_labels = Vec::new();
    // Fluent Bit removes the keys that become labels from the record.
    let mut removed = Vec::new();
    for (label, value) in list_labels(output.settings) {
        match value {
            LabelValue::Field(path) => {
                if is_line(&path) || records::is_unavailable(pipeline, &path) {
                    let message = format!(
                        "the label `{label}` is not converted: its field is not available in the \
                         generated configuration"
                    );
                    converter.report.inexact(output.settings.line, message);
                }
                extracted_labels.push((label, quote(&extracted_name(&path))));
                removed.push(path);
            }
            LabelValue::Constant(text) => {
                static_labels.push((label, converter.variables.expression(&text)))
            }
        }
    }

    let pod_label_keys = ["auto_kubernetes_labels", "autokuberneteslabels"];
    if pod_label_keys.iter().any(|key| is_on(output.settings, key)) {
        events::with_pod_labels(
            extracted_labels,
            static_labels,
            pipeline.read.iter().filter(|it| *it != ALL_LABELS),
            &mut stages,
        );
    } else {
        events::add_exclusive_labels(extracted_labels, static_labels, &mut stages);
    }

    let keys = ["remove_keys", "removekeys"]
        .into_iter()
        .flat_map(|key| output.settings.text_of(key).split(','));
    let keys: Vec<String> = keys
        .map(accessor_to_path)
        .filter(|key| !key.is_empty())
        .collect();
    removed.extend(keys.iter().cloned());
    let has_only_lines = has_only_lines(pipeline, output, &removed, |_| false);
    if !has_only_lines {
        keys.iter()
            .for_each(|key| events::add_redaction_stage(key, &mut stages));
    }

    if !(has_only_lines && is_raw) {
        let message = "the line format is not converted: the generated configuration sends each \
            line as it was read, not the encoded record; the two agree only with `drop_single_key \
            raw` and records that have just the `log` key";
        // Removed keys may be secrets, which must not be sent without the operator's consent.
        if has_only_lines || keys.is_empty() {
            converter.report.inexact(output.settings.line, message);
        } else {
            converter.report.error(output.settings.line, message);
        }
    }

    let receiver = format!("[loki.write.{}.receiver]", output.key);
    stages.set("forward_to", receiver);
    pipeline
        .wiring
        .sinks
        .push(GeneratedBlock::new("loki.process", &output.key, stages));

    let mut write = BlockBody::default();
    write.block("endpoint", endpoint);
    pipeline
        .wiring
        .sinks
        .push(GeneratedBlock::new("loki.write", &output.key, write));
}

fn remote_write(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    output: &FluentBitPlugin<'_>,
) {
    const FIELDS: &[FieldMapping] = &[also(CLIENT), elsewhere("add_label")];
    convert_settings(converter, FIELDS, output.settings);
    let mut endpoint = BlockBody::default();
    let uri = output.settings.text_of("uri");
    endpoint.set("url", build_url(converter, output.settings, "80", uri));
    convert_client(converter, output.settings, &mut endpoint);
    let mut write = BlockBody::default();
    let added = output.settings.get("add_label").map(YamlNode::elements);
    let mut labels = Vec::new();
    for label in added.unwrap_or_default().iter().filter_map(YamlNode::text) {
        let (key, value) = label.split_once(char::is_whitespace).unwrap_or((label, ""));
        labels.push((
            label_name(key),
            converter.variables.expression(value.trim()),
        ));
    }
    if !labels.is_empty() {
        write.set("external_labels", sorted_object(labels));
    }
    write.block("endpoint", endpoint);
    let write = GeneratedBlock::new("prometheus.remote_write", &output.key, write);
    pipeline.wiring.sinks.push(write);
}

fn convert_otlp(
    pipeline: &mut FluentBitPipeline<'_>,
    converter: &mut Converter,
    output: &FluentBitPlugin<'_>,
) {
    const PATHS: &[FieldMapping] = &[
        also(CLIENT),
        elsewhere("logs_uri"),
        elsewhere("metrics_uri"),
        elsewhere("traces_uri"),
        elsewhere("grpc"),
        ignored(
            "profiles_uri",
            "profiles are not converted; add `profiles` to the receiver's `output`",
        ),
        ignored("batch_size", "requests are sized automatically"),
        ignored("http2", "HTTP/2 is used if the backend supports it"),
        unsupported("logs_body_key", "the log line becomes the body"),
        ignored("logs_body_key_attributes", "labels become attributes"),
        unsupported("add_label", "use an `otelcol.processor.attributes`"),
    ];

    convert_settings(converter, PATHS, output.settings);
    let settings = output.settings;

    if !has_only_lines(pipeline, output, &[], |input| {
        input.plugin == "opentelemetry"
    }) {
        let message = "this output is not converted exactly: its records have other keys than \
            `log`, which the generated configuration maps to OTLP differently";
        converter.report.inexact(settings.line, message);
    } else if pipeline
        .inputs
        .iter()
        .any(|input| input.plugin == "tail" && output.matches(&input.tag()))
    {
        let message =
            "the generated configuration adds the file name to the attributes of each record";
        converter.report.inexact(settings.line, message);
    }

    let grpc = is_on(settings, "grpc");
    let mut client = BlockBody::default();
    let endpoint = build_url(converter, settings, "80", "");
    client.set(
        "endpoint",
        if grpc {
            // gRPC endpoints have no scheme.
            endpoint
                .replacen("http://", "", 1)
                .replacen("https://", "", 1)
        } else {
            endpoint
        },
    );
    convert_headers(converter, settings, &mut client);

    let mut tls = converter.part(TLS, settings);
    if grpc && !is_on(settings, "tls") {
        // A CA would override `insecure`.
        tls = BlockBody::default();
        tls.set("insecure", "true");
    }
    if !tls.is_empty() {
        client.block("tls", tls);
    }

    if settings.get("http_user").is_some() {
        let credentials = converter.part(BASIC, settings);
        client.set("auth", format!("otelcol.auth.basic.{}.handler", output.key));
        let credentials = GeneratedBlock::new("otelcol.auth.basic", &output.key, credentials);
        pipeline.wiring.sinks.push(credentials);
    }

    let mut exporter = BlockBody::default();
    for signal in ["logs", "metrics", "traces"] {
        let uri = settings.text_of(&format!("{signal}_uri"));
        if !grpc && !uri.is_empty() && uri != format!("/v1/{signal}") {
            exporter.set(
                &format!("{signal}_endpoint"),
                build_url(converter, settings, "80", uri),
            );
        }
    }
    exporter.block("client", client);

    let component = if grpc {
        "otelcol.exporter.otlp"
    } else {
        "otelcol.exporter.otlphttp"
    };
    pipeline
        .wiring
        .sinks
        .push(GeneratedBlock::new(component, &output.key, exporter));
}
