//! Collects member, service, health check and key-value metrics from Consul. Compatible with
//! `consul_exporter`.
//!
//! ```alloy
//! prometheus.exporter.consul "cluster" {
//!     server = "http://localhost:8500"
//! }
//!
//! prometheus.scrape "cluster" {
//!     targets    = prometheus.exporter.consul.cluster.targets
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
//! If Consul requires an ACL token, set the environment variable `CONSUL_HTTP_TOKEN` or
//! `CONSUL_HTTP_TOKEN_FILE`. The token needs `read` access to nodes, services, agents and the
//! exposed keys. If any request fails, `consul_up` is 0 and the results of the other requests are
//! still exposed.

use std::{env, time::Duration};

use collectors::consul::{ConsulCollector, ConsulOptions};
use engine::{
    graph::{ComponentContext, ComponentError},
    relabel::search,
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClientArguments, TlsConfig},
};
use syntax::Secret;

use super::{
    MetricsSource,
    web::{http_transport, instance_label},
};

/// Time limit for querying all services. Shorter than the default scrape timeout, so that the other
/// metrics are still exposed.
const LIMIT: Duration = Duration::from_secs(8);

/// Maximum response size. A check takes a few hundred bytes, and large clusters have 100,000
/// checks.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Arguments of `prometheus.exporter.consul`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Address of a Consul agent or server.
    #[attr(default = "http://localhost:8500")]
    server: String,
    /// Path to the CA certificates to verify the server with. Defaults to the system's CAs.
    #[attr(file, default)]
    ca_file: String,
    /// Path to the client certificate.
    #[attr(file, default)]
    cert_file: String,
    /// Path to the private key of the client certificate.
    #[attr(file, default)]
    key_file: String,
    /// Name to verify the server certificate against. Defaults to the host in `server`.
    #[attr(default)]
    server_name: String,
    /// Timeout for each request.
    #[attr(default = "500ms")]
    timeout: Duration,
    /// Disables verification of the server certificate. This allows man-in-the-middle attacks.
    #[attr(default = false)]
    insecure_skip_verify: bool,
    /// Maximum number of concurrent service health requests. 0 means 50.
    #[attr(default)]
    concurrent_request_limit: usize,
    /// Allows any Consul server to respond, not only the leader.
    #[attr(default = true)]
    allow_stale: bool,
    /// Makes the leader confirm its leadership before it responds. Takes precedence over
    /// `allow_stale`.
    #[attr(default = false)]
    require_consistent: bool,
    /// Exposes the numeric values of keys with this prefix. If empty, no keys are exposed.
    #[attr(default)]
    kv_prefix: String,
    /// Regular expression that selects which keys under `kv_prefix` are exposed.
    #[attr(default = ".*")]
    kv_filter: String,
    /// Collects the health and tags of each service instance. This takes one request per service.
    #[attr(default = true)]
    generate_health_summary: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.cert_file.is_empty() != self.key_file.is_empty() {
            return Err(ArgumentError::new(
                "cert_file",
                "and key_file must be set together",
            ));
        }
        let filter = search(&self.kv_filter);
        filter.map_err(|error| ArgumentError::new("kv_filter", error))?;
        let at = self.client().at(&self.url());
        at.map(drop)
            .map_err(|why| ArgumentError::new("server", why))
    }

    fn url(&self) -> String {
        if self.server.contains("://") {
            self.server.clone()
        } else {
            format!("http://{}", self.server)
        }
    }

    fn client(&self) -> HttpClientArguments {
        HttpClientArguments {
            proxy_from_environment: true,
            tls_config: Some(TlsConfig {
                ca_file: self.ca_file.clone(),
                cert_file: self.cert_file.clone(),
                key_file: self.key_file.clone(),
                server_name: self.server_name.clone(),
                insecure_skip_verify: self.insecure_skip_verify,
                ..TlsConfig::default()
            })
            .filter(|tls| *tls != TlsConfig::default()),
            ..HttpClientArguments::default()
        }
    }
}

/// Collects metrics from one Consul cluster.
#[derive(Debug)]
pub struct ConsulSource {
    instance: String,
    consul: ConsulCollector,
}

impl MetricsSource for ConsulSource {
    type Arguments = Arguments;

    const JOB: &'static str = "consul";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
        let mut client = arguments.client();
        match variable("CONSUL_HTTP_TOKEN") {
            Some(token) => client.bearer_token = Some(Secret::new(token)),
            None => {
                let file = variable("CONSUL_HTTP_TOKEN_FILE");
                client.bearer_token_file = file.unwrap_or_default();
            }
        }
        let (url, client) = client.at(&arguments.url())?;
        let web = http_transport(&url, &client, arguments.timeout, MAX_RESPONSE_BYTES)?;
        let options = ConsulOptions {
            allow_stale: arguments.allow_stale,
            require_consistent: arguments.require_consistent,
            key_prefix: arguments.kv_prefix,
            key_filter: search(&arguments.kv_filter).map_err(|error| error.to_string())?,
            health_summary: arguments.generate_health_summary,
            concurrent_requests: arguments.concurrent_request_limit,
            limit: LIMIT,
        };
        let instance = instance_label(&url);
        Ok(Self {
            consul: ConsulCollector::new(web, instance.clone(), options),
            instance,
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.consul.collect(page).await;
        Ok(())
    }
}
