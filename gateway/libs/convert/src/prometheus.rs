//! Converts the scrape and remote write sections of a Prometheus configuration. Rules, alerting and
//! local storage have no equivalent.

pub(crate) mod allocated_job;
pub(crate) mod files;
pub(crate) mod otlp_output;
mod target_labels;
pub(crate) mod template_jobs;

use std::{path::Path, time::Duration};

use crate::{
    Exists, ReadFiles,
    body::{BlockBody, GeneratedBlock, block_label, concat, label_in, list, quote},
    discovery::{self, static_targets},
    http_client::CLIENT,
    relabel,
    report::DiagnosticLevel,
    scalar::{self, VariableSyntax},
    table::{
        Converter, FieldKind, FieldMapping, SourceProgram, also, block, blocks, boolean, bytes,
        custom, duration, elsewhere, group, ignored, map, moved, number, text, texts, texts_map,
        unsupported,
    },
    yaml::{MapEntry, YamlNode},
};

const RULES: &str = "Corten does not evaluate rules; run them in Prometheus or Mimir";

const FILE: &[FieldMapping] = &[
    group("global", GLOBALS),
    elsewhere("scrape_configs"),
    elsewhere("remote_write"),
    elsewhere("scrape_config_files"),
    unsupported("rule_files", RULES),
    unsupported("alerting", RULES),
    unsupported(
        "remote_read",
        "Corten does not serve queries; query the backend directly",
    ),
    unsupported(
        "storage",
        "Corten forwards series instead of storing them; its WAL is set with `--storage.path`",
    ),
    unsupported(
        "otlp",
        "add an `otelcol.receiver.otlp` and an `otelcol.exporter.prometheus`",
    ),
    moved(
        "tracing",
        "use the `tracing` block; see docs/reference/tracing.md",
    ),
    ignored("runtime", "Corten has no Go runtime"),
];

/// The `global` keys that are not job defaults.
const GLOBAL: &[FieldMapping] = &[
    elsewhere("external_labels"),
    ignored("evaluation_interval", RULES),
    ignored("rule_query_offset", RULES),
    ignored("query_log_file", "Corten does not serve queries"),
];

/// The keys of a job.
pub(crate) const JOB: &[FieldMapping] = &[
    text("job_name"),
    boolean("honor_labels"),
    boolean("honor_timestamps").default("true"),
    boolean("track_timestamps_staleness"),
    texts_map("params"),
    also(DEFAULTS),
    text("metrics_path").default("/metrics"),
    text("scheme").default("http"),
    also(CLIENT),
    boolean("enable_compression").default("true"),
    number("native_histogram_bucket_limit"),
    number("native_histogram_min_bucket_factor"),
    text("fallback_scrape_protocol")
        .named("scrape_fallback_protocol")
        .default("PrometheusText0.0.4"),
    elsewhere("relabel_configs"),
    blocks("metric_relabel_configs", relabel::RULE).named("metric_relabel_config"),
    also(discovery::KEYS),
];

/// The job keys that default to their value in `global`.
const DEFAULTS: &[FieldMapping] = &[
    boolean("always_scrape_classic_histograms").named("scrape_classic_histograms"),
    duration("scrape_interval").default("1m"),
    duration("scrape_timeout").default("10s"),
    boolean("convert_classic_histograms_to_nhcb"),
    boolean("scrape_classic_histograms"),
    boolean("scrape_native_histograms"),
    boolean("extra_scrape_metrics").named("extra_metrics"),
    text("scrape_failure_log_file"),
    texts("scrape_protocols"),
    bytes("body_size_limit"),
    number("sample_limit"),
    number("target_limit"),
    number("label_limit"),
    number("label_name_length_limit"),
    number("label_value_length_limit"),
    ignored(
        "keep_dropped_targets",
        "the number of dropped targets that are retained is not configurable",
    ),
    custom("metric_name_validation_scheme", name_validation).absent("utf8"),
    text("metric_name_escaping_scheme"),
];

/// Prometheus 3 and the Collector default to UTF-8 names. Grafana Agent and the result do not.
fn name_validation(converter: &mut Converter, job: &YamlNode, body: &mut BlockBody) {
    const KEY: &str = "metric_name_validation_scheme";
    if job.text_of(KEY).is_empty() && converter.program != SourceProgram::Other {
        body.set(KEY, quote("utf8"));
    } else {
        body.append(converter.part(&[text(KEY).default("legacy")], job));
    }
}

/// Whether an endpoint uses remote write 2.0, which always has metadata.
pub(crate) fn uses_version_2(endpoint: &YamlNode) -> bool {
    endpoint.text_of("protobuf_message") == "io.prometheus.write.v2.Request"
}

fn sends_metadata(endpoint: &YamlNode) -> bool {
    let send = endpoint
        .get("metadata_config")
        .and_then(|config| scalar::parse_boolean(config.text_of("send")));
    send.unwrap_or(true)
}

