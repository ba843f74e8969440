//! Configuration blocks, imports, and the `fleet.*` and `remote.*` components.

mod cache_file;
pub mod fleet;
pub mod http;
pub mod import;
#[cfg(feature = "kafka")]
pub mod kafka_log;
pub mod livedebugging;
pub mod logging;
pub mod remote;
pub mod remotecfg;
mod self_telemetry;
pub mod table;
pub mod tenancy;
pub mod tracing;
