//! Converts Promtail configurations: a source per input of each job, a `loki.process` for its
//! stages, and a `loki.write` per client.

mod sources;
mod stages;
mod write;

use crate::{
    Exists,
    body::{BlockBody, GeneratedBlock, concat, label_in, list, quote},
    discovery::{self, static_targets},
    relabel,
    report::DiagnosticLevel,
    scalar::VariableSyntax,
    table::{
        Converter, FieldKind, FieldMapping, also, boolean, duration, elsewhere, group, ignored,
        moved, number, text, unsupported,
    },
    yaml::YamlNode,
};

/// Promtail's default positions file.
const POSITIONS: &str = "/var/log/positions.yaml";

const QUEUED_IN_WAL: &str = "log lines are queued in the WAL until Loki accepts them";

/// The top-level keys. Most are converted by the functions below.
const FILE: &[FieldMapping] = &[
    elsewhere("client"),
    elsewhere("clients"),
    elsewhere("scrape_configs"),
    elsewhere("server"),
    elsewhere("limits_config"),
    group(
        "global",
        &[group(
            "file_watch_config",
            &[
                elsewhere("min_poll_frequency"),
                elsewhere("max_poll_frequency"),
            ],
        )],
    ),
    group(
        "positions",
        &[
            elsewhere("filename"),
            ignored(
                "sync_period",
                "positions are committed atomically with their log lines",
            ),
            ignored(
                "ignore_invalid_yaml",
                "invalid positions are always skipped",
            ),
        ],
    ),
    group(
        "target_config",
        &[
            elsewhere("sync_period"),
            unsupported(
                "stdin",
                "Corten does not read logs from standard input; write the lines to a file, or \
                 push them to a `loki.source.api`",
            ),
        ],
    ),
    moved(
        "tracing",
        "use the `tracing` block; see docs/reference/tracing.md",
    ),
    ignored("options", "these deprecated settings have no equivalent"),
    ignored("wal", QUEUED_IN_WAL),
];

/// The `server` keys that have a specific replacement. The others configure the listener, which
/// `--server.http.listen-addr` replaces.
const SERVER: &[(&str, &str)] = &[
    ("log_level", "set `level` in the `logging` block"),
    ("log_format", "set `format` in the `logging` block"),
    (
        "profiling_enabled",
        "profiles are served at `/debug/pprof` on `--server.http.listen-addr`",
    ),
    (
        "http_path_prefix",
        "use the `--server.http.ui-path-prefix` flag",
    ),
    ("http_tls_config", "set `tls` in the `http` block"),
    ("health_check_target", "`/-/ready` reports component health"),
];

const JOB: &[FieldMapping] = &[
    elsewhere("job_name"),
    elsewhere("pipeline_stages"),
    elsewhere("relabel_configs"),
    elsewhere("encoding"),
    elsewhere("decompression"),
    elsewhere("journal"),
    elsewhere("syslog"),
    elsewhere("loki_push_api"),
    elsewhere("gelf"),
    elsewhere("cloudflare"),
    elsewhere("gcplog"),
    elsewhere("heroku_drain"),
    elsewhere("kafka"),
    elsewhere("azure_event_hubs"),
    unsupported("windows_events", "Corten does not run on Windows"),
    also(discovery::KEYS),
];

/// Converts a configuration.
pub(crate) fn convert(root: &YamlNode, exists: Exists) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::Braces, exists);
    converter.convert(FILE, root);
    convert_server(&mut converter, root);
    let mut body = BlockBody::default();
    add_components(&mut converter, root, "", &mut body);
    (converter, body)
}

/// Adds the components of a configuration, with a prefix on their labels.
pub(crate) fn add_components(
    converter: &mut Converter,
    root: &YamlNode,
    prefix: &str,
    body: &mut BlockBody,
) {
    let (writes, receivers) = write::build_components(converter, root, prefix);
    let mut labels = Vec::new();

    for node in root
        .get("scrape_configs")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        converter.convert(JOB, node);
        let label = label_in(prefix, node.text_of("job_name"));
        if labels.contains(&label) {
            let message =
                "another job has the same name, or one that maps to the same label; rename it";
            converter
                .report
                .add(DiagnosticLevel::Critical, node.line, message);
        }
        labels.push(label.clone());

        let mut job = JobConversion {
            root,
            node,
            label,
            body: BlockBody::default(),
            targets: Vec::new(),
            receivers: receivers.clone(),
            presets: Vec::new(),
            rules: None,
        };
        job.convert(converter);
        body.append(job.body);
    }

    writes.into_iter().for_each(|write| body.push(write));
}

