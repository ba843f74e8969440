//! The log readers that one graph change removed, from which those that it added can inherit.

use std::{
    any::Any,
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use tokio::{sync::watch, time::timeout};

use super::supervise::StartState;

/// How long a successor waits for them. A read from a failed file system can hang.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Readers of one type. Any of them may have been renamed.
pub struct RemovedReaders {
    ids: Vec<Arc<str>>,
    stopped: Shared<BoxFuture<'static, ()>>,
    inheritance: OnceLock<Arc<dyn Any + Send + Sync>>,
}

impl RemovedReaders {
    /// The channel of each of `tasks` closes when the task has ended.
    pub(super) fn new(ids: Vec<Arc<str>>, tasks: Vec<watch::Receiver<StartState>>) -> Self {
        let ended = async move {
            for mut task in tasks {
                while task.changed().await.is_ok() {}
            }
        };
        let stopped = async move {
            if timeout(STOP_TIMEOUT, ended).await.is_err() {
                tracing::warn!("a removed log source is still stopping; starting its successors");
            }
        };
        Self {
            ids,
            stopped: stopped.boxed().shared(),
            inheritance: OnceLock::new(),
        }
    }

    /// Their component IDs.
    pub fn ids(&self) -> &[Arc<str>] {
        &self.ids
    }

    /// State that is loaded once for all successors, because a `foreach` can have thousands.
    ///
    /// # Panics
    ///
    /// If it is requested with two different types.
    pub fn inheritance<T: Any + Send + Sync>(&self, load: impl FnOnce() -> T) -> Arc<T> {
        let inheritance = self.inheritance.get_or_init(|| Arc::new(load()));
        let inheritance = inheritance.clone().downcast();
        inheritance.expect("readers of one type inherit state of one type")
    }

    pub(super) async fn stopped(&self) {
        self.stopped.clone().await;
    }
}

impl fmt::Debug for RemovedReaders {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RemovedReaders({:?})", self.ids)
    }
}
