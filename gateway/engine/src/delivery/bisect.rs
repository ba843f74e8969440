//! Separates the items that a backend objects to from the others, by halving a request.

pub(super) mod budget;
pub(super) mod error_parser;
pub(super) mod item_order;
mod loki_line;
pub(super) mod named_stream;
