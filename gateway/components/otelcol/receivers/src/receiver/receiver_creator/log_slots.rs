//! Assigns each container a numbered store for its read positions.
//!
//! The stores of deleted pods are reused, so that their number stays small.

use std::collections::HashSet;

use engine::graph::{ComponentContext, ComponentError};
use support::{clock, files::FilePositions, positions::PositionStore};
use xxhash_rust::xxh3::xxh3_64;

/// The entry that holds the time of the first run. The keys of containers are odd.
const FIRST_RUN: u64 = 2;

pub(super) struct LogSlots {
    /// The slot number and pod of each container.
    assignments: PositionStore<2>,
    pub(super) first_run: u64,
    ctx: ComponentContext,
}

pub(super) fn key_of(name: &str) -> u64 {
    xxh3_64(name.as_bytes()) | 1
}

impl LogSlots {
    /// `inherited` is the first run of the component that this one replaces.
    pub(super) async fn open(
        ctx: &ComponentContext,
        inherited: Option<u64>,
    ) -> Result<Self, ComponentError> {
        let assignments = PositionStore::open(ctx.services(), ctx.id(), ["slot", "pod"]).await?;
        let entry = assignments.for_key(FIRST_RUN)?;
        let first_run = entry
            .get()
            .map(|[time, _]| time)
            .or(inherited)
            .unwrap_or_else(clock::nanoseconds);
        entry.set([first_run, 0]);
        Ok(Self {
            assignments,
            first_run,
            ctx: ctx.clone(),
        })
    }

    /// Returns the name of a container's store.
    pub(super) async fn assign(
        &self,
        pod: &str,
        container: &str,
    ) -> Result<String, ComponentError> {
        let name = |slot: u64| format!("{}#{slot}", self.ctx.id());
        let entry = self
            .assignments
            .for_key(key_of(&format!("{pod}/{container}")))?;
        if let Some([slot, _]) = entry.get() {
            return Ok(name(slot));
        }
        let mut used = HashSet::new();
        self.assignments.retain(|_, [slot, _]| {
            used.insert(slot);
            true
        });
        let mut slot = 1;
        while used.contains(&slot) {
            slot += 1;
        }
        // With the component's first run, a new pod's log is read from its first line.
        let store = name(slot);
        FilePositions::open(&self.ctx, &store)
            .await?
            .reset(self.first_run)?;
        entry.set([slot, key_of(pod)]);
        Ok(store)
    }

    /// Frees the slots of the pods for whose key `exists` returns false.
    pub(super) fn retain(&self, exists: impl Fn(u64) -> bool) {
        self.assignments
            .retain(|key, [_, pod]| key == FIRST_RUN || exists(pod));
    }
}
