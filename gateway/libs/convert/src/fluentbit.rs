//! Fluent Bit. Its parts say by tags whose records they take; here each input names who comes next.
//!
//! What filters do to the records of an input becomes one component behind it, and an output leaves lines the labels
//! that it names.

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
    refused("@include", "paste the file in, and convert again"),
    refused("includes", "paste the files in, and convert again"),
    refused(
        "@set",
        "write the value where it is meant, and convert again",
    ),
    refused(
        "env",
        "write the values where they are meant, and convert again",
    ),
    refused("customs", "there are no such parts here"),
    refused("plugins", "what others have written does not run here"),
    refused("stream_processor", "nothing is queried on its way here"),
    group(
        "service",
        &[
            ignored("flush", ON_DISK),
            ignored("grace", "what is not sent at the end stays in the log"),
            ignored("daemon", "let your system start it"),
            ignored("dns.mode", "the system looks names up"),
            ignored("dns.resolver", "the system looks names up"),
            ignored("dns.prefer_ipv4", "the system looks names up"),
            ignored("dns.prefer_ipv6", "the system looks names up"),
            moved("log_file", "logs go to standard error"),
            elsewhere("log_level"),
            ignored("http_server", "see `--server.http.listen-addr`"),
            ignored("http_listen", "see `--server.http.listen-addr`"),
            ignored("http_port", "see `--server.http.listen-addr`"),
            ignored("health_check", "`/-/ready` and `/-/healthy` say how it is"),
            ignored(
                "hc_errors_count",
                "`/-/ready` and `/-/healthy` say how it is",
            ),
            ignored(
                "hc_retry_failure_count",
                "`/-/ready` and `/-/healthy` say how it is",
            ),
            ignored("hc_period", "`/-/ready` and `/-/healthy` say how it is"),
            ignored(
                "hot_reload",
                "it reads its configuration anew when it is told to",
            ),
            elsewhere("parsers_file"),
            refused("plugins_file", "what others have written does not run here"),
            refused("streams_file", "nothing is queried on its way here"),
            ignored("scheduler.base", "see `min_backoff_period` of what writes"),
            ignored("scheduler.cap", "see `max_backoff_period` of what writes"),
            ignored("json.convert_nan_to_null", "JSON stays as it is"),
            ignored(
                "sp.convert_from_str_to_num",
                "nothing is queried on its way here",
            ),
            ignored("storage.path", "set the flag `--storage.path`"),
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

const ON_DISK: &str = "what was taken is on the disk here until the backend has it";

/// What a part is called, and what it takes.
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
    /// Fields that an output names, by their paths.
    read: BTreeSet<String>,
    pipes: Pipes,
}

/// What begins so is about how Fluent Bit works, and not about what it does.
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

/// What all parts may say.
const COMMON: &[Field] = &[
    elsewhere("name"),
    elsewhere("alias"),
    elsewhere("tag"),
    elsewhere("match"),
    refused("match_regex", "write it as `match` with stars"),
    refused("processors", "write them as filters, and convert again"),
    ignored(
        "log_level",
        "there is one level for all, in the block `logging`",
    ),
    ignored("log_suppress_interval", "there is one log for all"),
    ignored("retry_limit", "it is tried until the backend takes it"),
];

/// What a table makes of the settings of a part.
fn known(converter: &mut Converter, fields: &'static [Field], settings: &Node) -> Body {
    let mut rest = settings.clone();
    for entry in settings.entries() {
        let inner = INNER.iter().any(|start| entry.key.starts_with(start));
        if inner && fields.iter().all(|field| field.key() != entry.key) {
            let message = format!("`{}` is left out: {ON_DISK}", entry.key);
            converter.report.add(Level::Info, entry.line, message);
            rest.remove(&entry.key);
        }
    }
    converter.convert(&[also(COMMON), also(fields)], &rest)
}

/// The path of a field as records are asked for it: `$a['b']` is `a.b`.
fn path(accessor: &str) -> String {
    let accessor = accessor.trim().trim_start_matches('$');
    let accessor = accessor.replace("']['", ".").replace("['", ".");
    accessor.trim_end_matches("']").replace(['\'', '"'], "")
}

/// Whether a field is the line itself.
fn is_line(path: &str) -> bool {
    matches!(path, "log" | "message" | "MESSAGE" | "msg")
}

/// Whether a switch is on.
fn is_on(settings: &Node, key: &str) -> bool {
    matches!(
        settings.text_of(key).to_lowercase().as_str(),
        "on" | "true" | "yes" | "1"
    )
}

/// Reads a file in either of its languages.
pub(crate) fn read(text: &str) -> Result<Node, Wrong> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut root = match classic::is(text) {
        true => classic::read(text)?,
        false => yaml::read(text)?,
    };
    small(&mut root, 0);
    Ok(root)
}

/// Keys are the same in any case, down to those of a part.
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

/// Converts a file.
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

/// Parts with names of their own: the alias, or the plugin's name, with a number if that is there several times.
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

/// Whether a pattern with stars fits a tag.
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
    /// The tag that an input gives its records.
    fn tag(&self) -> String {
        match self.settings.text_of("tag") {
            "" => format!("{}.0", self.plugin),
            tag => tag.to_owned(),
        }
    }

    /// Whether it takes records with a tag. One that says nothing takes none.
    fn takes(&self, tag: &str) -> bool {
        let patterns = self.settings.get("match").map(Node::elements);
        let mut patterns = patterns.unwrap_or_default().iter().filter_map(Node::text);
        // A pattern of another kind is named where the part is converted, and here for any tag.
        self.settings.get("match_regex").is_some() || patterns.any(|one| fits(one, tag))
    }
}

// === impl Pipeline ===

impl Pipeline<'_> {
    /// Expressions for the outputs that take records with a tag.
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
            let message = "nothing that is converted takes what comes from here; name who takes it";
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
    fn tags_fit_patterns() {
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
