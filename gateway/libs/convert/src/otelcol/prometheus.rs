//! Converts the Collector's Prometheus receiver and remote write exporter to separate scrape and
//! write components.

use super::{ComponentSource, split_id};
use crate::{
    ReadFiles,
    body::{BlockBody, GeneratedBlock, label_in, list},
    prometheus::{self, GeneratedComponents},
    scalar::{self, VariableSyntax},
    table::{
        Converter, FieldMapping, also, block, boolean, custom, duration, elsewhere, group, ignored,
        inexact, map, text, texts, unsupported, within,
    },
    yaml::{self, YamlNode},
};

/// Replaces each receiver's `scrape_config_files` with their jobs.
pub(super) fn include_scrape_files(
    converter: &mut Converter,
    root: &mut YamlNode,
    read_files: ReadFiles<'_>,
) {
    // The Collector does not substitute variables in these files.
    let has_variables = converter.variables == VariableSyntax::Collector;
    let read_literally = |pattern: &str| -> std::io::Result<_> {
        let mut files = read_files(pattern)?;
        if has_variables {
            for (_, text) in &mut files {
                *text = text.replace('$', "$$");
            }
        }
        Ok(files)
    };

    for receiver in super::legacy::section_entries_mut(root, "receivers") {
        if split_id(&receiver.key).0 == "prometheus"
            && let Some(config) = receiver.value.get_mut("config")
        {
            prometheus::files::include_jobs(config, &read_literally, &mut converter.report);
            config.remove("scrape_config_files");
        }
    }
}

/// Builds the receiver's scrape jobs, which forward to it.
pub(super) fn build_scrape_jobs(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    _: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    const SERVER_ONLY: &str = "only a Prometheus server uses it";
    const CONFIG: &[FieldMapping] = &[
        group("global", prometheus::GLOBALS),
        elsewhere("scrape_configs"),
        ignored("otlp", SERVER_ONLY),
        ignored("runtime", SERVER_ONLY),
        ignored("storage", SERVER_ONLY),
    ];
    let no_config = YamlNode::default();
    let config = source.settings.get("config").unwrap_or(&no_config);
    converter.convert(CONFIG, config);
    let receiver = format!("otelcol.receiver.prometheus.{}.receiver", source.label);
    let schedule = converter.part(prometheus::RECEIVER_SCHEDULE, source.settings);
    let mut parts = GeneratedComponents::with_scrape_arguments(schedule.clone());
    for job in config
        .get("scrape_configs")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        let label = label_in(source.label, job.text_of("job_name"));
        let job = prometheus::with_global_defaults(config, job);
        prometheus::add_job(
            converter,
            &job,
            (label.as_str(), receiver.as_str()),
            Vec::new(),
            &mut parts,
        );
    }

    let mut blocks = parts.into_blocks();
    if let Some(settings) = source.settings.get("target_allocator") {
        let mut allocator = BlockBody::default();
        allocator.set("forward_to", list(&[receiver]));
        if let Some(global) = config.get("global") {
            allocator.set(
                "global_config",
                converter.variables.expression(&yaml::write(global)),
            );
        }
        allocator.append(schedule);
        allocator.append(converter.convert(ALLOCATOR, settings));
        blocks.push(GeneratedBlock::new(
            "prometheus.operator.target_allocator",
            source.label,
            allocator,
        ));
    }
    blocks
}

const ALLOCATOR: &[FieldMapping] = &[
    text("endpoint"),
    text("collector_id"),
    duration("interval").default("30s"),
    duration("timeout"),
    text("proxy_url"),
    group(
        "http_sd_config",
        &[
            duration("refresh_interval"),
            ignored("url", "the allocator has one URL for each job"),
        ],
    ),
    unsupported(
        "http_scrape_config",
        "set the client settings in the allocator's jobs",
    ),
    custom("tls", convert_tls),
    ignored("compression", "requests to the allocator have no body"),
    ignored(
        "compression_params",
        "requests to the allocator have no body",
    ),
    also(CONNECTION_TUNING),
];

pub(super) const EXPORTER_NAMES: &[&str] = &["prometheusremotewrite", "prometheus_remote_write"];

pub(super) const RESOURCE_LABELS: FieldMapping = block(
    "resource_constant_labels",
    &[
        texts("included"),
        texts("excluded"),
        unsupported("enabled", "list the attributes in `included`"),
        SERVICE_ATTRIBUTES,
    ],
);

