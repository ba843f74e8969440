//! Applies the limits on series, streams and queue size in front of a receiver's outputs.

use std::{fmt, sync::Arc};

use super::{TenantPolicy, TenantRegistry, limiter::TenantLimiter, series_keys};
use crate::batch::{Batch, ConsumeFuture, Consumer, Payload, Refusal, Signal, StagedWrites};

/// A receiver's outputs, behind the limits that depend on stored data. Cheap to clone.
#[derive(Clone)]
pub struct TenantGuard {
    tenants: TenantRegistry,
    receiver: Arc<str>,
    is_sharded: bool,
    next: Arc<dyn Consumer>,
}

impl TenantGuard {
    /// Guards `next`, the outputs of `receiver`.
    pub fn new(tenants: &TenantRegistry, receiver: &Arc<str>, next: Arc<dyn Consumer>) -> Self {
        Self {
            tenants: tenants.clone(),
            receiver: receiver.clone(),
            is_sharded: false,
            next,
        }
    }

    /// For data that the ring has routed to this node. Series on other nodes then count too.
    #[must_use]
    pub fn sharded(self) -> Self {
        Self {
            is_sharded: true,
            ..self
        }
    }

    async fn apply(
        &self,
        policy: Arc<TenantPolicy>,
        batch: Batch,
    ) -> Result<StagedWrites, Refusal> {
        let (tenants, tenant, items) = (&self.tenants, batch.context.tenant.clone(), batch.items());
        let has_series =
            matches!(batch.payload, Payload::Loki(_)) || batch.signal() == Signal::Metrics;
        let excess = if has_series {
            tenants.with_limiter(&policy, &tenant, |limiter| {
                self.find_excess_series(&policy, limiter, &batch)
            })?
        } else {
            None
        };
        let Batch { context, payload } = batch;
        let (payload, rejection) = match excess {
            None => (Some(payload), None),
            Some((kept, refusal)) => {
                let rest = series_keys::retain(&payload, kept)?;
                let rejected = items.saturating_sub(rest.as_ref().map_or(0, Payload::items));
                match tenants.over_limit(&policy, &tenant, refusal, rejected) {
                    Ok(()) => (Some(payload), None),
                    Err(refusal) => (rest, Some((rejected, refusal.message))),
                }
            }
        };
        let mut staged = match payload {
            Some(payload) => self.next.consume(Batch { context, payload }).await?,
            None => StagedWrites::nothing(),
        };
        let queues = staged.appends.iter().map(|(queue, _)| queue);
        tenants
            .with_limiter(&policy, &tenant, |limiter| {
                limiter.check_queues(&tenant, queues)
            })
            .or_else(|refusal| tenants.over_limit(&policy, &tenant, refusal, items))?;
        if let Some((rejected @ 1.., message)) = rejection {
            staged.rejected += rejected;
            staged.rejection = Some(message.into_owned());
            staged.is_over_limit = true;
        }
        Ok(staged)
    }

    /// Marks the series of a batch as active. If some exceed the limit, returns which ones to keep
    /// and the error for the others.
    fn find_excess_series(
        &self,
        policy: &TenantPolicy,
        limiter: &mut TenantLimiter,
        batch: &Batch,
    ) -> Result<Option<(Vec<bool>, Refusal)>, Refusal> {
        let (name, active) = match &batch.payload {
            Payload::Loki(_) => ("active_streams", &mut limiter.streams),
            _ => ("active_series", &mut limiter.series),
        };
        if active.limit.is_none() && !policy.counts_series {
            return Ok(None);
        }
        active.only_observes = policy.only_observes;
        active.is_sharded |= self.is_sharded;
        let now = self.tenants.now();
        let kept = series_keys::classify(&batch.payload, |hash, labels| {
            active.admit(hash, labels, now)
        })?;
        let Some(limit) = active.limit.filter(|_| kept.contains(&false)) else {
            return Ok(None);
        };
        let tenant = &batch.context.tenant;
        let cause = active.growing_label();
        let cause = cause.map(|label| format!("; the label with the most new values is {label:?}"));
        let message = format!(
            "tenant \"{tenant}\" has reached its limit {name} = {limit}, so new ones are \
             rejected{}",
            cause.unwrap_or_default()
        );
        Ok(Some((kept, Refusal::invalid(name, message))))
    }
}

impl Consumer for TenantGuard {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        match self.tenants.policy(&self.receiver) {
            Some(policy) => Box::pin(self.apply(policy, batch)),
            None => self.next.consume(batch),
        }
    }
}

impl fmt::Debug for TenantGuard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TenantGuard({})", self.receiver)
    }
}
