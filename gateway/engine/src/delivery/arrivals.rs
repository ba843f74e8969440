//! Ledger accounting for a destination without a queue, where items are accepted and delivered in
//! one step.

use std::sync::Arc;

use super::sent_usage::SentUsageMeter;
use crate::{
    batch::{OtlpFrame, Signal, Tenant},
    graph::ComponentContext,
    ledger::ItemOutcome,
    services::Services,
};

/// Counts the items of a request that a destination delivers while the client waits.
#[derive(Debug)]
pub(super) struct DeliveryCounter {
    component: Arc<str>,
    services: Services,
    usage: SentUsageMeter,
    frame: OtlpFrame,
}

impl DeliveryCounter {
    pub(super) fn new(ctx: &ComponentContext, usage: SentUsageMeter, frame: OtlpFrame) -> Self {
        Self {
            component: ctx.id().clone(),
            services: ctx.services().clone(),
            usage,
            frame,
        }
    }

    /// Counts all items as delivered.
    pub(super) fn delivered(&self, signal: Signal, tenant: &Tenant, items: u64) {
        self.partly_delivered(signal, tenant, items, 0, "");
    }

    /// Counts `dropped` items as dropped, and the rest as delivered.
    pub(super) fn partly_delivered(
        &self,
        signal: Signal,
        tenant: &Tenant,
        items: u64,
        dropped: u64,
        reason: &'static str,
    ) {
        let dropped = dropped.min(items);
        let ledger = self.services.ledger();
        let count = |outcome, items| ledger.count(&self.component, signal, tenant, outcome, items);
        count(ItemOutcome::Accepted, items);
        count(ItemOutcome::Delivered, items - dropped);
        count(ItemOutcome::Dropped(reason), dropped);
        self.usage
            .count_request(&self.frame, items, items - dropped);
    }
}
