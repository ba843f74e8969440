//! What the Collector's operators make of log lines, before these are records.
//!
//! ```text
//! line ── Splitter ──▶ Entry ── operator ──▶ operator ──▶ … ──▶ record
//!                                  └ some hold an entry until the rest of it has come
//! ```
//!
//! Each entry knows the lines that it was made of. So whoever reads them can tell up to which one all is done
//! ([`State::ready`]), and after a crash goes on with the first that is not. There is no clock here and no I/O.

#![warn(missing_docs)]

mod build;
mod duration;
mod encode;
mod entry;
mod expression;
mod field;
mod operators;
mod pipeline;
mod settings;
mod splitter;
pub mod syslog;
mod template;

pub use encode::encode;
pub use entry::{Entry, Severity};
pub use field::Field;
pub use pipeline::{Failure, Pipeline, State};
pub use splitter::{Boundary, Piece, Split, Splitter};
pub use template::Labels;

/// The values of entries and of their operators' settings.
pub use serde_json::{Map, Value};

/// The attribute with the path of a file.
pub const FILE_PATH: &str = "log.file.path";

/// Parses JSON as Go does, which accepts escapes of lone surrogates.
fn parse_json(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(&protos::lenient::replace_lone_surrogates(text))
}
