//! Converts the inputs that read files.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::{
    autodiscover, convert_section, external, is_version_6,
    metadata::MetadataBlocks,
    modules,
    operators::json_to_expression,
    outputs::FilebeatOutput,
    parsers::{self, CONTAINER, EVENT_SIZE_MAX},
    processors,
    settings::{check_references, list_at, read_duration, read_flag, set_strings, setting_at},
};
use crate::{
    ReadFiles,
    body::{BlockBody, GeneratedBlock, block_label, list, quote},
    report::{misplaced_filter, states_filter},
    table::{
        Converter, FieldMapping, also, custom, elsewhere, group, ignored, moved, texts, unsupported,
    },
    yaml::YamlNode,
};

/// The data directories of Elastic's packages, image and archive.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib/filebeat", "/usr/share/filebeat/data", "data"];

const POLLING: &str = "files are polled every `poll_interval`";
const TRACKING: &str = "files are identified by their content and read to the end after rotation";
const NO_OWNER: &str = "events do not have the owner of their file";
const OTHER_TYPE: &str = "Filebeat ignores it for this input type too";

const SHARED: &[FieldMapping] = &[
    texts("paths").named("include"),
    elsewhere("type"),
    elsewhere("id"),
    elsewhere("enabled"),
    elsewhere("encoding"),
    elsewhere("include_lines"),
    elsewhere("exclude_lines"),
    elsewhere("keep_null"),
    elsewhere("tags"),
    elsewhere("fields"),
    elsewhere("fields_under_root"),
    elsewhere("processors"),
    elsewhere("index"),
    elsewhere("pipeline"),
    elsewhere("ignore_older"),
    elsewhere("input_type"),
    elsewhere("line_terminator"),
    unsupported("service", "set it with `add_fields`"),
    moved("document_type", "Filebeat ignores it since version 6"),
    unsupported(
        "publisher_pipeline",
        "remove `host` with a global `drop_fields`",
    ),
    ignored("scan_frequency", POLLING),
    ignored("backoff", POLLING),
    ignored("backoff_factor", POLLING),
    ignored("max_backoff", POLLING),
    ignored("harvester_limit", POLLING),
    ignored("harvester_buffer_size", POLLING),
    ignored("buffer_size", POLLING),
    ignored("close", TRACKING),
    ignored("close_eof", TRACKING),
    ignored("close_inactive", TRACKING),
    ignored("close_removed", TRACKING),
    ignored("close_renamed", TRACKING),
    ignored("close_timeout", TRACKING),
    ignored("clean_inactive", TRACKING),
    ignored("clean_removed", TRACKING),
    ignored("file_identity", TRACKING),
];

const LOG: &[FieldMapping] = &[
    also(SHARED),
    elsewhere("exclude_files"),
    elsewhere("tail_files"),
    elsewhere("recursive_glob"),
    unsupported("docker-json", "use a `container` input"),
    unsupported("_module_name", "set `event.module` with `add_fields`"),
    unsupported("_fileset_name", "set `fileset.name` with `add_fields`"),
    ignored("scan", POLLING),
    ignored("close_older", TRACKING),
    ignored("force_close_files", TRACKING),
    elsewhere("json"),
    elsewhere("multiline"),
    elsewhere("max_bytes"),
    elsewhere("symlinks"),
    moved("prospector", OTHER_TYPE),
    custom("prospector", |converter, input, _| {
        if let Some(entry) = input
            .peek("prospector")
            .filter(|entry| states_filter(entry))
        {
            converter
                .report
                .error(entry.line, misplaced_filter(&entry.key));
        }
    }),
    ignored("allow_deprecated_use", "Corten supports this input"),
    moved("parsers", OTHER_TYPE),
];

const CONTAINER_INPUT: &[FieldMapping] = &[also(LOG), also(CONTAINER)];

const DOCKER_INPUT: &[FieldMapping] = &[
    also(CONTAINER_INPUT),
    elsewhere("combine_partial"),
    ignored("cri", "the format of each line is detected"),
];

const SCANNER: &[FieldMapping] = &[
    elsewhere("exclude_files"),
    elsewhere("fingerprint"),
    unsupported("include_files", "narrow `paths`"),
    ignored("check_interval", POLLING),
    elsewhere("symlinks"),
];