fn convert_server(converter: &mut Converter, root: &YamlNode) {
    for entry in root
        .get("server")
        .map(YamlNode::entries)
        .unwrap_or_default()
    {
        let off = entry.value.is_off();
        let known = SERVER.iter().find(|(key, _)| *key == entry.key && !off);
        if let Some((key, alternative)) = known {
            let message = format!("`{key}` is ignored: {alternative}");
            converter.report.warn(entry.line, message);
        }
    }
}

/// The state of a job's conversion.
struct JobConversion<'a> {
    root: &'a YamlNode,
    node: &'a YamlNode,
    label: String,
    body: BlockBody,
    /// Expressions for its discovered targets.
    targets: Vec<String>,
    /// The receivers that its sources forward to.
    receivers: Vec<String>,
    /// Generated relabel rules that precede the job's own.
    presets: Vec<BlockBody>,
    /// The relabel component, once it has been created.
    rules: Option<String>,
}

impl JobConversion<'_> {
    fn convert(&mut self, converter: &mut Converter) {
        self.discover(converter);
        if !self.targets.is_empty() {
            self.files(converter);
        }
        sources::convert_journal(self, converter);
        sources::push_api(self, converter);
        sources::convert_syslog(self, converter);
        sources::convert_gelf(self, converter);
        sources::convert_docker(self, converter);
        sources::services(self, converter);
    }

    fn push(&mut self, component: &str, body: BlockBody) {
        self.body
            .push(GeneratedBlock::new(component, &self.label, body));
    }

    fn discover(&mut self, converter: &mut Converter) {
        let docker = Some("docker_sd_configs");
        let pods_of_this_node = |component: &str, source: &YamlNode, body: &mut BlockBody| {
            if component == "discovery.kubernetes" && source.text_of("role") == "pod" {
                body.block("selectors", this_node());
            }
        };
        let (blocks, targets) = discovery::build_components(
            converter,
            self.node,
            &self.label,
            docker,
            pods_of_this_node,
        );
        blocks.into_iter().for_each(|block| self.body.push(block));
        self.targets = targets;
        let static_groups = static_targets(converter, self.node, Some("localhost"));
        if !static_groups.is_empty() {
            self.targets.push(list(&static_groups));
        }
    }

    fn files(&mut self, converter: &mut Converter) {
        const ARCHIVE: &[FieldMapping] = &[
            boolean("enabled"),
            duration("initial_delay"),
            text("format"),
        ];
        const WATCH: &[FieldMapping] = &[
            duration("min_poll_frequency").default("250ms"),
            duration("max_poll_frequency").default("250ms"),
        ];
        const MATCH: &[FieldMapping] =
            &[duration("sync_period").default("10s"), elsewhere("stdin")];

        let receivers = self.receivers(converter);
        let targets = match self.rules(converter) {
            Some(rules) => format!("{rules}.output"),
            None => concat(&self.targets),
        };

        let mut source = BlockBody::default();
        source.set("targets", targets);
        source.set("forward_to", receivers);
        if let Some(encoding) = self.node.get("encoding") {
            source.set("encoding", converter.text(encoding));
        }
        if let Some(archive) = self.node.get("decompression") {
            source.block("decompression", converter.convert(ARCHIVE, archive));
        }

        let global = self.root.get("global");
        if let Some(watch) = global.and_then(|global| global.get("file_watch_config")) {
            let watch = converter.convert(WATCH, watch);
            if !watch.is_empty() {
                source.block("file_watch", watch);
            }
        }

        let mut files = BlockBody::default();
        files.set("enabled", "true");
        if let Some(config) = self.root.get("target_config") {
            files.append(converter.convert(MATCH, config));
        }
        source.block("file_match", files);

        source.set("legacy_positions_file", self.positions(converter));
        self.push("loki.source.file", source);
    }

    /// Returns the path of Promtail's positions file.
    fn positions(&self, converter: &mut Converter) -> String {
        let positions = self.root.get("positions");
        match positions.and_then(|positions| positions.get("filename")) {
            Some(path) => converter.text(path),
            None => quote(POSITIONS),
        }
    }

    /// Returns the receivers for the job's lines: its stages if it has any, or else the clients.
    fn receivers(&mut self, converter: &mut Converter) -> String {
        if self.body.ids().all(|id| !id.starts_with("loki.process.")) {
            let mut process = BlockBody::default();
            process.set("forward_to", list(&self.receivers));
            let limits = convert_limits(converter, self.root);
            let stages = self.node.get("pipeline_stages");
            if !limits.is_empty() || stages.is_some_and(|stages| !stages.elements().is_empty()) {
                process.append(limits);
                stages
                    .into_iter()
                    .for_each(|list| stages::convert(converter, list, &mut process));
                self.push("loki.process", process);
                self.receivers = vec![format!("loki.process.{}.receiver", self.label)];
            }
        }
        list(&self.receivers)
    }

    /// Returns the job's relabel component, if it has rules.
    fn rules(&mut self, converter: &mut Converter) -> Option<String> {
        let rules = self.node.get("relabel_configs");
        let rules = rules.filter(|rules| !rules.elements().is_empty());
        if self.rules.is_none() && (rules.is_some() || !self.presets.is_empty()) {
            let mut relabel = BlockBody::default();
            relabel.set("targets", concat(&self.targets));
            for preset in self.presets.drain(..) {
                relabel.block("rule", preset);
            }
            if let Some(rules) = rules {
                relabel::convert_rules(converter, rules, &mut relabel);
            }
            self.push("discovery.relabel", relabel);
            self.rules = Some(format!("discovery.relabel.{}", self.label));
        }
        self.rules.clone()
    }
}

