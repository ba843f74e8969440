//! Which lanes of a component wait for an operator: its health is that of all of them together, also
//! where it has several destinations.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use crate::graph::{ComponentContext, Health};

/// The lanes that make no progress by themselves, by the names of their queues, and why.
#[derive(Debug, Default)]
pub struct Pauses {
    lanes: Mutex<HashMap<String, String>>,
}

impl Pauses {
    /// A lane waits for an operator.
    pub(super) fn begin(&self, ctx: &ComponentContext, queue: &str, reason: String) {
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        lanes.insert(queue.to_owned(), reason.clone());
        ctx.report(Health::unhealthy(reason));
    }

    /// A lane goes on; the component is well again when no other waits.
    pub(super) fn end(&self, ctx: &ComponentContext, queue: &str) {
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        if lanes.remove(queue).is_some() {
            ctx.report(match lanes.values().next() {
                None => Health::healthy("delivers"),
                Some(reason) => Health::unhealthy(reason.clone()),
            });
        }
    }
}
