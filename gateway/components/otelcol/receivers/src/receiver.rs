//! Components that receive telemetry from clients.

mod admission;
pub(crate) mod awscloudwatch;
pub(crate) mod awsecscontainermetrics;
pub(crate) mod awss3;
pub mod beats;
mod clustering;
pub mod datadog;
pub(crate) mod docker_stats;
mod entry_settings;
pub mod faro;
pub mod filelog;
pub mod fluentforward;
pub mod fluenthttp;
mod generation_cache;
pub mod googlecloudpubsub;
mod grpc;
pub(crate) mod hostmetrics;
mod http;
mod http_component;
pub(crate) mod httpcheck;
pub mod influxdb;
pub mod jaeger;
pub mod journald;
pub(crate) mod k8s_cluster;
pub(crate) mod k8s_events;
pub(crate) mod k8sobjects;
#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(feature = "kafka")]
pub(crate) mod kafkametrics;
pub(crate) mod kubeletstats;
mod lines;
pub mod loki;
pub mod loki_push;
pub(crate) mod nginx;
mod operators;
pub mod otlp;
#[cfg(feature = "postgres")]
pub(crate) mod postgresql;
#[cfg(feature = "ebpf")]
pub(crate) mod profiling;
pub mod prometheus;
mod prometheus_metadata;
pub mod prometheus_remote_write;
pub(crate) mod receiver_creator;
pub(crate) mod redis;
mod spans;
pub mod splunkhec;
pub mod statsd;
pub mod syslog;
pub mod tcplog;
pub mod zipkin;
