//! Editors that replace matches of a regular expression or glob.
//!
//! They mask sensitive data, so unlike in the Collector they also reach the strings inside lists and
//! maps.

use std::borrow::Cow;
use std::convert::Infallible;

use gocompat::glob::GlobDialect;
use regex::{Match, Regex};

use super::editors::{inputs, target};
use super::{
    CompiledArgument, FunctionInputs, FunctionParameter, OttlFunction, ParameterKind, editor,
    literal_text, optional, ready, required,
};
use crate::context::EvalContext;
use crate::error::CheckError;
use crate::value::OrderedMap;
use crate::{EvalError, GroupExtractor, Value};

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
    )
    .checked(|arguments, _| {
        prepare_pattern(&mut arguments[1]);
        Ok(())
    }),
    editor(
        "replace_all_patterns",
        &[
            TARGET,
            required("mode", ParameterKind::WrittenText),
            required("regex_pattern", ParameterKind::Pattern),
            REPLACEMENT,
            FUNCTION,
            FORMAT,
            optional("recursive", ParameterKind::WrittenBool),
        ],
        replace_all_patterns,
    )
    .checked(|arguments, _| {
        prepare_pattern(&mut arguments[2]);
        match literal_text(arguments, 1) {
            Some("key" | "value") | None => Ok(()),
            Some(mode) => Err(CheckError::invalid(format!(
                "invalid mode {mode}, must be either 'key' or 'value'"
            ))),
        }
    }),
    editor(
        "replace_match",
        &[
            TARGET,
            required("pattern", ParameterKind::Glob),
            REPLACEMENT,
            FUNCTION,
            FORMAT,
        ],
        |arguments, context| target(arguments)?.assign(context, arguments, replace_match),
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
            target(arguments)?.update(context, |value| {
                replace_strings(value, &mut |text| {
                    glob.matches(text).then(|| replacement.clone())
                })
            })
        },
    ),
];

fn prepare_pattern(argument: &mut CompiledArgument) {
    if let CompiledArgument::Pattern(pattern) = argument {
        *argument = CompiledArgument::ready(GroupExtractor::new(pattern.clone()));
    }
}

/// Returns a prepared pattern, or compiles one that is not a literal.
fn read_pattern(
    inputs: FunctionInputs<'_>,
    index: usize,
) -> Result<Cow<'_, GroupExtractor>, EvalError> {
    Ok(match inputs.ready::<GroupExtractor>(index) {
        Ok(pattern) => Cow::Borrowed(pattern),
        Err(_) => Cow::Owned(GroupExtractor::for_single_use(
            inputs.pattern(index)?.into_owned(),
        )),
    })
}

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
fn replace_matches(pattern: &GroupExtractor, text: &str, replacement: &str) -> Option<String> {
    if !replacement.contains('$') {
        return syntax::pattern::replace_matches(pattern.regex(), text, |_, out| {
            out.push_str(replacement)
        });
    }
    let Ok(replaced) = rewrite_matches::<Infallible>(pattern.regex(), text, |found, out| {
        pattern.expand(text, found, replacement, out);
        Ok(())
    });
    replaced
}

/// Like [`replace_matches`], with the optional converter at argument index `function`.
fn convert_matches(
    inputs: FunctionInputs<'_>,
    pattern: &GroupExtractor,
    text: &str,
    replacement: &str,
    function: usize,
) -> Result<Option<String>, EvalError> {
    if !inputs.has(function) {
        return Ok(replace_matches(pattern, text, replacement));
    }
    rewrite_matches(pattern.regex(), text, |found, out| {
        let mut expanded = String::new();
        pattern.expand(text, found, replacement, &mut expanded);
        out.push_str(&format_replacement(inputs, &expanded, function)?);
        Ok(())
    })
}

