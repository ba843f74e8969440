//! Editors that replace matches of a regular expression or glob.

use std::borrow::Cow;

use gocompat::glob::GlobDialect;
use regex::Regex;

use super::editors::{inputs, target};
use super::{
    Check, CompiledArgument, FunctionInputs, FunctionParameter, OttlFunction, ParameterKind,
    editor, literal_text, optional, required,
};
use crate::error::CheckError;
use crate::value::OrderedMap;
use crate::{EvalError, Value};

const TARGET: FunctionParameter = required("target", ParameterKind::Path);
const REPLACEMENT: FunctionParameter = required("replacement", ParameterKind::Text);
const FUNCTION: FunctionParameter = optional("function", ParameterKind::Function);
const FORMAT: FunctionParameter = optional("replacement_format", ParameterKind::Text);

pub(super) const TABLE: &[OttlFunction] = &[
    editor(
        "replace_pattern",
        &[
            TARGET,
            required("regex_pattern", ParameterKind::Pattern),
            REPLACEMENT,
            FUNCTION,
            FORMAT,
        ],
        |arguments, context| target(arguments)?.assign(context, arguments, replace_pattern),
    ),
    editor(
        "replace_all_patterns",
        &[
            TARGET,
            required("mode", ParameterKind::WrittenText),
            required("regex_pattern", ParameterKind::Pattern),
            REPLACEMENT,
            FUNCTION,
            FORMAT,
        ],
        |arguments, context| target(arguments)?.assign(context, arguments, replace_all_patterns),
    )
    .checked(IS_MODE),
    editor(
        "replace_match",
        &[
            TARGET,
            required("pattern", ParameterKind::Glob),
            REPLACEMENT,
            FUNCTION,
            FORMAT,
        ],
        |arguments, context| {
            let inputs = inputs(arguments, context);
            let glob = inputs.glob(1)?;
            let replacement = Value::from(replace_whole(inputs)?);
            let target = target(arguments)?;
            match target.get(inputs.scope)? {
                Value::Text(text) if glob.matches(&text) => {}
                _ => return Ok(()),
            }
            target.set(context, &replacement)
        },
    ),
    editor(
        "replace_all_matches",
        &[
            TARGET,
            required("pattern", ParameterKind::Glob),
            REPLACEMENT,
            FUNCTION,
            FORMAT,
        ],
        |arguments, context| {
            let inputs = inputs(arguments, context);
            let glob = match arguments.get(1) {
                Some(CompiledArgument::Glob(glob)) => Cow::Borrowed(glob),
                _ => Cow::Owned(inputs.glob(1)?.into_owned()),
            };
            let replacement = replace_whole(inputs)?;
            target(arguments)?.update(context, |_, value| match value {
                Value::Text(text) if glob.matches(text) => Some(replacement.clone().into()),
                _ => None,
            })
        },
    ),
];

const IS_MODE: Check = |arguments, _| match literal_text(arguments, 1) {
    Some("key" | "value") | None => Ok(()),
    Some(mode) => Err(CheckError::invalid(format!(
        "invalid mode {mode}, must be either 'key' or 'value'"
    ))),
};

/// Computes the replacement for a whole value.
fn replace_whole(inputs: FunctionInputs<'_>) -> Result<String, EvalError> {
    let replacement = inputs.text(2)?;
    format_replacement(inputs, &replacement, 3)
}

/// Applies the optional converter at argument index `function`, then the optional format that
/// follows it.
fn format_replacement(
    inputs: FunctionInputs<'_>,
    replacement: &str,
    function: usize,
) -> Result<String, EvalError> {
    let CompiledArgument::Function(converter) = inputs.argument(function) else {
        return Ok(replacement.to_owned());
    };
    let converted = converter.convert(replacement, inputs.scope)?;
    if !inputs.has(function + 1) {
        return Ok(converted);
    }
    let format = inputs.text(function + 1)?;
    let invalid_format = || {
        EvalError::new(
            "replacementFormat must be format string containing a single %s and no other format specifiers",
        )
    };
    let (before, after) = format.split_once("%s").ok_or_else(invalid_format)?;
    if before.contains('%') || after.contains('%') {
        Err(invalid_format())
    } else {
        Ok(format!("{before}{converted}{after}"))
    }
}

