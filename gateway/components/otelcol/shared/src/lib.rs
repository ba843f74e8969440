//! Code shared by the `otelcol.*` components.

pub mod blocks;
pub mod debug_metrics;
pub mod decoded;
pub mod host_env;
pub mod instance_id;
pub mod json_body;
pub mod json_stream;
pub mod log_request;
pub mod logfmt;
pub mod loki_records;
pub mod output;
pub mod read_only_server;
pub mod request;
pub mod s3;
pub mod series_state;
pub mod server_settings;
pub mod severity;
pub mod sharding;
pub mod statements;
pub mod storage;
pub mod string_value;
pub mod text;

pub use debug_metrics::DebugMetrics;
pub use engine::graph::ConsumerHandle;
pub use handler::{AuthHandler, ClientAuth, ClientAuthError, ServerAuth};
pub use output::{OutputBlock, ProfilesOutputBlock};
pub use support::{handler, tls::ServerTlsBlock};
