//! Converts the inputs that read files.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::{
    operators::expression,
    outputs::FilebeatOutput,
    parsers::{self, CONTAINER, EVENT_SIZE_MAX, TRUNCATES},
    processors,
    settings::{at, check_references, duration, flag, list_at},
};
use crate::{
    body::{BlockBody, GeneratedBlock, label, list, quote},
    table::{
        Converter, FieldMapping, also, elsewhere, group, ignored, inexact, moved, texts,
        unsupported,
    },
    yaml::YamlNode,
};

/// The data directories of Elastic's packages, image and archive.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib/filebeat", "/usr/share/filebeat/data", "data"];

const POLLING: &str = "files are polled every `poll_interval`";
const TRACKING: &str = "files are identified by their content and read to the end after rotation";
const SYMLINKS: &str = "symbolic links are always followed";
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
    inexact(
        "ignore_older",
        "if a skipped file changes and has no offset, Corten also sends its old lines",
    ),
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
    ignored("symlinks", SYMLINKS),
];

const LOG: &[FieldMapping] = &[
    also(SHARED),
    elsewhere("exclude_files"),
    elsewhere("tail_files"),
    elsewhere("json"),
    elsewhere("multiline"),
    inexact("max_bytes", TRUNCATES),
    ignored("allow_deprecated_use", "Corten supports this input"),
    moved("parsers", OTHER_TYPE),
];

const CONTAINER_INPUT: &[FieldMapping] = &[also(LOG), also(CONTAINER)];

const SCANNER: &[FieldMapping] = &[
    elsewhere("exclude_files"),
    elsewhere("fingerprint"),
    unsupported("include_files", "narrow `paths`"),
    ignored("check_interval", POLLING),
    ignored("symlinks", SYMLINKS),
];

const FILESTREAM: &[FieldMapping] = &[
    also(SHARED),
    elsewhere("parsers"),
    group("prospector", &[group("scanner", SCANNER)]),
    inexact("message_max_bytes", TRUNCATES),
    unsupported("ignore_inactive", "set `start_at` to `end`"),
    ignored(
        "take_over",
        "the offsets that Filebeat has taken over are imported",
    ),
    moved("json", OTHER_TYPE),
    moved("multiline", OTHER_TYPE),
    moved("exclude_files", OTHER_TYPE),
    moved("tail_files", OTHER_TYPE),
];

pub(super) fn convert(
    converter: &mut Converter,
    root: &YamlNode,
    output: &mut FilebeatOutput<'_>,
    components: &mut BlockBody,
) {
    let mut labels = HashSet::new();
    for (number, input) in (1..).zip(list_at(root, "filebeat.inputs")) {
        if !flag(converter, input, "enabled", true) {
            continue;
        }
        let kind = input.get("type").and_then(YamlNode::text).unwrap_or("log");
        // The label identifies the offsets, so it should survive a reordering of the inputs.
        let name = input.get("id").or(list_at(input, "paths").first());
        let mut name =
            label(label(name.and_then(YamlNode::text).unwrap_or(kind)).trim_matches('_'));
        if !labels.insert(name.clone()) {
            name = format!("{name}_{number}");
        }
        if let Some(body) = receiver(converter, root, input, kind, output) {
            components.push(GeneratedBlock::new("otelcol.receiver.filelog", &name, body));
        }
    }
    if labels.is_empty() {
        converter
            .report
            .error(root.line, "`filebeat.inputs` has no enabled input");
    } else {
        let message = "set the environment variable `FILEBEAT_VERSION` to Filebeat's version, which is part of events and of default index names";
        converter.report.warn(root.line, message);
    }
}

fn alternative(kind: &str) -> &'static str {
    match kind {
        "docker" => "replace it with a `container` input",
        "journald" => "add a `loki.source.journal`",
        "kafka" => "add an `otelcol.receiver.kafka`",
        "syslog" | "udp" => "add an `otelcol.receiver.syslog`",
        "tcp" => "add an `otelcol.receiver.tcplog`",
        _ => "keep it in Filebeat and send to `otelcol.receiver.beats`",
    }
}

