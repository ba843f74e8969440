//! The `otelcol.connector.*` components.

pub(crate) mod failover;
