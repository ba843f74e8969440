//! Compares a component's actual output with the expected output.

use std::{collections::HashSet, fmt::Write, sync::Arc};

use bytes::Bytes;
use otelcol_shared::statements::pattern;
use ottl::{ClientInfo, ConditionFilter, ConditionSequence, ErrorMode, EvalError};
use protos::{Signal, count_items};
use syntax::{Object, Value};

use super::{
    super::{
        diff::{self, DiffLine},
        ottl::{format_request, write_hunks},
    },
    file::ExpectedOutput,
    harness::TestHarness,
    runner::expect_strings,
};
use crate::{
    batch::{Batch, Labels, Payload, Tenant},
    error::CommandError,
    test_mode::text::{self, DisplayedFields, OutputComparison},
};

/// Maximum number of items listed in a failure.
const ITEMS_MAX: usize = 20;

/// Maximum width of a listed item.
const COLUMNS_MAX: usize = 300;

/// Prefix of the labels that are removed from targets before scraping.
const META: &str = "__meta_";

/// Checks one expectation and returns a failure message if it is not met.
///
/// # Errors
/// Fails if the output cannot be read.
pub(super) async fn check_output(
    harness: &mut TestHarness,
    output: &ExpectedOutput,
    data: Option<Vec<Value>>,
) -> Result<Option<String>, CommandError> {
    let from = &output.from;
    let at = output.at.map_or(String::new(), |at| {
        format!(" after {}", syntax::format_duration(at))
    });
    let error = match data {
        Some(expected) if harness.has_targets(from, &expected) => {
            diff_targets(&expected, &harness.targets(from).await?)
        }
        data => {
            let expected = data.as_deref().map(expect_strings).transpose();
            let expected = expected.map_err(|cause| format!("output from {from}: {cause}"))?;
            let mut error =
                check_batches(output, expected.as_deref(), &harness.output(from).await?)?;
            if let Some(error) = &mut error
                && harness.output(from).await?.is_empty()
            {
                error.push_str(&describe_recipients(&harness.taken().await));
            }
            harness.clear_output(from);
            error
        }
    };
    Ok(error.map(|error| format!("{from}{at}: {error}")))
}

/// Lists the components that received data, to help locate missing output.
fn describe_recipients(received: &[(Arc<str>, u64)]) -> String {
    let received = received.iter().map(|(id, items)| format!("{id} {items}"));
    match received.collect::<Vec<_>>().join(", ") {
        received if received.is_empty() => "\nno component received any data".to_owned(),
        received => format!("\nno output; items received per component: {received}"),
    }
}

// === Telemetry ===

fn check_batches(
    output: &ExpectedOutput,
    expected: Option<&[String]>,
    actual: &[Batch],
) -> Result<Option<String>, CommandError> {
    let tenant = output.tenant.as_deref().map(Tenant::new).transpose();
    let tenant = tenant.map_err(|error| format!("output from {}: {error}", output.from))?;
    let is_wanted = |batch: &&Batch| {
        tenant
            .as_ref()
            .is_none_or(|tenant| *tenant == batch.context.tenant)
    };
    let actual = actual.iter().filter(is_wanted);
    let actual: Vec<Payload> = actual.map(|batch| batch.payload.clone()).collect();

    let mut error: Vec<String> = Vec::new();
    if let Some(expected) = expected {
        error.extend(match text::compare(expected, &actual)? {
            OutputComparison::Items {
                expected,
                came: actual,
            } => diff_items(&expected, &actual),
            OutputComparison::Request {
                signal,
                expected,
                came: actual,
            } => diff_requests(signal, &expected, &actual)?,
        });
    }

    let all: Vec<String> = actual
        .iter()
        .flat_map(|payload| text::format_items(payload, DisplayedFields::ALL))
        .collect();
    let count = actual.iter().map(count_payload).sum::<u64>();
    if let Some(expected) = output.count.filter(|expected| *expected != count) {
        error.push(format!(
            "expected {expected} items, got {count}{}",
            list_items(&all)
        ));
    }

    for part in &output.contains {
        if !all.iter().any(|item| item.contains(&**part)) {
            error.push(format!("no item contains {part:?}{}", list_items(&all)));
        }
    }
    for part in &output.lacks {
        if let Some(item) = all.iter().find(|item| item.contains(&**part)) {
            error.push(format!(
                "an item contains {part:?}\n  {}",
                truncate_item(item)
            ));
        }
    }
    for condition in &output.conditions {
        error.extend(check_condition(condition, &actual)?);
    }
    Ok(Some(error.join("\n")).filter(|error| !error.is_empty()))
}

