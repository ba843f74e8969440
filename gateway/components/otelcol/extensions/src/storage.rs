//! The `otelcol.storage.*` components.

pub mod file;
