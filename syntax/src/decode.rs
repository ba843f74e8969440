//! Decodes blocks into argument structs.
//!
//! Decoding reports all errors in a block, not only the first. An unknown value is not an error:
//! the block then decodes to `None` without a diagnostic, and its other fields are still checked.

mod fields;

pub use fields::{Fields, Invalid, default_of, stage_name};

use crate::ast::{Block, Body, Label, Statement};
use crate::diagnostic::{Diagnostic, Diagnostics};
use crate::eval::Evaluator;
use crate::schema::Schema;
use crate::source::Span;
use crate::value::{Object, Value};

/// A struct that a block decodes into. Use the derive macro to implement it.
pub trait Arguments: Sized {
    /// Returns the attributes and blocks that the block accepts.
    fn schema() -> &'static Schema;

    /// Builds the struct from a block's fields.
    fn from_fields(fields: &mut Fields<'_, '_>) -> Option<Self>;

    /// Decodes a block's body. Returns `None` if there were errors, which are added to the decoder,
    /// or if a required value is unknown.
    fn decode(body: &Body, decoder: &mut Decoder<'_>) -> Option<Self> {
        let mut fields = Fields::open(body, Self::schema(), decoder);
        let arguments = Self::from_fields(&mut fields);
        let invalid = fields.close();
        arguments.filter(|_| !invalid)
    }
}

/// An enum of differently named blocks that form one list. Use the derive macro to implement it.
pub trait BlockEnum: Sized {
    /// Returns the supported blocks.
    fn variants() -> &'static [Variant];

    /// Decodes the body of the block with this name.
    fn decode(name: &str, body: &Body, decoder: &mut Decoder<'_>) -> Option<Self>;
}

/// A variant of a [`BlockEnum`].
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    /// The block name without the list's prefix.
    pub name: &'static str,
    /// Returns the block's schema.
    pub schema: fn() -> &'static Schema,
    /// The variant's doc comment.
    pub doc: &'static str,
}

impl<T: Arguments> Arguments for Box<T> {
    fn schema() -> &'static Schema {
        T::schema()
    }

    fn from_fields(fields: &mut Fields<'_, '_>) -> Option<Self> {
        T::from_fields(fields).map(Self::new)
    }
}

/// The exports of a component. Use the derive macro to implement it.
pub trait Exports {
    /// Returns the schema of the exports.
    fn schema() -> &'static Schema;

    /// The exports as an object.
    fn to_object(&self) -> Value;
}

/// Decodes one block and collects its diagnostics.
pub struct Decoder<'a> {
    evaluator: Evaluator<'a>,
    header: Span,
    name: String,
    label: Option<&'a Label>,
    diagnostics: Diagnostics,
    files: Vec<(Span, String)>,
}

/// Decodes a block. The arguments are `None` if there were errors or a required value is unknown.
pub fn decode<T: Arguments>(block: &Block, evaluator: &Evaluator<'_>) -> (Option<T>, Diagnostics) {
    let mut decoder = Decoder::new(block, evaluator);
    let arguments = T::decode(&block.body, &mut decoder);
    (arguments, decoder.finish())
}

impl<'a> Decoder<'a> {
    /// Creates a decoder that treats the block's label as an argument, or rejects it if the schema
    /// has none.
    pub fn new(block: &'a Block, evaluator: &Evaluator<'a>) -> Self {
        Self {
            evaluator: *evaluator,
            header: block.header(),
            name: block.name.dotted(),
            label: block.label.as_ref(),
            diagnostics: Diagnostics::default(),
            files: Vec::new(),
        }
    }

    /// Ignores the label. Use this for components, whose label is part of their ID.
    #[must_use]
    pub fn ignoring_label(self) -> Self {
        Self {
            label: None,
            ..self
        }
    }

    /// Returns the expression evaluator.
    pub fn evaluator(&self) -> &Evaluator<'a> {
        &self.evaluator
    }

    /// Returns the span for errors about the whole block.
    pub fn header(&self) -> Span {
        self.header
    }

    /// Returns the paths in the `file` attributes decoded so far, with their spans.
    pub fn files(&self) -> &[(Span, String)] {
        &self.files
    }

    /// Adds an error.
    pub fn error(&mut self, span: Span, message: impl Into<String>) {
        self.diagnostics
            .push(Diagnostic::error(self.evaluator.file(), span, message));
    }

    /// Adds a diagnostic.
    pub fn push(&mut self, diagnostic: Diagnostic) {
        self.diagnostics.push(diagnostic);
    }

    /// Evaluates a body with arbitrary attributes and no blocks, such as an instance of a custom
    /// component. An attribute that fails to evaluate becomes [`Value::Unknown`], so that it is not
    /// also reported as missing.
    pub fn attributes(&mut self, body: &Body) -> Object {
        let mut values = Object::default();
        for statement in &body.statements {
            match statement {
                Statement::Attribute(attribute) => {
                    let name = &attribute.name;
                    if values.get(&name.text).is_some() {
                        let message = format!("attribute {:?} may only be given once", name.text);
                        self.error(name.span, message);
                    }
                    let value = self.evaluator.evaluate(&attribute.value);
                    let value = value.unwrap_or_else(|diagnostic| {
                        self.push(diagnostic);
                        Value::Unknown
                    });
                    values.insert(name.text.clone(), value);
                }
                Statement::Block(block) => {
                    let message = format!("block {:?} cannot contain nested blocks", self.name);
                    self.error(block.header(), message);
                }
            }
        }
        values
    }

    /// Returns the collected diagnostics.
    pub fn finish(self) -> Diagnostics {
        self.diagnostics
    }
}
