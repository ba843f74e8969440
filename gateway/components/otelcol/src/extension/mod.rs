//! The `otelcol.extension.*` components.

pub mod jaeger_remote_sampling;
