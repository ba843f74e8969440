//! Components that receive telemetry from clients.

mod admission;
pub mod beats;
pub mod datadog;
mod entry_settings;
pub mod faro;
pub mod filelog;
pub mod fluentforward;
pub mod fluenthttp;
pub mod googlecloudpubsub;
mod grpc;
mod http;
mod http_component;
pub mod influxdb;
pub mod jaeger;
pub mod journald;
#[cfg(feature = "kafka")]
pub mod kafka;
mod lines;
pub mod loki;
mod operators;
pub mod otlp;
pub mod prometheus;
mod settings;
mod spans;
pub mod splunkhec;
pub mod statsd;
pub mod syslog;
pub mod tcplog;
pub mod zipkin;

use common::identity;
pub(crate) use identity::ClientIdentifier;
pub use settings::{CorsBlock, GrpcSettings, HttpSettings, KeepaliveBlock};
