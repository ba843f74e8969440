//! Runs the OpenTelemetry Transformation Language (OTTL) on encoded OTLP requests.
//!
//! ```text
//!   source ── parse ──▶ tree ── compile ──▶ Statements, Filter     once, when the configuration loads
//!                                               │
//!   request ── walk each item in place ─────────┴──▶ the same bytes, re-encoded where something changed
//! ```
//!
//! Values follow Go's types and rules, because statements are written for the Collector. Only the
//! fields that a statement reads are decoded, and only changed items are re-encoded. Unknown fields
//! are preserved.
#![warn(missing_docs)]

mod captures;
mod clock;
mod coerce;
mod compile;
mod context;
mod error;
mod eval;
mod functions;
mod item_memory;
mod lexer;
mod math;
mod measure;
mod output;
mod parser;
mod path;
mod program;
mod record;
mod resource_cache;
mod span_values;
mod strftime;
mod tree;
mod value;
mod walk;

pub use captures::GroupExtractor;
pub use clock::{now, set_clock};
pub use compile::metadata_keys;
pub use context::{ClientInfo, ContextLevel};
pub use error::{CompileError, CsvError, EvalError, RegexError, TimeFormatError, TimeParseError};
pub use functions::{
    Compile, RubyRegex, aggregate_points, csv_fields, fluent_time_formats, parse_duration,
    point_attributes, ruby_time_format, split_pairs,
};
pub use measure::{AttributeLevel, MeasuredItem, MeasuredNumber, NumericExpressions, measure};
pub use parser::{NESTING_MAX, STATEMENT_BYTES_MAX};
pub use program::{
    ConditionFilter, ConditionSequence, ErrorMode, Report, SharedCaches, StatementError,
    StatementSequence,
};
pub use span_values::{SpanEvaluator, SpanExpressions};
pub use strftime::{GoTimeFormat, TimeFormat};

pub(crate) use value::Value;
