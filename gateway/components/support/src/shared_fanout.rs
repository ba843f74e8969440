//! An output whose receivers can change while its component runs.
//!
//! A reload that renames a downstream component changes `forward_to`. That must not cancel scrapes,
//! recordings or log streams.

use std::sync::Arc;

use engine::graph::{ArgumentChange, ComponentContext, ComponentUpdate, Fanout, UpdateResult};
use parking_lot::RwLock;

/// The latest receivers of a component. All clones see an update.
#[derive(Clone, Debug)]
pub struct SharedFanout(Arc<RwLock<Fanout>>);

impl From<Fanout> for SharedFanout {
    fn from(fanout: Fanout) -> Self {
        Self(Arc::new(RwLock::new(fanout)))
    }
}

impl SharedFanout {
    /// Moves the receivers out of a component's arguments, so that no outdated copy remains.
    pub fn take_from<R>(
        receivers: &mut Vec<R>,
        fanout: fn(&[R]) -> Fanout,
        ctx: &ComponentContext,
    ) -> Self {
        fanout(&std::mem::take(receivers)).for_component(ctx).into()
    }

    /// The receivers for one attempt to forward a batch.
    pub fn current(&self) -> Fanout {
        self.0.read().clone()
    }

    /// Replaces the receivers.
    pub fn replace(&self, fanout: Fanout) {
        *self.0.write() = fanout;
    }

    /// Prepares an update of the receivers. `prepare_rest` gets the change without them.
    ///
    /// # Errors
    /// Fails if `prepare_rest` fails.
    pub fn prepare_update<A: Clone, R>(
        &self,
        change: &ArgumentChange<'_, A>,
        receivers: fn(&mut A) -> &mut Vec<R>,
        fanout: fn(&[R]) -> Fanout,
        ctx: &ComponentContext,
        prepare_rest: impl FnOnce(&ArgumentChange<'_, A>) -> UpdateResult,
    ) -> UpdateResult {
        let mut old = A::clone(change.old);
        let mut new = A::clone(change.new);
        receivers(&mut old).clear();
        let fanout = fanout(&std::mem::take(receivers(&mut new)));
        let rest = prepare_rest(&ArgumentChange {
            old: &old,
            new: &new,
            is_discovery_pending: change.is_discovery_pending,
        })?;

        let shared = self.clone();
        let ctx = ctx.clone();
        Ok(rest.map(|rest| {
            ComponentUpdate::new(move || {
                shared.replace(fanout.for_component(&ctx));
                rest.apply();
            })
        }))
    }
}
