//! Prepares the arguments, exports and debug information of components for output.
//!
//! They can hold tens of thousands of targets, which take about a hundred times their size as a
//! JSON tree. They therefore stay shared with the graph until they are truncated or streamed.

mod json;
mod redaction;

use syntax::{Value, status::EvaluatedStatement};

pub(super) use self::json::ComponentJson;
use self::redaction::ValueRedactor;
pub(super) use self::redaction::{is_credential_name, redacted_label, redacted_labels};
use crate::graph::{Engine, NodeDetail};

/// Returns the details of a component, with likely secrets hidden.
pub(super) async fn redacted(engine: &Engine, id: &str) -> Option<NodeDetail> {
    let mut detail = engine.detail(id).await?;
    redact(&mut detail);
    Some(detail)
}

/// Keeps `count` targets of each list and `count` debug blocks, and hides likely secrets. Returns the
/// number of omitted items.
pub(super) fn truncate_and_redact(detail: &mut NodeDetail, count: usize) -> usize {
    let mut omitted = detail.debug_info.len().saturating_sub(count);
    if omitted > 0 {
        detail
            .debug_info
            .sort_by_cached_key(|block| !reports_error(block));
        detail.debug_info.truncate(count);
    }
    for body in bodies(detail) {
        omitted += truncate_body(body, count);
    }
    redact(detail);
    omitted
}

/// Keeps the first `count` items of a list of targets or objects, and returns the number of others.
pub(super) fn truncate_targets(value: &mut Value, count: usize) -> usize {
    let Value::Array(items) = value else {
        return 0;
    };
    if items.get(count).and_then(Value::as_object).is_none() {
        return 0;
    }
    let omitted = items.len() - count;
    *items = items[..count].to_vec().into();
    omitted
}

fn truncate_body(body: &mut [EvaluatedStatement], count: usize) -> usize {
    let truncate = |statement: &mut EvaluatedStatement| match statement {
        EvaluatedStatement::Attribute(_, value) => truncate_targets(value, count),
        EvaluatedStatement::Block { body, .. } => truncate_body(body, count),
    };
    body.iter_mut().map(truncate).sum()
}

fn reports_error(statement: &EvaluatedStatement) -> bool {
    match statement {
        EvaluatedStatement::Attribute(name, _) => name.ends_with("_error"),
        EvaluatedStatement::Block { body, .. } => body.iter().any(reports_error),
    }
}

fn redact(detail: &mut NodeDetail) {
    let mut redactor = ValueRedactor::default();
    for body in bodies(detail) {
        redactor.redact_body("", body);
    }
}

fn bodies(detail: &mut NodeDetail) -> [&mut Vec<EvaluatedStatement>; 3] {
    [
        &mut detail.arguments,
        &mut detail.exports,
        &mut detail.debug_info,
    ]
}

/// Returns the value of an attribute of a body.
pub(super) fn attribute<'a>(body: &'a [EvaluatedStatement], wanted: &str) -> Option<&'a Value> {
    body.iter().find_map(|statement| match statement {
        EvaluatedStatement::Attribute(name, value) if name == wanted => Some(value),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_of_targets_are_truncated() {
        let target = Value::object([("job", Value::from("a"))]);
        for (item, count, kept) in [
            (target.clone(), 2, 2),
            (target, 5, 5),
            (Value::from("a"), 2, 5),
        ] {
            let mut list = Value::array(vec![item.clone(); 5]);
            assert_eq!(truncate_targets(&mut list, count), 5 - kept);
            assert_eq!(list, Value::array(vec![item; kept]));
        }
    }
}
