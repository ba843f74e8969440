//! The `otelcol.*` components for backends that do not use OTLP, and the failover connector.
//!
//! The exporters queue OTLP and translate it for each attempt, so their queues and dead letters can
//! move to any other `otelcol.exporter`.

mod bulk;
mod connector;
mod exporter;
mod http_client;
mod item;
mod keyed;
mod outcomes;
mod partition;
mod point;
mod queued;
mod receiver;
mod records;
mod s3;
pub mod table;
mod tenant;
#[cfg(test)]
mod tests;
mod value;
mod write_id;
