//! Converts Fluent Bit configurations. Tag-based routing becomes explicit connections.
//!
//! The filters that match an input become one `loki.process` after it, and each output keeps only
//! the labels that it configures. This forwards lines and metrics. [`record_model`] converts the
//! pipelines that need whole records.

mod classic;
mod filters;
mod inputs;
mod outputs;
pub(crate) mod record_model;
mod records;
mod stock_parsers;

use std::collections::BTreeSet;

use crate::{
    Exists,
    body::{BlockBody, block_label, list, quote},
    events,
    report::DiagnosticLevel,
    scalar::VariableSyntax,
    table::{
        Converter, FieldMapping, also, elsewhere, group, ignored, inexact, moved, unsupported,
    },
    wiring::{DataConsumer, DataModel, PipelineWiring},
    yaml::{self, NodeContent, SyntaxError, YamlNode},
};

const FILE: &[FieldMapping] = &[
    elsewhere("parsers"),
    elsewhere("multiline_parsers"),
    group(
        "pipeline",
        &[
            elsewhere("inputs"),
            elsewhere("filters"),
            elsewhere("outputs"),
        ],
    ),
    unsupported(
        "@include",
        "included files are not read; inline the file and convert again",
    ),
    unsupported(
        "includes",
        "included files are not read; inline the files and convert again",
    ),
    unsupported(
        "@set",
        "variables set in the file are not expanded; substitute the value and convert again",
    ),
    unsupported(
        "env",
        "variables set in the file are not expanded; substitute the values and convert again",
    ),
    unsupported("customs", "custom plugins are not supported"),
    unsupported("plugins", "external plugins are not supported"),
    unsupported("stream_processor", "stream processing is not supported"),
    group(
        "service",
        &[
            ignored("flush", QUEUED_IN_WAL),
            ignored("grace", "data that is unsent at shutdown stays in the WAL"),
            ignored("daemon", "run Corten under a service manager"),
            ignored("dns.mode", "the system resolver is used"),
            ignored("dns.resolver", "the system resolver is used"),
            ignored("dns.prefer_ipv4", "the system resolver is used"),
            ignored("dns.prefer_ipv6", "the system resolver is used"),
            moved("log_file", "logs are written to standard error"),
            elsewhere("log_level"),
            inexact(
                "http_server",
                "its port is not opened; point probes and scrapes at `--server.http.listen-addr`",
            ),
            ignored("http_listen", "see `--server.http.listen-addr`"),
            ignored("http_port", "see `--server.http.listen-addr`"),
            ignored("health_check", "use `/-/ready` and `/-/healthy`"),
            ignored("hc_errors_count", "use `/-/ready` and `/-/healthy`"),
            ignored("hc_retry_failure_count", "use `/-/ready` and `/-/healthy`"),
            ignored("hc_period", "use `/-/ready` and `/-/healthy`"),
            ignored("hot_reload", "reload with SIGHUP or `/-/reload`"),
            elsewhere("parsers_file"),
            unsupported("plugins_file", "external plugins are not supported"),
            unsupported("streams_file", "stream processing is not supported"),
            ignored(
                "scheduler.base",
                "configure retries with `min_backoff_period` in the write component",
            ),
            ignored(
                "scheduler.cap",
                "configure retries with `max_backoff_period` in the write component",
            ),
            ignored("json.convert_nan_to_null", "JSON is not re-encoded"),
            ignored(
                "sp.convert_from_str_to_num",
                "stream processing is not supported",
            ),
            ignored("storage.path", "use the `--storage.path` flag"),
            ignored("storage.sync", QUEUED_IN_WAL),
            ignored("storage.checksum", QUEUED_IN_WAL),
            ignored("storage.metrics", QUEUED_IN_WAL),
            ignored("storage.max_chunks_up", QUEUED_IN_WAL),
            ignored("storage.backlog.mem_limit", QUEUED_IN_WAL),
            ignored("storage.delete_irrecoverable_chunks", QUEUED_IN_WAL),
            ignored("storage.inherit", QUEUED_IN_WAL),
            ignored("storage.type", QUEUED_IN_WAL),
        ],
    ),
];