/// Replaces all matches in `text`. In the replacement, `$1` and `${name}` refer to capture groups.
/// Returns `None` if there is no match.
fn replace_matches(
    inputs: FunctionInputs<'_>,
    pattern: &Regex,
    text: &str,
    replacement: &str,
    function: usize,
) -> Result<Option<String>, EvalError> {
    let has_function = inputs.has(function);
    if !has_function && !replacement.contains('$') {
        return Ok(syntax::pattern::replace_matches(pattern, text, |_, out| {
            out.push_str(replacement)
        }));
    }
    if !pattern.is_match(text) {
        return Ok(None);
    }

    let mut out = String::with_capacity(text.len() + replacement.len());
    let mut end = 0;
    for groups in pattern.captures_iter(text) {
        // Group 0 is the whole match.
        let range = groups.get(0).map_or(end..end, |whole| whole.range());
        out.push_str(&text[end..range.start]);
        end = range.end;

        let start = out.len();
        syntax::pattern::expand(pattern, &groups, replacement, &mut out);
        if has_function {
            let converted = format_replacement(inputs, &out[start..], function)?;
            out.replace_range(start.., &converted);
        }
    }
    out.push_str(&text[end..]);
    Ok(Some(out))
}

/// Returns the new value of the target, or nil if it does not change.
fn replace_pattern(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let Value::Text(text) = inputs.any(0)? else {
        return Ok(Value::Nil);
    };
    let replacement = inputs.text(2)?;
    let pattern = inputs.pattern(1)?;
    replace_matches(inputs, &pattern, &text, &replacement, 3).map(Value::from)
}

/// Returns the new value of the target, or nil if it does not change.
fn replace_all_patterns(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let OrderedMap(mut entries) = inputs.map(0)?;
    let replacement = inputs.text(3)?;
    let pattern = inputs.pattern(2)?;
    let replaces_keys = &*inputs.text(1)? == "key";

    let mut is_changed = false;
    for (key, value) in &mut entries {
        let text = match value {
            _ if replaces_keys => key,
            Value::Text(text) => text,
            _ => continue,
        };
        // If the converter fails, the string is left unchanged.
        if let Ok(Some(replaced)) = replace_matches(inputs, &pattern, text, &replacement, 4) {
            *text = Cow::Owned(replaced);
            is_changed = true;
        }
    }

    // Collecting merges entries whose keys are now equal.
    Ok(if is_changed {
        Value::Map(entries.into_iter().collect())
    } else {
        Value::Nil
    })
}

/// A glob that matches a whole string. It supports `*`, `?`, `[a-z]` and `{a,b}`.
#[derive(Clone, Debug)]
pub(crate) struct Glob(Regex);

impl Glob {
    pub(crate) fn new(pattern: &str) -> Result<Self, EvalError> {
        let invalid = |_| format!("the pattern {pattern:?} is not a valid glob pattern").into();
        GlobDialect::Gobwas
            .compile(pattern)
            .map(Self)
            .map_err(invalid)
    }

    fn matches(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn globs_match_whole_strings() {
        for (pattern, text, expected) in [
            ("/user/*/list/*", "/user/1/list/a/b", true),
            ("/user/*", "a/user/1", false),
            ("a.c", "abc", false),
            ("a?c", "abc", true),
            ("[!a-c]x", "dx", true),
            ("[a-c]x", "dx", false),
            ("{one,two}.*", "two.x", true),
            ("{one,two}.*", "three.x", false),
            ("\\*", "*", true),
        ] {
            assert_eq!(
                Glob::new(pattern).unwrap().matches(text),
                expected,
                "{pattern}"
            );
        }
        assert!(Glob::new("{a").is_err());
    }
}
