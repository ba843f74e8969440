//! Regular expression functions.

use std::{cell::RefCell, collections::HashMap, rc::Rc};

use regex::{NoExpand, Regex};
use syntax::pattern::quote;

use super::{Args, CallResult, FunctionEntry, map_text, text_result};
use crate::regexp::search;
use crate::template::TemplateError;
use crate::template::value::TemplateValue;

/// Size of the per-thread regex cache. Patterns built from log lines are not worth caching.
const PATTERNS_MAX: usize = 64;

thread_local! {
    /// Compiling a pattern costs as much as matching 100 lines, and patterns rarely vary.
    static PATTERNS: RefCell<HashMap<String, Rc<Regex>>> = RefCell::default();
}

fn compile_regex(source: &TemplateValue) -> Result<Rc<Regex>, TemplateError> {
    let source = source.text()?;
    PATTERNS.with_borrow_mut(|known| {
        if let Some(regex) = known.get(source) {
            return Ok(Rc::clone(regex));
        }
        let regex = Rc::new(search(source).map_err(TemplateError::execute)?);
        if known.len() >= PATTERNS_MAX {
            known.clear();
        }
        known.insert(source.to_owned(), Rc::clone(&regex));
        Ok(regex)
    })
}

pub(super) fn replace(args: Args<'_>, is_literal: bool) -> CallResult {
    let regex = compile_regex(&args[0])?;
    let input = args[1].text()?;
    let replacement = args[2].text()?;
    text_result(if is_literal {
        regex.replace_all(input, NoExpand(replacement))
    } else {
        regex.replace_all(input, replacement)
    })
}

fn is_match(args: Args<'_>) -> CallResult {
    Ok(TemplateValue::Bool(
        compile_regex(&args[0])?.is_match(args[1].text()?),
    ))
}

fn find(args: Args<'_>) -> CallResult {
    let regex = compile_regex(&args[0])?;
    text_result(
        regex
            .find(args[1].text()?)
            .map_or("", |found| found.as_str()),
    )
}

/// Converts a match limit. A negative value means no limit.
fn match_limit(count: &TemplateValue) -> Result<usize, TemplateError> {
    count
        .int()
        .map(|count| usize::try_from(count).unwrap_or(usize::MAX))
}

fn find_all(args: Args<'_>) -> CallResult {
    let regex = compile_regex(&args[0])?;
    let input = args[1].text()?;
    let limit = match_limit(&args[2])?;
    let found = regex.find_iter(input).take(limit);
    Ok(TemplateValue::string_list(
        found.map(|found| found.as_str()),
    ))
}

/// Splits at matches. As in Go, an empty match at the start yields no leading part.
fn split(args: Args<'_>) -> CallResult {
    let regex = compile_regex(&args[0])?;
    let input = args[1].text()?;
    let limit = match_limit(&args[2])?;
    if limit == 0 {
        return Ok(TemplateValue::string_list([""; 0]));
    }
    let mut parts = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for found in regex.find_iter(input) {
        if parts.len() + 1 == limit {
            break;
        }
        end = found.start();
        if found.end() != 0 {
            parts.push(&input[start..end]);
        }
        start = found.end();
    }
    if end != input.len() || input.is_empty() {
        parts.push(&input[start..]);
    }
    Ok(TemplateValue::string_list(parts))
}

#[rustfmt::skip]
pub(super) const TABLE: &[FunctionEntry] = &[
    ("regexMatch", 2, 2, |args| Ok(is_match(args).unwrap_or(TemplateValue::Bool(false)))),
    ("mustRegexMatch", 2, 2, is_match),
    ("regexFind", 2, 2, find),
    ("mustRegexFind", 2, 2, find),
    ("regexFindAll", 3, 3, find_all),
    ("mustRegexFindAll", 3, 3, find_all),
    ("mustRegexReplaceAll", 3, 3, |args| replace(args, false)),
    ("mustRegexReplaceAllLiteral", 3, 3, |args| replace(args, true)),
    ("regexSplit", 3, 3, split),
    ("mustRegexSplit", 3, 3, split),
    ("regexQuoteMeta", 1, 1, |args| map_text(args, quote)),
];
