//! Shows the metrics of Consul, as `consul_exporter` does: its members, services, their checks, and values of keys.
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
//! Where Consul asks for a token, it is that of the environment variable `CONSUL_HTTP_TOKEN`, or of the file that
//! `CONSUL_HTTP_TOKEN_FILE` names. It needs `read` on nodes, services, agents, and on the keys that are shown.
//! `consul_up` is 0 while a question is not answered; what is known is shown all the same.

use std::{env, time::Duration};

use collectors::consul::{Consul, Options};
use common::blocks::http_client::{HttpClientArguments, TlsConfig};
use engine::{graph::ComponentContext, relabel::search, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::Secret;

use super::{
    MetricsSource,
    web::{instance, web},
};

/// How long the questions about all services may take: less than a scrape, which is to show the rest.
const LIMIT: Duration = Duration::from_secs(8);

/// Bytes of an answer: a check takes some hundreds, and there are clusters with a hundred thousand.
const ANSWER_BYTES: usize = 64 << 20;

/// Which agent is asked, and for what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// An agent or server of Consul.
    #[attr(default = "http://localhost:8500")]
    server: String,
    /// Path of a file with the authorities that may vouch for the server; the system's if none is set.
    #[attr(file, default)]
    ca_file: String,
    /// Path of the certificate shown to the server.
    #[attr(file, default)]
    cert_file: String,
    /// Path of the key of `cert_file`.
    #[attr(file, default)]
    key_file: String,
    /// The name that the server's certificate must carry, if not the host that is asked.
    #[attr(default)]
    server_name: String,
    /// How long each answer may take.
    #[attr(default = "500ms")]
    timeout: Duration,
    /// Whether any server is believed to be the right one: whoever is on the way can then read and change what is
    /// sent.
    #[attr(default = false)]
    insecure_skip_verify: bool,
    /// Questions about services that are under way at most. 0 stands for 50.
    #[attr(default)]
    concurrent_request_limit: usize,
    /// Whether any server of Consul may answer, and not only the leader.
    #[attr(default = true)]
    allow_stale: bool,
    /// Whether the leader makes sure that it still is one before it answers. It goes before `allow_stale`.
    #[attr(default = false)]
    require_consistent: bool,
    /// Where the keys begin whose values are shown, if they are numbers. None are without it.
    #[attr(default)]
    kv_prefix: String,
    /// Which of these keys are shown, as a regular expression.
    #[attr(default = ".*")]
    kv_filter: String,
    /// Whether each service is asked for its instances, their health and tags: a question for each.
    #[attr(default = true)]
    generate_health_summary: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.cert_file.is_empty() != self.key_file.is_empty() {
            return Err(("cert_file", "and key_file belong together".to_owned()));
        }
        let filter = search(&self.kv_filter);
        filter.map_err(|error| ("kv_filter", error.to_string()))?;
        let at = self.client().at(&self.url());
        at.map(drop).map_err(|why| ("server", why))
    }

    fn url(&self) -> String {
        match self.server.contains("://") {
            true => self.server.clone(),
            false => format!("http://{}", self.server),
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

/// A cluster.
#[derive(Debug)]
pub struct Cluster {
    instance: String,
    consul: Consul,
}

impl MetricsSource for Cluster {
    type Arguments = Arguments;

    const JOB: &'static str = "consul";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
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
        let web = web(&url, &client, arguments.timeout, ANSWER_BYTES)?;
        let options = Options {
            allow_stale: arguments.allow_stale,
            require_consistent: arguments.require_consistent,
            key_prefix: arguments.kv_prefix,
            key_filter: search(&arguments.kv_filter).map_err(|error| error.to_string())?,
            health_summary: arguments.generate_health_summary,
            concurrent_requests: arguments.concurrent_request_limit,
            limit: LIMIT,
        };
        let instance = instance(&url);
        Ok(Self {
            consul: Consul::new(web, instance.clone(), options),
            instance,
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.consul.collect(page).await;
        Ok(())
    }
}
