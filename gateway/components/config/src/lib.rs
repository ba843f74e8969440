//! The small component families, and configuration blocks such as `logging` and `http`.

#[cfg(any(feature = "mysql", feature = "postgres"))]
pub mod database_observability;
pub mod faro;
pub mod http;
pub mod import;
#[cfg(feature = "kafka")]
pub mod kafka_log;
pub mod livedebugging;
pub mod logging;
pub mod mimir;
pub mod otelcol;
pub mod remote;
pub mod remotecfg;
mod self_telemetry;
pub mod table;
pub mod tenancy;
pub mod tracing;
