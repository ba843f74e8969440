//! Moves groups to their new owners. Their queued input follows through the outbox.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use aggregate::GroupKey;
use engine::{
    batch::{Refusal, Tenant},
    cluster::{KeyedState, StateChunk, StateExport, TransferError},
    graph::ComponentError,
};
use futures::{StreamExt, future::BoxFuture, stream};
use support::clock;
use tokio::time::timeout;

use super::{Aggregator, journal, placement::ring_key};

/// How many tenants are exported at once, so that their commits share fsyncs.
const CONCURRENT_TENANTS: usize = 8;

/// How long an import waits for superseded groups to be discarded, because they could win over it.
const RESUME_TIMEOUT: Duration = Duration::from_secs(2);

impl KeyedState for Aggregator {
    fn export(&self, export: StateExport) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.wait_until_resumed().await {
                return;
            }

            let ctx = &self.component.ctx;
            let tenants: HashSet<_> = journal::list_tenants(ctx)
                .into_iter()
                .chain(self.stores.tenants())
                .collect();

            let export = &export;
            let export_tenant = |tenant: Tenant| async move {
                if let Err(error) = self.export_tenant(&tenant, export).await {
                    tracing::warn!(component = %ctx.id(), %tenant, "failed to hand off aggregates: {error}");
                }
            };
            stream::iter(tenants)
                .for_each_concurrent(CONCURRENT_TENANTS, export_tenant)
                .await;
        })
    }

    fn import(&self, chunk: StateChunk) -> BoxFuture<'_, Result<(), Refusal>> {
        Box::pin(async move {
            let refuse = |error: ComponentError| Refusal::unavailable("peer", error.to_string());
            let _ = timeout(RESUME_TIMEOUT, self.wait_until_resumed()).await;
            self.component.queues.open(&chunk.tenant).await?;
            let mut store = self.lock_store(&chunk.tenant).await.map_err(refuse)?;
            // An idle tenant can be released until its store is locked.
            self.component.queues.open(&chunk.tenant).await?;

            let flush = store.table.import(&chunk.body, clock::milliseconds());
            store.stage(flush.map_err(|error| refuse(error.into()))?);
            store.commit(&self.component).await
        })
    }
}

impl Aggregator {
    /// The store is unlocked during each send, because the receiver may be exporting to this node.
    /// The groups cannot change in the meantime: workers touch only those that this node owns.
    async fn export_tenant(
        &self,
        tenant: &Tenant,
        export: &StateExport,
    ) -> Result<(), ComponentError> {
        let mut by_owner: BTreeMap<&str, Vec<GroupKey>> = BTreeMap::new();
        for key in self.lock_store(tenant).await?.table.keys() {
            if let Some(owner) = export.new_owner(ring_key(key)) {
                by_owner.entry(owner).or_default().push(key);
            }
        }

        for (owner, mut remaining) in by_owner {
            while !remaining.is_empty() {
                let mut keys = Vec::new();
                let mut body = Vec::new();
                let store = self.lock_store(tenant).await?;
                while body.len() < StateChunk::BYTES
                    && let Some(key) = remaining.pop()
                {
                    store.table.export(key, &mut body);
                    keys.push(key);
                }
                drop(store);

                let result = export
                    .send(owner, StateChunk::new(tenant.clone(), body.into()))
                    .await;
                if result == Err(TransferError::RingChanged) {
                    return Ok(());
                }
                // After a failure the owner restarts the totals, so these are outdated either way.
                self.lock_store(tenant).await?.remove(&keys);
            }
        }
        Ok(self
            .lock_store(tenant)
            .await?
            .commit(&self.component)
            .await?)
    }
}
