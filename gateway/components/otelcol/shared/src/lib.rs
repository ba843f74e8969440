//! The `otelcol.*` components and their shared code.

pub mod auth;
pub mod connector;
pub mod debug_metrics;
mod decoded;
pub mod exporter;
pub mod extension;
#[cfg(feature = "kafka")]
pub mod kafka;
mod keyed_output;
pub mod logfmt;
pub mod output;
pub mod processor;
mod read_only_server;
pub mod receiver;
pub mod severity;
pub mod sharding;
mod span_backlog;
mod span_transfer;
pub mod statements;
pub mod storage;
mod string_value;
pub mod table;

pub use common::{handler, tls::ServerTlsBlock};
pub use debug_metrics::DebugMetrics;
pub use engine::graph::ConsumerHandle;
pub use handler::{AuthHandler, ClientAuth, ClientAuthError, ServerAuth};
pub use output::{OutputBlock, ProfilesOutputBlock};

use common::rate_limited_log;
