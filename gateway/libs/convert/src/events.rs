//! Models the event fields of Vector with Loki labels. Each field that is used
//! downstream becomes a label named after its path, and each sink keeps only the labels that it
//! configures.

use crate::{
    body::{BlockBody, GeneratedBlock, block_label, list, quote},
    table::sorted_object,
    wiring::PipelineWiring,
};

/// Stands for a dot inside a quoted path segment, where it does not separate fields.
const QUOTED_DOT: &str = "\u{2024}";

/// Converts a key to a single path segment.
pub(crate) fn key_to_segment(key: &str) -> String {
    key.replace('.', QUOTED_DOT)
}

/// Formats a path with ordinary dots.
pub(crate) fn display_path(path: &str) -> String {
    path.replace(QUOTED_DOT, ".")
}

/// Converts a path to a JMESPath expression.
pub(crate) fn json_path(path: &str) -> String {
    let segments = path.split('.').map(|key| {
        if label_name(key) == key {
            key.to_owned()
        } else {
            quote(&display_path(key))
        }
    });
    segments.collect::<Vec<_>>().join(".")
}

/// Returns the label and extracted-value name for a field path.
pub(crate) fn extracted_name(path: &str) -> String {
    // This is the label that `loki.source.file` sets.
    if path == "file" {
        return "filename".to_owned();
    }
    let name = replace_invalid_characters(path);
    let name = name.trim_matches('_');
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        format!("_{name}")
    } else {
        name.to_owned()
    }
}

/// Sanitises a user-defined label name.
pub(crate) fn label_name(name: &str) -> String {
    let name = replace_invalid_characters(name);
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        format!("_{name}")
    } else {
        name
    }
}

/// Replaces the characters that are invalid in a label name.
fn replace_invalid_characters(text: &str) -> String {
    let character = |character: char| {
        if character.is_ascii_alphanumeric() {
            character
        } else {
            '_'
        }
    };
    text.chars().map(character).collect()
}

/// Adds a stage whose `values` are these expressions.
pub(crate) fn add_values_stage(stage: &str, values: Vec<(String, String)>, stages: &mut BlockBody) {
    if !values.is_empty() {
        let mut body = BlockBody::default();
        body.set("values", sorted_object(values));
        stages.block(stage, body);
    }
}

/// Returns a template that renders `operand` if the value `name` exists.
pub(crate) fn template_if_present(name: &str, operand: &str) -> String {
    format!("{{{{ if .{name} }}}}{{{{ {operand} }}}}{{{{ end }}}}")
}

/// Adds stages that set a field as a label or as structured metadata.
pub(crate) fn add_field_stages(
    name: &str,
    template: String,
    is_label: bool,
    stages: &mut BlockBody,
) {
    let mut stage = BlockBody::default();
    stage.set("source", quote(name));
    stage.set("template", template);
    stages.block("stage.template", stage);
    let kind = if is_label {
        "stage.labels"
    } else {
        "stage.structured_metadata"
    };
    add_values_stage(kind, vec![(name.to_owned(), quote(""))], stages);
}

