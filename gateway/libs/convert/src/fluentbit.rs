//! Converts Fluent Bit configurations.

mod record_model;
mod stock_parsers;

pub(crate) use record_model::convert;
