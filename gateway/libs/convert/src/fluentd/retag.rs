//! Converts the rules of the `rewrite_tag_filter` output.

use super::{
    directive::Directive,
    patterns::{compile_regex, filter_regex},
    statements::{RecordField, StatementGroup, TAG, concat_strings, tag_part},
    strings::{HOSTNAME, ottl_literal},
};
use crate::{body::quote, events::escape_regex, report::DiagnosticLevel};

/// The first rule that matches sets the tag. An event whose tag stays the same is dropped.
pub(super) fn convert(output: &Directive) -> StatementGroup {
    output.ignore("emit_mode", "");

    let mut group = StatementGroup::default();
    let old = group.variable(&[TAG]);
    let new = group.variable(&[]);
    if let Some(prefix) = output.constant("remove_tag_prefix") {
        group.push(format!(
            r#"replace_pattern({old}, {}, "")"#,
            quote(&format!(r"^{}\.?", escape_regex(prefix)))
        ));
    }

    let capitalizes = output.flag("capitalize_regex_backreference", false);
    let rules = output.sections(&["rule"]);
    if rules.is_empty() {
        output.skip(
            DiagnosticLevel::Error,
            "a `<rule>` is required; write each `rewriteruleN` as one",
        );
    }

    for rule in rules {
        if rule.text("label").is_some() {
            rule.reject(
                "label",
                "set `@label` on the output, or match the new tag with a `relabel` output",
            );
        }

        let value = group.stringify(&RecordField::new(rule, "key", rule.required("key")).path());
        let template = rule.required_text("tag");
        let is_inverted = rule.flag("invert", false);
        let Some(regex) = filter_regex(rule, "pattern", rule.required("pattern")) else {
            continue;
        };

        let is_match = format!("IsMatch({value}, {})", quote(&regex));
        let condition = if is_inverted {
            format!("not {is_match}")
        } else {
            format!(r#"{value} != "" and {is_match}"#)
        };

        let sources = TagSources {
            tag: &old,
            value: &value,
            regex: &regex,
            capitalizes,
        };
        match sources.expand(template, &mut group) {
            Some(tag) => group.set_if(&new, &tag, &format!("{new} == nil and {condition}")),
            None => rule.reject("tag", "the placeholders are `${tag}`, `${tag_parts[N]}`, `${hostname}`, and `$N` for a group of the pattern"),
        }
    }

    group.drop_if(&format!("{new} == nil or {new} == {TAG}"));
    group.set(TAG, &new);
    group
}

/// The expressions that a rule's placeholders read.
struct TagSources<'a> {
    tag: &'a str,
    value: &'a str,
    regex: &'a str,
    capitalizes: bool,
}

impl TagSources<'_> {
    fn expand(&self, template: &str, group: &mut StatementGroup) -> Option<String> {
        let template = template
            .replace("__TAG__", "${tag}")
            .replace("__HOSTNAME__", HOSTNAME)
            .replace("${hostname}", HOSTNAME);
        let mut pieces = template.split('$');
        let mut parts = vec![ottl_literal(pieces.next()?)];
        for piece in pieces {
            let (value, rest) = if let Some(rest) = piece.strip_prefix("{tag}") {
                (self.tag.to_owned(), rest)
            } else if let Some(rest) = piece.strip_prefix("{tag_parts[") {
                let (index, rest) = rest.split_once("]}").filter(|it| !it.0.starts_with('-'))?;
                (group.stringify(&tag_part(self.tag, index)?), rest)
            } else {
                let (digits, rest) = piece.split_at(
                    piece
                        .find(|it: char| !it.is_ascii_digit())
                        .unwrap_or(piece.len()),
                );
                (self.capture(digits.parse().ok()?, group)?, rest)
            };
            parts.extend([value, ottl_literal(rest)]);
        }
        Some(concat_strings(parts))
    }

    fn capture(&self, number: usize, group: &mut StatementGroup) -> Option<String> {
        // If a pattern has named groups, Ruby numbers only those.
        let compiled = compile_regex(self.regex)?;
        let has_names = compiled.capture_names().any(|name| name.is_some());
        let (index, _) = compiled
            .capture_names()
            .enumerate()
            .skip(1)
            .filter(|(_, name)| name.is_some() == has_names)
            .nth(number.checked_sub(1)?)?;
        let text = group.variable(&[self.value]);
        let anchored_regex = quote(&format!(r"\A(?s:.*?)(?:{})(?s:.*)", self.regex));
        group.push(format!(
            r#"replace_pattern({text}, {anchored_regex}, "${index}")"#
        ));
        if self.capitalizes {
            let parts = group.variable(&[&format!(
                r#"ExtractPatterns({text}, "(?s)(?P<first>.?)(?P<rest>.*)")"#
            )]);
            group.set(
                &text,
                &format!(
                    r#"Concat([ToUpperCase({parts}["first"]), ToLowerCase({parts}["rest"])], "")"#
                ),
            );
        }
        Some(text)
    }
}
