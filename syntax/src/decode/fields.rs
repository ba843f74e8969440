//! Matches the statements of a block to the fields of its schema.
//!
//! The derive macro calls one method here per struct field. Statements that do not match the schema
//! are reported when the block is opened, before any expression is evaluated.
//!
//! The generic methods are instantiated for hundreds of types and called for thousands of fields,
//! so they are kept short and are never inlined.

use std::collections::HashMap;

use super::{Arguments, BlockEnum, Decoder};
use crate::ast::{Attribute, Block, Body, Expr, Statement};
use crate::diagnostic::Diagnostic;
use crate::field_spec::LiteralDefault;
use crate::literal::written_length;
use crate::schema::{Field, FieldKind, Schema};
use crate::source::Span;
use crate::suggest;
use crate::token::TokenKind;
use crate::value::{FromValue, PathSegment, ToValue, Value, ValueError};

/// Decodes the body of a nested block.
type BlockVisitor<'v> = &'v mut dyn FnMut(&Body, &mut Decoder<'_>);

/// The statements of a block, indexed by name.
pub struct Fields<'f, 'a> {
    decoder: &'f mut Decoder<'a>,
    attributes: HashMap<&'f str, &'f Attribute>,
    /// The nested blocks, in source order.
    blocks: Vec<(String, &'f Block)>,
    /// `false` if a parse error may have caused statements to be skipped.
    is_complete: bool,
}

/// A validation error or warning: a message and, optionally, the field it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    field: Option<String>,
    /// For a list of strings, the element's index and the byte offset of the error in it.
    position: Option<(usize, usize)>,
    message: String,
    /// Additional errors.
    others: Vec<Self>,
}

impl Invalid {
    /// Narrows the location to byte `offset` of one string in a list.
    #[must_use]
    pub fn within(mut self, element: usize, offset: usize) -> Self {
        self.position = Some((element, offset));
        self
    }

    /// Adds another error, which is reported at its own location.
    #[must_use]
    pub fn and(mut self, mut other: Self) -> Self {
        let more = std::mem::take(&mut other.others);
        self.others.push(other);
        self.others.extend(more);
        self
    }
}

impl From<String> for Invalid {
    fn from(message: String) -> Self {
        Self {
            field: None,
            position: None,
            message,
            others: Vec::new(),
        }
    }
}

impl From<&str> for Invalid {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl<F: Into<String>, M: Into<String>> From<(F, M)> for Invalid {
    fn from((field, message): (F, M)) -> Self {
        Self {
            field: Some(field.into()),
            position: None,
            message: message.into(),
            others: Vec::new(),
        }
    }
}

impl<'f, 'a> Fields<'f, 'a> {
    /// Indexes the statements of a block and reports those that are not in the schema.
    pub fn open(body: &'f Body, schema: &Schema, decoder: &'f mut Decoder<'a>) -> Self {
        let mut fields = Self {
            decoder,
            attributes: HashMap::new(),
            blocks: Vec::new(),
            is_complete: body.is_complete,
        };
        fields.check_label(schema);
        for statement in &body.statements {
            match statement {
                Statement::Attribute(attribute) => fields.add_attribute(attribute, schema),
                Statement::Block(block) => fields.add_block(block, schema),
            }
        }
        fields
    }

    /// Returns whether decoding produced any errors.
    pub fn close(self) -> bool {
        self.decoder.diagnostics.has_errors()
    }

    fn check_label(&mut self, schema: &Schema) {
        if let (Some(label), false) = (self.decoder.label, schema.has_label()) {
            let message = format!("block {:?} takes no label", self.decoder.name);
            self.decoder.error(label.span, message);
        }
    }

    fn add_attribute(&mut self, attribute: &'f Attribute, schema: &Schema) {
        let name = attribute.name.text.as_str();
        let Some(field) = schema.field(name) else {
            let known = schema.fields.iter().filter(|field| !field.is_block());
            return self.unknown("attribute", name, attribute.name.span, known);
        };
        if field.is_block() {
            let message = format!("{name:?} must be a block, but is used as an attribute");
            let note = format!("help: write `{name} {{ ... }}`");
            return self.report(attribute.span(), message, Some(note));
        }
        if let Some(first) = self.attributes.get(name) {
            let line = self.line(first.name.span);
            let message = format!("attribute {name:?} may only be given once");
            let note = format!("note: first set on line {line}");
            return self.report(attribute.name.span, message, Some(note));
        }
        self.attributes.insert(name, attribute);
    }

    fn add_block(&mut self, block: &'f Block, schema: &Schema) {
        let name = block.name.dotted();
        let Some(field) = schema.field(&name) else {
            let known = schema.fields.iter().filter(|field| field.is_block());
            return self.unknown("block", &name, block.name.span(), known);
        };
        let FieldKind::Block { repeated, .. } = field.kind else {
            let message = format!("{name:?} must be an attribute, but is used as a block");
            let note = format!("help: write `{name} = ...`");
            return self.report(block.header(), message, Some(note));
        };
        // Skip the duplicate check for repeatable blocks, where it would be quadratic.
        let first = if repeated {
            None
        } else {
            self.named(&name).first().copied()
        };
        if let Some(first) = first {
            let line = self.line(first.span);
            let message = format!("block {name:?} may only be given once");
            let note = format!("note: first defined on line {line}");
            return self.report(block.header(), message, Some(note));
        }
        self.blocks.push((name, block));
    }

    fn unknown<'s>(
        &mut self,
        kind: &str,
        name: &str,
        span: Span,
        known: impl Iterator<Item = &'s Field>,
    ) {
        let known: Vec<&str> = known.map(|field| field.name.as_str()).collect();
        let help = suggest::did_you_mean(name, known.iter().copied());
        let help = help.or_else(|| match known.len() {
            0 => Some(format!(
                "note: block {:?} has no {kind}s",
                self.decoder.name
            )),
            1..=12 => Some(format!("note: expected one of {}", known.join(", "))),
            _ => None,
        });
        let message = format!("unknown {kind} {name:?} in block {:?}", self.decoder.name);
        self.report(span, message, help);
    }

    fn missing(&mut self, kind: &str, name: &str) {
        if !self.is_complete {
            // It may be in the part that failed to parse, which was already reported.
            return;
        }
        let message = format!(
            "missing required {kind} {name:?} in block {:?}",
            self.decoder.name
        );
        self.decoder.error(self.decoder.header, message);
    }

    /// Decodes a required attribute.
    #[inline(never)]
    pub fn required<T: FromValue>(&mut self, name: &str) -> Option<T> {
        if !self.has_attribute(name) {
            self.missing("attribute", name);
            return None;
        }
        self.value(name)
    }

    /// Decodes an attribute that may be omitted or null.
    #[inline(never)]
    pub fn optional<T: FromValue>(&mut self, name: &str) -> Option<Option<T>> {
        if self.has_attribute(name) {
            self.value(name)
        } else {
            Some(None)
        }
    }

    /// Decodes an attribute, or returns its default if it is omitted.
    #[inline(never)]
    pub fn or_else<T: FromValue>(&mut self, name: &str, default: impl Fn() -> T) -> Option<T> {
        if self.has_attribute(name) {
            self.value(name)
        } else {
            Some(default())
        }
    }

    /// Like [`Fields::or_else`], but compiled once per type instead of once per field.
    #[doc(hidden)]
    #[inline(never)]
    pub fn or_literal<T: FromValue>(&mut self, name: &str, default: &LiteralDefault) -> Option<T> {
        self.or_else(name, || default_of(default.to_value()))
    }

    fn has_attribute(&self, name: &str) -> bool {
        self.attributes.contains_key(name)
    }

    #[inline(never)]
    fn value<T: FromValue>(&mut self, name: &str) -> Option<T> {
        let value = self.evaluate_attribute(name)?;
        match T::from_value(&value) {
            Ok(value) => Some(value),
            Err(error) => {
                self.report_value_error(name, error);
                None
            }
        }
    }

    fn evaluate_attribute(&mut self, name: &str) -> Option<Value> {
        let attribute = *self.attributes.get(name)?;
        match self.decoder.evaluator.evaluate(&attribute.value) {
            Ok(value) => Some(value),
            Err(diagnostic) => {
                self.decoder.push(diagnostic);
                None
            }
        }
    }

    fn report_value_error(&mut self, name: &str, error: ValueError) {
        if let Some(attribute) = self.attributes.get(name)
            && !error.is_unknown()
        {
            let span = locate_error(&attribute.value, &error);
            let separator = if error.path().is_empty() { " " } else { "" };
            self.decoder
                .error(span, format!("{name}{separator}{error}"));
        }
    }

    /// Records the known file paths in an attribute, for [`Decoder::files`].
    pub fn names_file(&mut self, name: &str) {
        let Some(attribute) = self.attributes.get(name) else {
            return;
        };
        // Evaluation errors are reported when the attribute is decoded.
        let Ok(value) = self.decoder.evaluator.evaluate(&attribute.value) else {
            return;
        };
        let paths = match &value {
            Value::Array(_) => Vec::from_value(&value).unwrap_or_default(),
            value => Vec::from_iter(String::from_value(value).ok()),
        };
        let paths = paths.into_iter().map(|path| (attribute.value.span(), path));
        self.decoder.files.extend(paths);
    }

    /// Returns the block's required label.
    pub fn label(&mut self) -> Option<String> {
        let label = self.decoder.label.map(|label| label.text.clone());
        if label.is_none() {
            let message = format!("block {:?} needs a label", self.decoder.name);
            self.decoder.error(self.decoder.header, message);
        }
        label
    }

    /// Decodes a required block.
    #[inline(never)]
    pub fn block<T: Arguments>(&mut self, name: &str) -> Option<T> {
        match self.optional_block(name)? {
            Some(block) => Some(block),
            None => {
                self.missing("block", name);
                None
            }
        }
    }

    /// Decodes an optional block.
    #[inline(never)]
    pub fn optional_block<T: Arguments>(&mut self, name: &str) -> Option<Option<T>> {
        match self.first_block(name) {
            Some(block) => Some(Some(self.decode_block(block)?)),
            None => Some(None),
        }
    }

    /// Decodes a block, treating a missing block as empty.
    #[inline(never)]
    pub fn block_or_empty<T: Arguments>(&mut self, name: &str) -> Option<T> {
        let mut decoded = None;
        self.visit_block_or_empty(name, &mut |body, decoder| {
            decoded = T::decode(body, decoder)
        });
        decoded
    }

    fn visit_block_or_empty(&mut self, name: &str, visit: BlockVisitor<'_>) {
        if let Some(block) = self.first_block(name) {
            return self.visit_block(block, visit);
        }

        let evaluator = self.decoder.evaluator;
        let header = self.decoder.header;
        let diagnostics = Default::default();
        let name = name.to_owned();
        let mut decoder = Decoder {
            evaluator,
            header,
            name,
            label: None,
            diagnostics,
            files: Vec::new(),
        };
        visit(&Body::default(), &mut decoder);
        self.decoder.diagnostics.extend(decoder.finish());
    }

    /// Decodes all blocks with this name.
    #[inline(never)]
    pub fn blocks<T: Arguments>(&mut self, name: &str, min: usize) -> Option<Vec<T>> {
        let blocks = self.require_blocks(name, min)?;
        let mut decoded = Vec::with_capacity(blocks.len());
        // Continue after an invalid block, so that all errors are reported.
        for block in &blocks {
            if let Some(block) = self.decode_block(block) {
                decoded.push(block);
            }
        }
        (decoded.len() == blocks.len()).then_some(decoded)
    }

    fn require_blocks(&mut self, name: &str, min: usize) -> Option<Vec<&'f Block>> {
        let blocks = self.named(name);
        if blocks.len() < min {
            let found = blocks.len();
            if found == 0 {
                self.missing("block", name);
            } else {
                let message = format!("expected at least {min} {name:?} blocks, got {found}");
                self.decoder.error(self.decoder.header, message);
            }
            return None;
        }
        Some(blocks)
    }

    /// Decodes the blocks of a group, in source order.
    #[inline(never)]
    pub fn stages<T: BlockEnum>(&mut self, prefix: &str) -> Option<Vec<T>> {
        let variants: HashMap<String, &str> = T::variants()
            .iter()
            .map(|v| (stage_name(prefix, v.name), v.name))
            .collect();
        let blocks: Vec<(&str, &Block)> = self
            .blocks
            .iter()
            .filter_map(|(name, block)| variants.get(name).map(|variant| (*variant, *block)))
            .collect();
        let mut decoded = Vec::with_capacity(blocks.len());
        for (variant, block) in blocks {
            self.visit_block(block, &mut |body, decoder| {
                decoded.push(T::decode(variant, body, decoder));
            });
        }
        decoded.into_iter().collect()
    }

    /// Reports the errors of a validation function.
    pub fn validate(&mut self, result: Result<(), impl Into<Invalid>>) -> Option<()> {
        let Err(invalid) = result else {
            return Some(());
        };
        self.report_invalid(invalid.into());
        None
    }

    fn report_invalid(&mut self, mut invalid: Invalid) {
        let others = std::mem::take(&mut invalid.others);
        for invalid in [invalid].into_iter().chain(others) {
            let (span, message) = self.locate_invalid(invalid);
            self.decoder.error(span, message);
        }
    }

    /// Reports warnings about values that are accepted but not honoured.
    #[inline(never)]
    pub fn warn(&mut self, found: impl IntoIterator<Item = impl Into<Invalid>>) {
        for found in found {
            let (span, message) = self.locate_invalid(found.into());
            let warning = Diagnostic::warning(self.decoder.evaluator.file(), span, message);
            self.decoder.push(warning);
        }
    }

    /// Warns if an ignored attribute or block is set.
    pub fn unused(&mut self, name: &str, reason: &str) {
        if self.has_attribute(name) || !self.named(name).is_empty() {
            self.warn([(name, format!("has no effect: {reason}"))]);
        }
    }

    /// Returns the span of a validation error and its message, prefixed with the field name.
    fn locate_invalid(&self, invalid: Invalid) -> (Span, String) {
        let Invalid {
            field,
            position,
            message,
            ..
        } = invalid;
        let Some(name) = field else {
            return (self.decoder.header, message);
        };
        let attribute = self
            .attributes
            .get(name.as_str())
            .map(|found| match position {
                Some((element, offset)) => locate_text(&found.value, element, offset),
                None => found.value.span(),
            });
        let block = || self.named(&name).first().map(|block| block.header());
        let span = attribute.or_else(block).unwrap_or(self.decoder.header);
        (span, format!("{name} {message}"))
    }

    fn named(&self, name: &str) -> Vec<&'f Block> {
        let matching = self.blocks.iter().filter(|(other, _)| other == name);
        matching.map(|(_, block)| *block).collect()
    }

    fn first_block(&self, name: &str) -> Option<&'f Block> {
        self.named(name).first().copied()
    }

    fn decode_block<T: Arguments>(&mut self, block: &Block) -> Option<T> {
        let mut decoded = None;
        self.visit_block(block, &mut |body, decoder| {
            decoded = T::decode(body, decoder)
        });
        decoded
    }

    fn visit_block(&mut self, block: &Block, visit: BlockVisitor<'_>) {
        let mut decoder = Decoder::new(block, &self.decoder.evaluator);
        visit(&block.body, &mut decoder);
        self.decoder.files.append(&mut decoder.files);
        self.decoder.diagnostics.extend(decoder.finish());
    }

    fn line(&self, span: Span) -> u32 {
        self.decoder.evaluator.file().line_of(span.start)
    }

    fn report(&mut self, span: Span, message: String, note: Option<String>) {
        let mut diagnostic = Diagnostic::error(self.decoder.evaluator.file(), span, message);
        diagnostic.notes.extend(note);
        self.decoder.push(diagnostic);
    }
}

