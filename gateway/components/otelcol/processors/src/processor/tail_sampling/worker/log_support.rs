//! What a tenant's worker does for the logs that follow its traces: it remembers the sampled IDs,
//! and responds to lookups.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, QueueLocation, Signal},
    cluster::{ClusterNode, PeerRequest, RingKey},
    graph::ComponentError,
    trace_tracker::TraceId,
};
use support::clock;
use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    super::{
        arrival::unix_second,
        journal::{DecisionJournal, JournalError},
        lookup::{TraceVerdict, WorkerLookup},
        moved_decisions::encode_decisions,
        sampled_ids::{CHUNK_IDS, SampledId, SampledIds},
        traces::{Decisions, TraceStatus},
    },
    SamplingWorker, SharedState, TICK,
};

/// How often IDs expire.
pub(super) const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// How long IDs are remembered beyond the longest wait of logs. It covers clients' retries, and the
/// restart of the node that has the logs.
const LATE_LOGS_MARGIN: Duration = Duration::from_secs(600);

/// How long IDs are retried for their owner. It outlasts the detection of a failed member, after
/// which they move with the ring.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stopping worker waits for those requests.
const ANNOUNCEMENT_GRACE: Duration = Duration::from_secs(2);

/// The sampled IDs of a tenant, and the tasks that store them.
pub(super) struct LogSupport {
    pub(super) ids: SampledIds,
    started: Instant,
    /// Replaces the journal's IDs. Has at most one task.
    snapshot: JoinSet<()>,
    announcements: JoinSet<()>,
}

impl LogSupport {
    /// Returns `None` unless the component accepts logs, or still has some of this tenant.
    pub(super) fn new(
        common: &SharedState,
        key: &QueueKey,
        recovered: &[SampledId],
    ) -> Option<Self> {
        if !common.accepts_logs && !common.backlog.has_pending(Signal::Logs, &key.tenant) {
            return None;
        }
        let mut support = Self {
            ids: SampledIds::new(common.ctx.state_charge(&key.tenant)),
            started: Instant::now(),
            snapshot: JoinSet::new(),
            announcements: JoinSet::new(),
        };
        for chunk in recovered.chunks(CHUNK_IDS) {
            support.add(common, key, chunk);
        }
        Some(support)
    }

    pub(super) fn add(&mut self, common: &SharedState, key: &QueueKey, ids: &[SampledId]) {
        if !ids.is_empty() {
            let evicted = self.ids.add(ids);
            common.log_metrics.evicted_ids.inc_by(evicted as u64);
            // The worker of an idle tenant would be removed with its journal.
            common.backlog.set_exporting(key, true);
        }
    }

    /// Waits for the tasks, because the worker stops.
    pub(super) async fn finish(&mut self) -> Result<(), ComponentError> {
        self.snapshot.join_next().await.transpose()?;
        let announcements = std::mem::take(&mut self.announcements);
        let _ = timeout(ANNOUNCEMENT_GRACE, announcements.join_all()).await;
        Ok(())
    }
}

impl SamplingWorker {
    pub(super) fn has_sampled_ids(&self) -> bool {
        self.logs.as_ref().is_some_and(|logs| !logs.ids.is_empty())
    }

    pub(super) fn is_sampled_id(&self, id: &TraceId) -> bool {
        self.logs.as_ref().is_some_and(|logs| logs.ids.contains(id))
    }

    pub(super) fn respond_to_lookup(&self, request: WorkerLookup) {
        let is_behind = self.has_unindexed() || self.queue.pending_records() > self.unacked;
        let now = Instant::now();
        let verdict = |id: &TraceId| {
            if self.is_sampled_id(id) {
                return TraceVerdict::Sampled;
            }
            match self.traces.trace_status(id, now) {
                Some(TraceStatus::Waits { .. }) => TraceVerdict::Open,
                Some(TraceStatus::Decided(true, _)) => TraceVerdict::Sampled,
                None if is_behind => TraceVerdict::Unconfirmed,
                Some(TraceStatus::Decided(false, _)) | None => TraceVerdict::NotSampled,
            }
        };
        let verdicts = request.traces.iter().map(verdict).collect();
        // The caller may have stopped waiting.
        let _ = request.reply.send(verdicts);
    }

    /// Remembers the sampled traces of a round, and returns them for the journal.
    pub(super) fn remember_sampled(
        &mut self,
        decisions: &Decisions,
        second: u32,
    ) -> Vec<SampledId> {
        let Some(logs) = &mut self.logs else {
            return Vec::new();
        };
        let sampled = decisions.iter().filter(|(_, decision)| decision.is_sampled);
        let ids: Vec<SampledId> = sampled.map(|(id, _)| (*id, second)).collect();
        logs.add(&self.common, &self.key, &ids);
        self.announce_to_owners(&ids);
        ids
    }