fn receiver(
    converter: &mut Converter,
    root: &YamlNode,
    input: &YamlNode,
    kind: &str,
    output: &mut FilebeatOutput<'_>,
) -> Option<BlockBody> {
    let (fields, excluded) = match kind {
        "log" => (LOG, "exclude_files"),
        "container" => (CONTAINER_INPUT, "exclude_files"),
        "filestream" => (FILESTREAM, "prospector.scanner.exclude_files"),
        _ => {
            converter.report.error(
                input.line,
                format!("the `{kind}` input is not converted: {}", alternative(kind)),
            );
            return None;
        }
    };
    check_references(converter, input);
    let mut body = converter.convert(fields, input);
    let paths: Vec<_> = list_at(input, "paths")
        .iter()
        .filter_map(YamlNode::text)
        .collect();
    if paths.is_empty() || paths.iter().any(|path| path.get(1..2) == Some(":")) {
        converter.report.error(
            input.line,
            "this input needs `paths`, without Windows drive letters",
        );
        return None;
    }
    let mut operators = exclude_files(list_at(input, excluded), &mut body);
    reading(converter, input, kind, &mut body);
    operators.extend(parsers::operators(converter, input, kind));
    operators.push(processors::operator(
        converter,
        root,
        input,
        kind,
        output.beat_name(),
    ));
    let mut outputs = BlockBody::default();
    outputs.set(
        "logs",
        list(output.connect(converter, input, &mut operators).as_slice()),
    );
    body.set("operators", expression(&Value::Array(operators)));
    body.block("legacy_positions", registry(converter, root, input, kind));
    body.block("output", outputs);
    Some(body)
}

/// Sets the arguments with which lines are read as in Filebeat.
fn reading(converter: &mut Converter, input: &YamlNode, kind: &str, body: &mut BlockBody) {
    if let Some(age) = duration(converter, input, "ignore_older") {
        body.set("exclude_older_than", quote(&age));
    }
    match converter
        .constant(input, "encoding")
        .to_lowercase()
        .as_str()
    {
        "" | "plain" | "utf-8" | "utf8" => {}
        name => body.set("encoding", quote(name.trim_end_matches("-bom"))),
    }
    if kind == "filestream" || !flag(converter, input, "tail_files", false) {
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
    let (mut globs, mut filters) = (Vec::new(), Vec::new());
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

fn registry(converter: &mut Converter, root: &YamlNode, input: &YamlNode, kind: &str) -> BlockBody {
    let text = |path: &str| at(root, path).and_then(YamlNode::text);
    let registry = text("filebeat.registry.path")
        .or(text("filebeat.registry_file"))
        .unwrap_or("registry");
    let registry = registry.trim_start_matches("${path.data}/");
    let data = text("path.data").filter(|path| *path != "${path.home}/data");
    let paths = match (data, text("path.home")) {
        _ if registry.starts_with('/') => vec![registry.to_owned()],
        (Some(data), _) => vec![format!("{data}/{registry}")],
        (None, Some(home)) => vec![format!("{home}/data/{registry}")],
        (None, None) => DATA_DIRECTORIES
            .map(|data| format!("{data}/{registry}"))
            .to_vec(),
    };
    check_references(converter, &YamlNode::of(root.line, &paths.concat()));
    let mut body = BlockBody::default();
    body.set("format", quote("filebeat"));
    body.set("paths", expression(&Value::from(paths)));
    if kind == "filestream" {
        let id = input
            .get("id")
            .and_then(YamlNode::text)
            .unwrap_or(".global");
        body.set("input_id", converter.variables.expression(id));
    }
    if let Some(fingerprint) = at(input, "prospector.scanner.fingerprint")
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
