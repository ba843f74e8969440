//! Converts redacted arguments, exports and debug information for display.

use syntax::{Value, status::EvaluatedStatement};
use ui::{DebugTables, DisplayStatement, DisplayValue};

use crate::{admin::details, app::App, discovery::Target};

/// Maximum number of items of a list. Browsers are slow with thousands, and pages refresh every few
/// seconds.
const ITEMS_MAX: usize = 200;

/// The same for a list in a table cell.
const CELL_ITEMS_MAX: usize = 20;

/// Converts a block body.
pub(super) fn display_statements(body: &[EvaluatedStatement]) -> Vec<DisplayStatement> {
    body.iter()
        .map(|statement| display_statement(statement, ITEMS_MAX))
        .collect()
}

/// Converts the debug information that matches a search.
pub(super) fn debug_tables(
    blocks: Vec<EvaluatedStatement>,
    search: &str,
    page: Option<usize>,
) -> DebugTables {
    let rows = blocks
        .into_iter()
        .map(|block| display_statement(&block, CELL_ITEMS_MAX));
    DebugTables::new(rows, search, page)
}

/// Returns the `rule` blocks of a component.
pub(super) async fn display_rules(app: &App, id: &str) -> Vec<DisplayStatement> {
    let Some(mut detail) = app.graph_of(id).detail(id).await else {
        return Vec::new();
    };
    details::truncate_and_redact(&mut detail, 0);
    let mut body = display_statements(&detail.arguments);
    body.retain(|it| matches!(it, DisplayStatement::Block { name, .. } if name == "rule"));
    body
}

fn display_statement(statement: &EvaluatedStatement, items_max: usize) -> DisplayStatement {
    match statement {
        EvaluatedStatement::Attribute(name, value) => {
            DisplayStatement::Attribute(name.clone(), display_value(value, items_max))
        }
        EvaluatedStatement::Block { name, label, body } => DisplayStatement::Block {
            name: name.clone(),
            label: label.clone().unwrap_or_default(),
            body: body
                .iter()
                .map(|statement| display_statement(statement, items_max))
                .collect(),
        },
    }
}

fn display_value(value: &Value, items_max: usize) -> DisplayValue {
    if let Value::Capsule(capsule) = value
        && let Some(target) = capsule.downcast_ref::<Target>()
    {
        let labels = target
            .iter()
            .map(|(name, value)| (name.to_owned(), DisplayValue::Text(value.to_owned())));
        return DisplayValue::Object(labels.collect());
    }
    if let Some(object) = value.as_object() {
        let fields = object
            .iter()
            .map(|(name, value)| (name.clone(), display_value(value, items_max)));
        return DisplayValue::Object(fields.collect());
    }

    match value {
        Value::String(text) => DisplayValue::Text(text.to_string()),
        Value::Array(items) => {
            let shown = items
                .iter()
                .take(items_max)
                .map(|item| display_value(item, items_max))
                .collect();
            if items.len() > items_max {
                DisplayValue::Truncated(shown, items.len())
            } else {
                DisplayValue::Array(shown)
            }
        }
        Value::Number(number) => DisplayValue::Plain(number.to_f64().to_string()),
        Value::Null | Value::Bool(_) => DisplayValue::Plain(value.to_string()),
        _ => DisplayValue::Opaque(value.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_truncated() {
        let list = Value::array(vec![Value::Null; 10_000]);
        let shown = vec![DisplayValue::Plain("null".into()); 2];
        assert_eq!(
            display_value(&list, 2),
            DisplayValue::Truncated(shown, 10_000)
        );
    }

    #[test]
    fn converts_attributes_and_blocks() {
        let body = [
            EvaluatedStatement::Attribute("limit".into(), 15.0.into()),
            EvaluatedStatement::Block {
                name: "auth".into(),
                label: Some("x".into()),
                body: vec![EvaluatedStatement::Attribute(
                    "key".into(),
                    Value::Secret("k".into()),
                )],
            },
        ];
        let key =
            DisplayStatement::Attribute("key".into(), DisplayValue::Opaque("(secret)".into()));
        let expected = [
            DisplayStatement::Attribute("limit".into(), DisplayValue::Plain("15".into())),
            DisplayStatement::Block {
                name: "auth".into(),
                label: "x".into(),
                body: vec![key],
            },
        ];
        assert_eq!(display_statements(&body), expected);
    }
}
