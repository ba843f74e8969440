//! Collects request, traffic, cache and service time metrics from the Squid proxy. Compatible with
//! `squid-exporter`.
//!
//! ```alloy
//! prometheus.exporter.squid "proxy" {
//!     address = "localhost:3128"
//! }
//!
//! prometheus.scrape "proxy" {
//!     targets    = prometheus.exporter.squid.proxy.targets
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
//! Squid must allow this host to access its cache manager. The default configuration allows
//! `localhost`:
//!
//! ```text
//! http_access allow localhost manager
//! http_access deny manager
//! ```
//!
//! `squid_up` is 0 while the proxy does not respond or denies access.

use std::time::Duration;

use collectors::squid::SquidCollector;
use engine::{
    graph::{ComponentContext, ComponentError},
    net::listener::has_port,
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{
    ArgumentError,
    blocks::http_client::{BasicAuth, HttpClientArguments},
};
use syntax::Secret;

use super::{MetricsSource, web::http_transport};

/// Shorter than the default scrape timeout, so that the scrape can still report `squid_up 0`.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Maximum response size. The largest report has a few kilobytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Arguments of `prometheus.exporter.squid`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Address of the proxy, as `host:port`.
    #[attr]
    address: String,
    /// Username for the cache manager, if Squid sets `cachemgr_passwd`.
    #[attr(default)]
    username: String,
    /// Password for the cache manager.
    #[attr(default)]
    password: Secret,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let is_address = has_port(&self.address) && !self.address.starts_with(':');
        let url = self.client().at(&format!("http://{}", self.address));
        match (is_address, url) {
            (true, Ok(_)) => Ok(()),
            _ => {
                let why = format!(
                    "{:?} is not host:port, such as localhost:3128",
                    self.address
                );
                Err(ArgumentError::new("address", why))
            }
        }
    }

    fn client(&self) -> HttpClientArguments {
        let has_both = !self.username.is_empty() && !self.password.expose().is_empty();
        HttpClientArguments {
            basic_auth: has_both.then(|| BasicAuth {
                username: self.username.clone(),
                password: Some(self.password.clone()),
                password_file: String::new(),
                username_file: String::new(),
            }),
            ..HttpClientArguments::default()
        }
    }
}

/// Collects metrics from one Squid proxy.
#[derive(Debug)]
pub struct SquidSource {
    address: String,
    squid: SquidCollector,
}

impl MetricsSource for SquidSource {
    type Arguments = Arguments;

    const JOB: &'static str = "squid";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let client = arguments.client();
        let (url, client) = client.at(&format!("http://{}", arguments.address))?;
        let web = http_transport(&url, &client, TIMEOUT, MAX_RESPONSE_BYTES)?;
        let host = url.host().unwrap_or_default().to_owned();
        Ok(Self {
            address: arguments.address,
            squid: SquidCollector::new(web, host),
        })
    }

    fn instance(&self) -> String {
        self.address.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.squid.collect(page).await;
        Ok(())
    }
}