/// Returns a selector for the local node, because Promtail only discovers that node's pods.
fn this_node() -> BlockBody {
    let mut selector = BlockBody::default();
    selector.set("role", quote("pod"));
    let field = r#""spec.nodeName=" + coalesce(sys.env("HOSTNAME"), constants.hostname)"#;
    selector.set("field", field);
    selector
}

/// Converts `limits_config` to stages that run first in each job.
fn convert_limits(converter: &mut Converter, root: &YamlNode) -> BlockBody {
    const RATE: &[FieldMapping] = &[
        number("readline_rate")
            .named("rate")
            .required()
            .absent("10000"),
        number("readline_burst")
            .named("burst")
            .required()
            .absent("10000"),
        boolean("readline_rate_drop").named("drop").absent("true"),
        elsewhere("readline_rate_enabled"),
        elsewhere("max_streams"),
        elsewhere("max_line_size"),
        elsewhere("max_line_size_truncate"),
    ];

    let mut stages = BlockBody::default();
    let Some(limits) = root.get("limits_config") else {
        return stages;
    };

    let rate = converter.convert(RATE, limits);
    let is_enabled = |key| limits.text_of(key) == "true";
    if let Some(entry) = limits
        .entry("readline_rate_enabled")
        .filter(|_| is_enabled("readline_rate_enabled"))
    {
        let message = "the rate limit in `limits_config` now applies per job, through `stage.limit`, \
             instead of globally";
        converter.report.warn(entry.line, message);
        stages.block("stage.limit", rate);
    }

    let size = limits
        .entry("max_line_size")
        .filter(|entry| !entry.value.is_null());
    let size = size.and_then(|entry| converter.value(FieldKind::Bytes, entry));
    if let Some(size) = size.filter(|size| size != "\"0B\"") {
        let mut body = BlockBody::default();
        if is_enabled("max_line_size_truncate") {
            body.set("limit", size);
            let mut truncate = BlockBody::default();
            truncate.block("rule", body);
            stages.block("stage.truncate", truncate);
        } else {
            body.set("longer_than", size);
            stages.block("stage.drop", body);
        }
    }

    stages
}
