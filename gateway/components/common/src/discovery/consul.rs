//! Asks Consul for the instances of its services, again and again.
//!
//! ```alloy
//! discovery.consul "services" {
//!     server   = "consul:8500"
//!     services = ["web", "api"]
//! }
//! ```

use std::{collections::BTreeMap, time::Duration};

use engine::discovery::Target;
use futures::{StreamExt, TryStreamExt, stream};
use http::Uri;
use serde_json::Value;
use syntax::Secret;

use super::{
    json::{Labels, ask, below, joined, list, text},
    source::{Looking, TargetSource},
};
use crate::blocks::http_client::{BasicAuth, HttpClient, HttpClientArguments};

/// Services that are asked for at the same time.
const QUESTIONS_AT_ONCE: usize = 16;

/// The header that says in whose name is asked.
const TOKEN: &str = "X-Consul-Token";

/// Which services are looked for, and where.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Host and port of Consul.
    #[attr(default = "localhost:8500")]
    pub server: String,
    /// Token of Consul's own.
    #[attr]
    pub token: Option<Secret>,
    /// Data center to ask about; without it, the server's own.
    #[attr(default)]
    pub datacenter: String,
    /// Namespace, which only Consul Enterprise has.
    #[attr(default)]
    pub namespace: String,
    /// Administrative partition, which only Consul Enterprise has.
    #[attr(default)]
    pub partition: String,
    /// What stands between the tags in their label, and around them.
    #[attr(default = ",")]
    pub tag_separator: String,
    /// `http` or `https`.
    #[attr(default = "http")]
    pub scheme: String,
    /// Name, if there is no block that says in whose name is asked.
    #[attr(default)]
    pub username: String,
    /// Password for `username`.
    #[attr]
    pub password: Option<Secret>,
    /// Whether a server may answer that is not the leader: much cheaper for Consul, and a little behind.
    #[attr(default = true)]
    pub allow_stale: bool,
    /// Names of the services; all, if there is none.
    #[attr(default)]
    pub services: Vec<String>,
    /// Tags that a service must have, all of them.
    #[attr(default)]
    pub tags: Vec<String>,
    /// What the metadata of a node must say.
    #[attr(default)]
    pub node_meta: BTreeMap<String, String>,
    /// How often Consul is asked.
    #[attr(default = "30s")]
    pub refresh_interval: Duration,
    #[squash]
    pub client: HttpClientArguments,
}

impl Arguments {
    /// # Errors
    /// What is wrong: the argument, and a sentence.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if self.refresh_interval.is_zero() {
            return Err(("refresh_interval", "must be above zero".to_owned()));
        }
        let place = self.client.at(&self.url());
        place.map(drop).map_err(|why| ("server", why))
    }

    fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.server)
    }
}

/// A Consul.
#[derive(Debug)]
pub struct Consul {
    arguments: Arguments,
    url: Uri,
    client: HttpClient,
}

/// The component.
pub type Component = Looking<Consul>;

impl TargetSource for Consul {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_consul_rpc_failures";

