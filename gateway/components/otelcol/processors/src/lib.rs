//! The `otelcol.processor.*` and `otelcol.connector.*` components.

pub mod connector;
mod decoded_metric;
pub mod processor;
pub mod table;
mod ticker;

#[cfg(test)]
mod metric_unit_tests;