pub(super) const SERVICE_ATTRIBUTES: FieldMapping = unsupported(
    "exclude_service_attributes",
    "list them in `resource_constant_labels.excluded`",
);

const CONNECTIONS: &str = "the client manages its connections automatically";

const CONNECTION_TUNING: &[FieldMapping] = &[
    ignored("disable_keep_alives", CONNECTIONS),
    ignored("force_attempt_http2", CONNECTIONS),
    ignored("http2_ping_timeout", CONNECTIONS),
    ignored("http2_read_idle_timeout", CONNECTIONS),
    ignored("idle_conn_timeout", CONNECTIONS),
    ignored("keepalive", CONNECTIONS),
    ignored("max_conns_per_host", CONNECTIONS),
    ignored("max_idle_conns", CONNECTIONS),
    ignored("max_idle_conns_per_host", CONNECTIONS),
    ignored("read_buffer_size", CONNECTIONS),
    ignored("write_buffer_size", CONNECTIONS),
];

const SENT: &str = "data is queued in the WAL, and requests are sized automatically";

/// The settings for translating OTLP to series. The endpoint settings follow below.
pub(super) const EXPORTER: &[FieldMapping] = &[
    elsewhere("add_metric_suffixes"),
    custom("translation_strategy", translation_strategy).absent("by add_metric_suffixes"),
    custom("disable_scope_info", |converter, exporter, body| {
        let is_disabled = read_switch(converter, exporter, "disable_scope_info", false);
        body.set("include_scope_labels", (!is_disabled).to_string());
    })
    .absent("false"),
    custom("send_metadata", |converter, exporter, body| {
        if read_switch(converter, exporter, "send_metadata", false)
            || prometheus::uses_version_2(exporter)
        {
            body.set("honor_metadata", "true");
        }
    })
    .absent("false"),
    RESOURCE_LABELS,
    group(
        "resource_to_telemetry_conversion",
        &[
            boolean("enabled").named("resource_to_telemetry_conversion"),
            SERVICE_ATTRIBUTES,
        ],
    ),
    group(
        "target_info",
        &[boolean("enabled")
            .named("include_target_info")
            .default("true")],
    ),
    text("namespace"),
    unsupported("export_created_metric", "`_created` series are not sent"),
    elsewhere("endpoint"),
    elsewhere("headers"),
    elsewhere("include_metadata_keys"),
    elsewhere("external_labels"),
    elsewhere("timeout"),
    elsewhere("proxy_url"),
    elsewhere("tls"),
    elsewhere("auth"),
    elsewhere("protobuf_message"),
    ignored("compression", "remote write always uses Snappy compression"),
    ignored("compression_params", "Snappy has no levels"),
    ignored("max_batch_size_bytes", SENT),
    ignored("max_batch_request_parallelism", SENT),
    ignored("remote_write_queue", SENT),
    ignored(
        "retry_on_failure",
        "requests are retried until the backend accepts them",
    ),
    ignored("wal", SENT),
    unsupported(
        "convert_explicit_histograms_to_nhcb",
        "they are sent as classic histograms",
    ),
    ignored("keep_classic_histograms", "they are always sent"),
    also(CONNECTION_TUNING),
];

/// Reads a boolean that determines the structure of the result.
fn read_switch(
    converter: &mut Converter,
    exporter: &YamlNode,
    key: &'static str,
    default: bool,
) -> bool {
    converter.part(&[boolean(key)], exporter);
    if converter.variables.are_in(exporter.text_of(key)) {
        converter.report.inexact(
            exporter.line,
            format!("`{key}` is a variable, and is converted as `{default}`"),
        );
    }
    scalar::parse_boolean(exporter.text_of(key).trim()).unwrap_or(default)
}

/// Always sets a strategy, because the component follows Alloy's naming rules without one.
fn translation_strategy(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    let strategy = match exporter.text_of("translation_strategy") {
        "" if read_switch(converter, exporter, "add_metric_suffixes", true) => {
            "UnderscoreEscapingWithSuffixes"
        }
        "" => "UnderscoreEscapingWithoutSuffixes",
        strategy => strategy,
    };
    body.set(
        "translation_strategy",
        converter.variables.expression(strategy),
    );
}

