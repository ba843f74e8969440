//! Converts tag patterns and Ruby regular expressions to Go's syntax.

use regex::Regex;

use super::{directive::Directive, statements::TAG, strings::is_dynamic};
use crate::{body::quote, events::escape_regex, report::DiagnosticLevel};

/// The condition of a `<match>` or `<filter>`, or `None` if it applies to all events.
pub(crate) fn tag_condition(directive: &Directive) -> Option<String> {
    let patterns: Vec<&str> = directive.argument.split_whitespace().collect();
    if patterns.is_empty() || patterns.iter().any(|it| matches!(*it, "**" | "*.**")) {
        return None;
    }
    let convert = |pattern: &str| {
        if pattern.starts_with('/') {
            return filter_regex(directive, &directive.name, pattern)
                .map(|_| format!(r"\A{}\z", pattern.trim_matches('/')));
        }
        Some(format!("^{}$", translate_glob(pattern)?))
    };
    let regex = patterns
        .into_iter()
        .map(convert)
        .collect::<Option<Vec<_>>>()
        .map(|it| it.join("|"));
    Some(
        match regex.filter(|it| !is_dynamic(it) && compile_regex(it).is_some()) {
            Some(regex) => format!("IsMatch({TAG}, {})", quote(&regex)),
            None => {
                directive.report(DiagnosticLevel::Error, "this tag pattern is not converted: it is invalid, has a variable, or has text directly after `.**`");
                "false".to_owned()
            }
        },
    )
}

fn translate_glob(mut rest: &str) -> Option<String> {
    let mut regex = String::new();
    let mut depth = 0;
    while let Some(first) = rest.chars().next() {
        let is_last = |after: &str| after.is_empty() || after.starts_with([',', '}']);
        let escaped = escape_regex(&first.to_string());
        let (length, part) = match first {
            _ if rest.starts_with(".**.") => (3, r"(?:\..*)?"),
            _ if rest.starts_with(".**") => (3, is_last(&rest[3..]).then_some(r"(?:\..*)?")?),
            _ if rest.starts_with("**.") => (3, r"(?:.*\.|^)"),
            _ if rest.starts_with("**") => (2, ".*"),
            '*' => (1, "[^.]*"),
            '\\' => return None,
            '{' => {
                depth += 1;
                (1, "(?:")
            }
            '}' if depth > 0 => {
                depth -= 1;
                (1, ")")
            }
            ',' if depth > 0 => (1, "|"),
            _ => (first.len_utf8(), escaped.as_str()),
        };
        regex.push_str(part);
        rest = &rest[length..];
    }
    Some(regex)
}

pub(crate) fn compile_regex(regex: &str) -> Option<Regex> {
    Regex::new(&syntax::pattern::translate(regex).ok()?).ok()
}

/// Returns the source and the flags of `/source/flags`, or of a source without slashes.
pub(crate) fn split_flags(text: &str) -> (&str, &str) {
    text.strip_prefix('/')
        .and_then(|it| it.rsplit_once('/'))
        .unwrap_or((text, ""))
}

/// Returns `None` if Go has no equivalent.
pub(crate) fn translate_regex(source: &str, flags: &str) -> Option<String> {
    // In Ruby, `^` and `$` always match at line breaks, and `m` makes `.` match them.
    let regex = format!("(?m{}){source}", flags.replace('m', "s"));
    let differs = flags.contains(|it| it != 'i' && it != 'm') || means_something_else(source);
    (!differs && compile_regex(&regex).is_some()).then_some(regex)
}

/// Converts the regular expression in the parameter `key`.
pub(crate) fn ruby_regex(directive: &Directive, key: &str, text: &str) -> Option<String> {
    convert_regex(directive, key, text, DiagnosticLevel::Inexact)
}

/// Like [`ruby_regex`], for a pattern that selects or removes data, and must therefore be exact.
pub(crate) fn filter_regex(directive: &Directive, key: &str, text: &str) -> Option<String> {
    convert_regex(directive, key, text, DiagnosticLevel::Error)
}

/// Reports an approximation at `level`.
fn convert_regex(
    directive: &Directive,
    key: &str,
    text: &str,
    level: DiagnosticLevel,
) -> Option<String> {
    let (source, flags) = split_flags(text);
    let Some(regex) = translate_regex(source, flags) else {
        directive.reject(key, "the regular expression is invalid or specific to Ruby; remove lookarounds, backreferences, nested classes and flags other than a final `i` or `m`");
        return None;
    };
    if needs_unicode(source) {
        directive.report(
            level,
            &format!("word boundaries and POSIX classes in `{key}` recognise only ASCII letters; use an explicit character class"),
        );
    }
    Some(regex)
}

/// Whether a pattern has syntax that follows Unicode in Ruby, but only ASCII in Go.
pub(crate) fn needs_unicode(source: &str) -> bool {
    [r"\b", r"\B", "[[:"]
        .into_iter()
        .any(|it| source.contains(it))
}

/// Whether a pattern has syntax that Go accepts with another meaning.
fn means_something_else(source: &str) -> bool {
    let mut characters = source.chars();
    let mut in_class = false;
    while let Some(character) = characters.next() {
        let rest = characters.as_str();
        match character {
            '\\' => {
                characters.next();
            }
            '[' if in_class && !rest.starts_with(':') => return true,
            '&' if in_class && rest.starts_with('&') => return true,
            '{' if !in_class && rest.starts_with(',') => return true,
            '(' if !in_class
                && rest.starts_with('?')
                && rest[1..].trim_start_matches(['i', '-']).starts_with('m') =>
            {
                return true;
            }
            '[' => in_class = true,
            ']' => in_class = false,
            _ => {}
        }
    }
    false
}
