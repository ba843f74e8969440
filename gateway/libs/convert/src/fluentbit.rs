//! Converts Fluent Bit configurations. Tag-based routing becomes explicit connections.
//!
//! The filters that match an input become one `loki.process` after it, and each output keeps only
//! the labels that it configures.

mod classic;
mod filters;
mod inputs;
mod outputs;

use std::collections::BTreeSet;

use crate::{
    Exists,
    body::{Body, label, list, quote},
    pipes::{Form, Pipes, Taker},
    report::Level,
    scalar::Variables,
    table::{Converter, Field, also, elsewhere, group, ignored, moved, refused},
    yaml::{self, Content, Node, Wrong},
};

const FILE: &[Field] = &[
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
    refused("@include", "inline the file and convert again"),
    refused("includes", "inline the files and convert again"),
    refused("@set", "substitute the value and convert again"),
    refused("env", "substitute the values and convert again"),
    refused("customs", "custom plugins are not supported"),
    refused("plugins", "external plugins are not supported"),
    refused("stream_processor", "stream processing is not supported"),
    group(
        "service",
        &[
            ignored("flush", ON_DISK),
            ignored("grace", "data that is unsent at shutdown stays in the WAL"),
            ignored("daemon", "run Corten under a service manager"),
            ignored("dns.mode", "the system resolver is used"),
            ignored("dns.resolver", "the system resolver is used"),
            ignored("dns.prefer_ipv4", "the system resolver is used"),
            ignored("dns.prefer_ipv6", "the system resolver is used"),
            moved("log_file", "logs are written to standard error"),
            elsewhere("log_level"),
            ignored("http_server", "see `--server.http.listen-addr`"),
            ignored("http_listen", "see `--server.http.listen-addr`"),
            ignored("http_port", "see `--server.http.listen-addr`"),
            ignored("health_check", "use `/-/ready` and `/-/healthy`"),
            ignored("hc_errors_count", "use `/-/ready` and `/-/healthy`"),
            ignored("hc_retry_failure_count", "use `/-/ready` and `/-/healthy`"),
            ignored("hc_period", "use `/-/ready` and `/-/healthy`"),
            ignored("hot_reload", "reload with SIGHUP or `/-/reload`"),
            elsewhere("parsers_file"),
            refused("plugins_file", "external plugins are not supported"),
            refused("streams_file", "stream processing is not supported"),
            ignored(
                "scheduler.base",
                "see `min_backoff_period` in the write component",
            ),
            ignored(
                "scheduler.cap",
                "see `max_backoff_period` in the write component",
            ),
            ignored("json.convert_nan_to_null", "JSON is not re-encoded"),
            ignored(
                "sp.convert_from_str_to_num",
                "stream processing is not supported",
            ),
            ignored("storage.path", "use the `--storage.path` flag"),
            ignored("storage.sync", ON_DISK),
            ignored("storage.checksum", ON_DISK),
            ignored("storage.metrics", ON_DISK),
            ignored("storage.max_chunks_up", ON_DISK),
            ignored("storage.backlog.mem_limit", ON_DISK),
            ignored("storage.delete_irrecoverable_chunks", ON_DISK),
            ignored("storage.inherit", ON_DISK),
            ignored("storage.type", ON_DISK),
        ],
    ),
];

const ON_DISK: &str = "accepted data is queued in the WAL until it is delivered";

/// An input, filter or output, with its label in the result.
struct Part<'a> {
    settings: &'a Node,
    plugin: String,
    key: String,
}

struct Pipeline<'a> {
    inputs: Vec<Part<'a>>,
    filters: Vec<Part<'a>>,
    outputs: Vec<Part<'a>>,
    parsers: &'a [Node],
    /// The paths of the fields that filters and outputs use.
    read: BTreeSet<String>,
    pipes: Pipes,
}

