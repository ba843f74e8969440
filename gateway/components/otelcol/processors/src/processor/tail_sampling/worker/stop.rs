//! Drains a tenant's queue at shutdown, and ends its worker so that the next one repeats nothing.

use std::time::Duration;

use engine::graph::ComponentError;
use tokio::time::Instant;

use super::{
    super::traces::{PendingRecord, SpanOutcome},
    SamplingWorker,
    outgoing::OutgoingSpans,
    sender::{SpanDestination, SpanSelection},
};

/// How long a stopping worker requeues spans. The remaining records stay whole.
const REQUEUE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of records that are requeued between two checks of the time.
const REQUEUE_RECORDS: usize = 1024;

impl SamplingWorker {
    /// Whether traces that no policy samples stay undecided. At shutdown, their other spans can only
    /// reach the next run. A removed sampler has none.
    pub(super) fn keeps_undecided(&self) -> bool {
        let ctx = &self.common.ctx;
        ctx.services().shutdown().is_draining()
            && ctx.services().configured().contains(ctx.id())
            && !self.is_replicated()
    }

    /// Evaluates the traces without waiting. When only those that stay are left, it ends the drain.
    pub(super) fn drain(&mut self) {
        if self.traces.has_scheduled() {
            self.traces.expedite(usize::MAX);
            return self.start_round();
        }

        let Ok(stats) = self.queue.stats() else {
            return;
        };
        let has_input = stats.records > self.unacked || self.has_unindexed();
        let is_sending = self
            .outgoing
            .as_ref()
            .is_some_and(OutgoingSpans::is_sending);
        let is_busy = is_sending || (has_input && self.can_index());
        if self.keeps_undecided() && !is_busy {
            self.common.ctx.services().shutdown().retain_queue(&stats);
        }
    }

    /// Completes the job, the outbox and the journal, so that a restart sends nothing twice.
    pub(super) async fn shut_down(&mut self) -> Result<(), ComponentError> {
        if let Some(finished) = self.job.join_next().await {
            self.finish_job(finished?).await;
        }
        if let Some(logs) = &mut self.logs {
            logs.finish().await?;
        }
        self.requeue_undecided().await;
        if let Some(outgoing) = &mut self.outgoing {
            outgoing.flush().await?;
        }
        self.acknowledge_outgoing();
        self.progress_write.join_next().await.transpose()?;
        self.store_progress();
        self.progress_write.join_next().await.transpose()?;

        let mut journal = self.journal.lock().await;
        if let Some(budget) = &mut self.budget {
            budget.store_rates(&mut journal).await;
        }
        drop(journal);
        self.set_count(0);
        Ok(())
    }

    /// Replaces the records whose finished spans would be sent again with their undecided spans. The
    /// journal covers neither the shards of other owners, nor a queue that is handed off.
    async fn requeue_undecided(&mut self) {
        let services = self.common.ctx.services();
        let may_leave = services.shutdown().limits().is_some()
            && !services.cluster().active_peers().is_empty()
            && !self.is_replicated();
        if !may_leave && self.outgoing_cursor().is_none() {
            return;
        }

        let is_repeated =
            |record: &PendingRecord| record.is_shard || (may_leave && record.is_partly_finished);
        let records = self.traces.take_by_record(is_repeated);
        let sender = self.sender();
        let deadline = Instant::now() + REQUEUE_TIMEOUT;
        for group in records.chunks(REQUEUE_RECORDS) {
            let mut selection = SpanSelection::new(&self.traces, self.budget.is_some());
            for (number, traces) in group {
                for (id, _) in traces {
                    selection.add_piece(&self.traces, *id, *number, 0);
                }
            }

            let mut failures = sender.send(selection, &SpanDestination::Backlog).await;
            for (number, traces) in group {
                let position = self.traces.record(*number).map(|it| it.source.position);
                if let Some(position) = position.filter(|it| !failures.is_unsent(0, *it)) {
                    let spans = traces.iter().map(|(_, spans)| spans).sum();
                    let lost = failures.take_lost(position, spans);
                    let end = lost.map_or(SpanOutcome::HandedOff, |(end, _)| end);
                    self.finish_spans(*number, spans, end);
                }
            }
            if Instant::now() >= deadline {
                return;
            }
        }
    }
}