const ENDPOINT: &[FieldMapping] = &[
    text("name"),
    text("url"),
    duration("remote_timeout").default("30s"),
    map("headers"),
    boolean("send_exemplars").default("true"),
    boolean("send_native_histograms").default("true"),
    text("protobuf_message").default("prometheus.WriteRequest"),
    boolean("round_robin_dns"),
    ignored(
        "failed_request_logging",
        "rejected requests are kept as dead letters",
    ),
    also(CLIENT),
    block(
        "queue_config",
        &[
            number("capacity").default("10000"),
            number("max_shards").default("50"),
            number("min_shards").default("1"),
            number("max_samples_per_send").default("2000"),
            duration("batch_send_deadline").required(),
            duration("min_backoff").default("30ms"),
            duration("max_backoff").default("5s"),
            boolean("retry_on_http_429").default("true"),
            duration("sample_age_limit"),
        ],
    ),
    block(
        "metadata_config",
        &[
            boolean("send").default("true"),
            duration("send_interval").default("1m"),
            number("max_samples_per_send").default("2000"),
        ],
    ),
    custom("write_relabel_configs", |converter, endpoint, body| {
        for rule in endpoint
            .get("write_relabel_configs")
            .map(YamlNode::elements)
            .unwrap_or_default()
        {
            let rule = converter.convert(relabel::RULE, rule);
            body.block("write_relabel_config", rule);
        }
    }),
    block(
        "sigv4",
        &[
            text("region"),
            text("access_key"),
            text("secret_key"),
            text("profile"),
            text("role_arn"),
            text("external_id"),
            boolean("use_fips_sts_endpoint"),
            text("service_name").default("aps"),
        ],
    ),
    block(
        "azuread",
        &[
            text("cloud").default("AzurePublic"),
            text("scope"),
            block("managed_identity", &[text("client_id")]),
            block(
                "oauth",
                &[text("client_id"), text("client_secret"), text("tenant_id")],
            ),
            block("sdk", &[text("tenant_id")]),
            block(
                "workload_identity",
                &[
                    text("client_id"),
                    text("tenant_id"),
                    text("token_file_path"),
                ],
            ),
            unsupported(
                "certificate",
                "certificate authentication with Microsoft Entra is not supported; use a \
                 client secret",
            ),
        ],
    ),
    block("google_iam", &[text("credentials_file")]),
];

/// All keys of `global`.
pub(crate) const GLOBALS: &[FieldMapping] = &[also(GLOBAL), also(DEFAULTS)];

/// The generated components, in pipeline order.
#[derive(Default)]
pub(crate) struct GeneratedComponents {
    discoveries: Vec<GeneratedBlock>,
    rules: Vec<GeneratedBlock>,
    scrapes: Vec<GeneratedBlock>,
    /// Whether the scrapes must forward metric metadata.
    forwards_metadata: bool,
    /// Arguments that all scrapes get.
    scrape_arguments: BlockBody,
}

/// The settings of the Collector's `prometheus` receiver that apply to all of its jobs.
pub(crate) const RECEIVER_SCHEDULE: &[FieldMapping] = &[
    duration("initial_scrape_offset"),
    boolean("scrape_on_shutdown"),
];

impl GeneratedComponents {
    pub(crate) fn with_scrape_arguments(scrape_arguments: BlockBody) -> Self {
        Self {
            scrape_arguments,
            ..Self::default()
        }
    }

    pub(crate) fn into_blocks(self) -> Vec<GeneratedBlock> {
        let parts = [self.discoveries, self.rules, self.scrapes];
        parts.into_iter().flatten().collect()
    }

    pub(crate) fn append_to(self, body: &mut BlockBody) {
        self.into_blocks()
            .into_iter()
            .for_each(|part| body.push(part));
    }
}

/// Converts a configuration.
pub(crate) fn convert(
    root: &YamlNode,
    source: &Path,
    exists: Exists,
    read_files: ReadFiles<'_>,
) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::None, exists);
    converter.program = SourceProgram::Prometheus;
    converter.convert(FILE, root);

    let mut root = root.clone();
    files::resolve_paths(&mut root, source, read_files);
    files::include_jobs(&mut root, read_files, &mut converter.report);

    let mut body = BlockBody::default();
    add_components(&mut converter, &root, "", &mut body);
    (converter, body)
}

/// Adds the components of a configuration, with a prefix on their labels.
pub(crate) fn add_components(
    converter: &mut Converter,
    root: &YamlNode,
    prefix: &str,
    body: &mut BlockBody,
) {
    let mut parts = GeneratedComponents {
        forwards_metadata: root
            .get("remote_write")
            .is_some_and(|endpoints| endpoints.elements().iter().any(sends_metadata)),
        ..GeneratedComponents::default()
    };
    let mut labels = Vec::new();
    let write_label = block_label(prefix);
    let receiver = format!("prometheus.remote_write.{write_label}.receiver");

    for node in root
        .get("scrape_configs")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        let label = label_in(prefix, node.text_of("job_name"));
        if labels.contains(&label) {
            let message =
                "another job has the same name, or one that maps to the same label; rename it";
            converter
                .report
                .add(DiagnosticLevel::Critical, node.line, message);
        }

        let names = (label.as_str(), receiver.as_str());
        add_job(
            converter,
            &with_global_defaults(root, node),
            names,
            Vec::new(),
            &mut parts,
        );
        labels.push(label);
    }

    parts.append_to(body);
    add_remote_write(converter, root, &write_label, body);
}

