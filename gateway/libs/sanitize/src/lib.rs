//! Removes IDs, literals and other sensitive or high-cardinality values from URLs and database
//! statements, using the rules of the Collector's redaction processor.

#![warn(missing_docs)]

mod commands;
mod json;
pub mod lexer;
mod sql;
mod url;
mod words;

pub use commands::{memcached, redis};
pub use json::json;
pub use lexer::SqlDialect;
pub use sql::sql;
pub use url::url;
