//! Fetches a second configuration from a server and runs it alongside the local one.
//!
//! The two configurations are isolated. Errors in the remote configuration are reported to the
//! server and do not affect running components. With a `verify` block, a configuration that stops
//! data from arriving is reverted.
//!
//! ```alloy
//! remotecfg {
//!     url        = "https://fleet.example"
//!     id         = constants.hostname
//!     attributes = {env = "prod"}
//! }
//! ```

mod api;
mod backlog;
mod cache;
mod collapse;
mod decision;
mod host;
pub mod messages;
mod metrics;
mod new_problems;
mod period;
mod poller;
mod replay;
mod revision;
mod rollout;
mod snapshot;
mod verdict_note;
mod verify;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    graph::{self, ComponentContext, ComponentError},
    services::RemoteGraphHandle,
};
use support::{
    ArgumentError,
    blocks::http_client::{HttpClient, HttpClientArguments, url},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::revision::Revision;
pub(crate) use self::snapshot::ID_PREFIX;
use self::{
    api::RemoteConfigClient,
    cache::{ConfigCache, load_or_create_id},
    host::ProcessHost,
    metrics::RemoteConfigMetrics,
    poller::{CollectorIdentity, ConfigPoller},
    rollout::{Rollout, RolloutStatus},
    verify::VerifyBlock,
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
    /// The unique ID of this gateway. Defaults to the ID that Corten or Alloy has saved under the
    /// storage path, or else to a new random one.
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
    /// Puts each new configuration on trial, and reverts it if data stops arriving. Specific to
    /// Corten.
    #[block]
    verify: Option<VerifyBlock>,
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
        let (mut poller, rollout) = self.build_tasks(remote_graph.clone())?;
        tokio::select! {
            () = stop.cancelled() => {}
            () = Box::pin(poller.run()) => {}
            () = Box::pin(rollout.run()) => {}
        }
        // After a reload, the new instance keeps the registration.
        if remote_graph.is_last() {
            poller.leave().await;
        }
        Ok(())
    }
}

impl Component {
    fn build_tasks(
        &self,
        remote_graph: Arc<RemoteGraphHandle>,
    ) -> Result<(ConfigPoller, Rollout<ProcessHost>), ComponentError> {
        let Arguments {
            id,
            name,
            poll_frequency,
            url,
            verify,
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
        services
            .remote_graph()
            .cache_scope()
            .send_replace(format!("{url}\n{id}"));
        let attributes = self.arguments.all_attributes();
        let identity = CollectorIdentity {
            id,
            name: name.clone(),
            attributes,
            poll_frequency: *poll_frequency,
        };

        let host = ProcessHost {
            services: services.clone(),
            graph: remote_graph,
            // The version is excluded so that the cached configuration survives upgrades.
            cache: ConfigCache::new(storage, url, &identity.id, &self.arguments.attributes),
            metrics: RemoteConfigMetrics::new(services.metrics()),
        };
        let api = RemoteConfigClient::new(self.client.clone(), url);
        let (offer_sender, offers) = watch::channel(None);
        let (status_sender, status) = watch::channel(RolloutStatus::default());
        Ok((
            ConfigPoller::new(api, identity, self.ctx.clone(), offer_sender, status),
            Rollout::new(host, *verify, *poll_frequency, offers, status_sender),
        ))
    }
}