const QUEUED_IN_WAL: &str = "accepted data is queued in the WAL until it is delivered";

/// An input, filter or output, with its label in the result.
struct FluentBitPlugin<'a> {
    settings: &'a YamlNode,
    plugin: String,
    key: String,
    /// The position among the plugins of its kind.
    index: usize,
}

struct FluentBitPipeline<'a> {
    inputs: Vec<FluentBitPlugin<'a>>,
    filters: Vec<FluentBitPlugin<'a>>,
    outputs: Vec<FluentBitPlugin<'a>>,
    parsers: &'a [YamlNode],
    /// The paths of the fields that filters and outputs use.
    read: BTreeSet<String>,
    wiring: PipelineWiring,
}

/// Prefixes of the buffering and threading settings, which do not affect the data.
const TUNING_PREFIXES: [&str; 8] = [
    "buffer",
    "db",
    "emitter_",
    "mem_buf_limit",
    "net.",
    "storage.",
    "thread",
    "workers",
];

/// The settings of every plugin.
const COMMON: &[FieldMapping] = &[
    elsewhere("name"),
    elsewhere("alias"),
    elsewhere("tag"),
    elsewhere("match"),
    unsupported("match_regex", "rewrite it as a `match` with wildcards"),
    unsupported(
        "processors",
        "rewrite the processors as Fluent Bit filters and convert again",
    ),
    ignored(
        "log_level",
        "the level is set globally in the `logging` block",
    ),
    ignored("log_suppress_interval", "logging is configured globally"),
    ignored(
        "retry_limit",
        "requests are retried until the backend accepts them",
    ),
];

/// Converts a plugin's settings with a field table.
fn convert_settings(
    converter: &mut Converter,
    fields: &'static [FieldMapping],
    settings: &YamlNode,
) -> BlockBody {
    let mut rest = settings.clone();
    for entry in settings.entries() {
        let inner = TUNING_PREFIXES
            .iter()
            .any(|start| entry.key.starts_with(start));
        if inner && fields.iter().all(|field| field.key() != entry.key) {
            let message = format!("`{}` is ignored: {QUEUED_IN_WAL}", entry.key);
            converter
                .report
                .add(DiagnosticLevel::Info, entry.line, message);
            rest.remove(&entry.key);
        }
    }
    converter.convert(&[also(COMMON), also(fields)], &rest)
}

/// Converts a record accessor to a field path: `$a['b']` becomes `a.b`.
fn accessor_to_path(accessor: &str) -> String {
    let accessor = accessor.trim().trim_start_matches('$');
    let keys = accessor.trim_end_matches("']").split("['");
    let keys = keys
        .map(|key| events::key_to_segment(&key.trim_end_matches("']").replace(['\'', '"'], "")));
    keys.collect::<Vec<_>>().join(".")
}

/// Whether a key conventionally holds the log line.
fn is_line(path: &str) -> bool {
    matches!(path, "log" | "message" | "MESSAGE" | "msg")
}

/// Whether a boolean setting is enabled.
fn is_on(settings: &YamlNode, key: &str) -> bool {
    matches!(
        settings.text_of(key).to_lowercase().as_str(),
        "on" | "true" | "yes" | "1"
    )
}

/// Parses a file in the classic or YAML format.
pub(crate) fn read(text: &str) -> Result<YamlNode, SyntaxError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut root = if classic::is_classic_format(text) {
        classic::read(text)?
    } else {
        yaml::read(text)?
    };
    lowercase_keys(&mut root, 0);
    Ok(root)
}

