//! Collects Prometheus metrics from other systems. This is the engine-independent part of the
//! `prometheus.exporter.*` components. Names, labels and units match the well-known exporters, so
//! existing dashboards and alerts keep working.

pub mod apache;
pub mod blackbox;
pub mod cloudwatch;
pub mod consul;
pub mod containers;
pub mod dial;
pub mod dnsmasq;
pub mod elasticsearch;
mod files;
pub mod github;
pub mod glob;
#[cfg(feature = "kafka")]
pub mod kafka;
mod log_once;
pub mod memcached;
#[cfg(feature = "mongodb")]
pub mod mongodb;
pub mod mounts;
#[cfg(feature = "mssql")]
pub mod mssql;
#[cfg(feature = "mysql")]
pub mod mysql;
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub mod observability;
#[cfg(feature = "oracledb")]
pub mod oracledb;
mod page;
pub mod partial_errors;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod processes;
pub mod redis;
mod rpc;
pub mod snmp;
#[cfg_attr(
    not(all(feature = "mysql", feature = "postgres")),
    allow(
        dead_code,
        unused_imports,
        reason = "each database uses a different subset"
    )
)]
mod sql;
pub mod squid;
pub mod statsd;
pub mod unix;
pub mod web;

pub use sql::error::{ConnectError, QueryError};

/// An error of a function that the caller supplies, such as a dialer, or of a driver.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Joins the messages of several errors with semicolons.
fn join_errors(errors: &[impl std::error::Error]) -> String {
    let messages: Vec<_> = errors.iter().map(ToString::to_string).collect();
    messages.join("; ")
}
