//! Fetches a second configuration from a server, and runs it beside the one from the files.
//!
//! The two know nothing of each other: what is wrong with the one from the server is reported to the
//! server, and takes nothing away from what runs.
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
mod follower;
pub mod messages;
mod meters;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::blocks::http_client::{HttpClient, HttpClientArguments, url};
use tokio_util::sync::CancellationToken;

use self::{
    api::Api,
    cache::{Cache, identifier},
    follower::{Follower, Identity},
    meters::Meters,
};
use crate::{
    graph::{self, ComponentContext, Health},
    services::BesideHold,
};

/// The least time between two polls, as in Alloy.
const POLL_FREQUENCY_MIN: Duration = Duration::from_secs(10);

/// What attributes that the gateway tells by itself begin with.
const RESERVED: &str = "collector.";

/// The `remotecfg` block.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// What the server decides by, beside `collector.os` and `collector.version`, which are added.
    #[attr(default)]
    attributes: BTreeMap<String, String>,
    /// Who this gateway is. By default an identifier that is made up once and kept under the
    /// storage path.
    #[attr]
    id: Option<String>,
    /// What this gateway is called.
    #[attr(default)]
    name: String,
    /// How often to ask, ten seconds at least.
    #[attr(default = "1m")]
    poll_frequency: Duration,
    /// Address of a server of the alloy-remote-config API; without it nothing happens.
    #[attr(default)]
    url: String,
    /// How it is asked.
    #[squash]
    client: HttpClientArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.poll_frequency < POLL_FREQUENCY_MIN {
            return Err(("poll_frequency", "must be at least \"10s\"".to_owned()));
        }
        if let Some(name) = self
            .attributes
            .keys()
            .find(|name| name.starts_with(RESERVED))
        {
            let reason =
                format!("has {name:?}, and names that begin with \"collector.\" are reserved");
            return Err(("attributes", reason));
        }
        if !self.url.is_empty() {
            url(&self.url).map_err(|reason| ("url", reason))?;
        }
        Ok(())
    }

    /// All that the server decides by.
    fn all_attributes(&self) -> BTreeMap<String, String> {
        let mut all = self.attributes.clone();
        let os = match std::env::consts::OS {
            // The server's rules name systems as Go does.
            "macos" => "darwin",
            os => os,
        };
        all.insert(format!("{RESERVED}os"), os.to_owned());
        let version = env!("CARGO_PKG_VERSION").to_owned();
        all.insert(format!("{RESERVED}version"), version);
        all
    }
}

/// Nothing can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// The settings, applied when it runs.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    ctx: ComponentContext,
    beside: Option<Arc<BesideHold>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Whoever comes next holds it before this one lets go, so a reload stops nothing.
        let wants = !arguments.url.is_empty();
        let beside = wants.then(|| Arc::new(ctx.services().beside().hold()));
        Ok(Self {
            client: HttpClient::new(&arguments.client)?,
            arguments,
            ctx,
            beside,
        })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let Some(beside) = self.beside.clone() else {
            stop.cancelled().await;
            return Ok(());
        };
        let (follower, ctx) = (self.follower(beside)?, &self.ctx);
        let report = |polled: Result<(), &str>| match polled {
            Ok(()) => ctx.report(Health::healthy("the server's configuration runs")),
            Err(error) => {
                tracing::error!(block = "remotecfg", "{error}");
                ctx.report(Health::unhealthy(error));
            }
        };
        follower.run(&stop, report).await;
        Ok(())
    }
}

impl Component {
    fn follower(&self, beside: Arc<BesideHold>) -> Result<Follower, String> {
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
            .ok_or("there is no folder to keep anything in")?;
        let id = match id.as_deref() {
            None | Some("") => identifier(storage)?,
            Some(id) => id.to_owned(),
        };
        let attributes = self.arguments.all_attributes();
        let identity = Identity {
            id,
            name: name.clone(),
            attributes,
            poll_frequency: *poll_frequency,
        };
        // The version changes with each upgrade, and what ran before it is still good.
        let properties = format!("{url}\n{}\n{:?}", identity.id, self.arguments.attributes);
        Ok(Follower::new(
            Api::new(self.client.clone(), url),
            identity,
            Cache::new(storage, &properties),
            beside,
            Meters::new(services.metrics()),
        ))
    }
}
