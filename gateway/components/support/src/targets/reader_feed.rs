//! Tells a log reader to which configuration each list of targets belongs.

use std::sync::Arc;

use engine::graph::{ComponentContext, ConfigRevision, ReloadGate};
use tokio::time::{Instant, sleep_until};

use super::{TargetFeed, TargetList, TargetSubscription, feed::RETENTION_MAX};

/// The configuration that a list belongs to. A target of an earlier revision that the list lacks was
/// removed by the configuration, and one of the same revision by discovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListVersion {
    pub revision: ConfigRevision,
    /// Whether discovery may still list targets of an earlier revision. They are paused until then.
    pub is_partial: bool,
}

impl ListVersion {
    /// The version of all lists of a reader that does its own discovery.
    pub fn of_instance(ctx: &ComponentContext) -> Self {
        Self {
            revision: ctx.reload_gate().revision(),
            is_partial: false,
        }
    }
}

/// Receives the lists of a [`TargetFeed`] with their versions.
#[derive(Debug)]
pub struct ReaderSubscription<S> {
    lists: TargetSubscription<S>,
    gate: Arc<ReloadGate>,
    revision: Option<ConfigRevision>,
    /// Set while the revision has had no complete list.
    partial_until: Option<Instant>,
}

impl<S: Send + Sync + 'static> ReaderSubscription<S> {
    pub fn new(feed: &TargetFeed<S>, ctx: &ComponentContext) -> Self {
        Self {
            lists: feed.subscribe(),
            gate: ctx.reload_gate().clone(),
            revision: None,
            partial_until: None,
        }
    }

    /// Waits for a change of the list or its version. Cancel safe.
    pub async fn next_list(&mut self) -> TargetList<S> {
        loop {
            let deadline = self.partial_until.unwrap_or_else(Instant::now);
            tokio::select! {
                _ = self.lists.next_list() => {}
                () = self.gate.revised(self.revision) => {}
                () = sleep_until(deadline), if self.partial_until.is_some() => {
                    self.partial_until = None;
                }
            }
            let Some(revision) = self.gate.revision_of(|| self.lists.catch_up()) else {
                return std::future::pending().await;
            };

            let list = &mut self.lists.current;
            if self.revision.replace(revision) != Some(revision) {
                // The new configuration may have removed them.
                list.retained = Vec::new();
                self.partial_until = Some(Instant::now() + RETENTION_MAX);
            }
            self.partial_until = self.partial_until.filter(|_| list.is_pending);
            let is_partial = self.partial_until.is_some();
            if !(is_partial && self.gate.has_outdated_targets()) {
                return TargetList {
                    version: ListVersion {
                        revision,
                        is_partial,
                    },
                    ..list.clone()
                };
            }
        }
    }
}