/// Escapes the names of external labels like those of attributes.
fn external_labels(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    let mut exporter = exporter.clone();
    if !matches!(
        exporter.text_of("translation_strategy"),
        "NoTranslation" | "NoUTF8EscapingWithSuffixes"
    ) {
        for label in super::legacy::section_entries_mut(&mut exporter, "external_labels") {
            label.key = label
                .key
                .replace(|character: char| !character.is_ascii_alphanumeric(), "_");
            if label.key.starts_with(|first: char| first.is_ascii_digit()) {
                label.key.insert_str(0, "key_");
            }
        }
    }
    body.append(converter.part(&[map("external_labels")], &exporter));
}

const WRITE: &[FieldMapping] = &[
    custom("external_labels", external_labels),
    within(
        "endpoint",
        &[
            text("endpoint").named("url"),
            map("headers"),
            texts("include_metadata_keys"),
            text("proxy_url"),
            boolean("send_native_histograms").default("true"),
            duration("timeout").named("remote_timeout").default("30s"),
            text("protobuf_message").default("prometheus.WriteRequest"),
            custom("tls", convert_tls),
        ],
    ),
];

pub(super) fn convert_tls(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    const TLS: &[FieldMapping] = &[
        text("ca_pem"),
        text("ca_file"),
        text("cert_pem"),
        text("cert_file"),
        text("key_pem"),
        text("key_file"),
        boolean("insecure_skip_verify"),
        text("server_name_override").named("server_name"),
        text("min_version"),
        text("max_version"),
        texts("cipher_suites"),
        texts("curve_preferences"),
        boolean("include_system_ca_certs_pool"),
    ];
    if let Some(tls) = exporter.get("tls") {
        let arguments = converter.part(TLS, tls);
        if !arguments.is_empty() {
            body.block("tls_config", arguments);
        }
    }
}

/// Builds the component that sends the exporter's output.
pub(super) fn build_remote_write(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    exporter: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let receiver = format!("prometheus.remote_write.{}.receiver", source.label);
    exporter.set("forward_to", list(&[receiver]));
    let mut write = converter.part(WRITE, source.settings);
    add_credentials(converter, source, "prometheus.remote_write", &mut write);
    vec![GeneratedBlock::new(
        "prometheus.remote_write",
        source.label,
        write,
    )]
}

/// Adds an exporter's credentials to the `endpoint` block of its write component.
pub(super) fn add_credentials(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    component: &str,
    write: &mut BlockBody,
) {
    let auth = source.settings.get("auth");
    let Some(name) = auth.and_then(|auth| auth.get("authenticator")) else {
        return;
    };
    match convert_credentials(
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
fn convert_credentials(
    converter: &mut Converter,
    root: &YamlNode,
    id: &str,
    component: &str,
) -> Option<BlockBody> {
    const BASIC: &[FieldMapping] = &[
        text("username"),
        text("password"),
        text("password_file"),
        text("username_file"),
    ];
    const BEARER: &[FieldMapping] = &[
        text("scheme").named("type"),
        text("token").named("credentials"),
        custom("tokens", |converter, auth, body| {
            if let Some(tokens) = auth
                .get("tokens")
                .filter(|_| auth.get("filename").is_none())
            {
                body.set(
                    "credentials",
                    converter.text(tokens.elements().first().unwrap_or(tokens)),
                );
            }
        }),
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

    match split_id(id).0 {
        "basicauth" | "basic_auth" => {
            let arguments = converter.part(BASIC, extension.get("client_auth")?);
            body.block("basic_auth", arguments);
        }
        "bearertokenauth" | "bearer_token_auth" => {
            let arguments = converter.part(BEARER, extension);
            body.block("authorization", arguments);
        }
        // Remote write sends the tenant without any setting.
        "headers_setter"
            if component == "prometheus.remote_write" && only_forwards_tenant(extension) => {}
        SIGV4 if component == "prometheus.remote_write" => {
            let arguments = converter.convert(SIGNATURE, extension);
            body.block("sigv4", arguments);
        }
        _ => return None,
    }
    Some(body)
}

fn only_forwards_tenant(setter: &YamlNode) -> bool {
    let Some([header]) = setter.get("headers").map(YamlNode::elements) else {
        return false;
    };
    let is_tenant = |key: &str| header.text_of(key).eq_ignore_ascii_case("x-scope-orgid");

    is_tenant("key")
        && is_tenant("from_context")
        && matches!(header.text_of("action"), "" | "insert" | "upsert")
        && header.get("default_value").is_none()
        && setter.get("additional_auth").is_none()
}
