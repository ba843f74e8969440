//! The `otelcol.auth.*`, `otelcol.extension.*` and `otelcol.storage.*` components.

pub mod auth;
pub mod extension;
pub mod storage;
pub mod table;
