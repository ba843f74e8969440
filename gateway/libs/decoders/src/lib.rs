//! Decoders of the network protocols that components receive or query.
//!
//! They open no sockets and do not depend on the engine, so their fuzz targets build without
//! RocksDB. Formats that translate directly to OTLP are in `protos`.

pub mod dns;
pub mod docker;
pub mod gelf;
pub mod heroku;
pub mod http2;
pub mod icmp;
pub mod kafka;
pub mod loki_labels;
pub mod lumberjack;
pub mod memcached;
pub mod nginx;
pub mod ntp;
pub mod pod_logs;
pub mod pyroscope_query;
pub mod resp;
pub mod snmp;
pub mod statsd;
pub mod tds;
pub mod tracestate;
pub mod zookeeper;
