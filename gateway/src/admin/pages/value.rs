//! Converts arguments and exports from the format of Alloy's web API for display.

use serde_json::Value as Json;
use ui::{DisplayStatement, DisplayValue};

use crate::admin::redact;

/// Converts a block body, with secrets hidden.
pub(super) fn display_statements(mut body: Json) -> Vec<DisplayStatement> {
    redact::json(&mut body);
    body.as_array()
        .into_iter()
        .flatten()
        .map(display_statement)
        .collect()
}

fn display_statement(json: &Json) -> DisplayStatement {
    let text = |name: &str| json[name].as_str().unwrap_or_default().to_owned();
    if json["type"] == "block" {
        let body = json["body"].as_array().into_iter().flatten();
        return DisplayStatement::Block {
            name: text("name"),
            label: text("label"),
            body: body.map(display_statement).collect(),
        };
    }
    DisplayStatement::Attribute(text("name"), display_value(&json["value"]))
}

fn display_value(json: &Json) -> DisplayValue {
    let shown = &json["value"];
    let items = || shown.as_array().into_iter().flatten();
    match (json["type"].as_str().unwrap_or_default(), shown) {
        ("string", Json::String(text)) => DisplayValue::Text(text.clone()),
        ("array", _) => DisplayValue::Array(items().map(display_value).collect()),
        ("object", _) => {
            let field = |field: &Json| {
                let name = field["key"].as_str().unwrap_or_default();
                (name.to_owned(), display_value(&field["value"]))
            };
            DisplayValue::Object(items().map(field).collect())
        }
        ("capsule" | "function", Json::String(text)) => {
            let kind = text
                .strip_prefix("capsule(\"")
                .and_then(|rest| rest.strip_suffix("\")"));
            DisplayValue::Opaque(kind.map_or_else(|| text.clone(), |kind| format!("({kind})")))
        }
        // Show `15` instead of `15.0`.
        ("number", _) => DisplayValue::Plain(shown.as_f64().unwrap_or_default().to_string()),
        _ => DisplayValue::Plain(shown.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn converts_the_api_format() {
        let body = json!([
            { "name": "limit", "type": "attr", "value": { "type": "number", "value": 15.0 } },
            { "name": "auth", "type": "block", "label": "x", "body": [
                { "name": "key", "type": "attr", "value": { "type": "capsule", "value": "(secret)" } },
            ] },
        ]);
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
        assert_eq!(display_statements(body), expected);
    }
}
