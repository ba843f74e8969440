//! Where the Collector has Prometheus's scraping and writing inside, there are components for them here.

use super::{Source, parts};
use crate::{
    body::{Block, Body, label_in, list},
    prometheus::{self, Parts},
    table::{
        Converter, Field, boolean, custom, duration, elsewhere, group, ignored, map, refused, text,
        within,
    },
    yaml::Node,
};

/// The jobs of a receiver, which hand on to it.
pub(super) fn scrapes(converter: &mut Converter, source: &Source<'_>, _: &mut Body) -> Vec<Block> {
    const CONFIG: &[Field] = &[
        group("global", prometheus::GLOBALS),
        elsewhere("scrape_configs"),
    ];
    let Some(config) = source.settings.get("config") else {
        return Vec::new();
    };
    converter.convert(CONFIG, config);
    let receiver = format!("otelcol.receiver.prometheus.{}.receiver", source.label);
    let mut parts = Parts::default();
    for job in config
        .get("scrape_configs")
        .map(Node::elements)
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

const SENT: &str = "what waits is in the log, and requests are as large as the backend takes them";

/// What concerns the form of series. Where they go is below.
pub(super) const EXPORTER: &[Field] = &[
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
    refused(
        "namespace",
        "write names with a rule of a `prometheus.relabel`",
    ),
    elsewhere("endpoint"),
    elsewhere("headers"),
    elsewhere("external_labels"),
    elsewhere("timeout"),
    elsewhere("tls"),
    elsewhere("auth"),
    elsewhere("protobuf_message"),
    ignored(
        "compression",
        "requests of remote write are always packed with Snappy",
    ),
    ignored("max_batch_size_bytes", SENT),
    ignored("max_batch_request_parallelism", SENT),
    ignored("remote_write_queue", SENT),
    ignored("retry_on_failure", "it is tried until the backend takes it"),
    ignored("send_metadata", "families are described anyway"),
    ignored("wal", SENT),
];

const WRITE: &[Field] = &[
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

pub(super) fn tls(converter: &mut Converter, exporter: &Node, body: &mut Body) {
    const TLS: &[Field] = &[
        text("ca_pem"),
        text("ca_file"),
        text("cert_pem"),
        text("cert_file"),
        text("key_pem"),
        text("key_file"),
        boolean("insecure_skip_verify"),
        text("server_name_override").named("server_name"),
    ];
    if let Some(tls) = exporter.get("tls") {
        let made = converter.part(TLS, tls);
        if !made.is_empty() {
            body.block("tls_config", made);
        }
    }
}

/// The component that writes what an exporter makes.
pub(super) fn write(
    converter: &mut Converter,
    source: &Source<'_>,
    exporter: &mut Body,
) -> Vec<Block> {
    let receiver = format!("prometheus.remote_write.{}.receiver", source.label);
    exporter.set("forward_to", list(&[receiver]));
    let mut write = converter.part(WRITE, source.settings);
    authorize(converter, source, "prometheus.remote_write", &mut write);
    vec![Block::new("prometheus.remote_write", source.label, write)]
}

/// Adds the credentials of an exporter to the `endpoint` of what writes for it.
pub(super) fn authorize(
    converter: &mut Converter,
    source: &Source<'_>,
    component: &str,
    write: &mut Body,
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
                "`auth` is not converted: set the credentials in `endpoint` of the `{component}`"
            );
            converter.report.error(name.line, message);
        }
    }
}

/// The extension that signs for AWS. It becomes a part of what writes, and nothing of its own.
pub(super) const SIGV4: &str = "sigv4auth";

/// What an extension says, as a client of Prometheus has it.
fn credentials(converter: &mut Converter, root: &Node, id: &str, component: &str) -> Option<Body> {
    const BASIC: &[Field] = &[text("username"), text("password"), text("password_file")];
    const BEARER: &[Field] = &[
        text("scheme").named("type"),
        text("token").named("credentials"),
        text("filename").named("credentials_file"),
    ];
    const SIGNATURE: &[Field] = &[
        text("region"),
        text("service").named("service_name").default("aps"),
        group(
            "assume_role",
            &[
                text("arn").named("role_arn"),
                text("external_id"),
                ignored("sts_region", "it is that of `region`"),
            ],
        ),
    ];
    // One without settings is null.
    let extension = &root.get("extensions")?.entry(id)?.value;
    let mut body = Body::default();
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
