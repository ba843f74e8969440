//! Moves series state to the new owners of the keys by which their source is sharded.

use std::{collections::HashMap, sync::Arc};

use engine::{
    batch::{BatchContext, BatchRouting, Refusal, Tenant, offload},
    cluster::{RingKey, StateChunk, StateExport, StateTransfer, TransferError},
    graph::ComponentContext,
};
use futures::{StreamExt, future::join_all, stream};
use parking_lot::Mutex;
use protos::{KeyedSeries, MovableState};

use super::TenantStates;

/// The number of tenants that are exported concurrently, so that small imports share an fsync.
const TENANTS_AT_ONCE: usize = 16;

/// Creates the transfer of a processor.
pub(in crate::processor) fn create(ctx: &ComponentContext) -> StateTransfer {
    let services = ctx.services();
    StateTransfer::new(services.cluster(), services.metrics(), ctx.id()).with_batch_keys()
}

/// Waits for the state of a batch's ring key, and returns the key.
///
/// # Errors
/// If the state is still moving, and the batch has a client that can retry it.
pub(in crate::processor) async fn admit(
    transfer: &StateTransfer,
    context: &BatchContext,
) -> Result<Option<u64>, Refusal> {
    let BatchRouting::Key(key) = context.routing else {
        return Ok(None);
    };
    match transfer.admit(key).await {
        Err(refusal) if context.held_by.is_none() => Err(refusal),
        _ => Ok(Some(key.position())),
    }
}

/// Merges a chunk into a tenant's state.
pub(in crate::processor) async fn import<S: MovableState + Send + 'static>(
    state: Arc<Mutex<S>>,
    chunk: StateChunk,
) -> Result<(), Refusal> {
    let refusal = |cause| Refusal::unavailable("peer", format!("invalid series state: {cause}"));
    offload(chunk.body.len(), move || state.lock().import(&chunk.body))
        .await
        .map_err(|error| refusal(error.to_string()))?
        .map_err(|error| refusal(error.to_string()))
}

/// Sends and removes the series that have a new owner. `on_release` is called first, for each tenant
/// that has any.
pub(in crate::processor) async fn export<S: MovableState + Send + 'static>(
    states: &TenantStates<S>,
    export: &StateExport,
    on_release: impl Fn(&Tenant),
) {
    let tenants = states.tenants();
    let on_release = &on_release;
    let export_tenant = |tenant: Tenant| async move {
        let state = states.for_tenant(&tenant);
        let moved = group_by_new_owner(state.clone(), export.clone()).await;
        if !moved.is_empty() {
            on_release(&tenant);
        }

        let sends = moved
            .iter()
            .map(|(owner, series)| send_series(&state, &tenant, series, export, owner));
        join_all(sends).await;
    };

    stream::iter(tenants)
        .for_each_concurrent(TENANTS_AT_ONCE, export_tenant)
        .await;
}

async fn group_by_new_owner<S: MovableState + Send + 'static>(
    state: Arc<Mutex<S>>,
    export: StateExport,
) -> HashMap<String, Vec<KeyedSeries>> {
    let grouped = offload(usize::MAX, move || {
        let new_owner = |key| export.new_owner(RingKey::from_hash(key));
        let moved = state.lock().select_series(|key| new_owner(key).is_some());

        let mut by_owner = HashMap::<_, Vec<_>>::new();
        for series in moved {
            if let Some(owner) = new_owner(series.ring_key) {
                by_owner.entry(owner.to_owned()).or_default().push(series);
            }
        }
        by_owner
    });
    grouped.await.unwrap_or_default()
}

async fn send_series<S: MovableState>(
    state: &Mutex<S>,
    tenant: &Tenant,
    mut remaining: &[KeyedSeries],
    export: &StateExport,
    owner: &str,
) {
    while !remaining.is_empty() {
        let (count, body) = encode_chunk(&*state.lock(), remaining);
        let chunk = StateChunk::new(tenant.clone(), body.into());
        if export.send(owner, chunk).await == Err(TransferError::RingChanged) {
            return;
        }

        // After any other error the owner continues without this state, which makes it stale.
        state.lock().remove(&remaining[..count]);
        remaining = &remaining[count..];
    }
}

/// Encodes the first series, and returns their number.
fn encode_chunk(state: &impl MovableState, series: &[KeyedSeries]) -> (usize, Vec<u8>) {
    let mut body = Vec::new();
    let mut count = 0;
    while count < series.len() && body.len() < StateChunk::BYTES {
        state.export(&series[count], &mut body);
        count += 1;
    }
    (count, body)
}