    fn new(arguments: Arguments) -> Result<Self, String> {
        let place = arguments.client.at(&arguments.url());
        let (url, mut client) = place.map_err(|why| format!("server {why}"))?;
        if !client.has_credentials() && !arguments.username.is_empty() {
            client.basic_auth = Some(BasicAuth {
                password: arguments.password.clone(),
                password_file: String::new(),
                username: arguments.username.clone(),
            });
        }
        // As one of the client's headers it goes to no other host.
        if let Some(token) = arguments
            .token
            .clone()
            .filter(|token| !token.expose().is_empty())
        {
            client.http_headers.insert(TOKEN.to_owned(), vec![token]);
        }
        Ok(Self {
            client: HttpClient::new(&client)?,
            arguments,
            url,
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, String> {
        let datacenter = match self.arguments.datacenter.as_str() {
            "" => text(&self.ask("/v1/agent/self", &[]).await?["Config"]["Datacenter"]),
            datacenter => datacenter.to_owned(),
        };
        let found = stream::iter(self.services().await?)
            .map(|name| self.instances(name, &datacenter))
            .buffer_unordered(QUESTIONS_AT_ONCE);
        let found: Vec<Vec<Target>> = found.try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }
}

impl Consul {
    async fn ask(&self, path: &str, tags: &[String]) -> Result<Value, String> {
        let arguments = &self.arguments;
        let nodes: Vec<String> = arguments
            .node_meta
            .iter()
            .map(|(name, value)| format!("{name}:{value}"))
            .collect();
        let single = [
            ("dc", &arguments.datacenter),
            ("ns", &arguments.namespace),
            ("partition", &arguments.partition),
        ];
        let single = single.into_iter().filter(|(_, value)| !value.is_empty());
        let all = single
            .chain(nodes.iter().map(|node| ("node-meta", node)))
            .chain(tags.iter().map(|tag| ("tag", tag)));
        let mut parameters: Vec<_> = all.map(|(name, value)| (name, value.as_str())).collect();
        if arguments.allow_stale {
            parameters.push(("stale", ""));
        }
        let url = below(&self.url, path, &parameters)?;
        ask(&self.client, &url).await
    }

    /// The names of the services that are wanted.
    async fn services(&self) -> Result<Vec<String>, String> {
        let Arguments { services, tags, .. } = &self.arguments;
        if !services.is_empty() && tags.is_empty() {
            return Ok(services.clone());
        }
        let catalog = self.ask("/v1/catalog/services", &[]).await?;
        let known = catalog.as_object().into_iter().flatten();
        let wanted = known.filter(|(name, its)| {
            let has = |tag: &String| list(its).iter().any(|its| its == tag.as_str());
            (services.is_empty() || services.contains(name)) && tags.iter().all(has)
        });
        Ok(wanted.map(|(name, _)| name.clone()).collect())
    }

    async fn instances(&self, name: String, datacenter: &str) -> Result<Vec<Target>, String> {
        let encoded =
            percent_encoding::utf8_percent_encode(&name, percent_encoding::NON_ALPHANUMERIC);
        let path = format!("/v1/health/service/{encoded}");
        let found = self.ask(&path, &self.arguments.tags).await?;
        let target =
            |found: &Value| target(found, &name, datacenter, &self.arguments.tag_separator);
        Ok(list(&found).iter().map(target).collect())
    }
}

/// The target that an instance of a service is.
fn target(found: &Value, name: &str, datacenter: &str, tag_separator: &str) -> Target {
    let (node, service) = (&found["Node"], &found["Service"]);
    let mut labels = Labels::new("__meta_consul_");
    labels.set_text("service", name);
    labels.set_text("dc", datacenter);
    labels.set_text("health", health(&found["Checks"]));
    labels.set_text("tags", joined(&service["Tags"], tag_separator));
    for (name, value) in [
        ("address", &node["Address"]),
        ("node", &node["Node"]),
        ("namespace", &service["Namespace"]),
        ("partition", &service["Partition"]),
        ("service_address", &service["Address"]),
        ("service_port", &service["Port"]),
        ("service_id", &service["ID"]),
    ] {
        labels.set(name, value);
    }
    labels.set_each("metadata_", &node["Meta"]);
    labels.set_each("service_metadata_", &service["Meta"]);
    labels.set_each("tagged_address_", &node["TaggedAddresses"]);
    // A service may be registered through another node than its own.
    let own = text(&service["Address"]);
    let host = if own.is_empty() {
        text(&node["Address"])
    } else {
        own
    };
    labels.at(&host, text(&service["Port"]))
}

/// What all checks of an instance say together: the worst of it.
fn health(checks: &Value) -> &'static str {
    let is = |word: &str| list(checks).iter().any(|check| check["Status"] == word);
    let is_maintained = list(checks).iter().any(|check| {
        let id = text(&check["CheckID"]);
        id == "_node_maintenance" || id.starts_with("_service_maintenance:")
    });
    match () {
        () if is_maintained => "maintenance",
        () if is("critical") => "critical",
        () if is("warning") => "warning",
        () => "passing",
    }
}
