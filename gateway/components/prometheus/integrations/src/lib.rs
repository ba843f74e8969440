//! Prometheus exporters and operator support, `mimir.*` and `database_observability.*`.

#[cfg(any(feature = "mysql", feature = "postgres"))]
pub mod database_observability;
pub mod exporter;
pub mod mimir;
pub mod operator;
pub mod table;
