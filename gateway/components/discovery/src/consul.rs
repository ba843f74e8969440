//! Discovers targets by polling Consul for service instances.
//!
//! ```alloy
//! discovery.consul "services" {
//!     server   = "consul:8500"
//!     services = ["web", "api"]
//! }
//! ```

use std::{collections::BTreeMap, time::Duration};

use engine::{discovery::Target, graph::ComponentError};
use futures::{StreamExt, TryStreamExt, stream};
use http::Uri;
use serde_json::Value;
use support::{
    ArgumentError,
    blocks::http_client::{BasicAuth, HttpClient, HttpClientArguments},
};
use syntax::Secret;

use super::{
    json::{PrefixedLabels, as_list, fetch_json, join_enclosed, join_url, to_text},
    source::{PollingDiscovery, TargetSource},
};

/// Maximum number of services queried concurrently.
const CONCURRENT_REQUESTS_MAX: usize = 16;

/// The header that carries the ACL token.
const TOKEN: &str = "X-Consul-Token";

/// Arguments of `discovery.consul`.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Address of the Consul server, as `host:port` or as a URL with a scheme and an optional path
    /// prefix.
    #[attr(default = "localhost:8500")]
    pub server: String,
    /// Consul ACL token. Defaults to the contents of the file in `CONSUL_HTTP_TOKEN_FILE`, and then
    /// to `CONSUL_HTTP_TOKEN`.
    #[attr]
    pub token: Option<Secret>,
    /// Datacenter to query. Defaults to the server's.
    #[attr(default)]
    pub datacenter: String,
    /// Namespace to query. Consul Enterprise only. Defaults to `CONSUL_NAMESPACE`.
    #[attr(default)]
    pub namespace: String,
    /// Admin partition to query. Consul Enterprise only. Defaults to `CONSUL_PARTITION`.
    #[attr(default)]
    pub partition: String,
    /// Separator that joins and surrounds the tags in their label.
    #[attr(default = ",")]
    pub tag_separator: String,
    /// URL scheme: `http` or `https`. A scheme in `server` overrides it, except that `https` is
    /// never downgraded.
    #[attr(default = "http")]
    pub scheme: String,
    /// Username for basic authentication, if no other authentication is configured.
    #[attr(default)]
    pub username: String,
    /// Password for `username`.
    #[attr]
    pub password: Option<Secret>,
    /// Whether to allow responses from servers other than the leader. They are much cheaper for
    /// Consul, but may be slightly stale.
    #[attr(default = true)]
    pub allow_stale: bool,
    /// Services to discover. If empty, all services are discovered.
    #[attr(default)]
    pub services: Vec<String>,
    /// Tags that a service must have. All are required.
    #[attr(default)]
    pub tags: Vec<String>,
    /// Node metadata that must match.
    #[attr(default)]
    pub node_meta: BTreeMap<String, String>,
    /// How often to refresh the targets.
    #[attr(default = "30s")]
    pub refresh_interval: Duration,
    #[squash]
    pub client: HttpClientArguments,
}

impl Arguments {
    /// # Errors
    /// Fails if an argument is invalid.
    pub fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        let endpoint = self.client.at(&self.url());
        endpoint
            .map(drop)
            .map_err(|why| ArgumentError::new("server", why))
    }

    /// Fills unset arguments from the environment variables of Consul's Go client.
    fn with_environment(
        mut self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ComponentError> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        for (value, name) in [
            (&mut self.namespace, "CONSUL_NAMESPACE"),
            (&mut self.partition, "CONSUL_PARTITION"),
        ] {
            if value.is_empty() {
                *value = variable(name).unwrap_or_default();
            }
        }
        if self
            .token
            .as_ref()
            .is_none_or(|token| token.expose().is_empty())
        {
            let token = match variable("CONSUL_HTTP_TOKEN_FILE") {
                Some(path) => Some(std::fs::read_to_string(&path).map_err(|error| {
                    format!("cannot read {path} in CONSUL_HTTP_TOKEN_FILE: {error}")
                })?),
                None => variable("CONSUL_HTTP_TOKEN"),
            };
            self.token =
                token.map(|token| Secret::new(token.trim_start_matches('\u{feff}').trim()));
        }
        Ok(self)
    }

    /// Like Consul's Go client, accepts a scheme in `server` but never downgrades to HTTP.
    fn url(&self) -> String {
        match self.server.split_once("://") {
            Some(("http", rest)) => format!("{}://{rest}", self.scheme),
            Some(_) => self.server.clone(),
            None => format!("{}://{}", self.scheme, self.server),
        }
    }
}

/// A Consul client.
#[derive(Debug)]
pub struct ConsulDiscovery {
    arguments: Arguments,
    url: Uri,
    client: HttpClient,
}

/// The `discovery.consul` component.
pub type Component = PollingDiscovery<ConsulWithEnvironment>;

/// Adds defaults from the environment. `ScrapeConfig` resources do not get them, because their
/// authors could direct Corten's own token to any server.
#[derive(Debug)]
pub struct ConsulWithEnvironment(pub(crate) ConsulDiscovery);

impl TargetSource for ConsulWithEnvironment {
    type Arguments = Arguments;
    const FAILURES: &'static str = ConsulDiscovery::FAILURES;

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let arguments = arguments.with_environment(|name| std::env::var(name).ok())?;
        ConsulDiscovery::new(arguments).map(Self)
    }

    fn refresh_interval(&self) -> Duration {
        self.0.refresh_interval()
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        self.0.targets().await
    }
}