const FILESTREAM: &[FieldMapping] = &[
    also(SHARED),
    elsewhere("parsers"),
    group("prospector", &[group("scanner", SCANNER)]),
    elsewhere("message_max_bytes"),
    moved("max_bytes", OTHER_TYPE),
    moved("symlinks", OTHER_TYPE),
    unsupported("ignore_inactive", "set `start_at` to `end`"),
    unsupported("seek_to_tail", "set `start_at` to `end`"),
    unsupported("compression", "set `compression` in the result"),
    unsupported("gzip_experimental", "set `compression` in the result"),
    unsupported("delete", "set `delete_after_read` in the result"),
    unsupported("include_file_owner_name", NO_OWNER),
    unsupported("include_file_owner_group_name", NO_OWNER),
    ignored("rotation", TRACKING),
    ignored(
        "take_over",
        "the offsets that Filebeat has taken over are imported",
    ),
    moved("json", OTHER_TYPE),
    moved("multiline", OTHER_TYPE),
    unsupported(
        "exclude_files",
        "Filebeat ignores it for this input type; move it to `prospector.scanner`",
    ),
    moved("tail_files", OTHER_TYPE),
];

/// An input from any part of the configuration.
pub(super) struct FilebeatInput {
    pub(super) settings: YamlNode,
    pub(super) blocks: MetadataBlocks,
}

impl FilebeatInput {
    /// Gives a `docker` input the settings of the `container` input that has replaced it.
    pub(super) fn new(mut settings: YamlNode) -> Self {
        if settings.text_of("type") == "docker" {
            let containers = settings.get("containers").cloned().unwrap_or_default();
            settings.remove("containers");
            let texts = |key: &str| -> Vec<String> {
                let values = list_at(&containers, key).iter().filter_map(YamlNode::text);
                values.map(str::to_owned).collect()
            };
            let directory = containers.get("path").and_then(YamlNode::text);
            let directory = directory
                .unwrap_or("/var/lib/docker/containers")
                .trim_end_matches('/');
            let mut paths = texts("paths");
            paths.extend(
                texts("ids")
                    .iter()
                    .map(|id| format!("{directory}/{id}/*.log")),
            );
            set_strings(&mut settings, "paths", &paths);
            set_strings(&mut settings, "stream", &[containers.text_of("stream")]);
        }
        Self {
            settings,
            blocks: MetadataBlocks::default(),
        }
    }
}

/// Returns the plain inputs, then those of modules and of autodiscover.
pub(super) fn collect_inputs(
    converter: &mut Converter,
    root: &YamlNode,
    read_files: ReadFiles<'_>,
) -> Vec<FilebeatInput> {
    let mut plain = external::load_entries(converter, root, "inputs", read_files);
    plain.extend(external::load_entries(
        converter,
        root,
        "prospectors",
        read_files,
    ));
    for module in external::load_entries(converter, root, "modules", read_files) {
        plain.extend(modules::fileset_inputs(converter, &module));
        if is_version_6(root) {
            let message = "the modules of Filebeat 6 are not converted: replace each with an input that has its `paths` and `pipeline`";
            converter.report.error(module.line, message);
        }
    }
    let mut inputs: Vec<_> = plain.into_iter().map(FilebeatInput::new).collect();
    for provider in list_at(root, "filebeat.autodiscover.providers") {
        inputs.extend(autodiscover::provider_inputs(converter, provider));
    }
    inputs
}

pub(super) fn convert(
    converter: &mut Converter,
    root: &YamlNode,
    inputs: Vec<FilebeatInput>,
    output: &mut FilebeatOutput<'_>,
) -> BlockBody {
    let mut components = BlockBody::default();
    let mut labels = HashSet::new();

    for (number, FilebeatInput { settings, blocks }) in (1..).zip(inputs) {
        let input = &settings;
        if !read_flag(converter, input, "enabled", true) {
            continue;
        }

        let kind = input.get("type").or(input.get("input_type"));
        let kind = kind.and_then(YamlNode::text).unwrap_or("log");

        // The label identifies the offsets, so it should survive a reordering of the inputs.
        let name = input.get("id").or(list_at(input, "paths").first());
        let mut name = block_label(
            block_label(name.and_then(YamlNode::text).unwrap_or(kind)).trim_matches('_'),
        );
        if !labels.insert(name.clone()) {
            name = format!("{name}_{number}");
        }

        if matches!(kind, "tcp" | "udp" | "syslog") {
            let body = super::network::convert(converter, root, input, kind, output);
            components.push(GeneratedBlock::new("otelcol.receiver.syslog", &name, body));
        } else if let Some(body) = build_receiver(converter, root, input, kind, blocks, output) {
            components.push(GeneratedBlock::new("otelcol.receiver.filelog", &name, body));
        }
    }

    let report = &mut converter.report;
    let no_input = "no input is enabled, so nothing is read: set `enabled: true` on an input";
    if !labels.is_empty() {
        report.warn(root.line, "set the environment variable `FILEBEAT_VERSION` to Filebeat's version, which is part of events and of default index names");
        report.warn(root.line, "unlike in Filebeat, a single line above 10 MiB is split instead of truncated, and `error.message` is worded differently");
    } else if setting_at(root, "filebeat.config").is_some() {
        // Filebeat starts like this too, and its default configuration does.
        report.warn(root.line, no_input);
    } else if report.errors() == 0 {
        report.error(root.line, no_input);
    }

    components
}

