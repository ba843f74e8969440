//! Discovers targets by polling a node's kubelet for pods.
//!
//! ```alloy
//! discovery.kubelet "pods" {
//!     url        = "https://localhost:10250"
//!     namespaces = ["shop"]
//! }
//! ```

use std::time::Duration;

use engine::{discovery::Target, graph::ComponentError};
use http::Uri;
use kubernetes::{pod::CachedPod, pod_object::PodObject, watch::Cacheable};
use serde::Deserialize;
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments},
};

use super::{
    json::{fetch_json, join_url},
    kubernetes::of_pod,
    source::{PollingDiscovery, TargetSource},
};

/// Arguments of `discovery.kubelet`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// URL of the kubelet.
    #[attr(default = "https://localhost:10250")]
    url: String,
    /// How often to refresh the targets.
    #[attr(default = "5s")]
    refresh_interval: Duration,
    /// Namespaces to discover pods in. If empty, all namespaces are used.
    #[attr(default)]
    namespaces: Vec<String>,
    #[squash]
    client: HttpClientArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        let endpoint = self.client.at(&self.url);
        endpoint
            .map(drop)
            .map_err(|why| ArgumentError::new("url", why))
    }
}

/// A kubelet client.
#[derive(Debug)]
pub struct KubeletDiscovery {
    arguments: Arguments,
    url: Uri,
    client: HttpClient,
}

/// The `discovery.kubelet` component.
pub type Component = PollingDiscovery<KubeletDiscovery>;

#[derive(Deserialize)]
struct PodList {
    items: Option<Vec<PodObject>>,
}

impl TargetSource for KubeletDiscovery {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_kubelet_failures";

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let endpoint = arguments.client.at(&arguments.url);
        let (url, client) = endpoint.map_err(|why| format!("url {why}"))?;
        Ok(Self {
            client: HttpClient::new(&client)?,
            url: join_url(&url, "/pods", &[])?,
            arguments,
        })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, ComponentError> {
        let found = fetch_json(&self.client, &self.url).await?;
        let found: PodList = serde_json::from_value(found).map_err(|error| {
            format!(
                "response from {} is not a valid pod list: {error}",
                self.url
            )
        })?;
        let wanted = &self.arguments.namespaces;
        let is_wanted = |pod: &CachedPod| {
            wanted.is_empty() || wanted.iter().any(|wanted| **wanted == *pod.namespace)
        };
        let pods = found.items.into_iter().flatten().map(CachedPod::keep);
        Ok(pods
            .filter(is_wanted)
            .flat_map(|pod| of_pod(&pod))
            .collect())
    }
}