    /// Sends the IDs that other nodes own to them, because logs request only the owner's decision.
    /// This node decides such traces during its drain, and for an owner that stores no spans.
    fn announce_to_owners(&mut self, ids: &[SampledId]) {
        let cluster = self.common.ctx.services().cluster();
        let owners = cluster.owners().borrow().clone();
        let shared = self
            .common
            .routing
            .as_ref()
            .and_then(|it| it.shared(&owners));
        let (Some(logs), Some((me, ring))) = (&mut self.logs, shared) else {
            return;
        };
        while logs.announcements.try_join_next().is_some() {}

        let mut members: BTreeMap<&str, Vec<SampledId>> = BTreeMap::new();
        for (id, second) in ids {
            let owner = ring.owner(RingKey::from_identity(id));
            if let Some(owner) = owner.filter(|owner| *owner != me) {
                members.entry(owner).or_default().push((*id, *second));
            }
        }
        for (member, ids) in members {
            let chunk = encode_decisions(&self.key.tenant, &[], &ids);
            let request = PeerRequest {
                component: self.common.ctx.id().to_string(),
                signal: Signal::Traces,
                tenant: chunk.tenant,
                metadata: chunk.metadata,
                client: None,
                ring: None,
                otlp: None,
                revision: None,
                body: chunk.body,
            };
            let task = announce(cluster.clone(), member.to_owned(), request);
            logs.announcements.spawn(task);
        }
    }

    /// Removes the IDs that no logs need, and rewrites the others. In their first place they would
    /// keep all later pages of the journal on disk, and a crash would read those again.
    pub(super) fn expire_sampled_ids(&mut self) {
        let wait_max = self.common.log_wait * 2;
        let cutoff = self.expiry_cutoff(wait_max + LATE_LOGS_MARGIN);
        let Some(logs) = &mut self.logs else {
            return;
        };
        logs.snapshot.try_join_next();
        // However long the cluster was down, its logs wait again from the start.
        if logs.started.elapsed() < wait_max + EXPIRY_INTERVAL || !logs.snapshot.is_empty() {
            return;
        }

        logs.ids.expire(cutoff);
        let backlog = &self.common.backlog;
        backlog.set_exporting(&self.key, !logs.ids.is_empty());

        let ids: Vec<SampledId> = logs.ids.iter().collect();
        let (common, queue) = (self.common.clone(), self.queue.clone());
        let (journal, stop, end) = (self.journal.clone(), self.stop.clone(), queue.end());
        logs.snapshot.spawn(async move {
            if let Err(error) = replace_ids(journal, ids, end, stop).await {
                common.log_journal_error(&queue, &error);
            }
        });
    }

    /// The Unix second before which IDs expire. It stands still while this node's logs are blocked.
    fn expiry_cutoff(&self, retention: Duration) -> u32 {
        let key = QueueKey {
            signal: Signal::Logs,
            tenant: self.key.tenant.clone(),
        };
        let name = key.queue_name(self.common.ctx.id(), QueueLocation::First);
        let logs = self.common.ctx.services().wal().find_queue(&name);
        let oldest = logs.and_then(|logs| logs.oldest()).map(unix_second);

        let by_age = Duration::from_nanos(clock::cutoff(retention)).as_secs();
        let by_logs = oldest.map_or(u64::MAX, |second| {
            u64::from(second).saturating_sub(retention.as_secs())
        });
        u32::try_from(by_age.min(by_logs)).unwrap_or(u32::MAX)
    }
}

async fn announce(cluster: ClusterNode, member: String, request: PeerRequest) {
    let send = async {
        while cluster.send(&member, request.clone()).await.is_err() {
            sleep(TICK).await;
        }
    };
    let _ = timeout(ANNOUNCEMENT_TIMEOUT, send).await;
}

/// Stores `ids` instead of the records before `end`. Rounds can write between two chunks.
async fn replace_ids(
    journal: Arc<Mutex<DecisionJournal>>,
    ids: Vec<SampledId>,
    end: wal::Position,
    stop: CancellationToken,
) -> Result<(), JournalError> {
    for chunk in ids.chunks(CHUNK_IDS) {
        if stop.is_cancelled() {
            return Ok(());
        }
        journal.lock().await.store_ids(chunk).await?;
    }
    journal.lock().await.delete_ids(end);
    Ok(())
}