fn suggest_alternative(kind: &str) -> &'static str {
    match kind {
        "journald" => "add a `loki.source.journal`",
        "kafka" => "add an `otelcol.receiver.kafka`",
        _ => "keep it in Filebeat and send to `otelcol.receiver.beats`",
    }
}

fn build_receiver(
    converter: &mut Converter,
    root: &YamlNode,
    input: &YamlNode,
    kind: &str,
    mut blocks: MetadataBlocks,
    output: &mut FilebeatOutput<'_>,
) -> Option<BlockBody> {
    let (fields, excluded) = match kind {
        "log" => (LOG, "exclude_files"),
        "container" => (CONTAINER_INPUT, "exclude_files"),
        "docker" => (DOCKER_INPUT, "exclude_files"),
        "filestream" => (FILESTREAM, "prospector.scanner.exclude_files"),
        _ => {
            converter.report.error(
                input.line,
                format!(
                    "the `{kind}` input is not converted: {}",
                    suggest_alternative(kind)
                ),
            );
            return None;
        }
    };

    check_references(converter, input);
    let mut body = convert_section(converter, fields, input);
    for (key, value, alternative) in [
        (
            "line_terminator",
            "auto",
            "remove it if lines end in LF or CRLF",
        ),
        (
            "combine_partial",
            "true",
            "remove it, so that partial lines are joined",
        ),
    ] {
        converter.require(input, key, value, alternative);
    }
    if let Some(recursion) = input.get("recursive_glob") {
        converter.require(
            recursion,
            "enabled",
            "true",
            "remove it, and replace `**` with `*`",
        );
    }

    let paths: Vec<_> = list_at(input, "paths")
        .iter()
        .filter_map(YamlNode::text)
        .collect();
    if paths.is_empty() {
        let key = if kind == "docker" {
            "containers.ids"
        } else {
            "paths"
        };
        converter
            .report
            .error(input.line, format!("this input needs `{key}`"));
        return None;
    }
    if paths.iter().any(|path| path.get(1..2) == Some(":")) {
        let message = "`paths` has a Windows path, and Corten does not run on Windows: keep Filebeat there and send to `otelcol.receiver.beats`";
        converter.report.error(input.line, message);
        return None;
    }

    let mut operators = exclude_files(list_at(input, excluded), &mut body);
    configure_reading(converter, input, kind, &mut body);
    operators.extend(parsers::build_operators(converter, input, kind));
    operators.push(processors::build_operator(
        converter,
        root,
        input,
        kind,
        output.beat_name(),
        &mut blocks,
    ));
    blocks.check_cloud(converter, input.line, &paths);

    let mut outputs = BlockBody::default();
    outputs.set(
        "logs",
        list(output.connect(converter, input, &mut operators).as_slice()),
    );
    body.set("operators", json_to_expression(&Value::Array(operators)));

    let mut selection = build_selection(converter, root, input, kind);
    blocks.append_to(&mut selection);
    body.block("filebeat", selection);

    // With autodiscover, each container has its own input ID in the registry.
    let has_id = kind == "filestream" && !blocks.has("autodiscover");
    body.block(
        "legacy_positions",
        build_registry_import(converter, root, input, has_id),
    );
    body.block("output", outputs);
    Some(body)
}

/// Returns the arguments of the `filebeat` block.
fn build_selection(
    converter: &mut Converter,
    root: &YamlNode,
    input: &YamlNode,
    kind: &str,
) -> BlockBody {
    let mut body = BlockBody::default();
    body.set(
        "version",
        converter
            .variables
            .expression(processors::version_template(root)),
    );
    body.set(
        "data_paths",
        json_to_expression(&Value::from(data_directories(root))),
    );
    if let Some(age) = read_duration(converter, input, "ignore_older") {
        body.set("ignore_older", quote(&age));
    }

    let scanner = match kind {
        "filestream" => setting_at(input, "prospector.scanner"),
        _ => Some(input),
    };
    if scanner.is_some_and(|it| {
        read_flag(
            converter,
            it,
            "symlinks",
            matches!(kind, "container" | "docker"),
        )
    }) {
        body.set("symlinks", "true");
    }

    let fingerprint = scanner.and_then(|it| it.get("fingerprint"));
    let fingerprint = fingerprint.filter(|it| it.get("enabled").is_some());
    let has_fingerprint = fingerprint.map(|it| read_flag(converter, it, "enabled", false));
    if let Some(is_enabled) = has_fingerprint {
        body.set("fingerprint", is_enabled.to_string());
    }

    let is_default = super::version_from_environment() >= Some((9, 0));
    if kind == "filestream" && has_fingerprint.unwrap_or(is_default) {
        let message = "with fingerprints, the default since version 9, Filebeat waits until a file has 1,024 bytes; Corten sends its first lines without `log.file.fingerprint`";
        converter.report.inexact(input.line, message);
    }

    body
}

