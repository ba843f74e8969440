//! Persists each tenant's last cumulative values in a dedicated WAL queue.
//!
//! A request's cumulative values are written in the same commit as its deltas, so a crash neither
//! double-counts nor loses an increase. The queue is periodically compacted into one record.
//!
//! Baselines from other cluster members are stored as they arrived, in a field that OTLP does not use.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use engine::{
    batch::{QueueKey, Refusal, Signal, StagedWrites, Tenant},
    graph::{ComponentContext, ComponentError},
    stateful::Journal,
};
use parking_lot::Mutex;
use protos::{DeltaState, ExpiringState, Fields, FirstPointPolicy, LatestPoints, MovableState};
use support::clock;
use tokio::{
    sync::{OnceCell, RwLock},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// How often a journal is compacted.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(60);

/// Default retention of an idle series. A series that is idle for longer has usually ended.
pub(super) const RETENTION: Duration = Duration::from_secs(3600);

/// Precedes the journal's name in that of [`CumulativeJournal::stale_before`].
const STALE_PREFIX: &str = "stale:";

/// The journals of all tenants, opened on first use.
#[derive(Default)]
pub(super) struct TenantJournals {
    slots: Mutex<HashMap<Tenant, JournalSlot>>,
    /// Held for reading while a journal is opened, and for writing while one is removed.
    removal: RwLock<()>,
}

struct JournalSlot {
    journal: Arc<OnceCell<CumulativeJournal>>,
    last_use: Instant,
}

impl Default for JournalSlot {
    fn default() -> Self {
        Self {
            journal: Arc::default(),
            last_use: Instant::now(),
        }
    }
}

/// The journal of one tenant.
#[derive(Clone, Debug)]
pub(super) struct CumulativeJournal {
    journal: Journal,
    /// When the journal was created, as Unix time in nanoseconds.
    begun: u64,
    /// When this process opened it.
    opened: u64,
    /// When series last moved to another node. Older values may have been superseded there.
    stale_before: wal::PersistentCounter,
}

/// The last value of each series in a journal.
#[derive(Default)]
struct StoredValues {
    received: LatestPoints,
    imported: DeltaState,
}

impl StoredValues {
    fn forget(&mut self, before: u64) {
        self.received.forget(before);
        self.imported.forget(before);
    }

    fn encode(&self) -> Vec<u8> {
        let mut encoded = self.received.encode();
        for series in self.imported.select_series(|_| true) {
            self.imported.export(&series, &mut encoded);
        }
        encoded
    }
}

impl TenantJournals {
    /// Returns a tenant's journal. On first use, its values are loaded into `deltas`.
    ///
    /// # Errors
    /// Fails if the WAL is unavailable.
    pub(super) async fn for_tenant(
        &self,
        ctx: &ComponentContext,
        tenant: &Tenant,
        deltas: &Arc<Mutex<DeltaState>>,
    ) -> Result<CumulativeJournal, Refusal> {
        let cell = {
            let mut slots = self.slots.lock();
            let slot = slots.entry(tenant.clone()).or_default();
            slot.last_use = Instant::now();
            slot.journal.clone()
        };
        let journal = cell.get_or_try_init(|| async {
            let _opening = self.removal.read().await;
            let journal = CumulativeJournal::open(ctx, tenant).await?;
            let (mut latest, _) = journal.read().await?;
            latest.forget(journal.stale_before.get());
            let encoded = latest.encode();

            let mut deltas = deltas.lock();
            deltas.set_time(clock::activity_time());
            deltas.convert(&encoded, FirstPointPolicy::Dropped, |_| true);
            deltas.import(&encoded).map_err(|error| error.to_string())?;
            deltas.clear_ring_keys();
            Ok(journal)
        });
        let journal = journal.await.cloned();
        journal.map_err(|error: ComponentError| {
            Refusal::unavailable("log_unavailable", error.to_string())
        })
    }

    /// Keeps a restart from loading the values that are stored so far, because some of them are
    /// moving to another node. The series that stay are stored again with their next data point.
    pub(super) fn mark_stale(&self, tenant: &Tenant) {
        if let Some(journal) = self
            .slots
            .lock()
            .get(tenant)
            .and_then(|slot| slot.journal.get())
        {
            let stale_before = &journal.stale_before;
            stale_before.add(clock::nanoseconds().saturating_sub(stale_before.get()));
        }
    }

    /// Compacts all journals periodically until cancelled.
    pub(super) async fn merge(
        &self,
        ctx: &ComponentContext,
        age: Option<Duration>,
        stop: CancellationToken,
    ) {
        // The journals of earlier runs expire too.
        for (tenant, _) in Journal::list(ctx) {
            self.slots.lock().entry(tenant).or_default();
        }

        while stop
            .run_until_cancelled(sleep(COMPACTION_INTERVAL))
            .await
            .is_some()
        {
            self.remove_idle(ctx, age.unwrap_or(RETENTION)).await;
            let all: Vec<_> = self
                .slots
                .lock()
                .values()
                .map(|slot| slot.journal.clone())
                .collect();
            for journal in all.iter().filter_map(|cell| cell.get()) {
                let before = clock::cutoff(age.unwrap_or(RETENTION));
                if let Err(error) = journal.merge(before).await {
                    let component = ctx.id();
                    tracing::warn!(%component, "failed to compact the cumulative values in the WAL: {error}");
                }
            }
        }
    }

    /// Removes the journals of idle tenants, whose values are all older than `retention`.
    async fn remove_idle(&self, ctx: &ComponentContext, retention: Duration) {
        let timeout = retention.max(ctx.services().tenants().idle_timeout());
        let is_idle = |slot: &JournalSlot| slot.last_use.elapsed() >= timeout;
        let idle: Vec<_> = self
            .slots
            .lock()
            .iter()
            .filter(|(tenant, slot)| !tenant.is_none() && is_idle(slot))
            .map(|(tenant, _)| tenant.clone())
            .collect();

        for tenant in idle {
            let _removing = self.removal.write().await;
            match self.slots.lock().entry(tenant.clone()) {
                Entry::Occupied(slot) if is_idle(slot.get()) => drop(slot.remove()),
                _ => continue,
            }

            let key = QueueKey {
                signal: Signal::Metrics,
                tenant,
            };
            let name = key.journal_name(ctx.id());
            let wal = ctx.services().wal().clone();
            let remove = move || {
                // A journal without its values must not claim to have tracked all series.
                wal.open_counter(&name)
                    .map(|begun| begun.add(begun.get().wrapping_neg()))?;
                wal.remove_counter(&name, None);
                wal.sync_progress()?;
                wal.remove_queue(&name)
                    .map(|_| wal.remove_counter(&format!("{STALE_PREFIX}{name}"), None))
            };
            // After a failure, the next run finds the journal again.
            let _ = engine::task::run_blocking(remove).await;
        }
    }
}

impl CumulativeJournal {
    async fn open(ctx: &ComponentContext, tenant: &Tenant) -> Result<Self, ComponentError> {
        let key = QueueKey {
            signal: Signal::Metrics,
            tenant: tenant.clone(),
        };
        let journal = Journal::open(ctx, &key).await?;
        let (begun, stale_before) = (
            journal.open_counter("")?,
            journal.open_counter(STALE_PREFIX)?,
        );
        let now = clock::nanoseconds();
        if !(1..=now).contains(&begun.get()) {
            begun.add(now.wrapping_sub(begun.get()));
        }
        Ok(Self {
            journal,
            begun: begun.get(),
            opened: now,
            stale_before,
        })
    }

    /// The time since which all series have been tracked.
    pub(super) fn begun(&self) -> u64 {
        self.begun
    }

    /// The time since which this process has tracked all series that it received.
    pub(super) fn opened(&self) -> u64 {
        self.opened
    }

    /// Stages the record that persists `totals`.
    pub(super) fn stage(&self, totals: Bytes) -> StagedWrites {
        let totals = without_unknown_fields(totals);
        if totals.is_empty() {
            return StagedWrites::nothing();
        }
        let (queue, record) = self.journal.stage(totals);
        StagedWrites::append(queue, record)
    }

    /// Commits a record.
    pub(super) async fn append(&self, values: Bytes) -> Result<(), wal::CommitError> {
        let (_, record) = self.journal.stage(values);
        self.journal.commit(vec![record], Vec::new()).await
    }

    /// Returns the last data point of each series, and the positions of all records.
    async fn read(&self) -> Result<(StoredValues, Vec<wal::Position>), ComponentError> {
        let mut latest = StoredValues::default();
        latest.received.set_time(clock::nanoseconds());
        let mut records = Vec::new();
        let mut reader = self.journal.reader()?;
        while let Some(entry) = reader.next().await? {
            let totals = self.journal.body_of(&entry.record)?;
            latest.received.take(records.len(), &totals, |_| {});
            // An invalid chunk was refused after it had been stored.
            let _ = latest.imported.import(&totals);
            records.push(entry.position);
        }
        Ok((latest, records))
    }

    /// Compacts all records into one, dropping data points older than `before`.
    async fn merge(&self, before: u64) -> Result<(), ComponentError> {
        if self.journal.queue().pending_records() < 2 {
            return Ok(());
        }
        let (mut latest, records) = self.read().await?;
        latest.forget(before);
        let totals = latest.encode();
        if !totals.is_empty() {
            self.append(totals.into()).await?;
        }
        for position in records {
            self.journal.queue().ack(position, wal::Outcome::Delivered);
        }
        Ok(())
    }
}

/// Keeps a client's unknown fields from being loaded as imported baselines.
fn without_unknown_fields(request: Bytes) -> Bytes {
    const RESOURCE_METRICS: u32 = 1;
    if Fields::new(&request).all(|field| field.number == RESOURCE_METRICS) {
        return request;
    }

    let known = Fields::new(&request).filter(|field| field.number == RESOURCE_METRICS);
    known.flat_map(|field| field.raw).copied().collect()
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;
    use crate::processor::points::{CUMULATIVE, metrics, point, shown, sum};

    fn encode_totals(names: &[&str], value: i64, time: u64) -> Bytes {
        let all = names.iter().map(|name| {
            let points = vec![point(&[], value, time)];
            sum(name, CUMULATIVE, true, points)
        });
        metrics(all.collect())
            .payload
            .otlp()
            .unwrap()
            .bytes()
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn journal_of_an_idle_tenant_is_removed_after_its_retention() {
        let directory = tempfile::tempdir().unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        services.open(wal::Wal::open(wal::Options::new(directory.path())).unwrap());
        let ctx =
            ComponentContext::alone("otelcol.processor.cumulativetodelta.x", services.clone());
        let journals = TenantJournals::default();

        for _ in 0..2 {
            journals
                .for_tenant(&ctx, &Tenant::sanitize("a"), &Arc::default())
                .await
                .unwrap();
            for expected in [(1, 2), (0, 0)] {
                tokio::time::advance(RETENTION).await;
                journals.remove_idle(&ctx, 2 * RETENTION).await;
                let wal = services.wal();
                assert_eq!((wal.queue_count(), wal.counters().len()), expected);
            }
        }
    }

    #[tokio::test]
    async fn compaction_keeps_last_value_per_series() {
        let directory = tempfile::tempdir().unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        services.open(wal::Wal::open(wal::Options::new(directory.path())).unwrap());
        let ctx =
            ComponentContext::alone("otelcol.processor.cumulativetodelta.x", services.clone());
        let wal = services.wal();
        let tenant = Tenant::default();
        let journal = CumulativeJournal::open(&ctx, &tenant).await.unwrap();

        for (names, value) in [(&["a", "b"][..], 1), (&["a"], 2), (&["a"], 3)] {
            let staged = journal.stage(encode_totals(names, value, value as u64));
            let appends = staged
                .appends
                .into_iter()
                .map(|(queue, record)| wal::Append {
                    queues: (&queue).into(),
                    record,
                });
            wal.commit(appends.collect()).await.unwrap();
        }

        for (before, expected) in [(0, "a{}=3@3 b{}=1@1"), (2, "a{}=3@3 b{}=1@1")] {
            journal.merge(before).await.unwrap();
            let (latest, records) = journal.read().await.unwrap();
            assert_eq!(
                (shown(&latest.encode()), records.len()),
                (expected.to_owned(), 1)
            );
        }

        let staged = journal.stage(encode_totals(&["a"], 4, 4));
        let (queue, record) = staged.appends.into_iter().next().unwrap();
        let append = wal::Append {
            queues: (&queue).into(),
            record,
        };
        wal.commit(vec![append]).await.unwrap();
        journal.merge(2).await.unwrap();
        let (latest, _) = journal.read().await.unwrap();
        assert_eq!(shown(&latest.encode()), "a{}=4@4", "b has expired");
    }
}
