//! Converts the `filter` processor's `expr` expressions to OTTL conditions on metrics.

use std::sync::LazyLock;

use regex::Regex;

use super::OLD_FILTER;
use crate::{table::Converter, yaml::YamlNode};

/// Each term or operator that has an equivalent, and its replacement. `STRING` is a string literal.
const TERMS: [(&str, &str); 8] = [
    (r"MetricName\s*([=!]=)\s*STRING", "name $1 $2"),
    (r"MetricName\s+matches\s+STRING", "IsMatch(name, $1)"),
    (r"HasLabel\(STRING\)", "HasAttrKeyOnDatapoint($1)"),
    (
        r"Label\(STRING\)\s*==\s*STRING",
        "HasAttrOnDatapoint($1, $2)",
    ),
    (r"&&|and\b", " and "),
    (r"\|\||or\b", " or "),
    (r"(?:!|not)\s*\(", "not ("),
    (r"([()])", "$1"),
];

static PATTERNS: LazyLock<[(Regex, &str); TERMS.len()]> = LazyLock::new(|| {
    TERMS.map(|(pattern, replacement)| {
        let pattern = pattern.replace("STRING", r#"("(?:[^"\\]|\\.)+")"#);
        (
            Regex::new(&format!("^(?:{pattern})")).expect("the patterns are valid"),
            replacement,
        )
    })
});

pub(super) fn convert(converter: &mut Converter, expressions: &[YamlNode]) -> Vec<String> {
    let mut conditions = Vec::new();
    for expression in expressions {
        match expression.text().and_then(translate_expression) {
            Some(condition) => conditions.push(condition),
            None => converter.report.error(
                expression.line,
                format!("this element of `expressions` is not converted: {OLD_FILTER}"),
            ),
        }
    }
    conditions
}

fn translate_expression(expression: &str) -> Option<String> {
    let mut condition = String::new();
    let mut label_tests = 0;
    let mut has_negation = false;
    let mut rest = expression.trim();
    while !rest.is_empty() {
        let (term, replacement) = PATTERNS
            .iter()
            .find_map(|(pattern, replacement)| Some((pattern.captures(rest)?, *replacement)))?;
        term.expand(replacement, &mut condition);
        label_tests += usize::from(replacement.starts_with("HasAttr"));
        has_negation |= replacement.starts_with("not");
        rest = rest[term[0].len()..].trim_start();
    }

    // The expression must hold for one data point, but each OTTL function searches all of them.
    (label_tests == 0 || label_tests == 1 && !has_negation).then_some(condition)
}
