//! The component shared by exporters. It serves the metrics endpoint, merges concurrent scrapes
//! into one collection, and reports health.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::Arc,
    time::SystemTime,
};

use engine::{
    discovery::Target,
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, Health, StateKind,
        StatePublisher, UpdateResult,
    },
    net::ListenAddress,
    telemetry::{EndpointGuard, MetricsEndpoint, ScrapeQuery},
};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared, WeakShared},
};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use syntax::Object;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Exports;

/// The most targets whose states are listed, because a request can name any target.
const STATES_MAX: usize = 1000;

/// The part of a `prometheus.exporter.*` component that is specific to the monitored system.
pub trait MetricsSource: Sized + Send + Sync + 'static {
    /// The component's arguments.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// Suffix of the `job` label after `integrations/`. It matches Alloy's, which dashboards rely
    /// on.
    const JOB: &'static str;

    /// Creates the source without side effects.
    ///
    /// # Errors
    /// Fails if the arguments are invalid.
    fn new(arguments: Self::Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError>;

    /// Value of the `instance` label. Defaults to the host name.
    fn instance(&self) -> String {
        super::host_name()
    }

    /// The targets to export. Multi-target exporters return several, each with its own
    /// `__param_target`.
    fn targets(&self, own: Target) -> Vec<Target> {
        vec![own]
    }

    /// Prepares a change of the probed targets, and returns it with the new result of
    /// [`Self::targets`]. Returns `None` if the change needs a new source.
    fn update_targets(
        &self,
        _change: &ArgumentChange<'_, Self::Arguments>,
        _own: &Target,
    ) -> Option<(ComponentUpdate, Vec<Target>)> {
        None
    }

    /// Every address on which `run` listens.
    fn listen_addresses(&self) -> Vec<ListenAddress> {
        Vec::new()
    }

    /// Background work for the lifetime of the component, such as listening for pushed metrics.
    /// Must be cancel-safe.
    ///
    /// # Errors
    /// The engine restarts the component after a backoff.
    fn run(&self, _: &ComponentContext) -> impl Future<Output = Result<(), ComponentError>> + Send {
        std::future::pending()
    }

    /// Collects metrics into `page`. Must be cancel-safe: it is dropped when no scraper is waiting
    /// for it.
    ///
    /// # Errors
    /// Fails only if nothing could be collected. A partial failure is reported in a metric instead.
    fn collect(
        &self,
        query: &ScrapeQuery,
        page: &mut Exposition,
    ) -> impl Future<Output = Result<(), ComponentError>> + Send;
}

/// The exporter component for a [`MetricsSource`].
pub struct ExporterComponent<S> {
    ctx: ComponentContext,
    shared: Arc<CollectionCache<S>>,
    /// Opened before the previous instance stops, so that no scrape fails between the two.
    endpoint: Mutex<Option<EndpointGuard>>,
}

type CollectionFuture = BoxFuture<'static, Result<MetricsEndpoint, ComponentError>>;
type Collection = Shared<CollectionFuture>;

struct CollectionCache<S> {
    source: S,
    /// Collections in progress, by query. Concurrent scrapes with the same query share the result.
    in_flight: Mutex<HashMap<ScrapeQuery, WeakShared<CollectionFuture>>>,
    last: Mutex<Option<LastCollection>>,
    states: StatePublisher,
    /// The `target` parameters of the exported targets.
    probed: Mutex<HashSet<String>>,
}

/// Outcome of the last collection.
#[derive(Clone, Debug)]
struct LastCollection {
    at: SystemTime,
    seconds: f64,
    error: Option<String>,
}

impl<S: MetricsSource> graph::Component for ExporterComponent<S> {
    type Arguments = S::Arguments;
    type Exports = Exports;

    fn build(arguments: S::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let source = S::new(arguments, &ctx)?;
        let shared = Arc::new(CollectionCache {
            probed: Mutex::new(probed_addresses(&source.targets(own_target(&source, &ctx)))),
            source,
            in_flight: Mutex::default(),
            last: Mutex::default(),
            states: ctx.states().publisher(),
        });
        // The health is that of the last collection, whatever earlier ones returned.
        shared.states.set_working(false);
        Ok(Self {
            ctx,
            shared,
            endpoint: Mutex::default(),
        })
    }

    fn update(&self, change: ArgumentChange<'_, S::Arguments>) -> UpdateResult {
        let source = &self.shared.source;
        let Some((update, targets)) =
            source.update_targets(&change, &own_target(source, &self.ctx))
        else {
            return Ok(None);
        };
        let probed = probed_addresses(&targets);
        let shared = self.shared.clone();
        let ctx = self.ctx.clone();
        let update = ComponentUpdate::new(move || {
            update.apply();
            shared.set_probed(probed, &ctx);
        });
        Ok(Some(update.with_exports(&Exports { targets })))
    }

    fn install(&self) {
        *self.endpoint.lock() = Some(self.open_endpoint());
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        self.shared.source.listen_addresses()
    }

