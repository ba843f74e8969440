//! Converts arguments and exports to Alloy's JSON format, for the status API.
//!
//! The output contains the evaluated values that the file sets; defaults are omitted. Any value of
//! a secret field is redacted, even a plain string.

use serde_json::Value as Json;

use crate::ast::{Body, Statement};
use crate::eval::Evaluator;
use crate::literal::quote;
use crate::schema::{FieldKind, Schema};
use crate::value::{Object, Value};

/// A statement with evaluated values. Unlike its JSON, it shares the values' memory.
#[derive(Clone, Debug, PartialEq)]
pub enum EvaluatedStatement {
    /// `name = value`
    Attribute(String, Value),
    /// `name "label" { ... }`
    Block {
        /// The dotted name.
        name: String,
        /// The label, if there is one.
        label: Option<String>,
        /// The statements in the block.
        body: Vec<Self>,
    },
}

impl EvaluatedStatement {
    /// Returns an attribute for each field of an object.
    pub fn attributes(object: &Object) -> Vec<Self> {
        let fields = object.iter();
        fields
            .map(|(name, value)| Self::Attribute(name.clone(), value.clone()))
            .collect()
    }

    /// Returns a block without a label, with an attribute for each field of an object.
    pub fn block(name: &str, object: &Object) -> Self {
        Self::Block {
            name: name.to_owned(),
            label: None,
            body: Self::attributes(object),
        }
    }

    /// Converts the statement to a JSON object.
    pub fn to_json(&self) -> Json {
        match self {
            Self::Attribute(name, value) => json_object([
                ("name", name.as_str().into()),
                ("type", "attr".into()),
                ("value", value_to_json(value)),
            ]),
            Self::Block { name, label, body } => {
                let mut shown = json_object([
                    ("name", name.as_str().into()),
                    ("type", "block".into()),
                    ("body", statements_to_json(body)),
                ]);
                if let Some(label) = label {
                    shown["label"] = label.as_str().into();
                }
                shown
            }
        }
    }
}

/// Evaluates a body. Statements that fail to evaluate or are not in the schema are omitted.
pub fn evaluate_body(
    body: &Body,
    schema: &Schema,
    evaluator: &Evaluator<'_>,
) -> Vec<EvaluatedStatement> {
    let statement = |statement: &Statement| match statement {
        Statement::Attribute(attribute) => {
            let name = attribute.name.text.as_str();
            let field = schema.field(name)?;
            let value = evaluator.evaluate(&attribute.value).ok()?;
            Some(EvaluatedStatement::Attribute(
                name.to_owned(),
                (field.shown)(&value),
            ))
        }
        Statement::Block(block) => {
            let name = block.name.dotted();
            let FieldKind::Block { schema, .. } = schema.field(&name)?.kind else {
                return None;
            };
            Some(EvaluatedStatement::Block {
                name,
                label: block.label.as_ref().map(|label| label.text.clone()),
                body: evaluate_body(&block.body, schema(), evaluator),
            })
        }
    };

    body.statements.iter().filter_map(statement).collect()
}

/// Converts statements to a JSON array.
pub fn statements_to_json(statements: &[EvaluatedStatement]) -> Json {
    statements.iter().map(EvaluatedStatement::to_json).collect()
}

/// Builds a JSON object. `json!` would deep-copy the values at every nesting level.
fn json_object<const N: usize>(entries: [(&str, Json); N]) -> Json {
    let entries = entries.into_iter();
    Json::Object(
        entries
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
    )
}

/// Converts a value to JSON with a type tag.
pub fn value_to_json(value: &Value) -> Json {
    let (kind, shown) = match value {
        Value::Null => ("null", Json::Null),
        Value::Bool(value) => ("bool", (*value).into()),
        Value::Number(number) => ("number", number.to_f64().into()),
        Value::String(text) => ("string", (**text).into()),
        Value::Array(values) => ("array", values.iter().map(value_to_json).collect()),
        Value::Object(object) => ("object", object_fields(object)),
        Value::Function(function) => ("function", function.name().into()),
        Value::Secret(_) => ("capsule", "(secret)".into()),
        Value::OptionalSecret(secret) if secret.is_secret => ("capsule", "(secret)".into()),
        Value::OptionalSecret(secret) => ("capsule", quote(secret.expose()).into()),
        Value::Unknown => ("capsule", "(unknown)".into()),
        Value::Capsule(capsule) => match capsule.to_object() {
            Some(object) => ("object", object_fields(&object)),
            None => (
                "capsule",
                format!("capsule({})", quote(capsule.type_name())).into(),
            ),
        },
    };
    json_object([("type", kind.into()), ("value", shown)])
}

fn object_fields(object: &Object) -> Json {
    let field = |(key, value): (&String, &Value)| {
        json_object([
            ("key", key.as_str().into()),
            ("value", value_to_json(value)),
        ])
    };
    object.iter().map(field).collect()
}
