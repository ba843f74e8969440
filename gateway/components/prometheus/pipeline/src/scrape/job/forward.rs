//! Forwards a scrape: in parts to save memory, or whole if a downstream component combines points.

use std::{sync::Arc, time::Duration};

use engine::{
    batch::{
        Batch, BatchContext, BatchRouting, MemoryBudget, Payload, Refusal, RefusalCause,
        RefusalKind,
    },
    cluster::RingKey,
};
use support::scrape::target::ResolvedTarget;
use tokio_util::sync::CancellationToken;

use super::JobContext;
use crate::scrape::{
    batches::BatchPlan,
    collect::ScrapeCollector,
    limits::{ExceededLimit, ScrapeError},
};

/// The samples that no downstream component accepted, and the last reason.
struct RefusedSamples {
    items: u64,
    refusal: Refusal,
}

impl RefusedSamples {
    fn lacks_memory(&self) -> bool {
        self.refusal.kind == RefusalKind::TooLarge || self.refusal.has_cause(RefusalCause::Memory)
    }
}

impl JobContext {
    pub(super) fn routing_of(&self, target: &ResolvedTarget, key: RingKey) -> BatchRouting {
        if self.is_sharded && !target.is_host_local() {
            BatchRouting::Key(key)
        } else {
            BatchRouting::Untracked
        }
    }

    /// Forwards a large scrape that must stay whole. That is part of the scrape, because only the
    /// pipeline can determine whether it fits in memory.
    pub(super) async fn forward_if_combined(
        &self,
        target: &ResolvedTarget,
        key: RingKey,
        collector: &mut ScrapeCollector,
        stop: &CancellationToken,
    ) -> Result<(), ScrapeError> {
        let Some(combiner) = self.find_combiner(collector) else {
            return Ok(());
        };

        let plans = collector.plan_batches(usize::MAX, false);
        let routing = self.routing_of(target, key);
        match Box::pin(self.send_batches(collector, plans, routing, target.interval, stop)).await {
            Ok(_) => {}
            Err(refused) if refused.lacks_memory() => {
                // Only the request maximum stops growing with the limit.
                let advice = match refused.refusal.kind {
                    RefusalKind::TooLarge => MemoryBudget::RAISE_REQUEST_MAX,
                    _ => "raise --memory.limit",
                };
                let message = format!(
                    "{combiner} combines data points, so the scrape cannot be split, and its {} \
                     samples do not fit in memory: drop series, or {advice}",
                    refused.items
                );
                return Err(ScrapeError::over(ExceededLimit::Body, message));
            }
            Err(refused) => self.report_loss(&refused),
        }
        collector.is_forwarded = true;
        Ok(())
    }

    /// The failed scrape of a node that is cut off would displace the majority's successful one.
    pub(super) async fn discard_if_cut_off(
        &self,
        collector: &mut ScrapeCollector,
        interval: Duration,
        stop: &CancellationToken,
    ) {
        let Some(failure) = collector.failure.take() else {
            return;
        };
        let cluster = self.ctx.services().cluster();
        if failure.was_up && !cluster.may_be_replaced_since(failure.started) {
            let detection = cluster.wait_for_partition_detection(failure.started, interval);
            stop.run_until_cancelled(detection).await;
        }
        collector.is_discarded = cluster.may_be_replaced_since(failure.started);
    }

    /// Forwards and finishes a scrape, and returns its size in bytes.
    pub(super) async fn deliver(
        &self,
        collector: &mut ScrapeCollector,
        routing: BatchRouting,
        max_wait: Duration,
        stop: &CancellationToken,
    ) -> u64 {
        let plans = if collector.is_forwarded || collector.is_discarded {
            Vec::new()
        } else {
            self.plan_batches(collector)
        };
        let sent = self
            .send_batches(collector, plans, routing, max_wait, stop)
            .await;
        if let Err(mut refused) = sent {
            // `up` must arrive even if the staleness markers do not fit in one batch.
            if !collector.is_up && refused.lacks_memory() && self.find_combiner(collector).is_some()
            {
                let mut reports = Vec::new();
                collector.samples().plan_reports(&mut reports);
                let sent = self
                    .send_batches(collector, reports, routing, max_wait, stop)
                    .await;
                refused.items -= sent.unwrap_or(0);
            }
            self.report_loss(&refused);
        }

        let bytes = collector.samples().encoded_size();
        collector.finish();
        bytes as u64
    }

