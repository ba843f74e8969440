//! Behavior shared by all discovery components: refresh at an interval, keep the last good targets
//! on failure, and publish only changes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use engine::{
    cluster::PendingDiscovery,
    discovery::{DiscoveredTargets, ReservedAddressError, TARGETS_MAX, Target},
    graph::{ComponentContext, Health, StateKind, StatePublisher, TargetState},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::Exports;

/// Receives the results of a discoverer.
pub trait TargetSink: Send + Sync {
    /// Receives the current targets. If there is a `problem`, some of them are stale.
    fn update(&self, targets: Vec<Target>, problem: Option<String>);

    /// Reports a failed refresh. The previous targets remain.
    fn failed(&self, message: String);

    /// Receives a message for each configured name or pattern that matches nothing.
    fn unmatched(&self, _messages: Vec<String>) {}

    /// Reports that some part of the source was listed, even if it has no targets.
    fn mark_listed(&self) {}

    /// Receives the errors of a refresh other than the `problem` of its update.
    fn further_errors(&self, _messages: Vec<String>) {}
}

/// The latest result of any instance of a component.
#[derive(Debug, Default)]
struct LastDiscovery {
    targets: DiscoveredTargets,
    /// Whether any listing has succeeded, so that there is a result to work with.
    has_listed: AtomicBool,
}

/// Publishes a component's targets. They survive a reload, so scraping continues until the first
/// refresh. Until then they are pending, because new arguments may select other targets.
#[derive(Debug)]
pub(super) struct DiscoveryState {
    last: Arc<LastDiscovery>,
    /// Whether this instance has had a result without errors. Until then, a source that fails has no
    /// previous targets to contribute.
    has_succeeded: AtomicBool,
    is_input_pending: AtomicBool,
    /// The last logged error, so that a repeated one is logged only once.
    last_error: Mutex<Option<String>>,
    /// Keeps this node from owning targets that only other nodes know.
    pending: Mutex<Option<PendingDiscovery>>,
    unmatched: StatePublisher,
    further_errors: StatePublisher,
    /// Whether targets may have the address of in-process exporters.
    is_trusted: bool,
    ctx: ComponentContext,
}

impl DiscoveryState {
    pub(super) fn new(ctx: ComponentContext) -> Self {
        let last: Arc<LastDiscovery> = ctx.reload_state();
        let pending = ctx.services().cluster().await_discovery();
        Self {
            pending: Mutex::new(pending.filter(|_| last.targets.targets().is_empty())),
            has_succeeded: AtomicBool::new(false),
            is_input_pending: AtomicBool::new(false),
            last,
            last_error: Mutex::default(),
            unmatched: ctx.states().publisher(),
            further_errors: ctx.states().publisher(),
            is_trusted: false,
            ctx,
        }
    }

    /// The state for targets in local files, which count as part of the configuration.
    pub(super) fn for_local_files(ctx: ComponentContext) -> Self {
        Self {
            is_trusted: true,
            ..Self::new(ctx)
        }
    }

    /// Sets whether the next results derive from other discovery that has no result yet.
    pub(super) fn set_input_pending(&self, is_pending: bool) {
        self.is_input_pending.store(is_pending, Ordering::Relaxed);
    }

    /// The component's current exports.
    pub(super) fn exports(&self) -> Exports {
        Exports {
            targets: self.last.targets.targets(),
        }
    }
}

impl TargetSink for DiscoveryState {
    fn update(&self, mut targets: Vec<Target>, problem: Option<String>) {
        let count = targets.len();
        if count > TARGETS_MAX {
            return self.failed(format!(
                "more than {TARGETS_MAX} targets; split them across several components"
            ));
        }
        for target in &mut targets {
            if !self.is_trusted && target.has_reserved_address() {
                *target = target.without_reserved_address();
                self.ctx
                    .states()
                    .bad_input("reserved_address", ReservedAddressError);
            }
        }

        let has_changed = self.last.targets.update(targets);
        let had_succeeded = self.has_succeeded.load(Ordering::Relaxed);
        let is_complete =
            (had_succeeded || problem.is_none()) && !self.is_input_pending.load(Ordering::Relaxed);
        self.has_succeeded.store(is_complete, Ordering::Relaxed);
        if !is_complete {
            self.ctx.publish_pending(&self.exports());
        } else if has_changed || !had_succeeded {
            self.ctx.publish(&self.exports());
        }

        match problem {
            None => {
                self.mark_listed();
                *self.pending.lock() = None;
                *self.last_error.lock() = None;
                let found = format!("found {count} targets");
                match count {
                    0 => self.ctx.report_no_match(found),
                    _ => self.ctx.report(Health::healthy(found)),
                }
            }
            Some(message) => self.failed(message),
        }
    }

    fn unmatched(&self, messages: Vec<String>) {
        let state = |message: &String| TargetState::new(message, StateKind::NoMatch, message);
        self.unmatched.replace(messages.iter().map(state).collect());
    }

    fn mark_listed(&self) {
        self.last.has_listed.store(true, Ordering::Relaxed);
    }

    fn further_errors(&self, messages: Vec<String>) {
        let state = |message: &String| TargetState::new(message, StateKind::Failed, message);
        for new in self
            .further_errors
            .replace(messages.iter().map(state).collect())
        {
            tracing::warn!(component = %self.ctx.id(), "{}; keeping the previous targets", new.message);
        }
    }

    fn failed(&self, message: String) {
        let mut last_error = self.last_error.lock();
        if last_error.as_ref() != Some(&message) {
            tracing::warn!(component = %self.ctx.id(), "{message}; keeping the previous targets");
            *last_error = Some(message.clone());
        }
        drop(last_error);
        self.ctx
            .report_failure(message, self.last.has_listed.load(Ordering::Relaxed));
    }
}

/// Refreshes immediately and then at every interval, until cancelled.
pub(super) async fn refresh_periodically<'a>(
    refresh_interval: Duration,
    stop: CancellationToken,
    refresh: &(dyn Fn() -> BoxFuture<'a, ()> + Sync),
) {
    let mut timer = interval(refresh_interval);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = timer.tick() => {}
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = refresh() => {}
        }
    }
}
