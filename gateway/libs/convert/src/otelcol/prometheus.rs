//! Converts the Collector's Prometheus receiver and remote write exporter to separate scrape and
//! write components.

use super::{ComponentSource, parts};
use crate::{
    body::{BlockBody, GeneratedBlock, label_in, list, quote},
    prometheus::{self, GeneratedComponents},
    table::{
        Converter, FieldMapping, boolean, custom, duration, elsewhere, group, ignored, inexact,
        map, text, unsupported, within,
    },
    yaml::YamlNode,
};

/// Builds the receiver's scrape jobs, which forward to it.
pub(super) fn scrapes(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    _: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    const CONFIG: &[FieldMapping] = &[
        group("global", prometheus::GLOBALS),
        elsewhere("scrape_configs"),
    ];
    let Some(config) = source.settings.get("config") else {
        return Vec::new();
    };
    converter.convert(CONFIG, config);
    let receiver = format!("otelcol.receiver.prometheus.{}.receiver", source.label);
    let mut parts = GeneratedComponents::default();
    for job in config
        .get("scrape_configs")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        let label = label_in(source.label, job.text_of("job_name"));
        let job = prometheus::inherit(config, job);
        prometheus::job(
            converter,
            &job,
            (label.as_str(), receiver.as_str()),
            Vec::new(),
            &mut parts,
        );
    }
    parts.into_blocks()
}

const SENT: &str = "data is queued in the WAL, and requests are sized automatically";

/// The settings for translating OTLP to series. The endpoint settings follow below.
pub(super) const EXPORTER: &[FieldMapping] = &[
    boolean("add_metric_suffixes").default("true"),
    group(
        "resource_to_telemetry_conversion",
        &[boolean("enabled").named("resource_to_telemetry_conversion")],
    ),
    group(
        "target_info",
        &[boolean("enabled")
            .named("include_target_info")
            .default("true")],
    ),
    elsewhere("namespace"),
    unsupported("export_created_metric", "`_created` series are not sent"),
    elsewhere("endpoint"),
    elsewhere("headers"),
    elsewhere("external_labels"),
    elsewhere("timeout"),
    elsewhere("tls"),
    elsewhere("auth"),
    elsewhere("protobuf_message"),
    ignored("compression", "remote write always uses Snappy compression"),
    ignored("max_batch_size_bytes", SENT),
    ignored("max_batch_request_parallelism", SENT),
    ignored("remote_write_queue", SENT),
    ignored(
        "retry_on_failure",
        "requests are retried until the backend accepts them",
    ),
    ignored("send_metadata", "metric metadata is always sent"),
    ignored("wal", SENT),
];

const WRITE: &[FieldMapping] = &[
    map("external_labels"),
    within(
        "endpoint",
        &[
            text("endpoint").named("url"),
            map("headers"),
            duration("timeout").named("remote_timeout").default("30s"),
            text("protobuf_message").default("prometheus.WriteRequest"),
            custom("tls", tls),
        ],
    ),
];

pub(super) fn tls(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    const TLS: &[FieldMapping] = &[
        text("ca_pem"),
        text("ca_file"),
        text("cert_pem"),
        text("cert_file"),
        text("key_pem"),
        text("key_file"),
        boolean("insecure_skip_verify"),
        text("server_name_override").named("server_name"),
        inexact(
            "min_version",
            "set `min_version` in the generated `tls_config` block",
        ),
        inexact("max_version", "the highest common TLS version is used"),
        inexact("cipher_suites", "the default cipher suites are used"),
        inexact(
            "include_system_ca_certs_pool",
            "only the configured CAs are trusted",
        ),
    ];
    if let Some(tls) = exporter.get("tls") {
        let made = converter.part(TLS, tls);
        if !made.is_empty() {
            body.block("tls_config", made);
        }
    }
}

