//! Converts Prometheus-style relabel rules.

use crate::{
    body::BlockBody,
    scalar::VariableSyntax,
    table::{Converter, FieldMapping, custom, number, text, texts, word},
    yaml::YamlNode,
};

/// The keys of a rule.
pub(crate) const RULE: &[FieldMapping] = &[
    texts("source_labels"),
    text("separator").default(";"),
    text("regex").default("(.*)"),
    number("modulus"),
    text("target_label"),
    custom("replacement", convert_replacement),
    // Actions are case-insensitive in Prometheus.
    word("action").default("replace"),
];

/// If the regular expression has named groups, `${name}` is a group reference rather than a
/// variable, except in the Collector, where it must be escaped.
fn convert_replacement(converter: &mut Converter, rule: &YamlNode, body: &mut BlockBody) {
    let text = rule
        .get("replacement")
        .and_then(|value| converter.source_text(value))
        .unwrap_or_default();
    let named_groups =
        rule.text_of("regex").contains("(?P<") || rule.text_of("regex").contains("(?<");
    let variables = if named_groups && converter.variables != VariableSyntax::Collector {
        VariableSyntax::None
    } else {
        converter.variables
    };
    if text != "$1" {
        body.set("replacement", variables.expression(text));
    }
}

/// Converts a list of rules to `rule` blocks.
pub(crate) fn convert_rules(converter: &mut Converter, rules: &YamlNode, body: &mut BlockBody) {
    for rule in rules.elements() {
        let rule = converter.convert(RULE, rule);
        body.block("rule", rule);
    }
}