/// Returns the full name of a block in a group.
pub fn stage_name(prefix: &str, name: &str) -> String {
    match prefix {
        "" => name.to_owned(),
        prefix => format!("{prefix}.{name}"),
    }
}

/// Converts a literal default from the derive macro to the field's type.
#[inline(never)]
pub fn default_of<T: FromValue>(value: Value) -> T {
    T::from_value(&value).expect("the default must match the field's type")
}

/// Returns the innermost sub-expression that a conversion error refers to.
fn locate_error(expr: &Expr, error: &ValueError) -> Span {
    let mut at = expr;
    for step in error.path() {
        while let Expr::Paren(paren) = at {
            at = &paren.inner;
        }
        let inner = match (step, at) {
            (PathSegment::Element(index), Expr::Array(array)) => array.elements.get(*index),
            (PathSegment::Field(name), Expr::Object(object)) => {
                let field = object
                    .fields
                    .iter()
                    .rev()
                    .find(|field| field.name.text == *name);
                field.map(|field| &field.value)
            }
            _ => None,
        };
        match inner {
            Some(inner) => at = inner,
            None => break,
        }
    }
    at.span()
}

/// Returns the span from a byte offset to the end of a string in a list. Falls back to a wider span
/// if the list or string is not a literal.
fn locate_text(list: &Expr, element: usize, offset: usize) -> Span {
    let Expr::Array(array) = list else {
        return list.span();
    };
    let Some(element) = array.elements.get(element) else {
        return array.span;
    };
    let span = element.span();
    match element {
        Expr::Literal(literal) if literal.kind == TokenKind::String => {
            let skipped = written_length(&literal.text, offset) as u32;
            // Exclude the closing quote, unless the span would be empty.
            let start = (span.start + skipped).min(span.end.saturating_sub(1));
            let end = span.end.saturating_sub(1).max(start + 1);
            Span { start, end }
        }
        _ => span,
    }
}
