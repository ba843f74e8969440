//! The `otelcol` components that share code with the `tenancy` block.

pub mod auth;
