//! Moves groups to their new owners. Their queued input follows through the outbox.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use aggregate::{GroupKey, RevisionTag};
use engine::{
    batch::{Refusal, Tenant},
    cluster::{KeyedState, StateChunk, StateExport, TransferError},
    stateful::{MovableProcessor, StatefulRuntime, Step},
};
use futures::future::BoxFuture;
use support::clock;
use tokio::time::timeout;

use super::{
    Aggregator, input::queue_key, placement::ring_key, revisions::GroupRevision,
    worker::TenantWorker,
};

/// How long an import waits for superseded groups to be discarded, because they could win over it.
const RESUME_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct GroupTransfer(pub(super) Arc<StatefulRuntime<Aggregator>>);

impl KeyedState for GroupTransfer {
    fn export(&self, export: StateExport) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.0.processor().wait_until_resumed().await {
                self.0.export(&export).await;
            }
        })
    }

    fn import(&self, chunk: StateChunk) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let _ = timeout(RESUME_TIMEOUT, self.0.processor().wait_until_resumed()).await;
            let component = &self.0.processor().component;
            let accepted = component.revisions.accept(chunk.revision).await?;
            let revision =
                GroupRevision::load(component, accepted.as_ref().map(|it| it.id())).await;
            let revision = revision.map_err(|it| Refusal::unavailable("peer", it.to_string()))?;

            let key = queue_key(chunk.tenant);
            let imported = self.0.update(&key, |aggregator, worker, step| {
                worker.wake();
                let store = &mut worker.store;
                store.refresh(aggregator, step);
                let tag = store.revisions.hold(revision);
                let flush = store
                    .table
                    .import(&chunk.body, tag, clock::milliseconds())?;
                store.save(flush, Some(tag), step);
                Ok(())
            });
            imported.await
        })
    }
}

/// One tenant's part of an export. Its groups cannot change during a send, because workers touch
/// only those that this node owns.
pub(super) struct GroupExport {
    tenant: Tenant,
    /// The groups that are still to be sent, by their new owner and their revision.
    remaining: BTreeMap<(String, RevisionTag), Vec<GroupKey>>,
    in_flight: Vec<GroupKey>,
}

impl MovableProcessor for Aggregator {
    type Export = GroupExport;

    fn begin_export(
        &self,
        worker: &mut TenantWorker,
        export: &StateExport,
        step: &mut Step,
    ) -> GroupExport {
        worker.store.refresh(self, step);
        let mut unloadable = Vec::new();
        let store = &worker.store;
        let mut remaining: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (revision, keys) in store.table.keys_by_revision() {
            // The new owner would emit their open windows through its own processors.
            let held = store.revisions.find(revision, &self.component.revisions);
            if matches!(held, Some(GroupRevision::Unloadable(_))) {
                unloadable.extend(
                    keys.into_iter()
                        .filter(|it| export.new_owner(ring_key(*it)).is_some()),
                );
                continue;
            }
            for key in keys {
                if let Some(owner) = export.new_owner(ring_key(key)) {
                    let batch = remaining.entry((owner.to_owned(), revision));
                    batch.or_default().push(key);
                }
            }
        }
        worker.store.remove(&unloadable, step);
        GroupExport {
            tenant: step.key().tenant.clone(),
            remaining,
            in_flight: Vec::new(),
        }
    }

    fn next_chunk(
        &self,
        worker: &mut TenantWorker,
        export: &mut GroupExport,
    ) -> Option<(String, StateChunk)> {
        export.remaining.retain(|_, keys| !keys.is_empty());
        let ((owner, tag), keys) = export.remaining.iter_mut().next()?;
        let mut body = Vec::new();
        while body.len() < StateChunk::BYTES
            && let Some(key) = keys.pop()
        {
            worker.store.table.export(key, &mut body);
            export.in_flight.push(key);
        }
        let revision = worker.store.revisions.find(*tag, &self.component.revisions);
        let chunk = StateChunk {
            revision: revision.and_then(|it| it.into_loaded()?.to_peer()),
            ..StateChunk::new(export.tenant.clone(), body.into())
        };
        Some((owner.clone(), chunk))
    }

    fn end_chunk(
        &self,
        worker: &mut TenantWorker,
        export: &mut GroupExport,
        result: Result<(), TransferError>,
        step: &mut Step,
    ) {
        let sent = std::mem::take(&mut export.in_flight);
        worker.wake();
        worker.store.refresh(self, step);
        if result == Err(TransferError::RingChanged) {
            export.remaining.clear();
        } else {
            // After a failure the owner restarts the totals, so these are outdated either way.
            worker.store.remove(&sent, step);
        }
    }
}