/// Sets the arguments with which lines are read as in Filebeat.
fn configure_reading(
    converter: &mut Converter,
    input: &YamlNode,
    kind: &str,
    body: &mut BlockBody,
) {
    match converter
        .constant(input, "encoding")
        .to_lowercase()
        .as_str()
    {
        "" | "plain" | "utf-8" | "utf8" => {}
        name => body.set("encoding", quote(name.trim_end_matches("-bom"))),
    }
    if kind == "filestream" || !read_flag(converter, input, "tail_files", false) {
        body.set("start_at", quote("beginning"));
    }
    body.set("force_flush_period", quote("0s"));
    body.set("max_log_size", quote(EVENT_SIZE_MAX));
    for name in [
        "include_file_path",
        "include_file_record_offset",
        "preserve_empty_lines",
        "preserve_leading_whitespaces",
        "preserve_trailing_whitespaces",
    ] {
        body.set(name, "true");
    }
}

/// Excludes files by glob where possible, and returns operators that drop the lines of the others.
fn exclude_files(patterns: &[YamlNode], body: &mut BlockBody) -> Vec<Value> {
    let mut globs = Vec::new();
    let mut filters = Vec::new();
    for pattern in patterns.iter().filter_map(YamlNode::text) {
        match suffix_glob(pattern) {
            Some(glob) => globs.push(quote(&glob)),
            None => {
                let matches = format!("attributes[\"log.file.path\"] matches {}", quote(pattern));
                filters.push(json!({ "type": "filter", "expr": matches }));
            }
        }
    }
    if !globs.is_empty() {
        body.set("exclude", list(&globs));
    }
    filters
}

/// Translates a regular expression such as `\.gz$`.
fn suffix_glob(pattern: &str) -> Option<String> {
    let suffix = pattern
        .strip_suffix('$')?
        .replace('.', "?")
        .replace("\\?", ".");
    let is_plain = suffix
        .chars()
        .all(|it| it.is_alphanumeric() || "._-?".contains(it));
    (is_plain && !pattern.contains('?')).then(|| format!("**/*{suffix}"))
}

fn data_directories(root: &YamlNode) -> Vec<String> {
    let text = |path: &str| setting_at(root, path).and_then(YamlNode::text);
    let data = text("path.data").filter(|path| *path != "${path.home}/data");
    match (data, text("path.home")) {
        (Some(data), _) => vec![data.to_owned()],
        (None, Some(home)) => vec![format!("{home}/data")],
        (None, None) => DATA_DIRECTORIES.map(str::to_owned).to_vec(),
    }
}

fn build_registry_import(
    converter: &mut Converter,
    root: &YamlNode,
    input: &YamlNode,
    has_id: bool,
) -> BlockBody {
    let text = |path: &str| setting_at(root, path).and_then(YamlNode::text);
    let registry = text("filebeat.registry.path")
        .or(text("filebeat.registry_file"))
        .unwrap_or("registry");
    let registry = registry.trim_start_matches("${path.data}/");
    let paths = if registry.starts_with('/') {
        vec![registry.to_owned()]
    } else {
        let directories = data_directories(root).into_iter();
        directories
            .map(|data| format!("{data}/{registry}"))
            .collect()
    };
    check_references(converter, &YamlNode::string(root.line, &paths.concat()));

    let mut body = BlockBody::default();
    body.set("format", quote("filebeat"));
    body.set("paths", json_to_expression(&Value::from(paths)));

    if has_id {
        let id = input
            .get("id")
            .and_then(YamlNode::text)
            .unwrap_or(".global");
        body.set("input_id", converter.variables.expression(id));
    }
    if let Some(fingerprint) = setting_at(input, "prospector.scanner.fingerprint")
        && !matches!(
            (fingerprint.text_of("offset"), fingerprint.text_of("length")),
            ("" | "0", "" | "1024")
        )
    {
        let message =
            "offsets with a custom `fingerprint` are not imported, so these files are read again";
        converter.report.inexact(fingerprint.line, message);
    }

    body
}
