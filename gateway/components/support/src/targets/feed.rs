//! Passes changing targets, and the settings that apply to them, to a component's task.

use std::{collections::HashSet, sync::Arc, time::Duration};

use engine::{
    discovery::Target,
    graph::{ArgumentChange, ComponentContext, ComponentError, ComponentUpdate, UpdateResult},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::ListVersion;

/// How long targets are retained for discovery that has no result yet. It is limited, because the
/// same reload may have removed some of them on purpose.
pub(super) const RETENTION_MAX: Duration = Duration::from_secs(60);

/// The latest targets and settings of a component.
#[derive(Debug)]
pub struct TargetFeed<S>(watch::Sender<TargetList<S>>);

/// One version of a component's targets.
#[derive(Debug)]
pub struct TargetList<S> {
    /// The same allocation for as long as only the targets change.
    pub settings: Arc<S>,
    /// The targets in the arguments.
    pub listed: Arc<[Target]>,
    /// Targets that left the arguments when a reload replaced their discovery component, which will
    /// probably find them again.
    pub retained: Vec<Target>,
    /// Whether some discovery has no result yet, so that targets may be missing.
    pub is_pending: bool,
    /// Set by a [`ReaderSubscription`](super::ReaderSubscription).
    pub version: ListVersion,
}

impl<S> Clone for TargetList<S> {
    fn clone(&self) -> Self {
        Self {
            settings: self.settings.clone(),
            listed: self.listed.clone(),
            retained: self.retained.clone(),
            is_pending: self.is_pending,
            version: self.version,
        }
    }
}

impl<S> TargetList<S> {
    fn new(settings: Arc<S>, targets: Vec<Target>, is_pending: bool) -> Self {
        Self {
            settings,
            listed: targets.into(),
            retained: Vec::new(),
            is_pending,
            version: ListVersion::default(),
        }
    }

    /// The listed targets, followed by the retained ones.
    pub fn all(&self) -> Vec<Target> {
        [&self.listed[..], &self.retained[..]].concat()
    }
}

impl<S: Send + Sync + 'static> TargetFeed<S> {
    /// Creates the feed of a component that is being built.
    pub fn new(settings: S, targets: Vec<Target>, ctx: &ComponentContext) -> Self {
        let list = TargetList::new(Arc::new(settings), targets, ctx.was_discovery_pending());
        Self(watch::Sender::new(list))
    }

    /// The latest settings.
    pub fn settings(&self) -> Arc<S> {
        self.0.borrow().settings.clone()
    }

    /// The latest targets in the arguments.
    pub fn listed(&self) -> Arc<[Target]> {
        self.0.borrow().listed.clone()
    }

    /// Prepares an update. If other arguments than `targets` have changed, `new_settings` receives
    /// the new arguments without their targets, and returns `None` if they need a new instance.
    ///
    /// # Errors
    /// Fails if `new_settings` fails.
    pub fn prepare_update<A: Clone + PartialEq>(
        &self,
        change: &ArgumentChange<'_, A>,
        targets: fn(&mut A) -> &mut Vec<Target>,
        new_settings: impl FnOnce(A) -> Result<Option<S>, ComponentError>,
    ) -> UpdateResult {
        let mut arguments = A::clone(change.new);
        let listed = std::mem::take(targets(&mut arguments));
        let settings = if change.is_limited_to(targets) {
            Some(self.settings())
        } else {
            new_settings(arguments)?.map(Arc::new)
        };
        Ok(settings.map(|settings| {
            let list = TargetList::new(settings, listed, change.is_discovery_pending);
            ComponentUpdate::send(&self.0, list)
        }))
    }

    /// Subscribes to the current list and all later ones.
    pub fn subscribe(&self) -> TargetSubscription<S> {
        let mut receiver = self.0.subscribe();
        receiver.mark_changed();
        let current = receiver.borrow().clone();
        TargetSubscription {
            receiver,
            current,
            retained_until: Instant::now(),
        }
    }
}

/// Receives the lists of a [`TargetFeed`]. A slow subscriber skips to the latest.
#[derive(Debug)]
pub struct TargetSubscription<S> {
    receiver: watch::Receiver<TargetList<S>>,
    pub(super) current: TargetList<S>,
    retained_until: Instant,
}

impl<S> TargetSubscription<S> {
    /// Returns the current list on the first call, and then waits for a change. Cancel safe.
    pub async fn next_list(&mut self) -> TargetList<S> {
        tokio::select! {
            Ok(()) = self.receiver.changed() => self.accept_latest(),
            () = sleep_until(self.retained_until), if !self.current.retained.is_empty() => {
                self.current.retained = Vec::new();
            }
            else => std::future::pending().await,
        }
        self.current.clone()
    }

    /// Moves to the latest list, if there is a newer one.
    pub(super) fn catch_up(&mut self) {
        if matches!(self.receiver.has_changed(), Ok(true)) {
            self.accept_latest();
        }
    }

    fn accept_latest(&mut self) {
        let latest = self.receiver.borrow_and_update().clone();
        let previous = std::mem::replace(&mut self.current, latest);
        // New settings may have credentials that are not meant for the previous targets.
        if !self.current.is_pending || !Arc::ptr_eq(&previous.settings, &self.current.settings) {
            return;
        }

        let mut retained = previous.retained;
        if !previous.is_pending {
            retained = previous.listed.to_vec();
            self.retained_until = Instant::now() + RETENTION_MAX;
        }
        if !retained.is_empty() {
            let listed: HashSet<&Target> = self.current.listed.iter().collect();
            retained.retain(|target| !listed.contains(target));
        }
        self.current.retained = retained;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One target for each character.
    fn targets(names: &str) -> Vec<Target> {
        names
            .chars()
            .map(|name| Target::new([("name", name.to_string())]))
            .collect()
    }

    fn start_feed(names: &str) -> TargetFeed<()> {
        TargetFeed(watch::Sender::new(TargetList::new(
            Arc::new(()),
            targets(names),
            false,
        )))
    }

    #[tokio::test(start_paused = true)]
    async fn only_targets_that_leave_with_their_discovery_are_retained() {
        let feed = start_feed("abc");
        let mut subscription = feed.subscribe();
        for (listed, is_pending, expected) in [
            ("a", true, "abc"),
            ("ad", true, "adbc"),
            ("b", true, "bc"),
            ("", true, "c"),
            ("e", false, "e"),
            ("", false, ""),
        ] {
            feed.0.send_replace(TargetList::new(
                feed.settings(),
                targets(listed),
                is_pending,
            ));
            assert_eq!(subscription.next_list().await.all(), targets(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retention_ends_if_discovery_never_responds() {
        let feed = start_feed("a");
        let mut subscription = feed.subscribe();
        let started = Instant::now();
        feed.0
            .send_replace(TargetList::new(feed.settings(), Vec::new(), true));

        assert_eq!(subscription.next_list().await.all(), targets("a"));
        assert_eq!(subscription.next_list().await.all(), []);
        assert_eq!(started.elapsed(), RETENTION_MAX);
    }

    #[tokio::test]
    async fn new_settings_never_apply_to_retained_targets() {
        let feed = start_feed("a");
        let mut subscription = feed.subscribe();
        feed.0
            .send_replace(TargetList::new(Arc::new(()), Vec::new(), true));

        assert_eq!(subscription.next_list().await.all(), []);
    }
}
