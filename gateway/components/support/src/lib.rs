//! Code shared by the component families. This crate defines no components.

mod argument_error;
pub mod batch_memory;
pub mod blocks;
pub mod bucket;
pub mod charset;
pub mod clock;
pub mod component_metrics;
pub mod duration;
pub mod encrypted_key;
pub mod enrich;
pub mod files;
pub mod handler;
pub mod identity;
pub mod journal_files;
pub mod json_size;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod labels;
pub mod positions;
pub mod push_ingest;
pub mod rate_limited_log;
pub mod receivers;
pub mod relabeller;
pub mod response_memory;
pub mod rounds;
pub mod scrape;
pub mod sharding;
pub mod socket_listener;
pub mod source_output;
pub mod targets;
pub mod tenant;
pub mod tenant_admission;
pub mod tenant_assignment;
pub mod tenant_splitter;
pub mod testing;
pub mod time;
pub mod tls;
pub mod uuid;
pub mod watch;

pub use argument_error::{ArgumentError, ArgumentWarning};
