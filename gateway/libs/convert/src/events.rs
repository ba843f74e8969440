//! Events with fields, as other programs have them, become lines with labels: a field that somebody reads is a value
//! or a label called like its path, and who sends lines away leaves them the labels that are named.

use crate::{
    body::{Block, Body, label, list, quote},
    pipes::Pipes,
    table::{Converter, sorted_object},
};

/// What a field is called as a value and as a label.
pub(crate) fn name(path: &str) -> String {
    // As `loki.source.file` has it.
    if path == "file" {
        return "filename".to_owned();
    }
    let name = plain(path);
    let name = name.trim_matches('_');
    match name.starts_with(|first: char| first.is_ascii_digit()) {
        true => format!("_{name}"),
        false => name.to_owned(),
    }
}

/// A label by the name that somebody gives it.
pub(crate) fn label_name(name: &str) -> String {
    let name = plain(name);
    match name.starts_with(|first: char| first.is_ascii_digit()) {
        true => format!("_{name}"),
        false => name,
    }
}

/// A text as a part of a label's name.
fn plain(text: &str) -> String {
    let letter = |letter: char| {
        if letter.is_ascii_alphanumeric() {
            letter
        } else {
            '_'
        }
    };
    text.chars().map(letter).collect()
}

/// Adds a stage with `values` of expressions.
pub(crate) fn values(stage: &str, values: Vec<(String, String)>, stages: &mut Body) {
    if !values.is_empty() {
        let mut body = Body::default();
        body.set("values", sorted_object(values));
        stages.block(stage, body);
    }
}

/// Adds a stage that makes labels of values by the same names.
pub(crate) fn labels(names: &[String], stages: &mut Body) {
    let same = names.iter().map(|name| (name.clone(), quote("")));
    values("stage.labels", same.collect(), stages);
}

/// A template for what is made of a value; nothing if there is no such value.
pub(crate) fn copy(name: &str, operand: &str) -> String {
    format!("{{{{ if .{name} }}}}{{{{ {operand} }}}}{{{{ end }}}}")
}

/// Adds a value that is not in the line: as a label if it is read, and as metadata otherwise.
pub(crate) fn set(name: &str, template: String, is_label: bool, stages: &mut Body) {
    let mut stage = Body::default();
    stage.set("source", quote(name));
    stage.set("template", template);
    stages.block("stage.template", stage);
    let kind = match is_label {
        true => "stage.labels",
        false => "stage.structured_metadata",
    };
    values(kind, vec![(name.to_owned(), quote(""))], stages);
}

/// Adds a stage that takes what a field has out of lines that are JSON, and says what of it stays.
pub(crate) fn remove(converter: &mut Converter, line: usize, path: &str, stages: &mut Body) {
    // What is added on the way is in no line, and the line itself stays.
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
    let key = path.rsplit('.').next().unwrap_or_default();
    let text = r#""(?:[^"\\]|\\.)*""#;
    let word = r#"[^\s",{}\[\]]+"#;
    let mut stage = Body::default();
    let expression = format!(r#""{}"\s*:\s*({text}|{word})"#, escape(key));
    stage.set("expression", quote(&expression));
    stage.set("replace", quote("null"));
    stages.block("stage.replace", stage);
    let message = format!(
        "`{key}` is taken out of a line where it is a text, a number or a truth value; a list or a map stays"
    );
    converter.report.warn(line, message);
}

/// A text as a pattern for itself.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if "\\.+*?()|[]{}^$".contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    escaped
}

/// Adds stages that drop lines for which a condition of a template is not so.
pub(crate) fn keep(test: &str, stages: &mut Body) {
    const RESULT: &str = "wanted";
    let mut template = Body::default();
    template.set("source", quote(RESULT));
    let text = format!("{{{{ if {test} }}}}yes{{{{ else }}}}no{{{{ end }}}}");
    template.set("template", quote(&text));
    stages.block("stage.template", template);
    let mut drop = Body::default();
    drop.set("source", quote(RESULT));
    drop.set("value", quote("no"));
    drop.set("drop_counter_reason", quote("filter"));
    stages.block("stage.drop", drop);
}

/// Adds stages that leave a line these labels alone: some of values by their names, some as they are said.
pub(crate) fn only(found: Vec<(String, String)>, fixed: Vec<(String, String)>, stages: &mut Body) {
    let names = found.iter().chain(&fixed).map(|(name, _)| quote(name));
    let mut keep = Body::default();
    keep.set("values", list(&names.collect::<Vec<_>>()));
    let is_nothing = found.is_empty() && fixed.is_empty();
    values("stage.labels", found, stages);
    values("stage.static_labels", fixed, stages);
    // Loki takes no line without a label.
    if !is_nothing {
        stages.block("stage.label_keep", keep);
    }
}

/// A rule that makes a label of another one.
pub(crate) fn rule(from: &str, to: &str) -> Body {
    let mut rule = Body::default();
    rule.set("source_labels", list(&[quote(from)]));
    rule.set("target_label", quote(to));
    rule
}

/// A rule that keeps or drops what has a value.
pub(crate) fn choice(label: &str, regex: &str, action: &str) -> Body {
    let mut rule = Body::default();
    rule.set("source_labels", list(&[quote(label)]));
    rule.set("regex", quote(regex));
    rule.set("action", quote(action));
    rule
}

/// Rules for fields that are read. A field is known by its path, or by the start of it; then the rest is a part of
/// the name of what is known.
pub(crate) fn rules<'a>(
    read: impl IntoIterator<Item = &'a String>,
    known: &[(&str, &str)],
) -> Vec<Body> {
    let found = |path: &String| {
        let fits = |(start, _): &&(&str, &str)| match start.ends_with('.') {
            true => path.starts_with(start),
            false => path == start,
        };
        let (start, meta) = known.iter().find(fits)?;
        let from = format!("{meta}{}", plain(&path[start.len()..]));
        Some(rule(&from, &name(path)))
    };
    read.into_iter().filter_map(found).collect()
}

/// Adds what finds the files of the pods of this node, and gives their targets. The node's name is an expression.
pub(crate) fn pods(
    pipes: &mut Pipes,
    key: &str,
    node: &str,
    selector: Body,
    rules: Vec<Body>,
) -> String {
    let key = label(key);
    let mut selectors = Body::default();
    selectors.set("role", quote("pod"));
    selectors.set("field", format!("\"spec.nodeName=\" + {node}"));
    selectors.append(selector);
    let mut discovery = Body::default();
    discovery.set("role", quote("pod"));
    discovery.block("selectors", selectors);
    pipes
        .sources
        .push(Block::new("discovery.kubernetes", &key, discovery));
    let mut path = Body::default();
    let meta = [
        "__meta_kubernetes_pod_uid",
        "__meta_kubernetes_pod_container_name",
    ];
    path.set("source_labels", list(&meta.map(quote)));
    path.set("separator", quote("/"));
    path.set("target_label", quote("__path__"));
    path.set("replacement", quote("/var/log/pods/*$1/*.log"));
    let mut relabel = Body::default();
    relabel.set("targets", format!("discovery.kubernetes.{key}.targets"));
    relabel.block("rule", path);
    rules
        .into_iter()
        .for_each(|rule| relabel.block("rule", rule));
    pipes
        .sources
        .push(Block::new("discovery.relabel", &key, relabel));
    format!("discovery.relabel.{key}.output")
}