/// Lowercases the keys down to the plugin settings, which are case-insensitive.
fn lowercase_keys(node: &mut YamlNode, depth: usize) {
    match &mut node.content {
        NodeContent::Map(entries) if depth < 3 => {
            for entry in entries {
                entry.key = entry.key.to_lowercase();
                lowercase_keys(&mut entry.value, depth + 1);
            }
        }
        NodeContent::List(elements) => elements
            .iter_mut()
            .for_each(|element| lowercase_keys(element, depth)),
        _ => {}
    }
}

/// Converts a configuration.
pub(crate) fn convert(root: &YamlNode, exists: Exists) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::Braces, exists);
    converter.convert(FILE, root);

    let empty_node = YamlNode::default();
    let pipeline = root.get("pipeline").unwrap_or(&empty_node);
    let list = |map: &'_ YamlNode, key: &str| {
        map.get(key)
            .map(YamlNode::elements)
            .unwrap_or_default()
            .to_vec()
    };
    let [inputs, filters, mut outputs] =
        ["inputs", "filters", "outputs"].map(|key| list(pipeline, key));

    // Fluent Bit connects a single input to a single output without `match`.
    if let ([_], [output]) = (inputs.as_slice(), outputs.as_mut_slice()) {
        let line = output.line;
        output.inherit(yaml::MapEntry::new(
            "match".to_owned(),
            line,
            YamlNode::string(line, "*"),
        ));
    }

    let parsers = list(root, "parsers");
    let mut pipeline = FluentBitPipeline {
        inputs: label_plugins(&inputs),
        filters: label_plugins(&filters),
        outputs: label_plugins(&outputs),
        parsers: &parsers,
        read: BTreeSet::new(),
        wiring: PipelineWiring::default(),
    };

    for output in &pipeline.outputs {
        outputs::collect_used_fields(output.settings, &mut pipeline.read);
    }
    for filter in &pipeline.filters {
        filters::collect_used_fields(filter.settings, &mut pipeline.read);
    }
    check_routing(&pipeline, &mut converter);

    let mut body = BlockBody::default();
    convert_logging(root, &mut converter, &mut body);
    inputs::convert(&mut pipeline, &mut converter);
    filters::warn_about_unused(&pipeline, &mut converter);
    outputs::convert(&mut pipeline, &mut converter);

    pipeline.wiring.append_to(&mut converter, &mut body);
    (converter, body)
}

/// Reports the routes that depend on tags that are only known at run time.
fn check_routing(pipeline: &FluentBitPipeline<'_>, converter: &mut Converter) {
    for part in pipeline.filters.iter().chain(&pipeline.outputs) {
        converter.constant(part.settings, "match");
        if let Some(entry) = part.settings.entry("match_regex") {
            let message = "`match_regex` is not converted: rewrite it as a `match` with wildcards";
            converter.report.error(entry.line, message);
            continue;
        }
        for input in &pipeline.inputs {
            let tag = input.tag();
            if part.matches(&tag) && !part.patterns().any(|pattern| matches_tag(pattern, &tag)) {
                let message = format!(
                    "`match` is not converted: the tags of the input `{}` are only known at run \
                     time, so the generated configuration passes all its records to `{}`; select \
                     them by label instead",
                    input.key, part.key
                );
                converter.report.error(part.settings.line, message);
            }
        }
    }
    for input in &pipeline.inputs {
        converter.constant(input.settings, "tag");
    }
}

/// Labels each plugin instance with its alias or plugin name, plus a number if that is not unique.
fn label_plugins(settings: &[YamlNode]) -> Vec<FluentBitPlugin<'_>> {
    let mut parts: Vec<FluentBitPlugin<'_>> = Vec::new();
    for settings in settings {
        let plugin = settings.text_of("name").to_lowercase();
        let name = match settings.text_of("alias") {
            "" => block_label(&plugin),
            alias => block_label(alias),
        };
        let same = parts.iter().filter(|part| part.plugin == plugin).count();
        let key = if parts.iter().any(|part| part.key == name) {
            format!("{name}_{}", same + 1)
        } else {
            name
        };
        let index = parts.len();
        parts.push(FluentBitPlugin {
            settings,
            plugin,
            key,
            index,
        });
    }
    parts
}

