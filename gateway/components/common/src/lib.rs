//! Code shared by the component families. This crate defines no components.

pub mod api_request;
mod argument_error;
pub mod azure;
pub mod blocks;
pub mod bucket;
pub mod charset;
pub mod clock;
pub mod cloud_api;
pub mod component_metrics;
pub mod docker;
pub mod duration;
pub mod enrich;
pub mod files;
pub mod go_json;
pub mod go_text;
pub mod google;
pub mod handler;
pub mod identity;
pub mod json_size;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod kubernetes;
pub mod labels;
pub mod logfmt;
pub mod positions;
pub mod push_ingest;
pub mod rate_limited_log;
pub mod receivers;
pub mod relabeller;
pub mod response_memory;
pub mod ruler;
pub mod scrape;
pub mod sharding;
pub mod sigv4;
pub mod socket_listener;
pub mod source_output;
pub mod template;
pub mod tenant;
pub mod tenant_admission;
pub mod tenant_splitter;
pub mod testing;
pub mod time;
pub mod tls;
pub mod uuid;
pub mod watch;

pub use argument_error::{ArgumentError, ArgumentWarning};
