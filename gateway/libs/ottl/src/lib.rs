//! The OpenTelemetry Transformation Language, run on encoded OTLP requests.
//!
//! ```text
//!   set(attributes["env"], "prod") where severity_number >= SEVERITY_NUMBER_WARN
//!   │                                    │
//!   │ parser: one pass, no way back      │
//!   ▼                                    ▼
//!   tree ── compile: names, kinds, patterns ──▶ Statements, Filter      once, when a configuration loads
//!                                                   │
//!   request ── walk: each item in place ────────────┴──▶ the same bytes, or others where something changed
//! ```
//!
//! Values have the kinds and the rules of Go, for statements are written for the Collector. An item is
//! decoded only where a statement looks, and encoded only where one has changed it; what is unknown to
//! this program stays in it.
#![warn(missing_docs)]

mod clock;
mod coerce;
mod compile;
mod context;
mod error;
mod eval;
mod functions;
mod lexer;
mod math;
mod measure;
mod output;
mod parser;
mod path;
mod program;
mod record;
mod strftime;
mod tree;
mod value;
mod walk;

pub use clock::{now, tell_time_by};
pub use context::{Client, Level};
pub use error::{Error, Failure};
pub use functions::{Compile, csv_fields, parse_duration, split_pairs};
pub use measure::{Around, Item, Measure, Number, measure};
pub use parser::{NESTING_MAX, STATEMENT_BYTES_MAX};
pub use program::{Conditions, ErrorMode, Filter, Report, Statements, Wrong};
pub use strftime::Format as TimeFormat;

pub(crate) use value::Value;
