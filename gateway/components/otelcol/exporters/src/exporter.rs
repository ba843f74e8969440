//! The `otelcol.exporter.*` components.

pub(crate) mod awss3;
pub(crate) mod clickhouse;
pub mod debug;
pub(crate) mod elasticsearch;
pub(crate) mod file;
pub(crate) mod fluentforward;
pub(crate) mod httplog;
pub(crate) mod influxdb;
pub(crate) mod jaeger;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod loadbalancing;
pub(crate) mod logfile;
pub(crate) mod logstash;
pub mod loki;
pub(crate) mod opensearch;
pub mod otlp;
pub mod otlphttp;
pub mod prometheus;
pub mod prometheus_pull;
mod resource_labels;
pub(crate) mod s3logs;
pub(crate) mod splunkhec;
pub(crate) mod syslog;
pub(crate) mod zipkin;
