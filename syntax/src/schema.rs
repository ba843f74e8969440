//! Describes the fields of a block, for the generated reference and for completion.

use crate::decode::{Arguments, BlockEnum, Variant, stage_name};
use crate::value::{FromValue, Value};

/// The fields of a block or of exports.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The doc comment of the block's type.
    pub doc: &'static str,
    /// The fields, in declaration order.
    pub fields: Vec<Field>,
}

/// A field.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name as written in a configuration, including any dots.
    pub name: String,
    /// Whether it is an attribute, a block or the label.
    pub kind: FieldKind,
    /// The name of its type: `string`, `list(secret)`; empty for a block.
    pub type_name: String,
    /// Whether the field is required.
    pub required: bool,
    /// The default value, in configuration syntax.
    pub default: Option<String>,
    /// The field's doc comment.
    pub doc: &'static str,
    /// The allowed values, if the type is an enumeration.
    pub keywords: &'static [&'static str],
    /// Whether the value is the path of a file that is read.
    pub names_file: bool,
    /// If the field is ignored, the reason. Setting it causes a warning.
    pub unused: Option<&'static str>,
    /// Redacts the secrets in a value of this field, for display.
    pub shown: fn(&Value) -> Value,
}

/// The kind of a field.
#[derive(Clone, Debug)]
pub enum FieldKind {
    /// `name = value`
    Attribute,
    /// `name { ... }`
    Block {
        /// Returns the block's schema. It is a function because blocks can be recursive.
        schema: fn() -> &'static Schema,
        /// Whether the block can be repeated.
        repeated: bool,
        /// The minimum number of occurrences.
        min: usize,
        /// The block's group. Blocks of one group are decoded into one list, in source order.
        group: Option<&'static str>,
    },
    /// The label of the block.
    Label,
}

impl Schema {
    /// Looks up an attribute or block by name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        let named = |field: &&Field| !matches!(field.kind, FieldKind::Label) && field.name == name;
        self.fields.iter().find(named)
    }

    /// Whether the block has a label.
    pub fn has_label(&self) -> bool {
        self.fields
            .iter()
            .any(|field| matches!(field.kind, FieldKind::Label))
    }
}

impl Field {
    /// Describes an attribute of type `T`. The default is in configuration syntax.
    pub fn attribute<T: FromValue>(
        name: &str,
        doc: &'static str,
        required: bool,
        default: Option<String>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            kind: FieldKind::Attribute,
            type_name: T::type_name(),
            required,
            default,
            doc,
            keywords: T::keywords(),
            names_file: false,
            unused: None,
            shown: T::shown,
        }
    }

    /// Describes a nested block of type `T`.
    pub fn block<T: Arguments>(name: &str, doc: &'static str, repeated: bool, min: usize) -> Self {
        Self::block_with_schema(T::schema, name, doc, repeated, min)
    }

    pub(crate) fn block_with_schema(
        schema: fn() -> &'static Schema,
        name: &str,
        doc: &'static str,
        repeated: bool,
        min: usize,
    ) -> Self {
        let kind = FieldKind::Block {
            schema,
            repeated,
            min,
            group: None,
        };
        Self {
            kind,
            required: min > 0,
            ..Self::untyped(name, doc)
        }
    }

    /// Describes the block's label.
    pub fn label(name: &str, doc: &'static str) -> Self {
        let kind = FieldKind::Label;
        let type_name = "string".to_owned();
        Self {
            kind,
            type_name,
            required: true,
            ..Self::untyped(name, doc)
        }
    }

    /// Describes the blocks of a group, each under its full name.
    pub fn stages<T: BlockEnum>(group: &'static str, prefix: &str) -> Vec<Self> {
        let stage = |variant: &Variant| {
            let schema = variant.schema;
            let group = Some(group);
            let kind = FieldKind::Block {
                schema,
                repeated: true,
                min: 0,
                group,
            };
            Self {
                kind,
                ..Self::untyped(&stage_name(prefix, variant.name), variant.doc)
            }
        };
        T::variants().iter().map(stage).collect()
    }

    fn untyped(name: &str, doc: &'static str) -> Self {
        Self {
            name: name.to_owned(),
            kind: FieldKind::Label,
            type_name: String::new(),
            required: false,
            default: None,
            doc,
            keywords: &[],
            names_file: false,
            unused: None,
            shown: Value::clone,
        }
    }

    /// Whether it is a block.
    pub fn is_block(&self) -> bool {
        matches!(self.kind, FieldKind::Block { .. })
    }
}
