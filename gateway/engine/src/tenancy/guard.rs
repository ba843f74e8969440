//! Applies the limits on series, streams and queue size in front of a component's outputs.

use std::{fmt, sync::Arc, time::Duration};

use ring::RingKey;

use super::{
    SeriesIdentity, TenantPolicy, TenantRegistry,
    limiter::SeriesKind,
    series::{ActiveSeries, SeriesAdmission},
    series_keys,
    series_set::SeriesPlacement,
};
use crate::batch::{
    Batch, ConsumeFuture, Consumer, Payload, Refusal, RefusalKind, Signal, StagedWrites, Tenant,
};

/// How long a request at the limit waits for a change of the ring, or for the hashes that follow
/// it. The request may hold a lease, which delays the agreement on that ring.
const MOVE_WAIT: Duration = Duration::from_secs(1);

/// The reason of a refusal while those hashes may still arrive.
const STATE_MOVING: &str = "state_moving";

/// Returns the ring key of a series, or `None` if it is not routed.
type SeriesKeyFn = dyn Fn(&Tenant, SeriesIdentity<'_>) -> Option<RingKey> + Send + Sync;

/// A receiver's outputs, behind the limits that depend on stored data. Cheap to clone.
#[derive(Clone)]
pub struct TenantGuard {
    tenants: TenantRegistry,
    receiver: Arc<str>,
    /// Set if the ring has routed the data to this node.
    series_key: Option<Arc<SeriesKeyFn>>,
    is_generated: bool,
    next: Arc<dyn Consumer>,
}

impl TenantGuard {
    /// Guards `next`, the outputs of `receiver`.
    pub fn new(tenants: &TenantRegistry, receiver: &Arc<str>, next: Arc<dyn Consumer>) -> Self {
        Self {
            tenants: tenants.clone(),
            receiver: receiver.clone(),
            series_key: None,
            is_generated: false,
            next,
        }
    }

    /// For data that the ring has routed to this node by `series_key`. Series on other nodes then
    /// count too.
    #[must_use]
    pub fn sharded(
        self,
        series_key: impl Fn(&Tenant, SeriesIdentity<'_>) -> Option<RingKey> + Send + Sync + 'static,
    ) -> Self {
        Self {
            series_key: Some(Arc::new(series_key)),
            ..self
        }
    }

    /// For metrics that a component generates. Excess series are dropped, but a batch is never
    /// refused, because the component's own queue would then never drain.
    #[must_use]
    pub fn generated(self) -> Self {
        Self {
            is_generated: true,
            ..self
        }
    }

    async fn apply(
        &self,
        policy: Arc<TenantPolicy>,
        batch: Batch,
    ) -> Result<StagedWrites, Refusal> {
        let tenants = &self.tenants;
        let tenant = batch.context.tenant.clone();
        let items = batch.items();
        let signal = batch.signal();
        let has_series = matches!(batch.payload, Payload::Loki(_)) || signal == Signal::Metrics;
        let excess = if has_series {
            let may_wait = !self.is_generated && !policy.only_observes;
            match self.find_excess_series(&policy, &batch, may_wait) {
                Err(refusal) if refusal.reason == STATE_MOVING => {
                    Box::pin(tokio::time::sleep(MOVE_WAIT)).await;
                    self.find_excess_series(&policy, &batch, false)?
                }
                excess => excess?,
            }
        } else {
            None
        };

        let Batch { context, payload } = batch;
        let (payload, rejection) = match excess {
            None => (Some(payload), None),
            Some((admitted, refusal)) => {
                let rest = series_keys::retain(&payload, admitted)?;
                let rejected = items.saturating_sub(rest.as_ref().map_or(0, Payload::items));
                match tenants.over_limit(&policy, &tenant, refusal, rejected) {
                    Ok(()) => (Some(payload), None),
                    Err(refusal) => (rest, Some((rejected, refusal))),
                }
            }
        };

        // The source would otherwise count the rejected series as received.
        let admitted = payload.as_ref().filter(|_| rejection.is_some());
        let admitted = admitted.map(|rest| (tenant.clone(), tenants.measure(rest)));
        let mut staged = match payload {
            Some(payload) => self.next.consume(Batch { context, payload }).await?,
            None => StagedWrites::nothing(),
        };
        if let Some(admitted) = admitted {
            staged.assign(signal, vec![admitted]);
        }

        if !self.is_generated {
            let queues = staged.appends.iter().map(|(queue, _)| queue);
            tenants
                .with_limiter(&policy, &tenant, |limiter| {
                    limiter.check_queues(&tenant, &tenants.0.queues, queues)
                })
                .or_else(|refusal| tenants.over_limit(&policy, &tenant, refusal, items))?;
        }

        if let Some((rejected @ 1.., refusal)) = rejection {
            staged.rejected += rejected;
            staged
                .rejected_by_reason
                .insert(0, (refusal.reason, rejected));
            staged.rejection = Some(refusal.message.into_owned());
            staged.is_over_limit = true;
        }
        Ok(staged)
    }

    fn placement_of(&self, series: SeriesIdentity<'_>, batch: &Batch) -> SeriesPlacement {
        match &self.series_key {
            Some(key_of) => key_of(&batch.context.tenant, series)
                .map_or(SeriesPlacement::Local, SeriesPlacement::Key),
            None if batch.context.is_sharded => SeriesPlacement::UnknownKey,
            None => SeriesPlacement::Local,
        }
    }

    /// Calls `action` under the tenant's lock, with the series or streams that a batch counts towards.
    fn with_active<T>(
        &self,
        policy: &Arc<TenantPolicy>,
        batch: &Batch,
        action: impl FnOnce(&mut ActiveSeries) -> T,
    ) -> T {
        let tenant = &batch.context.tenant;
        self.tenants.with_limiter(policy, tenant, |limiter| {
            let active = limiter.active(match &batch.payload {
                Payload::Loki(_) => SeriesKind::Streams,
                _ => SeriesKind::Series,
            });
            if active.limit.is_some() || policy.counts_series {
                active.only_observes = policy.only_observes;
                if self.series_key.is_some() && !active.is_sharded {
                    let moves = self.tenants.0.published_moves.load();
                    active.mark_sharded(&moves, self.tenants.now());
                }
            }
            action(active)
        })
    }

    /// Marks the series of a batch as active. If some exceed the limit, returns which ones to keep
    /// and the error for the others.
    fn find_excess_series(
        &self,
        policy: &Arc<TenantPolicy>,
        batch: &Batch,
        may_wait: bool,
    ) -> Result<Option<(Vec<bool>, Refusal)>, Refusal> {
        let (limit, ha_labels) = self.with_active(policy, batch, |active| {
            (active.limit, active.ha_labels().cloned())
        });
        if limit.is_none() && !policy.counts_series {
            return Ok(None);
        }

        let mut admitted = Vec::new();
        let (mut is_out_of_memory, mut is_moving) = (false, false);
        series_keys::hash_in_chunks(&batch.payload, ha_labels.as_ref(), |chunk| {
            self.with_active(policy, batch, |active| {
                let now = self.tenants.now();
                for series in chunk {
                    let placement = || self.placement_of(series.identity, batch);
                    let admission = series.with_labels(|labels| {
                        active.admit(
                            series.hash,
                            series.replica,
                            labels,
                            placement,
                            may_wait,
                            now,
                        )
                    });
                    is_out_of_memory |= admission == SeriesAdmission::OutOfMemory;
                    is_moving |= admission == SeriesAdmission::Moving;
                    admitted.push(admission == SeriesAdmission::Accepted);
                }
            });
        })?;

        let Some(limit) = limit.filter(|_| admitted.contains(&false)) else {
            return Ok(None);
        };
        let name = match &batch.payload {
            Payload::Loki(_) => "active_streams",
            _ => "active_series",
        };
        let tenant = &batch.context.tenant;
        if is_moving && policy.only_observes {
            return Ok(None);
        }
        if is_moving && !self.is_generated {
            let message = format!(
                "tenant \"{tenant}\" is at its limit {name} = {limit}, and its existing ones are \
                 moving between cluster nodes; retry later"
            );
            return Err(Refusal::unavailable(STATE_MOVING, message));
        }
        if is_out_of_memory && !self.is_generated {
            let message = format!(
                "tenant \"{tenant}\" has no memory left to count towards {name} = {limit}; reduce \
                 the cardinality, or raise --memory.limit"
            );
            return Err(Refusal {
                kind: RefusalKind::Throttled {
                    retry_after: Refusal::RETRY_AFTER,
                },
                reason: "state_memory",
                cause: None,
                message: message.into(),
            });
        }

        let cause = self.with_active(policy, batch, |active| {
            let label = active.growing_label()?;
            Some(format!("; the label with the most new values is {label:?}"))
        });
        let message = format!(
            "tenant \"{tenant}\" has reached its limit {name} = {limit}, so new ones are \
             rejected{}",
            cause.unwrap_or_default()
        );
        Ok(Some((admitted, Refusal::invalid(name, message))))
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
