//! Editors that replace matches of a regular expression or glob.

use std::borrow::Cow;

use gocompat::glob::GlobDialect;
use regex::Regex;

use super::editors::{inputs, target};
use super::{
    Check, CompiledArgument, FunctionInputs, FunctionParameter, OttlFunction, ParameterKind,
    editor, literal_text, optional, required,
};
use crate::context::EvalContext;
use crate::error::CheckError;
use crate::value::MapBuilder;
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
        replace_pattern,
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
        replace_all_patterns,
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
            let replacement = Value::from(whole(inputs)?);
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
            let replacement = whole(inputs)?;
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
fn whole(inputs: FunctionInputs<'_>) -> Result<String, EvalError> {
    let replacement = inputs.text(2)?;
    finish(inputs, &replacement, 3)
}

/// Applies the optional converter at argument index `function`, then the optional format that
/// follows it.
fn finish(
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
    let wrong = || {
        EvalError::new(
            "replacementFormat must be format string containing a single %s and no other format specifiers",
        )
    };
    let (before, after) = format.split_once("%s").ok_or_else(wrong)?;
    if before.contains('%') || after.contains('%') {
        Err(wrong())
    } else {
        Ok(format!("{before}{converted}{after}"))
    }
}

/// Replaces all matches in `text`. In the replacement, `$1` and `${name}` refer to capture groups.
fn replace(
    inputs: FunctionInputs<'_>,
    pattern: &Regex,
    text: &str,
    replacement: &str,
    function: usize,
) -> Result<String, EvalError> {
    let mut out = String::with_capacity(text.len());
    let mut end = 0;
    for groups in pattern.captures_iter(text) {
        let mut expanded = String::new();
        syntax::pattern::expand(pattern, &groups, replacement, &mut expanded);
        // Group 0 is the whole match.
        let range = groups.get(0).map_or(end..end, |whole| whole.range());
        out.push_str(&text[end..range.start]);
        if inputs.has(function) {
            out.push_str(&finish(inputs, &expanded, function)?)
        } else {
            out.push_str(&expanded)
        }
        end = range.end;
    }
    out.push_str(&text[end..]);
    Ok(out)
}

fn replace_pattern(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let inputs = inputs(arguments, context);
    let target = target(arguments)?;
    let Value::Text(text) = target.get(inputs.scope)? else {
        return Ok(());
    };
    let replacement = inputs.text(2)?;
    let pattern = inputs.pattern(1)?;
    if !pattern.is_match(&text) {
        return Ok(());
    }
    let replaced = Value::from(replace(inputs, &pattern, &text, &replacement, 3)?);
    target.set(context, &replaced)
}

fn replace_all_patterns(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let target = target(arguments)?;
    let map = target.map(context)?;
    let inputs = inputs(arguments, context);
    let replacement = inputs.text(3)?;
    let pattern = inputs.pattern(2)?;
    let is_keys = &*inputs.text(1)? == "key";
    let mut result = MapBuilder::default();
    let mut is_changed = false;
    // If the converter fails, the string is left unchanged.
    let replaced = |text: &str| {
        if pattern.is_match(text) {
            replace(inputs, &pattern, text, &replacement, 4).ok()
        } else {
            None
        }
    };
    for (key, value) in map.0 {
        match (&value, is_keys) {
            (_, true) => {
                let new = replaced(&key);
                is_changed |= new.is_some();
                result.set(new.map_or(key, Into::into), value);
            }
            (Value::Text(text), false) => {
                let new = replaced(text);
                is_changed |= new.is_some();
                result.set(key, new.map_or(value, Into::into));
            }
            _ => result.set(key, value),
        }
    }
    if is_changed {
        target.set(context, &result.into())
    } else {
        Ok(())
    }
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
