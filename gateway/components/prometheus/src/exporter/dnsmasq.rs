//! Shows the metrics of dnsmasq, as `dnsmasq_exporter` does: its cache, the servers that it asks, its leases.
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
//! `dnsmasq_up`, which the original lacks, is 0 while the server does not answer.

use collectors::dnsmasq::Dnsmasq;
use engine::{graph::ComponentContext, net::listener::has_port, telemetry::Query};
use protos::prometheus::exposition::Exposition;

use super::MetricsSource;

/// Which server is asked.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The server, `host:port`.
    #[attr(default = "localhost:53")]
    address: String,
    /// Whether leases are shown one by one: each has a series of its own then.
    #[attr(default)]
    expose_leases: bool,
    /// Path of the file in which the server keeps its leases.
    #[attr(file, default = "/var/lib/misc/dnsmasq.leases")]
    leases_file: String,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match has_port(&self.address) {
            true => Ok(()),
            false => {
                let why = format!("{:?} is not host:port, as localhost:53 is", self.address);
                Err(("address", why))
            }
        }
    }
}

/// A server.
#[derive(Debug)]
pub struct Server {
    address: String,
    dnsmasq: Dnsmasq,
}

impl MetricsSource for Server {
    type Arguments = Arguments;

    const JOB: &'static str = "dnsmasq";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let (address, leases) = (arguments.address, arguments.leases_file.into());
        let dnsmasq = Dnsmasq::new(address.clone(), leases, arguments.expose_leases);
        Ok(Self { address, dnsmasq })
    }

    fn instance(&self) -> String {
        self.address.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.dnsmasq.collect(page).await;
        Ok(())
    }
}