/// Adds a stage that replaces a scalar JSON value in the line with null. This only approximates
/// removing a field, so the caller must report an error.
pub(crate) fn add_redaction_stage(path: &str, stages: &mut BlockBody) {
    // These fields are metadata or the line itself, not keys in the line.
    const ADDED: [&str; 11] = [
        "docker",
        "file",
        "host",
        "kubernetes",
        "log",
        "message",
        "source_type",
        "stream",
        "tag",
        "time",
        "timestamp",
    ];
    if ADDED.contains(&path.split('.').next().unwrap_or_default()) {
        return;
    }
    let key = display_path(path.rsplit('.').next().unwrap_or_default());
    let text = r#""(?:[^"\\]|\\.)*""#;
    let word = r#"[^\s",{}\[\]]+"#;
    let mut stage = BlockBody::default();
    let expression = format!(r#""{}"\s*:\s*({text}|{word})"#, escape_regex(&key));
    stage.set("expression", quote(&expression));
    stage.set("replace", quote("null"));
    stages.block("stage.replace", stage);
}

/// Escapes a string for use in a regular expression.
pub(crate) fn escape_regex(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if "\\.+*?()|[]{}^$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Returns the `matches` of `loki.source.journal` for entries that have any of these `FIELD=value`.
pub(crate) fn any_journal_match(matches: &[impl AsRef<str>]) -> String {
    let matches: Vec<&str> = matches.iter().map(AsRef::as_ref).collect();
    let groups = matches.chunk_by(|one, other| one.split('=').next() == other.split('=').next());
    let groups: Vec<String> = groups.map(|group| group.join(" ")).collect();
    groups.join(" + ")
}

/// Adds stages that drop the lines for which a template condition is false.
pub(crate) fn add_filter_stages(test: &str, stages: &mut BlockBody) {
    const RESULT: &str = "wanted";
    let mut template = BlockBody::default();
    template.set("source", quote(RESULT));
    let text = format!("{{{{ if {test} }}}}yes{{{{ else }}}}no{{{{ end }}}}");
    template.set("template", quote(&text));
    stages.block("stage.template", template);
    let mut drop = BlockBody::default();
    drop.set("source", quote(RESULT));
    drop.set("value", quote("no"));
    drop.set("drop_counter_reason", quote("filter"));
    stages.block("stage.drop", drop);
}

/// Adds stages that set these extracted and static labels and drop all others.
pub(crate) fn add_exclusive_labels(
    extracted_labels: Vec<(String, String)>,
    static_labels: Vec<(String, String)>,
    stages: &mut BlockBody,
) {
    let names = extracted_labels
        .iter()
        .chain(&static_labels)
        .map(|(name, _)| quote(name));
    let mut keep = BlockBody::default();
    keep.set("values", list(&names.collect::<Vec<_>>()));
    let has_no_labels = extracted_labels.is_empty() && static_labels.is_empty();
    add_values_stage("stage.labels", extracted_labels, stages);
    add_values_stage("stage.static_labels", static_labels, stages);
    // Loki rejects lines without labels.
    if !has_no_labels {
        stages.block("stage.label_keep", keep);
    }
}

/// Adds a stage that drops these labels, if there are any.
pub(crate) fn drop_labels(names: &[String], stages: &mut BlockBody) {
    if !names.is_empty() {
        let names: Vec<_> = names.iter().map(|name| quote(name)).collect();
        let mut stage = BlockBody::default();
        stage.set("values", list(&names));
        stages.block("stage.label_drop", stage);
    }
}

/// Like [`add_exclusive_labels`], for a sink that also keeps all pod labels. Their names are not known in advance,
/// so this drops the labels that carry the `read` fields instead.
pub(crate) fn with_pod_labels<'a>(
    found: Vec<(String, String)>,
    fixed: Vec<(String, String)>,
    read: impl IntoIterator<Item = &'a String>,
    stages: &mut BlockBody,
) {
    let mut helpers: Vec<String> = read.into_iter().map(|path| extracted_name(path)).collect();
    helpers.extend(["filename", "stream"].map(ToOwned::to_owned));
    helpers.retain(|helper| found.iter().chain(&fixed).all(|(label, _)| label != helper));
    helpers.sort();
    helpers.dedup();
    add_values_stage("stage.labels", found, stages);
    add_values_stage("stage.static_labels", fixed, stages);
    drop_labels(&helpers, stages);
}

/// Returns a relabel rule that copies a label.
pub(crate) fn copy_label_rule(from: &str, to: &str) -> BlockBody {
    let mut rule = BlockBody::default();
    rule.set("source_labels", list(&[quote(from)]));
    rule.set("target_label", quote(to));
    rule
}

/// Returns a relabel rule that keeps or drops by a label's value.
pub(crate) fn filter_rule(label: &str, regex: &str, action: &str) -> BlockBody {
    let mut rule = BlockBody::default();
    rule.set("source_labels", list(&[quote(label)]));
    rule.set("regex", quote(regex));
    rule.set("action", quote(action));
    rule
}

/// Returns relabel rules for the used fields that a source provides. An entry of `known` that ends
/// in a dot matches a path prefix.
pub(crate) fn field_relabel_rules<'a>(
    read: impl IntoIterator<Item = &'a String>,
    known: &[(&str, &str)],
) -> Vec<BlockBody> {
    let rule_for_path = |path: &String| {
        let fits = |(start, _): &&(&str, &str)| {
            if start.ends_with('.') {
                path.starts_with(start)
            } else {
                path == start
            }
        };
        let (start, meta) = known.iter().find(fits)?;
        let from = format!("{meta}{}", replace_invalid_characters(&path[start.len()..]));
        Some(copy_label_rule(&from, &extracted_name(path)))
    };
    read.into_iter().filter_map(rule_for_path).collect()
}

/// Adds components that discover the log files of this node's pods, and returns their targets.
/// `node` is an expression. With `has_namespaces`, the rules can read the labels of namespaces.
pub(crate) fn add_pod_discovery(
    wiring: &mut PipelineWiring,
    key: &str,
    node: &str,
    selector: BlockBody,
    has_namespaces: bool,
    rules: Vec<BlockBody>,
) -> String {
    let key = block_label(key);

    let mut selectors = BlockBody::default();
    selectors.set("role", quote("pod"));
    selectors.set("field", format!("\"spec.nodeName=\" + {node}"));
    selectors.append(selector);

    let mut discovery = BlockBody::default();
    discovery.set("role", quote("pod"));
    discovery.block("selectors", selectors);
    if has_namespaces {
        let mut metadata = BlockBody::default();
        metadata.set("namespace", "true");
        discovery.block("attach_metadata", metadata);
    }
    wiring
        .sources
        .push(GeneratedBlock::new("discovery.kubernetes", &key, discovery));

    let mut path = BlockBody::default();
    let meta = [
        "__meta_kubernetes_pod_uid",
        "__meta_kubernetes_pod_container_name",
    ];
    path.set("source_labels", list(&meta.map(quote)));
    path.set("separator", quote("/"));
    path.set("target_label", quote("__path__"));
    path.set("replacement", quote("/var/log/pods/*$1/*.log"));

    let mut relabel = BlockBody::default();
    relabel.set("targets", format!("discovery.kubernetes.{key}.targets"));
    relabel.block("rule", path);
    rules
        .into_iter()
        .for_each(|rule| relabel.block("rule", rule));
    wiring
        .sources
        .push(GeneratedBlock::new("discovery.relabel", &key, relabel));
    format!("discovery.relabel.{key}.output")
}
