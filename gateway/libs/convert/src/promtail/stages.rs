//! Converts Promtail pipeline stages.

use crate::{
    body::{BlockBody, quote},
    table::{
        Converter, FieldMapping, boolean, bytes, custom, duration, elsewhere, group, map, number,
        text, texts,
    },
    yaml::{NodeContent, YamlNode},
};

/// A stage's name, its block name and its keys.
type Stage = (&'static str, &'static str, &'static [FieldMapping]);

const STAGES: &[Stage] = &[
    (
        "cri",
        "stage.cri",
        &[
            number("max_partial_lines"),
            custom("max_partial_line_size", partial_size),
            boolean("max_partial_line_size_truncate"),
        ],
    ),
    ("decolorize", "stage.decolorize", &[]),
    ("docker", "stage.docker", &[]),
    (
        "drop",
        "stage.drop",
        &[
            text("drop_counter_reason"),
            custom("source", convert_sources),
            text("value"),
            text("separator"),
            text("expression"),
            duration("older_than"),
            bytes("longer_than"),
        ],
    ),
    (
        "eventlogmessage",
        "stage.eventlogmessage",
        &[
            text("source").default("message"),
            boolean("drop_invalid_labels"),
            boolean("overwrite_existing"),
        ],
    ),
    (
        "geoip",
        "stage.geoip",
        &[text("db"), text("source"), text("db_type")],
    ),
    (
        "json",
        "stage.json",
        &[
            map("expressions"),
            text("source"),
            boolean("drop_malformed"),
        ],
    ),
    (
        "limit",
        "stage.limit",
        &[
            number("rate").required(),
            number("burst").required(),
            boolean("drop"),
            text("by_label_name"),
            number("max_distinct_labels"),
        ],
    ),
    ("logfmt", "stage.logfmt", &[map("mapping"), text("source")]),
    (
        "match",
        "stage.match",
        &[
            text("selector"),
            custom("stages", convert_nested),
            text("action").default("keep"),
            text("pipeline_name"),
            text("drop_counter_reason"),
        ],
    ),
    (
        "multiline",
        "stage.multiline",
        &[
            text("firstline"),
            number("max_lines").required(),
            duration("max_wait_time").default("3s"),
        ],
    ),
    ("output", "stage.output", &[text("source")]),
    (
        "pack",
        "stage.pack",
        &[texts("labels"), boolean("ingest_timestamp").default("true")],
    ),
    (
        "regex",
        "stage.regex",
        &[text("expression"), text("source")],
    ),
    (
        "replace",
        "stage.replace",
        &[text("expression"), text("source"), text("replace")],
    ),
    (
        "sampling",
        "stage.sampling",
        &[text("drop_counter_reason"), number("rate").required()],
    ),
    (
        "template",
        "stage.template",
        &[text("source"), text("template").required()],
    ),
    (
        "tenant",
        "stage.tenant",
        &[text("label"), text("source"), text("value")],
    ),
    (
        "timestamp",
        "stage.timestamp",
        &[
            text("source"),
            text("format"),
            texts("fallback_formats"),
            text("location"),
            text("action_on_failure"),
        ],
    ),
];

/// Stages whose value is a list or map of names, which becomes `values`.
const VALUES: &[(&str, &str)] = &[
    ("labelallow", "stage.label_keep"),
    ("labeldrop", "stage.label_drop"),
    ("labels", "stage.labels"),
    ("static_labels", "stage.static_labels"),
    ("structured_metadata", "stage.structured_metadata"),
];

/// Adds a list of stages to a component or block.
pub(super) fn convert(converter: &mut Converter, stages: &YamlNode, body: &mut BlockBody) {
    for stage in stages.elements() {
        let [entry] = stage.entries() else {
            let message = "a stage must be a map with a single key, such as `- docker: {}`";
            converter.report.error(stage.line, message);
            continue;
        };

        let name = entry.key.as_str();
        let value = &entry.value;
        let known = STAGES.iter().find(|(key, ..)| *key == name);
        if let Some((_, block, fields)) = known {
            let before = converter.report.errors();
            let inner = converter.convert(fields, value);
            // Omit a partly converted stage, which could for example drop every line. The stages
            // inside `match` are checked individually.
            if converter.report.errors() == before || name == "match" {
                body.block(block, inner);
            }
        } else if let Some((_, block)) = VALUES.iter().find(|(key, _)| *key == name) {
            let mut inner = BlockBody::default();
            inner.set("values", convert_values(converter, value));
            body.block(block, inner);
        } else if name == "metrics" {
            let inner = convert_metrics(converter, value);
            body.block("stage.metrics", inner);
        } else {
            let known = STAGES
                .iter()
                .map(|(key, ..)| *key)
                .chain(VALUES.iter().map(|(key, _)| *key));
            let help = crate::table::suggest_similar_name(name, known);
            converter
                .report
                .error(entry.line, format!("unknown stage `{name}`{help}"));
        }
    }
}

fn convert_values(converter: &mut Converter, value: &YamlNode) -> String {
    let kind = match value.content {
        NodeContent::Map(_) => crate::table::FieldKind::Map,
        _ => crate::table::FieldKind::Texts,
    };
    converter.collection(kind, value)
}

fn convert_nested(converter: &mut Converter, stage: &YamlNode, body: &mut BlockBody) {
    if let Some(stages) = stage.get("stages") {
        convert(converter, stages, body);
    }
}

/// Converts `source`, which is a name or a list of names.
fn convert_sources(converter: &mut Converter, stage: &YamlNode, body: &mut BlockBody) {
    let sources = stage
        .get("source")
        .map(YamlNode::elements)
        .unwrap_or_default();
    let mut names = Vec::new();
    for source in sources {
        match source.text() {
            Some(name) => names.push(name),
            None => converter
                .report
                .error(source.line, "`source` must be a name or a list of names"),
        }
    }
    if !names.is_empty() {
        body.set("source", converter.variables.expression(&names.join(",")));
    }
}

/// Converts a size to a number of bytes.
fn partial_size(converter: &mut Converter, stage: &YamlNode, body: &mut BlockBody) {
    let size: Result<syntax::ByteSize, _> = stage.text_of("max_partial_line_size").parse();
    match size {
        Ok(size) => body.set("max_partial_line_size", size.bytes().to_string()),
        Err(_) => {
            let message = "`max_partial_line_size` must be a size, such as `64KiB`";
            converter.report.error(stage.line, message);
        }
    }
}

/// The keys of all metric types. Promtail's default prefix is written explicitly to keep the metric
/// names.
const METRIC: &[FieldMapping] = &[
    text("description"),
    text("source"),
    text("prefix").absent("promtail_custom_"),
    duration("max_idle_duration").default("5m"),
    elsewhere("type"),
    group(
        "config",
        &[
            text("value"),
            text("action"),
            boolean("match_all"),
            boolean("count_entry_bytes"),
            custom("buckets", |converter, config, body| {
                if let Some(buckets) = config.get("buckets") {
                    body.set("buckets", converter.any(buckets));
                }
            }),
        ],
    ),
];

fn convert_metrics(converter: &mut Converter, metrics: &YamlNode) -> BlockBody {
    let mut body = BlockBody::default();
    let mut entries: Vec<_> = metrics.entries().iter().collect();
    entries.sort_by_key(|entry| &entry.key);
    for entry in entries {
        let kind = entry.value.text_of("type").to_ascii_lowercase();
        if !matches!(kind.as_str(), "counter" | "gauge" | "histogram") {
            let message = "the `type` of a metric must be `counter`, `gauge` or `histogram`";
            converter.report.error(entry.line, message);
            continue;
        }
        let mut metric = BlockBody::default();
        metric.set("name", quote(&entry.key));
        metric.append(converter.convert(METRIC, &entry.value));
        body.block(&format!("metric.{kind}"), metric);
    }
    body
}