    fn exports(&self) -> Exports {
        let source = &self.shared.source;
        let own = own_target(source, &self.ctx);
        Exports {
            targets: source.targets(own),
        }
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let Some(last) = self.shared.last.lock().clone() else {
            return Vec::new();
        };
        let mut shown = Object::default();
        let at = humantime::format_rfc3339_seconds(last.at).to_string();
        shown.insert("last_scrape", at.into());
        shown.insert("last_scrape_duration_seconds", last.seconds.into());
        shown.insert("last_error", last.error.unwrap_or_default().into());
        vec![("exporter", shown)]
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.ctx
            .report(Health::healthy("waiting for the first scrape"));
        let installed = self.endpoint.lock().take();
        let _open = installed.unwrap_or_else(|| self.open_endpoint());
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            ended = self.shared.source.run(&self.ctx) => ended,
        }
    }
}

impl<S: MetricsSource> ExporterComponent<S> {
    fn open_endpoint(&self) -> EndpointGuard {
        let ctx = self.ctx.clone();
        let shared = self.shared.clone();
        let metrics_endpoints = self.ctx.services().metrics_endpoints();
        metrics_endpoints.open(self.ctx.id(), move |query| shared.collection(query, &ctx))
    }
}

fn own_target<S: MetricsSource>(source: &S, ctx: &ComponentContext) -> Target {
    super::exporter_target(ctx.id(), S::JOB, &source.instance())
}

fn probed_addresses(targets: &[Target]) -> HashSet<String> {
    let addresses = targets
        .iter()
        .filter_map(|target| target.get("__param_target"));
    addresses.map(str::to_owned).collect()
}

impl<S: MetricsSource> CollectionCache<S> {
    /// Removes the states of the targets that are no longer exported.
    fn set_probed(&self, addresses: HashSet<String>, ctx: &ComponentContext) {
        let mut probed = self.probed.lock();
        for removed in probed.difference(&addresses) {
            self.states.remove(removed);
        }
        if addresses.is_empty() {
            // No further scrape would replace the error of a removed target.
            ctx.report(Health::healthy("serving metrics"));
        }
        *probed = addresses;
    }

    /// Joins the collection in progress for this query, or starts one.
    fn collection(self: &Arc<Self>, query: &ScrapeQuery, ctx: &ComponentContext) -> Collection {
        let mut in_flight = self.in_flight.lock();
        // Remove collections that have finished or were cancelled.
        in_flight.retain(|_, collection| {
            collection
                .upgrade()
                .is_some_and(|collection| collection.peek().is_none())
        });
        if let Some(collection) = in_flight.get(query).and_then(WeakShared::upgrade) {
            return collection;
        }

        let cache = self.clone();
        let owned_query = query.clone();
        let ctx = ctx.clone();
        let collection = async move { cache.collect(&owned_query, &ctx).await };
        let collection = collection.boxed().shared();
        if let Some(weak) = collection.downgrade() {
            in_flight.insert(query.clone(), weak);
        }
        collection
    }

    fn publish_target(&self, query: &ScrapeQuery, error: Option<String>, ctx: &ComponentContext) {
        let target = query.get("target").unwrap_or(S::JOB);
        let count = |kind| ctx.states().of_kind(kind, 0).1;
        if self.states.contains(target)
            || count(StateKind::Working) + count(StateKind::Down) < STATES_MAX
        {
            match error {
                Some(error) => self.states.set(target, StateKind::Down, error),
                None => self.states.set(
                    target,
                    StateKind::Working,
                    format_args!("collecting metrics from {target}"),
                ),
            };
        }
    }

    async fn collect(
        &self,
        query: &ScrapeQuery,
        ctx: &ComponentContext,
    ) -> Result<MetricsEndpoint, ComponentError> {
        let at = SystemTime::now();
        let begun = Instant::now();
        let address = query.get("target").unwrap_or_default();
        let was_exported = self.probed.lock().contains(address);
        let mut page = Exposition::new();
        let collection = self.source.collect(query, &mut page).boxed();
        let (result, partial_error) = collectors::partial_errors::capture(collection).await;
        let error = result.as_ref().err().map(ToString::to_string);
        let probed = self.probed.lock();
        // The state of a target that was removed during its probe would stay indefinitely.
        if !was_exported || probed.contains(address) {
            self.publish_target(query, partial_error.filter(|_| result.is_ok()), ctx);
            ctx.report(match &error {
                Some(error) => Health::unhealthy(error.clone()),
                None => Health::healthy("serving metrics"),
            });
        }
        drop(probed);
        let last = LastCollection {
            at,
            seconds: begun.elapsed().as_secs_f64(),
            error,
        };
        *self.last.lock() = Some(last);
        result.map(|()| MetricsEndpoint {
            content_type: Exposition::CONTENT_TYPE,
            body: page.finish().into(),
        })
    }
}

impl<S> fmt::Debug for ExporterComponent<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("Exporter")
            .field(self.ctx.id())
            .finish()
    }
}