/// Prefixes of the buffering and threading settings, which do not affect the data.
const INNER: [&str; 8] = [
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
const COMMON: &[Field] = &[
    elsewhere("name"),
    elsewhere("alias"),
    elsewhere("tag"),
    elsewhere("match"),
    refused("match_regex", "rewrite it as a `match` with wildcards"),
    refused("processors", "rewrite them as filters and convert again"),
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
fn known(converter: &mut Converter, fields: &'static [Field], settings: &Node) -> Body {
    let mut rest = settings.clone();
    for entry in settings.entries() {
        let inner = INNER.iter().any(|start| entry.key.starts_with(start));
        if inner && fields.iter().all(|field| field.key() != entry.key) {
            let message = format!("`{}` is ignored: {ON_DISK}", entry.key);
            converter.report.add(Level::Info, entry.line, message);
            rest.remove(&entry.key);
        }
    }
    converter.convert(&[also(COMMON), also(fields)], &rest)
}

/// Converts a record accessor to a field path: `$a['b']` becomes `a.b`.
fn path(accessor: &str) -> String {
    let accessor = accessor.trim().trim_start_matches('$');
    let accessor = accessor.replace("']['", ".").replace("['", ".");
    accessor.trim_end_matches("']").replace(['\'', '"'], "")
}

/// Whether a key conventionally holds the log line.
fn is_line(path: &str) -> bool {
    matches!(path, "log" | "message" | "MESSAGE" | "msg")
}

/// Whether a boolean setting is enabled.
fn is_on(settings: &Node, key: &str) -> bool {
    matches!(
        settings.text_of(key).to_lowercase().as_str(),
        "on" | "true" | "yes" | "1"
    )
}

/// Parses a file in the classic or YAML format.
pub(crate) fn read(text: &str) -> Result<Node, Wrong> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut root = match classic::is(text) {
        true => classic::read(text)?,
        false => yaml::read(text)?,
    };
    small(&mut root, 0);
    Ok(root)
}

/// Lowercases the keys down to the plugin settings, which are case-insensitive.
fn small(node: &mut Node, depth: usize) {
    match &mut node.content {
        Content::Map(entries) if depth < 3 => {
            for entry in entries {
                entry.key = entry.key.to_lowercase();
                small(&mut entry.value, depth + 1);
            }
        }
        Content::List(elements) => elements
            .iter_mut()
            .for_each(|element| small(element, depth)),
        _ => {}
    }
}

/// Converts a configuration.
pub(crate) fn convert(root: &Node, exists: Exists) -> (Converter, Body) {
    let mut converter = Converter::new(Variables::Braces, exists);
    converter.convert(FILE, root);
    let nothing = Node::default();
    let pipeline = root.get("pipeline").unwrap_or(&nothing);
    let list = |map: &'_ Node, key: &str| {
        map.get(key)
            .map(Node::elements)
            .unwrap_or_default()
            .to_vec()
    };
    let [inputs, filters, outputs] =
        ["inputs", "filters", "outputs"].map(|key| list(pipeline, key));
    let parsers = list(root, "parsers");
    let mut pipeline = Pipeline {
        inputs: parts(&inputs),
        filters: parts(&filters),
        outputs: parts(&outputs),
        parsers: &parsers,
        read: BTreeSet::new(),
        pipes: Pipes::default(),
    };
    for output in &pipeline.outputs {
        outputs::reads(output.settings, &mut pipeline.read);
    }
    let mut body = Body::default();
    logging(root, &mut converter, &mut body);
    inputs::convert(&mut pipeline, &mut converter);
    filters::unused(&pipeline, &mut converter);
    outputs::convert(&mut pipeline, &mut converter);
    pipeline.pipes.append_to(&mut body);
    (converter, body)
}

/// Labels each plugin instance with its alias or plugin name, plus a number if that is not unique.
fn parts(settings: &[Node]) -> Vec<Part<'_>> {
    let mut parts: Vec<Part<'_>> = Vec::new();
    for settings in settings {
        let plugin = settings.text_of("name").to_lowercase();
        let name = match settings.text_of("alias") {
            "" => label(&plugin),
            alias => label(alias),
        };
        let same = parts.iter().filter(|part| part.plugin == plugin).count();
        let key = match parts.iter().any(|part| part.key == name) {
            true => format!("{name}_{}", same + 1),
            false => name,
        };
        parts.push(Part {
            settings,
            plugin,
            key,
        });
    }
    parts
}

fn logging(root: &Node, converter: &mut Converter, body: &mut Body) {
    let Some(service) = root.get("service") else {
        return;
    };
    let level = match converter.decided(service, "log_level") {
        "error" => "error",
        "warn" | "warning" => "warn",
        "debug" | "trace" => "debug",
        _ => return,
    };
    let mut logging = Body::default();
    logging.set("level", quote(level));
    body.block("logging", logging);
}

/// Whether a wildcard pattern matches a tag.
fn fits(pattern: &str, tag: &str) -> bool {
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

// === impl Part ===

impl Part<'_> {
    /// Returns the tag of an input's records.
    fn tag(&self) -> String {
        match self.settings.text_of("tag") {
            "" => format!("{}.0", self.plugin),
            tag => tag.to_owned(),
        }
    }

    /// Whether a filter or output matches a tag. Without `match`, it matches nothing.
    fn takes(&self, tag: &str) -> bool {
        let patterns = self.settings.get("match").map(Node::elements);
        let mut patterns = patterns.unwrap_or_default().iter().filter_map(Node::text);
        // `match_regex` is reported as an error, and matches every tag in the meantime.
        self.settings.get("match_regex").is_some() || patterns.any(|one| fits(one, tag))
    }
}

// === impl Pipeline ===

impl Pipeline<'_> {
    /// Returns the receivers of the outputs that match a tag.
    fn receivers(
        &mut self,
        converter: &mut Converter,
        line: usize,
        tag: &str,
        form: Form,
    ) -> Vec<String> {
        let taking = self.outputs.iter().filter(|output| output.takes(tag));
        let takers: Vec<Taker> = taking
            .filter_map(|output| outputs::taker(output, form))
            .collect();
        if takers.is_empty() {
            let message = "no converted output matches this input, so its data is discarded; connect it \
                 in the result";
            converter.report.add(Level::Warning, line, message);
        }
        self.pipes.reach(form, &takers)
    }

    fn forward(
        &mut self,
        converter: &mut Converter,
        line: usize,
        tag: &str,
        form: Form,
        body: &mut Body,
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
            assert_eq!(fits(pattern, tag), expected, "{pattern} {tag}");
        }
    }
}