    /// The component that keeps a scrape from being split, if it is larger than one batch.
    fn find_combiner(&self, collector: &ScrapeCollector) -> Option<Arc<str>> {
        let bytes = collector.samples().encoded_size() as u64;
        if bytes <= self.ctx.services().memory().plan().scrape_batch {
            return None;
        }
        self.output.fanout().metric_consumers().find_combiner()
    }

    fn plan_batches(&self, collector: &ScrapeCollector) -> Vec<BatchPlan> {
        let memory = self.ctx.services().memory().plan();
        let bytes = collector.samples().encoded_size() as u64;
        if bytes > memory.scrape_batch {
            let consumers = self.output.fanout().metric_consumers();
            let is_converted = consumers.includes_otlp();
            // An OTLP backend may combine points too, so it gets a whole scrape while that is cheap.
            let is_cheap = is_converted && bytes <= memory.converted_scrape;
            if !is_cheap && consumers.find_combiner().is_none() {
                return collector.plan_batches(memory.scrape_batch as usize, is_converted);
            }
        }
        collector.plan_batches(usize::MAX, false)
    }

    /// Forwards one batch at a time, and returns the number of samples. Each batch is retried for up
    /// to `max_wait`: with one deadline for all, a slow pipeline would always lose the same series.
    async fn send_batches(
        &self,
        collector: &mut ScrapeCollector,
        plans: Vec<BatchPlan>,
        routing: BatchRouting,
        max_wait: Duration,
        stop: &CancellationToken,
    ) -> Result<u64, RefusedSamples> {
        let cluster = self.ctx.services().cluster();
        let takeover = self.is_sharded.then(|| cluster.last_takeover());
        let context = BatchContext {
            origin: Some(collector.origin()),
            is_partial_scrape: plans.len() > 1,
            takeover: takeover.unwrap_or_default(),
            routing,
            owned_since: match routing {
                BatchRouting::Key(key) => cluster.owned_since(key),
                _ => 0,
            },
            ..BatchContext::default()
        };

        let (mut forwarded, mut refused) = (0, 0);
        let mut last_refusal = None;
        for plan in plans {
            let mut batch_items = 0;
            let build = || {
                let payload = collector.build_batch(&plan);
                batch_items = payload.items();
                Batch {
                    context: context.clone(),
                    payload: Payload::Prometheus(payload),
                }
            };
            let result = self
                .output
                .forward_with(build, plan.bytes as u64, max_wait, stop)
                .await;
            let Err(refusal) = result else {
                self.metrics.forwarded.inc_by(batch_items);
                forwarded += batch_items;
                continue;
            };
            refused += batch_items;
            // A permanent refusal concerns one batch. After a timeout, the next scrape is due.
            if last_refusal.insert(refusal).is_retryable() {
                break;
            }
        }

        // Info series can be in several batches.
        let items = collector
            .samples()
            .items()
            .saturating_sub(forwarded)
            .max(refused);
        last_refusal.map_or(Ok(forwarded), |refusal| {
            Err(RefusedSamples { items, refusal })
        })
    }

    fn report_loss(&self, refused: &RefusedSamples) {
        let RefusedSamples { items, refusal } = refused;
        self.metrics.lost.inc_by(*items);
        tracing::error!(component = %self.ctx.id(), items, "dropping samples because no downstream component accepted them: {refusal}");
    }
}
