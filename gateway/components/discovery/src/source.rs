//! A generic component for discoverers that poll at an interval.

use std::{sync::Arc, time::Duration};

use cloud::api_request::with_timeout;
use engine::{
    batch::MemoryBudget,
    discovery::Target,
    graph::{
        self, ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, UpdateResult,
    },
};
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use support::{component_metrics::counter, response_memory};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use super::{
    Exports,
    finder::{DiscoveryState, TargetSink},
};

/// Minimum timeout of a refresh. The next refresh waits for the previous one.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// Selects an argument that holds targets.
pub(crate) type TargetsArgument<A> = fn(&mut A) -> &mut Vec<Target>;

/// A source of targets that is polled. If a refresh fails, the previous targets remain.
pub trait TargetSource: Sized + Send + Sync + 'static {
    /// The component's arguments.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// The name of the failure counter, without `_total`.
    const FAILURES: &'static str;

    /// The argument with the targets of other discovery, if the source takes any.
    const INPUT_TARGETS: Option<TargetsArgument<Self::Arguments>> = None;

    /// Creates a source without querying it.
    ///
    /// # Errors
    /// Fails if the arguments are invalid.
    fn new(arguments: Self::Arguments) -> Result<Self, ComponentError>;

    /// The refresh interval. Also the timeout, if it exceeds ten seconds.
    fn refresh_interval(&self) -> Duration;

    /// Fetches all current targets.
    ///
    /// # Errors
    /// Fails if the source cannot be queried.
    fn targets(&self) -> impl Future<Output = Result<Vec<Target>, ComponentError>> + Send;

    /// Fetches the targets with a timeout.
    ///
    /// # Errors
    /// See [`TargetSource::targets`]. Also fails on a timeout.
    fn list_targets(&self) -> impl Future<Output = Result<Vec<Target>, ComponentError>> + Send {
        limit_refresh_time(self.refresh_interval(), Box::pin(self.targets()))
    }
}

/// Boxed, so that the code around a refresh is compiled once for all sources.
type TargetsFuture<'a> = BoxFuture<'a, Result<Vec<Target>, ComponentError>>;

async fn limit_refresh_time(
    interval: Duration,
    targets: TargetsFuture<'_>,
) -> Result<Vec<Target>, ComponentError> {
    let limit = interval.max(REFRESH_TIMEOUT);
    with_timeout(limit, targets)
        .await
        .unwrap_or_else(|_| Err(format!("refresh timed out after {limit:?}").into()))
}

/// A component that polls a [`TargetSource`].
#[derive(Debug)]
pub struct PollingDiscovery<S> {
    /// The source for the next refresh, and whether its input targets are pending.
    source: watch::Sender<(Arc<S>, bool)>,
    refresher: TargetRefresher,
}

#[derive(Debug)]
struct TargetRefresher {
    finder: DiscoveryState,
    failures: Counter,
    memory: MemoryBudget,
}

impl<S: TargetSource> graph::Component for PollingDiscovery<S> {
    type Arguments = S::Arguments;
    type Exports = Exports;

    fn build(arguments: S::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let is_pending = S::INPUT_TARGETS.is_some() && ctx.was_discovery_pending();
        Ok(Self {
            source: watch::Sender::new((Arc::new(S::new(arguments)?), is_pending)),
            refresher: TargetRefresher {
                failures: counter(&ctx, S::FAILURES, "Target refreshes that failed"),
                memory: ctx.services().api_memory().clone(),
                finder: DiscoveryState::new(ctx),
            },
        })
    }

    fn update(&self, change: ArgumentChange<'_, S::Arguments>) -> UpdateResult {
        if !S::INPUT_TARGETS.is_some_and(|targets| change.is_limited_to(targets)) {
            return Ok(None);
        }
        let source = Arc::new(S::new(change.new.clone())?);
        Ok(Some(ComponentUpdate::send(
            &self.source,
            (source, change.is_discovery_pending),
        )))
    }

    fn exports(&self) -> Exports {
        self.refresher.finder.exports()
    }

    fn has_pending_exports(&self) -> bool {
        true
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let mut sources = self.source.subscribe();
        let mut timer = interval(sources.borrow().0.refresh_interval());
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                _ = timer.tick() => {}
                _ = sources.changed() => {}
            }
            let (source, is_pending) = sources.borrow_and_update().clone();
            self.refresher.finder.set_input_pending(is_pending);
            let refresh = self.refresher.refresh(Box::pin(source.list_targets()));
            stop.run_until_cancelled(refresh).await;
        }
        Ok(())
    }
}

impl TargetRefresher {
    async fn refresh(&self, targets: TargetsFuture<'_>) {
        match response_memory::scope(self.memory.clone(), targets).await {
            Ok(targets) => self.finder.update(targets, None),
            Err(error) => {
                self.failures.inc();
                self.finder.failed(error.to_string());
            }
        }
    }
}
