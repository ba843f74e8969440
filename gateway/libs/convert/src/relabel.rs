//! Rules for labels, which are Prometheus's in all of these programs.

use crate::{
    body::Body,
    scalar::Variables,
    table::{Converter, Field, custom, number, text, texts, word},
    yaml::Node,
};

/// The keys of a rule.
pub(crate) const RULE: &[Field] = &[
    texts("source_labels"),
    text("separator").default(";"),
    text("regex").default("(.*)"),
    number("modulus"),
    text("target_label"),
    custom("replacement", replacement),
    // Prometheus takes actions in any case.
    word("action").default("replace"),
];

/// `${name}` means a group of the expression if that has one of this name.
fn replacement(converter: &mut Converter, rule: &Node, body: &mut Body) {
    let text = rule.text_of("replacement");
    let named_groups =
        rule.text_of("regex").contains("(?P<") || rule.text_of("regex").contains("(?<");
    let variables = match named_groups {
        true => Variables::None,
        false => converter.variables,
    };
    if text != "$1" {
        body.set("replacement", variables.expression(text));
    }
}

/// The rules of a list, as blocks `rule`.
pub(crate) fn rules(converter: &mut Converter, rules: &Node, body: &mut Body) {
    for rule in rules.elements() {
        let rule = converter.convert(RULE, rule);
        body.block("rule", rule);
    }
}