fn convert_logging(root: &YamlNode, converter: &mut Converter, body: &mut BlockBody) {
    let Some(service) = root.get("service") else {
        return;
    };
    let level = match converter.constant(service, "log_level") {
        "error" => "error",
        "warn" | "warning" => "warn",
        "debug" | "trace" => "debug",
        _ => return,
    };
    let mut logging = BlockBody::default();
    logging.set("level", quote(level));
    body.block("logging", logging);
}

/// Whether a wildcard pattern matches a tag.
///
/// Only `*` is special in Fluent Bit, whereas every mode of `gocompat::glob` also expands `?`.
fn matches_tag(pattern: &str, tag: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = tag.strip_prefix(first) else {
        return false;
    };
    let mut last = None;
    for part in parts {
        if let Some(part) = last.replace(part) {
            match rest.find(part) {
                Some(at) => rest = &rest[at + part.len()..],
                None => return false,
            }
        }
    }
    match last {
        Some(end) => rest.ends_with(end),
        None => rest.is_empty(),
    }
}

/// Whether a pattern can match some of the tags that a tag with a `*` expands to at run time.
fn may_match_tag(pattern: &str, tag: &str) -> bool {
    let Some((tag_start, _)) = tag.split_once('*') else {
        return false;
    };
    match pattern.split_once('*') {
        Some((start, _)) => start.starts_with(tag_start) || tag_start.starts_with(start),
        None => pattern.starts_with(tag_start),
    }
}

impl FluentBitPlugin<'_> {
    /// Returns the tag of an input's records. A `*` stands for a part that is set at run time.
    fn tag(&self) -> String {
        match self.settings.text_of("tag") {
            "" if matches!(self.plugin.as_str(), "forward" | "opentelemetry") => {
                format!("{}*", self.settings.text_of("tag_prefix"))
            }
            "" => format!("{}.{}", self.plugin, self.index),
            tag => tag.to_owned(),
        }
    }

    /// Whether a filter or output may match a tag. Without `match`, it matches nothing.
    fn matches(&self, tag: &str) -> bool {
        // `match_regex` is reported as an error, and matches every tag in the meantime.
        self.settings.get("match_regex").is_some()
            || self
                .patterns()
                .any(|one| matches_tag(one, tag) || may_match_tag(one, tag))
    }

    fn patterns(&self) -> impl Iterator<Item = &str> {
        filters::setting_values(self.settings, "match")
            .iter()
            .filter_map(YamlNode::text)
    }
}

impl FluentBitPipeline<'_> {
    /// Returns the receivers of the outputs that match a tag.
    fn receivers(
        &mut self,
        converter: &mut Converter,
        line: usize,
        tag: &str,
        form: DataModel,
    ) -> Vec<String> {
        let taking = self.outputs.iter().filter(|output| output.matches(tag));
        let consumers: Vec<DataConsumer> = taking
            .filter_map(|output| outputs::find_consumer(output, form))
            .collect();
        if consumers.is_empty() {
            let message = "no converted output matches this input, so its data is discarded; \
                connect it in the generated configuration";
            converter
                .report
                .add(DiagnosticLevel::Warning, line, message);
        }
        self.wiring.reach(form, &consumers)
    }

    fn forward(
        &mut self,
        converter: &mut Converter,
        line: usize,
        tag: &str,
        form: DataModel,
        body: &mut BlockBody,
    ) {
        let receivers = self.receivers(converter, line, tag, form);
        body.set("forward_to", list(&receivers));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_tags() {
        for (pattern, tag, expected) in [
            ("*", "tail.0", true),
            ("kube.*", "kube.*", true),
            ("kube.*", "host.x", false),
            ("*.app.*", "a.app.b", true),
            ("a*a", "a", false),
            ("tail.0", "tail.0", true),
            ("tail", "tail.0", false),
        ] {
            assert_eq!(matches_tag(pattern, tag), expected, "{pattern} {tag}");
        }
    }
}
