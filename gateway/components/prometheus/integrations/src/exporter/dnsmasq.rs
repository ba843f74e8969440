//! Collects cache, upstream server and DHCP lease metrics from dnsmasq. Compatible with
//! `dnsmasq_exporter`.
//!
//! ```alloy
//! prometheus.exporter.dnsmasq "router" {
//!     address = "localhost:53"
//! }
//!
//! prometheus.scrape "router" {
//!     targets    = prometheus.exporter.dnsmasq.router.targets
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
//! Corten adds the metric `dnsmasq_up`, which is 0 while the server does not respond.

use collectors::dnsmasq::DnsmasqCollector;
use engine::{
    graph::{ComponentContext, ComponentError},
    net::listener::has_port,
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::ArgumentError;

use super::MetricsSource;

/// Arguments of `prometheus.exporter.dnsmasq`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Address of the server, as `host:port`.
    #[attr(default = "localhost:53")]
    address: String,
    /// Exposes one series per DHCP lease, which increases cardinality.
    #[attr(default)]
    expose_leases: bool,
    /// Path to the server's leases file.
    #[attr(file, default = "/var/lib/misc/dnsmasq.leases")]
    leases_file: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if has_port(&self.address) {
            Ok(())
        } else {
            let why = format!("{:?} is not host:port, such as localhost:53", self.address);
            Err(ArgumentError::new("address", why))
        }
    }
}

/// Collects metrics from one dnsmasq server.
#[derive(Debug)]
pub struct DnsmasqSource {
    address: String,
    dnsmasq: DnsmasqCollector,
}

impl MetricsSource for DnsmasqSource {
    type Arguments = Arguments;

    const JOB: &'static str = "dnsmasq";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let address = arguments.address;
        let leases = arguments.leases_file.into();
        let dnsmasq = DnsmasqCollector::new(address.clone(), leases, arguments.expose_leases);
        Ok(Self { address, dnsmasq })
    }

    fn instance(&self) -> String {
        self.address.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.dnsmasq.collect(page).await;
        Ok(())
    }
}
