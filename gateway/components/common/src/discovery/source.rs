//! What is the same for all that find targets by asking somebody at intervals.

use std::{sync::Arc, time::Duration};

use engine::{
    discovery::Target,
    graph::{self, ComponentContext},
};
use prometheus_client::metrics::counter::Counter;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{
    Exports,
    finder::{Finder, Taker, every},
};
use crate::meters::counter;

/// How long a look may take at least, however often is looked: the next one waits for it.
const LOOK_TIMEOUT: Duration = Duration::from_secs(10);

/// Somebody who knows targets, and is asked at intervals. The last good ones stay while nothing is heard.
pub trait TargetSource: Sized + Send + Sync + 'static {
    /// What stands in the component's block.
    type Arguments: syntax::Arguments + Clone + PartialEq + Send + Sync + 'static;

    /// The counter of looks that failed, without its `_total`.
    const FAILURES: &'static str;

    /// Makes a source that has not been asked yet.
    ///
    /// # Errors
    /// What is wrong with the arguments.
    fn new(arguments: Self::Arguments) -> Result<Self, String>;

    /// How often it is asked. Also how long it may take to answer, if that is longer than ten seconds.
    fn refresh_interval(&self) -> Duration;

    /// All targets that there are now.
    ///
    /// # Errors
    /// Why that cannot be told.
    fn targets(&self) -> impl Future<Output = Result<Vec<Target>, String>> + Send;

    /// The same, unless it takes too long.
    ///
    /// # Errors
    /// As [`TargetSource::targets`], and if there is no answer.
    fn ask(&self) -> impl Future<Output = Result<Vec<Target>, String>> + Send {
        let limit = self.refresh_interval().max(LOOK_TIMEOUT);
        let late = move |_| Err(format!("there was no answer within {limit:?}"));
        async move {
            let asked = timeout(limit, self.targets()).await;
            asked.unwrap_or_else(late)
        }
    }
}

/// A component that asks a source.
#[derive(Debug)]
pub struct Looking<S> {
    source: S,
    finder: Finder,
    failures: Counter,
}

impl<S: TargetSource> graph::Component for Looking<S> {
    type Arguments = S::Arguments;
    type Exports = Exports;

    fn build(arguments: S::Arguments, ctx: ComponentContext) -> Result<Self, String> {
        Ok(Self {
            source: S::new(arguments)?,
            failures: counter(&ctx, S::FAILURES, "Refreshes of targets that failed"),
            finder: Finder::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        self.finder.exports()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        every(self.source.refresh_interval(), stop, || self.look()).await;
        Ok(())
    }
}

impl<S: TargetSource> Looking<S> {
    async fn look(&self) {
        match self.source.ask().await {
            Ok(targets) => self.finder.take(targets, None),
            Err(message) => {
                self.failures.inc();
                self.finder.failed(message);
            }
        }
    }
}
