//! The `otelcol.processor.*` and `otelcol.connector.*` components.

pub mod connector;
pub mod processor;
mod span_backlog;
mod span_transfer;
pub mod table;
mod ticker;

#[cfg(test)]
mod metric_unit_tests;
