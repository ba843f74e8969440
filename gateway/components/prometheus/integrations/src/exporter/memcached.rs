//! Collects item, memory, command and connection metrics from memcached. Compatible with
//! `memcached_exporter`.
//!
//! ```alloy
//! prometheus.exporter.memcached "cache" {
//!     address = "localhost:11211"
//! }
//!
//! prometheus.scrape "cache" {
//!     targets    = prometheus.exporter.memcached.cache.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! `memcached_up` is 0 while the server does not respond. One connection is reused across scrapes.

use std::time::Duration;

use collectors::memcached::MemcachedCollector;
use engine::{
    graph::{ComponentContext, ComponentError},
    net::listener::has_port,
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, blocks::http_client::TlsConfig};

use super::{MetricsSource, dial::build_dialer};

/// Arguments of `prometheus.exporter.memcached`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Address of the server, as `host:port` or the path of a Unix socket.
    #[attr(default = "localhost:11211")]
    address: String,
    /// Timeout for connecting and for each response. Capped at four seconds, so that the scrape can
    /// still report a failure.
    #[attr(default = "1s")]
    timeout: Duration,
    /// TLS settings. Without this block, the connection is not encrypted.
    #[block]
    tls_config: Option<TlsConfig>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.address.starts_with('/') || has_port(&self.address) {
            Ok(())
        } else {
            let why = format!(
                "{:?} is not host:port, such as localhost:11211",
                self.address
            );
            Err(ArgumentError::new("address", why))
        }
    }
}

/// Collects metrics from one memcached server.
#[derive(Debug)]
pub struct MemcachedSource {
    address: String,
    memcached: MemcachedCollector,
}

impl MetricsSource for MemcachedSource {
    type Arguments = Arguments;

    const JOB: &'static str = "memcached";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let dialer = build_dialer(arguments.tls_config.as_ref())?;
        let address = arguments.address;
        let memcached = MemcachedCollector::new(dialer, address.clone(), arguments.timeout);
        Ok(Self { address, memcached })
    }

    fn instance(&self) -> String {
        self.address.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.memcached.collect(page).await;
        Ok(())
    }
}
