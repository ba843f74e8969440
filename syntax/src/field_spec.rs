//! Constant descriptions of fields, for use by the derive macros only.
//!
//! A program can have thousands of arguments. A table of constants compiles much faster than code
//! that builds each [`Field`].

use crate::schema::{Field, Schema};
use crate::value::{ToValue, Value};

/// A default that is written as a literal.
#[derive(Clone, Copy, Debug)]
pub enum LiteralDefault {
    String(&'static str),
    Bool(bool),
    Int(i64),
    Float(f64),
    Array(&'static [Self]),
}

impl ToValue for LiteralDefault {
    fn to_value(&self) -> Value {
        match *self {
            Self::String(value) => Value::from(value),
            Self::Bool(value) => Value::from(value),
            Self::Int(value) => Value::from(value),
            Self::Float(value) => Value::from(value),
            Self::Array(elements) => Value::array(elements.iter().map(Self::to_value)),
        }
    }
}

/// What an omitted attribute means.
#[derive(Clone, Copy, Debug)]
pub enum DefaultSpec {
    Required,
    Optional,
    Literal(LiteralDefault),
    Computed(fn() -> Value),
}

/// One field of a struct.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FieldSpec {
    name: &'static str,
    doc: &'static str,
    unused: Option<&'static str>,
    kind: KindSpec,
}

/// The kind of a field. `build` is the constructor of [`Field`] for the field's type.
#[derive(Clone, Copy, Debug)]
pub enum KindSpec {
    Attribute {
        build: fn(&str, &'static str, bool, Option<String>) -> Field,
        default: DefaultSpec,
        names_file: bool,
    },
    Block {
        schema: fn() -> &'static Schema,
        repeated: bool,
        min: usize,
    },
    Label,
    Squash(fn() -> &'static Schema),
    Stages {
        build: fn(&'static str, &str) -> Vec<Field>,
        prefix: &'static str,
    },
}

impl FieldSpec {
    pub const fn new(
        name: &'static str,
        doc: &'static str,
        unused: Option<&'static str>,
        kind: KindSpec,
    ) -> Self {
        Self {
            name,
            doc,
            unused,
            kind,
        }
    }

    fn expand(&self) -> Vec<Field> {
        let Self {
            name,
            doc,
            unused,
            kind,
        } = *self;

        match kind {
            KindSpec::Attribute {
                build,
                default,
                names_file,
            } => {
                let required = matches!(default, DefaultSpec::Required);
                let default = match default {
                    DefaultSpec::Required | DefaultSpec::Optional => None,
                    DefaultSpec::Literal(literal) => Some(literal.to_value().to_string()),
                    DefaultSpec::Computed(compute) => Some(compute().to_string()),
                };
                vec![Field {
                    names_file,
                    unused,
                    ..build(name, doc, required, default)
                }]
            }
            KindSpec::Block {
                schema,
                repeated,
                min,
            } => {
                vec![Field {
                    unused,
                    ..Field::block_with_schema(schema, name, doc, repeated, min)
                }]
            }
            KindSpec::Label => vec![Field::label(name, doc)],
            KindSpec::Squash(schema) => schema().fields.clone(),
            KindSpec::Stages { build, prefix } => build(name, prefix),
        }
    }
}

/// Builds the schema of a struct.
pub fn build_schema(doc: &'static str, specs: &[FieldSpec]) -> Schema {
    let fields = specs.iter().flat_map(FieldSpec::expand).collect();
    Schema { doc, fields }
}

/// Returns the default of a type as a configuration value.
pub fn type_default<T: Default + ToValue>() -> Value {
    T::default().to_value()
}
