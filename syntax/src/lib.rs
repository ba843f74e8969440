//! Corten's configuration language, which is Grafana Alloy's syntax: a parser, formatter, evaluator
//! and decoder.
//!
//! ```text
//! text -> lexer -> parser -> ast::File -> printer            (formatting)
//!                               |
//!                               +-> references               (the graph's edges)
//!                               +-> decode -> eval -> Value  (arguments)
//! ```
//!
//! These differences from Alloy are intentional (`docs/get-started/configuration-language.md` has
//! the full list):
//! - All errors in a file are reported, not one per block; see [`parse()`] and [`decode()`].
//! - Formatting never changes a file's meaning. It preserves strings, quoted keys and comments that
//!   Alloy's formatter corrupts; see [`print()`].
//! - Secrets propagate: `string.format` and `encoding.to_json` of a secret return a secret, where
//!   Alloy reveals it.
//! - A number that is out of range for its argument is an error, where Alloy wraps it around.
//! - Strings must be UTF-8, so `"\xff"` and base64 of other bytes are errors.
//! - A tab before the first key of a YAML document is accepted, where Alloy rejects it.
//! - File size, nesting, expression depth, evaluation steps, string size and the number of reported
//!   errors are limited.
//! - `array.group_by` and objects keep the source order, where Alloy's order is random.
//! - `encoding.from_base64` returns a string, where Alloy returns a byte list that converts to one.
//!
//! This crate has no telemetry types and does not read files or the clock. The standard library
//! accesses the host only through [`stdlib::Environment`].

#![deny(missing_docs)]

// The derive macros refer to `::syntax`, which must also resolve in this crate's own tests.
extern crate self as syntax;

pub mod ast;
pub mod decode;
mod diagnostic;
mod duration;
mod env_variables;
pub mod eval;
#[doc(hidden)]
pub mod field_spec;
mod function;
pub mod go;
mod lexer;
mod lint;
mod literal;
mod parser;
pub mod pattern;
mod printer;
mod references;
mod render;
mod schema;
mod size;
mod source;
pub mod status;
pub mod stdlib;
mod suggest;
mod token;
pub mod value;

pub use corten_syntax_derive::{Arguments, BlockEnum, Exports, Keyword};
pub use decode::{Arguments, BlockEnum, Decoder, Exports, decode};
pub use diagnostic::{Diagnostic, Diagnostics, Severity};
pub use duration::{format as format_duration, parse as parse_duration};
pub use env_variables::{printable_variable, variables};
pub use eval::{Evaluator, Scope};
pub use function::{Arguments as CallArguments, Budget, Function, FunctionError, Limits};
pub use lexer::{Lexed, is_identifier, lex};
pub use lint::lint;
pub use parser::{EXPRESSION_HEIGHT_MAX, NESTING_MAX, parse, parse_expression, parse_module};
pub use printer::print;
pub use references::{Reference, expression_references, references};
pub use schema::{Field, FieldKind, Schema};
pub use size::ByteSize;
pub use source::{FILE_BYTES_MAX, MODULE_BYTES_MAX, Position, SourceFile, Span};
pub use suggest::did_you_mean;
pub use token::{Token, TokenKind};
pub use value::{
    Capsule, CapsuleValue, FromValue, Number, Object, OptionalSecret, Secret, ToValue, Value,
    ValueError,
};
