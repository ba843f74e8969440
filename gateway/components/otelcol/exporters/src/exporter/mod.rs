//! The `otelcol.exporter.*` components.

pub mod blocks;
pub mod debug;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod loadbalancing;
pub mod loki;
pub mod otlp;
pub mod otlphttp;
pub mod prometheus;
pub mod prometheus_pull;
mod resource_labels;