/// Returns a job with the `global` defaults applied.
pub(crate) fn with_global_defaults(root: &YamlNode, job: &YamlNode) -> YamlNode {
    let mut merged = job.clone();
    let global = root
        .get("global")
        .map(YamlNode::entries)
        .unwrap_or_default();
    let is_global_only = |key: &str| GLOBAL.iter().any(|field| field.key() == key);
    for entry in global.iter().filter(|entry| !is_global_only(&entry.key)) {
        merged.inherit(entry.clone());
    }
    // An inherited timeout is capped at the scrape interval.
    let time = |key| syntax::parse_duration(&scalar::normalize_duration(merged.text_of(key))?).ok();
    let interval = time("scrape_interval").unwrap_or(Duration::from_secs(60));
    let timeout = time("scrape_timeout").unwrap_or(Duration::from_secs(10));
    if timeout > interval && job.get("scrape_timeout").is_none() {
        let entry = merged.entry("scrape_interval").cloned();
        merged.remove("scrape_timeout");
        let key = "scrape_timeout".to_owned();
        entry.into_iter().for_each(|entry| {
            merged.inherit(MapEntry {
                key: key.clone(),
                ..entry
            })
        });
    }
    merged
}

/// Adds a job with the given label and receiver. Its discovered targets are appended to `targets`.
pub(crate) fn add_job(
    converter: &mut Converter,
    job: &YamlNode,
    (label, receiver): (&str, &str),
    targets: Vec<String>,
    parts: &mut GeneratedComponents,
) {
    let presets = target_labels::preset_rules(converter, job);
    let targets = self::relabeled_targets(converter, job, label, targets, presets, parts);
    let mut scrape = BlockBody::default();
    scrape.set("targets", targets);
    scrape.set("forward_to", list(&[receiver.to_owned()]));
    if parts.forwards_metadata {
        scrape.set("honor_metadata", "true");
    }
    scrape.append(converter.convert(JOB, job));
    scrape.append(parts.scrape_arguments.clone());
    parts
        .scrapes
        .push(GeneratedBlock::new("prometheus.scrape", label, scrape));
}

/// Returns an expression for a job's targets after relabeling. `presets` are rules that precede the job's own.
pub(crate) fn relabeled_targets(
    converter: &mut Converter,
    job: &YamlNode,
    label: &str,
    mut targets: Vec<String>,
    presets: BlockBody,
    parts: &mut GeneratedComponents,
) -> String {
    let (blocks, discovered) =
        discovery::build_components(converter, job, label, None, |_, _, _| {});
    targets.extend(discovered);
    parts.discoveries.extend(blocks);
    let static_groups = static_targets(converter, job, None);
    targets.extend(static_groups.into_iter().map(|target| list(&[target])));
    let mut targets = concat(&targets);
    let rules = job.get("relabel_configs");
    if let Some(rules) = rules.filter(|rules| !rules.elements().is_empty()) {
        let mut relabel = BlockBody::default();
        relabel.set("targets", targets);
        relabel.append(presets);
        relabel::convert_rules(converter, rules, &mut relabel);
        parts
            .rules
            .push(GeneratedBlock::new("discovery.relabel", label, relabel));
        targets = format!("discovery.relabel.{label}.output");
    }
    targets
}

/// Adds one remote write component with all endpoints. It is added even without endpoints, because
/// the jobs refer to it.
pub(crate) fn add_remote_write(
    converter: &mut Converter,
    root: &YamlNode,
    label: &str,
    body: &mut BlockBody,
) {
    let endpoints = root
        .get("remote_write")
        .map(YamlNode::elements)
        .unwrap_or_default();
    let jobs = root
        .entry("scrape_configs")
        .filter(|jobs| !jobs.value.elements().is_empty());
    if endpoints.is_empty() && jobs.is_none() {
        return;
    }

    if let Some(jobs) = jobs.filter(|_| endpoints.is_empty()) {
        let message = format!(
            "there is no `remote_write`, so all series are discarded; add an `endpoint` to \
             `prometheus.remote_write.{label}`"
        );
        converter.report.warn(jobs.line, message);
    }

    let mut write = BlockBody::default();
    let labels = root
        .get("global")
        .and_then(|global| global.get("external_labels"));
    if let Some(labels) = labels.filter(|labels| !labels.entries().is_empty()) {
        // Prometheus expands environment variables only in external labels.
        let variables = converter.variables;
        if variables == VariableSyntax::None {
            converter.variables = VariableSyntax::Shell;
        }
        write.set(
            "external_labels",
            converter.collection(FieldKind::Map, labels),
        );
        converter.variables = variables;
    }

    for endpoint in endpoints {
        let endpoint = converter.convert(ENDPOINT, endpoint);
        write.block("endpoint", endpoint);
    }

    body.push(GeneratedBlock::new("prometheus.remote_write", label, write));
}
