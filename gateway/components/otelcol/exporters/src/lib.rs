//! The `otelcol.exporter.*` components.
//!
//! Exporters for other protocols queue OTLP and translate it for each attempt, so their queues and
//! dead letters can move to any other `otelcol.exporter`.

mod bulk;
pub mod exporter;
mod http_client;
mod item;
mod keyed;
mod outcomes;
mod partition;
mod point;
mod queued;
mod records;
mod s3_response;
pub mod table;
mod tenant;
#[cfg(test)]
mod tests;
mod value;
mod write_id;