fn count_payload(payload: &Payload) -> u64 {
    match payload {
        // Payloads read from the WAL carry no item count.
        Payload::Prometheus(_) => text::format_items(payload, DisplayedFields::ALL).len() as u64,
        other => other.items(),
    }
}

/// Returns a failure message if an item does not meet the condition.
fn check_condition(condition: &str, actual: &[Payload]) -> Result<Option<String>, CommandError> {
    for payload in actual {
        let Ok(otlp) = payload.otlp() else {
            return Err(
                "conditions apply only to OTLP; use contains and lacks for this component".into(),
            );
        };
        let signal = otlp.signal();
        let body = otlp.bytes()?;
        let conditions = ConditionSequence::infer(signal, &[condition], pattern);
        let conditions = conditions.map_err(|error| {
            let error: Vec<String> = error.iter().map(ToString::to_string).collect();
            error.join("\n")
        })?;

        let mut failure = None;
        let mut record_failure = |_: &str, cause: &EvalError| {
            failure.get_or_insert_with(|| cause.to_string());
        };
        let filter = ConditionFilter::new(signal, ErrorMode::Ignore, conditions);
        let rest = filter.remove(&body, &ClientInfo::default(), &mut record_failure);
        let rest = rest?;
        let rest = rest.map_or(body, Bytes::from);

        if count_items(signal, &rest) > 0 {
            let cause = failure.map_or(String::new(), |cause| format!(" ({cause})"));
            let shown = format_request(signal, &rest)?.replace('\n', "\n  ");
            return Ok(Some(format!(
                "an item does not meet {condition}{cause}\n  {shown}"
            )));
        }
    }
    Ok(None)
}

/// Lists the first items for a failure message.
fn list_items(items: &[String]) -> String {
    let mut text = String::new();
    for item in items.iter().take(ITEMS_MAX) {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\n  {}", truncate_item(item));
    }
    let more = items.len().saturating_sub(ITEMS_MAX);
    if more > 0 {
        let _ = write!(text, "\n  and {more} more");
    }
    text
}

fn truncate_item(item: &str) -> String {
    match item.char_indices().nth(COLUMNS_MAX) {
        Some((end, _)) => format!("{}...", &item[..end]),
        None => item.to_owned(),
    }
}

// === Differences ===

const LEGEND: &str = "- expected, + actual";

fn diff_requests(
    signal: Signal,
    expected: &[u8],
    actual: &[u8],
) -> Result<Option<String>, CommandError> {
    let expected = format_request(signal, expected)?;
    let actual = format_request(signal, actual)?;
    if expected == actual {
        return Ok(None);
    }
    let mut text = format!("{LEGEND}\n");
    write_hunks(&diff::lines(&expected, &actual), &mut text);
    Ok(Some(text.trim_end().to_owned()))
}

/// Lists the items that appear on only one side, pairs each with its closest match, and underlines
/// the differences.
fn diff_items(expected: &[String], actual: &[String]) -> Option<String> {
    let mut unexpected: Vec<&String> = actual.iter().collect();
    let mut missing = Vec::new();
    for item in expected {
        match unexpected.iter().position(|other| *other == item) {
            Some(at) => drop(unexpected.remove(at)),
            None => missing.push(item),
        }
    }
    if missing.is_empty() && unexpected.is_empty() {
        return None;
    }

    let same = expected.len() - missing.len();
    let mut text = LEGEND.to_owned();
    for item in missing {
        let _ = write!(text, "\n  - {item}");
        let tokens: HashSet<&str> = split_tokens(item).collect();
        let scored = unexpected.iter().enumerate();
        let scored = scored.map(|(at, other)| (common_characters(item, &tokens, other), at));
        let Some((common, at)) = scored.max() else {
            continue;
        };
        if common * 2 < item.chars().count() {
            continue;
        }
        let other = unexpected.remove(at);
        let _ = write!(text, "\n  + {other}\n    {}", mark_differences(item, other));
    }

    for item in unexpected {
        let _ = write!(text, "\n  + {item}");
    }
    if same > 0 {
        let _ = write!(text, "\n  ({same} as expected)");
    }
    Some(text)
}

/// Splits an item into tokens, such as labels, that include their delimiter.
fn split_tokens(item: &str) -> impl Iterator<Item = &str> {
    item.split_inclusive([' ', ',', '{'])
}

/// Returns the number of characters that two items have in common.
fn common_characters(item: &str, tokens: &HashSet<&str>, other: &str) -> usize {
    let (front, back) = common_affixes(item, other);
    let same = split_tokens(other).filter(|word| tokens.contains(word));
    (front + back).max(same.map(|word| word.chars().count()).sum())
}

