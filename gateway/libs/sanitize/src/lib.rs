//! URLs and statements of databases without what differs from request to request, or must not be seen: ids, literals,
//! values. They are recognised as the Collector's redaction processor does it.

#![warn(missing_docs)]

mod commands;
mod json;
pub mod lexer;
mod sql;
mod url;
mod words;

pub use commands::{memcached, redis};
pub use json::json;
pub use lexer::Dialect;
pub use sql::sql;
pub use url::url;
