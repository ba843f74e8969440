//! A generic component for discoverers that poll at an interval.

use std::{sync::Arc, time::Duration};

use common::{api_request::with_timeout, component_metrics::counter, response_memory};
use engine::{
    batch::MemoryBudget,
    discovery::Target,
    graph::{self, ComponentContext, ComponentError},
};
use prometheus_client::metrics::counter::Counter;
use tokio_util::sync::CancellationToken;

use super::{
    Exports,
    finder::{DiscoveryState, TargetSink, every},
};

/// Minimum timeout of a refresh. The next refresh waits for the previous one.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// A source of targets that is polled. If a refresh fails, the previous targets remain.
pub trait TargetSource: Sized + Send + Sync + 'static {
    /// The component's arguments.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// The name of the failure counter, without `_total`.
    const FAILURES: &'static str;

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
        let limit = self.refresh_interval().max(REFRESH_TIMEOUT);
        let late = move |_| Err(format!("refresh timed out after {limit:?}").into());
        async move {
            let targets = with_timeout(limit, self.targets()).await;
            targets.unwrap_or_else(late)
        }
    }
}

/// A component that polls a [`TargetSource`].
#[derive(Debug)]
pub struct PollingDiscovery<S> {
    source: S,
    finder: DiscoveryState,
    failures: Counter,
    memory: MemoryBudget,
}

impl<S: TargetSource> graph::Component for PollingDiscovery<S> {
    type Arguments = S::Arguments;
    type Exports = Exports;

    fn build(arguments: S::Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self {
            source: S::new(arguments)?,
            failures: counter(&ctx, S::FAILURES, "Target refreshes that failed"),
            memory: ctx.services().api_memory().clone(),
            finder: DiscoveryState::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        self.finder.exports()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        every(self.source.refresh_interval(), stop, || self.refresh()).await;
        Ok(())
    }
}

impl<S: TargetSource> PollingDiscovery<S> {
    async fn refresh(&self) {
        match response_memory::scope(self.memory.clone(), self.source.list_targets()).await {
            Ok(targets) => self.finder.update(targets, None),
            Err(error) => {
                self.failures.inc();
                self.finder.failed(error.to_string());
            }
        }
    }
}
