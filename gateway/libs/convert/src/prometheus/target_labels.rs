//! The labels that Prometheus adds to a target before relabeling.
//!
//! `prometheus.scrape` adds them only after `discovery.relabel` has run, so the rules that read
//! them need preceding rules that set them.

use regex::Regex;

use crate::{
    body::{BlockBody, list, quote},
    table::Converter,
    yaml::YamlNode,
};

/// Returns `rule` blocks that set the labels that a job's `relabel_configs` read.
pub(super) fn preset_rules(converter: &mut Converter, job: &YamlNode) -> BlockBody {
    let rules = job.get("relabel_configs").map(YamlNode::elements);
    let rules = rules.unwrap_or_default();
    let mut body = BlockBody::default();
    for (label, value) in list_defaults(job) {
        if !rules.iter().any(|rule| reads_label(rule, &label)) {
            continue;
        }
        let mut rule = BlockBody::default();
        // A label that discovery has set takes precedence.
        rule.set("source_labels", list(&[quote(&label)]));
        rule.set("regex", quote("^$"));
        rule.set("target_label", quote(&label));
        let value = converter.variables.expression(value);
        rule.set("replacement", value.replace('$', "$$"));
        body.block("rule", rule);
    }
    for rule in rules.iter().filter(|rule| removes_label(rule, "job")) {
        let message = "this rule removes the `job` label, which `prometheus.scrape` adds again; drop it in `metric_relabel_configs` instead";
        converter.report.error(rule.line, message);
    }
    body
}

fn list_defaults(job: &YamlNode) -> Vec<(String, &str)> {
    let fixed = [
        ("job", "job_name", ""),
        ("__scheme__", "scheme", "http"),
        ("__metrics_path__", "metrics_path", "/metrics"),
        ("__scrape_interval__", "scrape_interval", "1m"),
        ("__scrape_timeout__", "scrape_timeout", "10s"),
    ];
    let fixed = fixed.into_iter().map(|(label, key, default)| {
        let value = job.get(key).and_then(YamlNode::text);
        (label.to_owned(), value.unwrap_or(default))
    });
    let params = job.get("params").map(YamlNode::entries).unwrap_or_default();
    let params = params.iter().filter_map(|param| {
        let first = param.value.elements().first()?.text()?;
        Some((format!("__param_{}", param.key), first))
    });
    fixed.chain(params).collect()
}

fn reads_label(rule: &YamlNode, label: &str) -> bool {
    let sources = rule.get("source_labels").map(YamlNode::elements);
    let mut sources = sources.unwrap_or_default().iter();
    sources.any(|source| source.text() == Some(label))
        || match rule.text_of("action").to_lowercase().as_str() {
            "labelmap" => matches_name(rule, label).unwrap_or(true),
            "keepequal" | "dropequal" => rule.text_of("target_label") == label,
            _ => false,
        }
}

fn removes_label(rule: &YamlNode, label: &str) -> bool {
    match rule.text_of("action").to_lowercase().as_str() {
        "labeldrop" => matches_name(rule, label) == Some(true),
        "labelkeep" => matches_name(rule, label) == Some(false),
        _ => false,
    }
}

/// Whether a rule's regular expression matches a label name, or `None` if it is invalid.
fn matches_name(rule: &YamlNode, label: &str) -> Option<bool> {
    let pattern = rule.get("regex").and_then(YamlNode::text).unwrap_or("(.*)");
    let pattern = syntax::pattern::translate(pattern).ok()?;
    Some(
        Regex::new(&format!("^(?:{pattern})$"))
            .ok()?
            .is_match(label),
    )
}
