//! Fetches a second configuration from a server and runs it alongside the local one.
//!
//! The two configurations are isolated. Errors in the remote configuration are reported to the
//! server and do not affect running components.
//!
//! ```alloy
//! remotecfg {
//!     url        = "https://fleet.example"
//!     id         = constants.hostname
//!     attributes = {env = "prod"}
//! }
//! ```

mod api;
mod cache;
pub mod messages;
mod metrics;
mod poller;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    graph::{self, ComponentContext, ComponentError, Health},
    services::RemoteGraphHandle,
};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments, url},
};
use tokio_util::sync::CancellationToken;

use self::{
    api::RemoteConfigClient,
    cache::{ConfigCache, load_or_create_id},
    metrics::RemoteConfigMetrics,
    poller::{CollectorIdentity, ConfigPoller},
};

/// Minimum poll interval, as in Alloy.
const POLL_FREQUENCY_MIN: Duration = Duration::from_secs(10);

/// Prefix reserved for the attributes that the gateway sets itself.
const RESERVED: &str = "collector.";

/// The `remotecfg` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Attributes that the server uses to select a configuration. `collector.os` and
    /// `collector.version` are added automatically.
    #[attr(default)]
    attributes: BTreeMap<String, String>,
    /// The unique ID of this gateway. Defaults to a random ID that is generated once and saved
    /// under the storage path.
    #[attr]
    id: Option<String>,
    /// A human-readable name for this gateway.
    #[attr(default)]
    name: String,
    /// How often to poll the server. Must be at least 10 seconds.
    #[attr(default = "1m")]
    poll_frequency: Duration,
    /// The URL of an alloy-remote-config API server. If unset, remote configuration is disabled.
    #[attr(default)]
    url: String,
    /// HTTP client settings.
    #[squash]
    client: HttpClientArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.poll_frequency < POLL_FREQUENCY_MIN {
            return Err(ArgumentError::new(
                "poll_frequency",
                "must be at least \"10s\"",
            ));
        }
        if let Some(name) = self
            .attributes
            .keys()
            .find(|name| name.starts_with(RESERVED))
        {
            let reason =
                format!("has {name:?}, and names that begin with \"collector.\" are reserved");
            return Err(ArgumentError::new("attributes", reason));
        }
        if !self.url.is_empty() {
            url(&self.url).map_err(|reason| ArgumentError::new("url", reason))?;
        }
        Ok(())
    }

    /// The configured attributes plus the built-in ones.
    fn all_attributes(&self) -> BTreeMap<String, String> {
        let mut all = self.attributes.clone();
        let os = match std::env::consts::OS {
            // The server's rules use Go's operating system names.
            "macos" => "darwin",
            os => os,
        };
        all.insert(format!("{RESERVED}os"), os.to_owned());
        let version = env!("CARGO_PKG_VERSION").to_owned();
        all.insert(format!("{RESERVED}version"), version);
        all
    }
}

/// Polls the server while it runs.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    ctx: ComponentContext,
    remote_graph: Option<Arc<RemoteGraphHandle>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // The new instance acquires its hold before the old one releases it, so a reload does not
        // stop the remote configuration.
        let is_enabled = !arguments.url.is_empty();
        let remote_graph = is_enabled.then(|| Arc::new(ctx.services().remote_graph().hold()));
        Ok(Self {
            client: HttpClient::new(&arguments.client)?,
            arguments,
            ctx,
            remote_graph,
        })
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let Some(remote_graph) = self.remote_graph.clone() else {
            stop.cancelled().await;
            return Ok(());
        };
        let poller = self.build_poller(remote_graph)?;
        let ctx = &self.ctx;
        let report = |polled: Result<(), ComponentError>| match polled {
            Ok(()) => ctx.report(Health::healthy("the remote configuration is running")),
            Err(error) => {
                tracing::error!(block = "remotecfg", "{error}");
                ctx.report(Health::unhealthy(error.to_string()));
            }
        };
        poller.run(&stop, report).await;
        Ok(())
    }
}

impl Component {
    fn build_poller(
        &self,
        remote_graph: Arc<RemoteGraphHandle>,
    ) -> Result<ConfigPoller, ComponentError> {
        let Arguments {
            id,
            name,
            poll_frequency,
            url,
            ..
        } = &self.arguments;

        let services = self.ctx.services();
        let storage = services
            .storage()
            .ok_or("remotecfg requires a storage directory (--storage.path)")?;
        let id = match id.as_deref() {
            None | Some("") => load_or_create_id(storage)?,
            Some(id) => id.to_owned(),
        };
        let attributes = self.arguments.all_attributes();
        let identity = CollectorIdentity {
            id,
            name: name.clone(),
            attributes,
            poll_frequency: *poll_frequency,
        };

        // The version is excluded so that the cached configuration survives upgrades.
        let properties = format!("{url}\n{}\n{:?}", identity.id, self.arguments.attributes);
        Ok(ConfigPoller::new(
            RemoteConfigClient::new(self.client.clone(), url),
            identity,
            ConfigCache::new(storage, &properties),
            remote_graph,
            RemoteConfigMetrics::new(services.metrics()),
        ))
    }
}