fn rewrite_matches<E>(
    regex: &Regex,
    text: &str,
    mut append_replacement: impl FnMut(Match<'_>, &mut String) -> Result<(), E>,
) -> Result<Option<String>, E> {
    let mut replaced: Option<String> = None;
    let mut end = 0;
    for found in regex.find_iter(text) {
        let out = replaced.get_or_insert_with(|| String::with_capacity(text.len()));
        out.push_str(&text[end..found.start()]);
        append_replacement(found, out)?;
        end = found.end();
    }
    Ok(replaced.map(|out| out + &text[end..]))
}

/// Replaces a string, or the strings in a list or map at any depth. Returns whether any changed.
fn replace_strings(
    value: &mut Value<'_>,
    replace: &mut impl FnMut(&str) -> Option<String>,
) -> bool {
    let mut is_changed = false;
    match value {
        Value::Text(text) => {
            if let Some(replaced) = replace(text) {
                *text = Cow::Owned(replaced);
                is_changed = true;
            }
        }
        Value::List(elements) => {
            for element in elements {
                is_changed |= replace_strings(element, replace);
            }
        }
        Value::Map(OrderedMap(entries)) => {
            for (_, element) in entries {
                is_changed |= replace_strings(element, replace);
            }
        }
        _ => {}
    }
    is_changed
}

/// Returns the new value of the target, or nil if it does not change.
fn replace_match(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let glob = inputs.glob(1)?;
    let replacement = replace_whole(inputs)?;
    let mut value = inputs.any(0)?;
    let is_changed = replace_strings(&mut value, &mut |text| {
        glob.matches(text).then(|| replacement.clone())
    });
    Ok(if is_changed { value } else { Value::Nil })
}

/// Returns the new value of the target, or nil if it does not change.
fn replace_pattern(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let mut value = inputs.any(0)?;
    if !matches!(value, Value::Text(_) | Value::List(_) | Value::Map(_)) {
        return Ok(Value::Nil);
    }
    let replacement = inputs.text(2)?;
    let pattern = read_pattern(inputs, 1)?;

    let mut failure = None;
    let is_changed = replace_strings(&mut value, &mut |text| {
        convert_matches(inputs, &pattern, text, &replacement, 3).unwrap_or_else(|error| {
            failure = Some(error);
            None
        })
    });
    match failure {
        Some(error) => Err(error),
        None if is_changed => Ok(value),
        None => Ok(Value::Nil),
    }
}

fn replace_all_patterns(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let target = target(arguments)?;
    // Literal arguments do not borrow the item, so its values can be replaced in place.
    if literal_text(arguments, 1) == Some("value")
        && let Some(pattern) = ready::<GroupExtractor>(arguments, 2)
        && let Some(replacement) = literal_text(arguments, 3)
        && matches!(arguments[4], CompiledArgument::Absent)
        && matches!(arguments[6], CompiledArgument::Absent)
        && target.attributes(context).is_some()
    {
        return target.update(context, |value| {
            replace_strings(value, &mut |text| {
                replace_matches(pattern, text, replacement)
            })
        });
    }
    target.assign(context, arguments, replace_in_map)
}

/// Returns the new value of the target, or nil if it does not change.
fn replace_in_map(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let OrderedMap(mut entries) = inputs.map(0)?;
    let replacement = inputs.text(3)?;
    let pattern = read_pattern(inputs, 2)?;
    let replaces_keys = &*inputs.text(1)? == "key";
    let is_recursive = inputs.bool_or(6, true)?;

    // If the converter fails, the string is left unchanged.
    let mut replace = |text: &str| {
        convert_matches(inputs, &pattern, text, &replacement, 4)
            .ok()
            .flatten()
    };
    let mut is_changed = false;
    for (key, value) in &mut entries {
        if replaces_keys {
            if let Some(replaced) = replace(key) {
                *key = Cow::Owned(replaced);
                is_changed = true;
            }
        } else if is_recursive || matches!(value, Value::Text(_)) {
            is_changed |= replace_strings(value, &mut replace);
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
