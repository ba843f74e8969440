//! Continues the container logs of the sources that a reload removed when it added this one, so that
//! a renamed source neither skips nor repeats lines.

use std::{collections::HashMap, sync::Arc};

use engine::graph::ComponentContext;

use super::positions::{PositionStore, TargetPosition};

/// The last positions of the removed sources. The first number of each is a Unix time.
#[derive(Default)]
pub(super) struct InheritedPositions<const N: usize>(HashMap<u64, [u64; N]>);

impl<const N: usize> InheritedPositions<N> {
    /// Waits until the removed sources have stopped.
    pub(super) async fn load(ctx: &ComponentContext, names: [&'static str; N]) -> Arc<Self> {
        let Some(removed) = ctx.reload_gate().predecessors().await else {
            return Arc::default();
        };
        let wal = ctx.services().wal();
        // Their last commits can still move positions. They have finished even if this one fails.
        let _ = wal.commit(Vec::new()).await;
        removed.inheritance(|| {
            let positions = PositionStore::load_earliest(ctx.services(), removed.ids(), names);
            Self(positions.unwrap_or_else(|error| {
                tracing::error!(component = %ctx.id(), "failed to load the read positions of a removed source: {error}");
                HashMap::new()
            }))
        })
    }

    /// Moves a position forward to the inherited one.
    pub(super) fn apply(&self, key: u64, position: &TargetPosition<N>) {
        // The time 0 marks the start of a container's next instance, which may be the later position.
        if let Some(inherited) = self.0.get(&key)
            && position
                .get()
                .is_none_or(|own| own[0] != 0 && own < *inherited)
        {
            position.set(*inherited);
        }
    }
}