/// Returns a line of carets under the parts of `item` that differ from `expected`.
fn mark_differences(expected: &str, item: &str) -> String {
    let lines = |text: &str| {
        let text = text.replace('\n', " ");
        split_tokens(&text).collect::<Vec<_>>().join("\n")
    };
    let expected = lines(expected);
    let item = lines(item);

    let mut marks = String::new();
    let mut missing = None;
    let mut gap = 0;
    for line in diff::lines(&expected, &item) {
        match line {
            DiffLine::Both(word) => {
                marks.extend(word.chars().map(|_| ' '));
                missing = None;
            }
            DiffLine::Old(word) => {
                missing = missing.or(Some(word));
                gap = marks.len();
            }
            DiffLine::New(word) => {
                let old = missing.take().unwrap_or_default();
                let all = word.chars().count();
                let (front, back) = match common_affixes(old, word) {
                    (front, back) if (front + back) * 2 >= old.chars().count() => (front, back),
                    _ => (0, 0),
                };
                // For a deletion, the caret goes under the next character.
                let differs = (all - front - back).max(1);
                let back = all.saturating_sub(front + differs);
                marks.extend([" ".repeat(front), "^".repeat(differs), " ".repeat(back)]);
            }
        }
    }

    if !marks.contains('^') {
        marks.truncate(gap);
        marks.push('^');
    }
    marks.trim_end().to_owned()
}

/// Returns the lengths of the common prefix and the non-overlapping common suffix.
fn common_affixes(one: &str, other: &str) -> (usize, usize) {
    let one: Vec<char> = one.chars().collect();
    let other: Vec<char> = other.chars().collect();
    let same = one
        .iter()
        .zip(&other)
        .take_while(|(one, other)| one == other);
    let front = same.count();
    let ends = one[front..].iter().rev().zip(other[front..].iter().rev());
    (front, ends.take_while(|(one, other)| one == other).count())
}

// === Targets ===

fn diff_targets(expected: &[Value], actual: &[Object]) -> Option<String> {
    let expected: Vec<Object> = expected.iter().filter_map(Value::as_object).collect();
    let names_meta = expected
        .iter()
        .any(|target| target.keys().any(|name| name.starts_with(META)));
    let write = |target: &Object| {
        let labels = target.iter().filter_map(|(name, value)| {
            let is_shown = names_meta || !name.starts_with(META);
            let text = match value {
                Value::String(text) => text.to_string(),
                other => other.to_string(),
            };
            is_shown.then(|| (name.clone(), text))
        });
        labels.collect::<Labels>().to_string()
    };
    let expected: Vec<String> = expected.iter().map(write).collect();
    let actual: Vec<String> = actual.iter().map(write).collect();
    diff_items(&expected, &actual)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(expected: &[&str], actual: &[&str]) -> Option<String> {
        let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let expected: Vec<String> = own(expected);
        let actual: Vec<String> = own(actual);
        diff_items(&expected, &actual)
    }

    #[test]
    fn differences_are_underlined() {
        assert_eq!(difference(&["b", "a"], &["a", "b"]), None);
        assert_eq!(
            difference(&["{a=\"1\"} x", "y"], &["y", "{a=\"23\"} x"]).unwrap(),
            "- expected, + actual\n  - {a=\"1\"} x\n  + {a=\"23\"} x\n        ^^\n  \
             (1 as expected)"
        );
        assert_eq!(
            difference(&["a long line"], &["something else"]).unwrap(),
            "- expected, + actual\n  - a long line\n  + something else"
        );
    }

    #[test]
    fn each_differing_label_is_underlined() {
        for (expected, actual, marks) in [
            (
                r#"up{code="200",job="a",path="/x"} 5"#,
                r#"up{by="c",code="200",job="a",path="/y"} 5"#,
                r#"   ^^^^^^^                          ^"#,
            ),
            ("a line that ends", "a line that", "           ^"),
            ("one two three", "one three", "    ^"),
        ] {
            let found = difference(&[expected], &[actual]).unwrap();
            let marked = format!("\n  + {actual}\n    {marks}");
            assert!(found.ends_with(&marked), "{found}");
        }
    }

    #[test]
    fn common_prefix_and_suffix_do_not_overlap() {
        assert_eq!(common_affixes("aaa", "aa"), (2, 0));
        assert_eq!(common_affixes("abc", "axc"), (1, 1));
        assert_eq!(common_affixes("", "x"), (0, 0));
    }
}
