//! The `otelcol.exporter.*` components.

pub(crate) mod awss3;
pub(crate) mod clickhouse;
pub(crate) mod elasticsearch;
pub(crate) mod file;
pub(crate) mod fluentforward;
pub(crate) mod httplog;
pub(crate) mod influxdb;
pub(crate) mod jaeger;
pub(crate) mod logfile;
pub(crate) mod logstash;
pub(crate) mod opensearch;
pub(crate) mod s3logs;
pub(crate) mod splunkhec;
pub(crate) mod syslog;
pub(crate) mod zipkin;
