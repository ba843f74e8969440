//! Serves configurations to the `remotecfg` blocks of Corten and Alloy, with canaries.
//!
//! This example runs behind a proxy that terminates TLS.
//!
//! ```alloy
//! fleet.server "edges" {
//!     insecure = true
//!
//!     http {
//!         listen_address = "127.0.0.1"
//!         listen_port    = 14320
//!         auth           = otelcol.auth.bearer.edges.handler
//!     }
//!
//!     group "stores" {
//!         match   = {role = "store"}
//!         content = local.file.stores.content
//!     }
//! }
//!
//! local.file "stores" {
//!     filename = "/etc/corten/stores.alloy"
//! }
//!
//! local.file "token" {
//!     filename  = "/etc/corten/token"
//!     is_secret = true
//! }
//!
//! otelcol.auth.bearer "edges" {
//!     token = local.file.token.content
//! }
//! ```

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    graph::{self, ComponentContext, ComponentError, Health},
    net::ListenAddress,
};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};
use support::{
    ArgumentError,
    blocks::http_server::{HttpServer, HttpServerTls},
};
use tokio_util::sync::CancellationToken;

use super::{
    groups::{FleetGroup, GroupBlock},
    listing::{FleetListing, FleetSettings, FleetState, InventoryService},
    service::FleetService,
};

/// How often the metrics are updated. Each update merges the inventories of all nodes.
const UPDATE_INTERVAL: Duration = Duration::from_secs(30);

/// Arguments of `fleet.server`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// How long an edge stays in the inventory after its last request.
    #[attr(default = "24h")]
    expire_after: Duration,
    /// Allows a listener without TLS. Configurations and credentials then travel unencrypted.
    #[attr(default = false)]
    insecure: bool,
    /// Maximum number of edges per group on each node. Further edges are served, but not listed.
    #[attr(default = 50000)]
    max_edges: u32,
    /// How long after its last request an edge counts as silent. A Corten edge gets at least three
    /// of its poll intervals.
    #[attr(default = "5m")]
    silent_after: Duration,
    /// A set of edges and its configuration. The first matching group applies.
    #[block(name = "group", min = 1)]
    groups: Vec<GroupBlock>,
    /// Configures the listener, its TLS and its login.
    #[block]
    http: HttpServer,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.http.tls.is_none() && !self.insecure {
            let reason = "needs a tls block, because configurations contain credentials; set \
                          insecure = true to serve them unencrypted";
            return Err(ArgumentError::new("http", reason));
        }
        if self.max_edges == 0 {
            return Err(ArgumentError::new("max_edges", "must be greater than 0"));
        }
        if self.silent_after.is_zero() || self.silent_after >= self.expire_after {
            let reason = "must be greater than 0 and less than expire_after";
            return Err(ArgumentError::new("silent_after", reason));
        }
        let mut names = HashSet::new();
        match self
            .groups
            .iter()
            .find(|group| !names.insert(group.name.clone()))
        {
            Some(group) => Err(ArgumentError::new(
                "group",
                format!(
                    "{:?} is duplicated; give each group a unique label",
                    group.name
                ),
            )),
            None => Ok(()),
        }
    }
}

/// The `fleet.server` component.
pub struct Component {
    http: HttpServer,
    settings: Arc<FleetSettings>,
    state: Arc<FleetState>,
    ctx: ComponentContext,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EdgeCountLabels {
    component_id: String,
    group: String,
    state: &'static str,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Check the certificates and the auth handler now, so that an invalid one fails the reload.
        arguments.http.server()?;
        let state = ctx.reload_state::<FleetState>();
        let running = state.settings.load_full();
        let groups = arguments.groups.iter();
        let settings = FleetSettings {
            groups: groups
                .map(|block| FleetGroup::new(block, &running.groups))
                .collect(),
            max_edges: arguments.max_edges as usize,
            silent_after: arguments.silent_after,
            expire_after: arguments.expire_after,
        };
        // Only validation has no storage. A running gateway must go on serving the other groups.
        if ctx.services().storage().is_none()
            && let Some(error) = settings.groups.iter().find_map(FleetGroup::content_error)
        {
            return Err(error.to_owned().into());
        }
        Ok(Self {
            http: arguments.http,
            settings: Arc::new(settings),
            state,
            ctx,
        })
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        self.http.address().into_iter().collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.state.settings.store(self.settings.clone());
        for error in self
            .settings
            .groups
            .iter()
            .filter_map(FleetGroup::content_error)
        {
            tracing::error!(component = %self.ctx.id(), "edges keep their configuration, because {error}");
        }
        let cluster = self.ctx.services().cluster();
        let inventory = Arc::new(InventoryService(self.state.clone()));
        let _registration = cluster.serve(self.ctx.id(), inventory);
        let service = FleetService {
            clients: self.http.identification(None)?,
            read_timeout: self.http.read_timeout(),
            settings: self.settings.clone(),
            state: self.state.clone(),
            ctx: self.ctx.clone(),
        };
        tokio::select! {
            served = self.http.serve(&self.ctx, service, stop) => served,
            () = self.update_periodically() => Ok(()),
        }
    }
}

impl Component {
    async fn update_periodically(&self) {
        loop {
            self.state.inventory.lock().expire(&self.settings);
            let listing = self
                .state
                .list(self.ctx.services().cluster(), self.ctx.id())
                .await;
            self.update_metrics(&listing);
            self.ctx.report(match self.find_problem(&listing) {
                Some(problem) => Health::unhealthy(problem),
                None => Health::healthy("serving configurations"),
            });
            drop(listing);
            tokio::time::sleep(UPDATE_INTERVAL).await;
        }
    }

    fn update_metrics(&self, listing: &FleetListing) {
        let mut counts = BTreeMap::<_, i64>::new();
        for edge in &listing.edges {
            *counts.entry((&edge.group, edge.state())).or_default() += 1;
        }
        let gauges: Family<EdgeCountLabels, Gauge> = self.ctx.services().metrics().family(
            "corten_fleet_edges",
            "Number of edges of the whole cluster, by group and state",
        );
        gauges.clear();
        for ((group, state), count) in counts {
            let labels = EdgeCountLabels {
                component_id: self.ctx.id().to_string(),
                group: group.clone(),
                state,
            };
            gauges.get_or_create(&labels).set(count);
        }
    }

    fn find_problem(&self, listing: &FleetListing) -> Option<&str> {
        let policy = self.ctx.services().tenants().policy(self.ctx.id());
        let has_login = self.http.auth.is_some()
            || self
                .http
                .tls
                .as_ref()
                .is_some_and(HttpServerTls::verifies_clients)
            || policy.is_some_and(|policy| policy.credentials.is_some());
        if !has_login {
            return Some(
                "no login is configured, so every edge is refused; set auth, verify client \
                 certificates, or add logins to the tenancy block",
            );
        }
        if let Some(error) = self
            .settings
            .groups
            .iter()
            .find_map(FleetGroup::content_error)
        {
            return Some(error);
        }
        if listing.truncated_groups.iter().any(|name| !name.is_empty()) {
            return Some("a group is full, so some edges are not listed; raise max_edges");
        }
        self.settings
            .groups
            .iter()
            .find_map(|group| group.canary_error.as_deref())
    }
}
