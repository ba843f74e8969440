//! The Collector's stanza operators, which turn log lines into log records.
//!
//! ```text
//! line ── Splitter ──▶ Entry ── operator ──▶ operator ──▶ … ──▶ record
//!                                  └ some buffer an entry until it is complete
//! ```
//!
//! Each entry records the lines that it came from. [`PipelineState::ready`] uses this to tell the reader
//! which lines are fully processed, so that it can resume at the right line after a crash. This
//! crate does no I/O.

#![warn(missing_docs)]

pub mod beats;
mod build;
mod duration;
mod encode;
mod entry;
mod error;
mod expression;
mod field;
pub mod journal_cursor;
mod json;
mod operators;
mod pipeline;
mod settings;
mod shared_map;
mod splitter;
pub mod syslog;
mod template;
mod variable_expression;

pub use encode::{LogsEncoder, encode};
pub use entry::{LogEntry, Severity};
pub use error::{
    ConfigError, EntryError, ExpressionError, FieldError, LabelError, OperatorError, SettingError,
};
pub use expression::CompileError;
pub use field::EntryField;
use json::parse_json;
pub use pipeline::{OperatorPipeline, PipelineState};
pub use shared_map::SharedMap;
pub use splitter::{EntryBoundary, EntrySplitter, Piece, SplitConfig};
pub use template::AttributeTemplates;
pub use variable_expression::VariableExpression;

/// Entries and operator settings hold JSON values.
pub use serde_json::{Map, Value};

/// The attribute that holds the path of the source file.
pub const FILE_PATH: &str = "log.file.path";

/// The attribute that holds the offset of an entry's first line in its file.
pub const FILE_OFFSET: &str = "log.file.record_offset";