/// Builds the component that sends the exporter's output.
pub(super) fn write(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    exporter: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let mut receiver = format!("prometheus.remote_write.{}.receiver", source.label);
    let mut blocks = Vec::new();
    if let Some(namespace) = source
        .settings
        .get("namespace")
        .filter(|it| it.text() != Some(""))
    {
        let relabel = prefix_names(converter, namespace, receiver);
        blocks.push(GeneratedBlock::new(
            "prometheus.relabel",
            &format!("{}_namespace", source.label),
            relabel,
        ));
        receiver = format!("prometheus.relabel.{}_namespace.receiver", source.label);
    }
    exporter.set("forward_to", list(&[receiver]));
    let mut write = converter.part(WRITE, source.settings);
    authorize(converter, source, "prometheus.remote_write", &mut write);
    blocks.push(GeneratedBlock::new(
        "prometheus.remote_write",
        source.label,
        write,
    ));
    blocks
}

/// Returns the body of a `prometheus.relabel` that adds the namespace to every metric name.
fn prefix_names(converter: &mut Converter, namespace: &YamlNode, receiver: String) -> BlockBody {
    let prefix = namespace.text().unwrap_or_default();
    if !prefix.is_ascii() || !syntax::is_identifier(prefix) {
        let message =
            "`namespace` is converted only if it is a valid metric name without variables";
        converter.report.error(namespace.line, message);
    }
    let (mut relabel, mut rule) = (BlockBody::default(), BlockBody::default());
    rule.set("source_labels", list(&[quote("__name__")]));
    rule.set("target_label", quote("__name__"));
    rule.set("replacement", quote(&format!("{prefix}_$1")));
    relabel.set("forward_to", list(&[receiver]));
    relabel.block("rule", rule);
    relabel
}

/// Adds an exporter's credentials to the `endpoint` block of its write component.
pub(super) fn authorize(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    component: &str,
    write: &mut BlockBody,
) {
    let auth = source.settings.get("auth");
    let Some(name) = auth.and_then(|auth| auth.get("authenticator")) else {
        return;
    };
    match credentials(
        converter,
        source.root,
        name.text().unwrap_or_default(),
        component,
    ) {
        Some(credentials) => write.in_block("endpoint", credentials),
        None => {
            let message = format!(
                "`auth` is not converted: set the credentials in the `endpoint` block of \
                 `{component}`"
            );
            converter.report.error(name.line, message);
        }
    }
}

/// The AWS signing extension. It becomes a block of the write component rather than a component.
pub(super) const SIGV4: &str = "sigv4auth";

/// Converts an auth extension to Prometheus HTTP client settings.
fn credentials(
    converter: &mut Converter,
    root: &YamlNode,
    id: &str,
    component: &str,
) -> Option<BlockBody> {
    const BASIC: &[FieldMapping] = &[
        text("username"),
        text("password"),
        text("password_file"),
        inexact(
            "username_file",
            "set `username` in the generated `basic_auth` block",
        ),
    ];
    const BEARER: &[FieldMapping] = &[
        text("scheme").named("type"),
        text("token").named("credentials"),
        text("filename").named("credentials_file"),
        inexact("header", "the token is sent in `Authorization`"),
    ];
    const SIGNATURE: &[FieldMapping] = &[
        text("region"),
        text("service").named("service_name").default("aps"),
        group(
            "assume_role",
            &[
                text("arn").named("role_arn"),
                text("external_id"),
                ignored("sts_region", "`region` is used for STS too"),
            ],
        ),
    ];
    // An extension without settings is null.
    let extension = &root.get("extensions")?.entry(id)?.value;
    let mut body = BlockBody::default();
    match parts(id).0 {
        "basicauth" | "basic_auth" => {
            let made = converter.part(BASIC, extension.get("client_auth")?);
            body.block("basic_auth", made);
        }
        "bearertokenauth" | "bearer_token_auth" => {
            let made = converter.part(BEARER, extension);
            body.block("authorization", made);
        }
        SIGV4 if component == "prometheus.remote_write" => {
            let made = converter.convert(SIGNATURE, extension);
            body.block("sigv4", made);
        }
        _ => return None,
    }
    Some(body)
}