impl TargetSource for ConsulDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_consul_rpc_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let endpoint = arguments.client.at(&arguments.url());
        let (url, mut client) = endpoint.map_err(|why| format!("server {why}"))?;
        if !client.has_credentials() && !arguments.username.is_empty() {
            client.basic_auth = Some(BasicAuth {
                password: arguments.password.clone(),
                password_file: String::new(),
                username_file: String::new(),
                username: arguments.username.clone(),
            });
        }
        // As a client header, the token is not sent to other hosts after a redirect.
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

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let datacenter = match self.arguments.datacenter.as_str() {
            "" => to_text(&self.query("/v1/agent/self", &[]).await?["Config"]["Datacenter"]),
            datacenter => datacenter.to_owned(),
        };
        let found = stream::iter(self.services().await?)
            .map(|name| self.instances(name, &datacenter))
            .buffer_unordered(CONCURRENT_REQUESTS_MAX);
        let found: Vec<Vec<Target>> = found.try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }
}

impl ConsulDiscovery {
    pub(crate) async fn query(&self, path: &str, tags: &[String]) -> Result<Value, ComponentError> {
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
        let url = join_url(&self.url, path, &parameters)?;
        fetch_json(&self.client, &url).await
    }

    /// Returns the names of the matching services.
    async fn services(&self) -> Result<Vec<String>, ComponentError> {
        let Arguments { services, tags, .. } = &self.arguments;
        if !services.is_empty() && tags.is_empty() {
            return Ok(services.clone());
        }
        let catalog = self.query("/v1/catalog/services", &[]).await?;
        let known = catalog.as_object().into_iter().flatten();
        let wanted = known.filter(|(name, its)| {
            let has = |tag: &String| as_list(its).iter().any(|its| its == tag.as_str());
            (services.is_empty() || services.contains(name)) && tags.iter().all(has)
        });
        Ok(wanted.map(|(name, _)| name.clone()).collect())
    }

    async fn instances(
        &self,
        name: String,
        datacenter: &str,
    ) -> Result<Vec<Target>, ComponentError> {
        let encoded =
            percent_encoding::utf8_percent_encode(&name, percent_encoding::NON_ALPHANUMERIC);
        let path = format!("/v1/health/service/{encoded}");
        let found = self.query(&path, &self.arguments.tags).await?;
        let target = |found: &Value| {
            instance_target(found, &name, datacenter, &self.arguments.tag_separator)
        };
        Ok(as_list(&found).iter().map(target).collect())
    }
}

/// Converts a service instance to a target.
fn instance_target(instance: &Value, name: &str, datacenter: &str, tag_separator: &str) -> Target {
    let node = &instance["Node"];
    let service = &instance["Service"];

    let mut labels = PrefixedLabels::new("__meta_consul_");
    labels.set_text("service", name);
    labels.set_text("dc", datacenter);
    labels.set_text("health", worst_status(&instance["Checks"]));
    labels.set_text("tags", join_enclosed(&service["Tags"], tag_separator));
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

    // A service may have a different address than the node it is registered on.
    let own = to_text(&service["Address"]);
    let host = if own.is_empty() {
        to_text(&node["Address"])
    } else {
        own
    };
    labels.at(&host, to_text(&service["Port"]))
}

/// Returns the worst status of an instance's health checks.
fn worst_status(checks: &Value) -> &'static str {
    let is = |word: &str| as_list(checks).iter().any(|check| check["Status"] == word);
    let is_maintained = as_list(checks).iter().any(|check| {
        let id = to_text(&check["CheckID"]);
        id == "_node_maintenance" || id.starts_with("_service_maintenance:")
    });
    match () {
        () if is_maintained => "maintenance",
        () if is("critical") => "critical",
        () if is("warning") => "warning",
        () => "passing",
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn arguments_take_precedence_over_the_environment() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "from file\r\n").unwrap();
        let path = file.path().to_str().unwrap();
        for (text, token_file, token, namespace) in [
            ("", "", "CONSUL_HTTP_TOKEN", "CONSUL_NAMESPACE"),
            ("", path, "from file", "CONSUL_NAMESPACE"),
            ("token = \"a\"\nnamespace = \"b\"", path, "a", "b"),
        ] {
            let variable = |name: &str| match name {
                "CONSUL_HTTP_TOKEN_FILE" => Some(token_file.to_owned()),
                name => Some(name.to_owned()),
            };
            let arguments = decode::<Arguments>(text)
                .unwrap()
                .with_environment(variable)
                .unwrap();
            assert_eq!(arguments.token.unwrap().expose(), token);
            assert_eq!(arguments.namespace, namespace);
        }
    }

    #[test]
    fn server_may_have_a_scheme_and_a_path_prefix() {
        for (server, scheme, expected) in [
            ("consul:8500", "http", "http://consul:8500/v1/agent"),
            ("http://consul:8500", "http", "http://consul:8500/v1/agent"),
            ("https://consul/api/", "http", "https://consul/api/v1/agent"),
            (
                "http://consul:8501",
                "https",
                "https://consul:8501/v1/agent",
            ),
        ] {
            let arguments = decode(&format!("server = {server:?}\nscheme = {scheme:?}"));
            let consul = ConsulDiscovery::new(arguments.unwrap()).unwrap();
            assert_eq!(join_url(&consul.url, "/v1/agent", &[]).unwrap(), expected);
        }
        let error = decode::<Arguments>("server = \"unix://consul/socket\"").unwrap_err();
        assert!(error.contains("must start with http://"), "{error}");
    }
}
