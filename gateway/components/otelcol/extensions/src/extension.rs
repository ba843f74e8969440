//! The `otelcol.extension.*` components.

pub mod health_check;
pub mod internal_metrics;
pub mod jaeger_remote_sampling;
