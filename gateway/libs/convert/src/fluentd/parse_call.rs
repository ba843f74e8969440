//! Builds calls of `FluentParse`, the OTTL function that has the parsers of both Fluent agents.

use super::{
    directive::Directive,
    patterns::{ruby_regex, split_flags, translate_regex},
    strings::ottl_literal,
};
use crate::{body::list, report::DiagnosticLevel};

/// The variable for the result of a call.
pub(crate) const PARSE_RESULT: &str = r#"cache["parsed"]"#;

/// The parsed record, which is nil unless the text matched.
pub(crate) const PARSED: &str = r#"cache["parsed"]["record"]"#;
pub(crate) const IS_PARSED: &str = r#"IsMap(cache["parsed"]["record"])"#;

/// The record's time, which is nil if it is missing and false if it is invalid.
pub(crate) const PARSED_TIME: &str = r#"cache["parsed"]["time"]"#;

pub(crate) struct ParseCall {
    arguments: Vec<String>,
}

impl ParseCall {
    pub(crate) fn new(source: &str, agent: &str, format: &str) -> Self {
        Self {
            arguments: vec![source.to_owned(), ottl_literal(agent), ottl_literal(format)],
        }
    }

    pub(crate) fn set_string(&mut self, name: &str, value: &str) {
        self.arguments
            .push(format!("{name}={}", ottl_literal(value)));
    }

    pub(crate) fn set_flag(&mut self, name: &str, is_set: bool) {
        self.arguments
            .extend(is_set.then(|| format!("{name}=true")));
    }

    pub(crate) fn set_list(&mut self, name: &str, values: impl IntoIterator<Item = String>) {
        let literals: Vec<_> = values
            .into_iter()
            .map(|value| ottl_literal(&value))
            .collect();
        if !literals.is_empty() {
            self.arguments.push(format!("{name}={}", list(&literals)));
        }
    }

    /// Sets the regular expression from the parameter `key`. It runs in linear time if it can.
    pub(crate) fn set_pattern(&mut self, parser: &Directive, key: &str, text: &str) {
        let (source, flags) = split_flags(text);
        if translate_regex(source, flags).is_none() && self.set_ruby_pattern(parser, source, flags)
        {
            return;
        }
        if let Some(regex) = ruby_regex(parser, key, text) {
            self.set_string("pattern", &regex);
        }
    }

    /// Sets a regular expression for the backtracking engine, and returns whether that supports it.
    pub(crate) fn set_ruby_pattern(
        &mut self,
        parser: &Directive,
        source: &str,
        flags: &str,
    ) -> bool {
        let pattern = format!("(?{flags}:{source})");
        if ottl::RubyRegex::new(&pattern).is_none() {
            return false;
        }

        parser.report(
            DiagnosticLevel::Warning,
            "a line does not match this pattern if it needs more than a million backtracking steps",
        );
        self.set_string("ruby_pattern", &pattern);
        true
    }

    /// Sets the rules, of the form `KEY:TYPE`, from a parser's `types`.
    pub(crate) fn set_types(&mut self, parser: &Directive, rules: Vec<String>) {
        let is_supported = |rule: &String| {
            matches!(
                rule.rsplit_once(':'),
                Some((_, "string" | "integer" | "float" | "bool"))
            )
        };
        if !rules.iter().all(is_supported) {
            parser.reject("types", "expected `string`, `integer`, `float` or `bool`");
        }
        self.set_list("types", rules);
    }

    pub(crate) fn into_expression(self) -> String {
        format!("FluentParse({})", self.arguments.join(", "))
    }
}
