//! What all components that find targets do with them: they look again at each interval, keep the last
//! good ones while nothing can be found out, and tell others only of a change.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use engine::{
    discovery::{Refresh, TARGETS_MAX, Target},
    graph::{ComponentContext, Health},
};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::Exports;

/// Who is told of targets.
pub trait Taker: Send + Sync {
    /// Takes what was found. With a problem some of it is older than the rest.
    fn take(&self, targets: Vec<Target>, problem: Option<String>);

    /// Nothing could be found out; what was found before stays.
    fn failed(&self, message: String);
}

/// The targets of a component, kept over changes of its arguments: until the next instance has found
/// some, what is scraped goes on.
#[derive(Debug)]
pub(super) struct Finder {
    refresh: Arc<Refresh>,
    /// What was said last of what cannot be found out: it is the same at each look, and said once.
    said: Mutex<Option<String>>,
    ctx: ComponentContext,
}

impl Finder {
    /// The finder of a component.
    pub(super) fn new(ctx: ComponentContext) -> Self {
        Self {
            refresh: ctx.reload_state(),
            said: Mutex::default(),
            ctx,
        }
    }

    /// What the component exports now.
    pub(super) fn exports(&self) -> Exports {
        Exports {
            targets: self.refresh.targets(),
        }
    }
}

impl Taker for Finder {
    fn take(&self, targets: Vec<Target>, problem: Option<String>) {
        let count = targets.len();
        if count > TARGETS_MAX {
            return self.failed(format!(
                "there are more than {TARGETS_MAX} targets: spread them over several components"
            ));
        }
        if self.refresh.take(targets) {
            self.ctx.publish(&self.exports());
        }
        match problem {
            None => {
                *self.said.lock().unwrap_or_else(PoisonError::into_inner) = None;
                let found = format!("found {count} targets");
                self.ctx.report(Health::healthy(found));
            }
            Some(message) => self.failed(message),
        }
    }

    fn failed(&self, message: String) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if said.as_ref() != Some(&message) {
            tracing::warn!(component = %self.ctx.id(), "{message}; the last targets stay");
            *said = Some(message.clone());
        }
        drop(said);
        self.ctx.report(Health::unhealthy(message));
    }
}

/// Looks at once, and then at each interval after the last look, until told to stop.
pub(super) async fn every<F: Future<Output = ()>>(
    refresh_interval: Duration,
    stop: CancellationToken,
    mut look: impl FnMut() -> F,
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
            () = look() => {}
        }
    }
}
