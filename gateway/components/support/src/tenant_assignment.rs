//! Applies the tenancy policy to the tenants that a processor assigns to received data.

use std::sync::Arc;

use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, LokiPayload, LokiStream, Payload,
        ReceivedData, Refusal, Signal, StagedWrites, TENANT_LABEL, Tenant, TenantSource,
    },
    graph::ComponentContext,
    tenancy::{RateCharge, TenantGuard, TenantPolicy},
};
use tokio::time::Instant;

use crate::rate_limited_log::RateLimitedLog;

/// Marks a stream whose tenant has the name of a [constant](TenantAssigner::with_constants), but
/// was read from the data. The assigner removes it.
pub const UNTRUSTED_TENANT_LABEL: &str = "__untrusted_tenant__";

/// The outputs of a processor that assigns tenants. Cheap to clone.
#[derive(Clone)]
pub struct TenantAssigner {
    ctx: ComponentContext,
    outputs: Arc<dyn Consumer>,
    warnings: Arc<RateLimitedLog>,
    constants: Arc<[Tenant]>,
}

impl TenantAssigner {
    /// Wraps the outputs of a component.
    pub fn new(ctx: &ComponentContext, outputs: Arc<dyn Consumer>) -> Self {
        Self {
            ctx: ctx.clone(),
            outputs,
            warnings: Arc::default(),
            constants: Arc::default(),
        }
    }

    /// Exempts tenants that the operator's configuration assigns from `allowed_tenants`. Their
    /// limits still apply.
    #[must_use]
    pub fn with_constants(self, constants: Arc<[Tenant]>) -> Self {
        Self { constants, ..self }
    }

    /// Forwards each part of a batch as the tenant that its attribute or label `key` names.
    ///
    /// # Errors
    /// If an output refuses a part, or a tenant is over a limit and the client can retry.
    pub async fn forward_by_key(&self, batch: Batch, key: &str) -> Result<StagedWrites, Refusal> {
        let sender = batch.context.clone();
        let policy = self.find_policy(&sender);
        let mut charges = Vec::new();
        let mut staged = StagedWrites::nothing();

        let signal = batch.signal();
        let parts = batch.split_by_tenant(key)?;
        let is_reassigned = parts.iter().any(|it| it.context.tenant != sender.tenant);
        for part in parts {
            let tenant = part.context.tenant.clone();
            let policy = policy.as_ref().filter(|_| tenant != sender.tenant);
            if let Some(Err(refusal)) = policy.map(|it| self.check_allowed(it, &sender, &tenant)) {
                staged.add_part(self.drop_part(&sender, &part, &refusal));
                continue;
            }

            let data = is_reassigned.then(|| self.ctx.services().tenants().measure(&part.payload));
            let result = match policy {
                Some(policy) => self.admit_part(policy, &sender, part, &mut charges).await,
                None => self.outputs.consume(part).await,
            };
            let mut writes =
                result.inspect_err(|_| charges.drain(..).for_each(RateCharge::refund))?;
            if let Some(data) = data {
                writes.assign(signal, vec![(tenant, data)]);
            }
            staged.add_part(writes);
        }
        Ok(staged)
    }

    /// Forwards streams whose labels name their tenants as one batch.
    async fn forward_labelled(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let parts = ReceivedData::of_streams(batch.payload.loki()?, &batch.context.tenant);
        let mut staged = self.outputs.consume(batch).await?;
        staged.assign(Signal::Logs, parts);
        Ok(staged)
    }

    /// Forwards the marked streams without the exemption, and the others with it.
    async fn forward_by_trust(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let (mut untrusted, others): (Vec<_>, Vec<_>) = batch
            .payload
            .loki()?
            .streams()
            .iter()
            .cloned()
            .partition(is_untrusted);
        for stream in &mut untrusted {
            stream.labels.remove(UNTRUSTED_TENANT_LABEL);
        }
        let part = |streams| Batch {
            context: batch.context.clone(),
            payload: Payload::Loki(LokiPayload::new(streams)),
        };

        let strict = self.clone().with_constants(Arc::default());
        let mut staged = StagedWrites::nothing();
        staged.add_part(strict.consume(part(untrusted)).await?);
        if !others.is_empty() {
            staged.add_part(self.consume(part(others)).await?);
        }
        Ok(staged)
    }

    /// The policy does not apply to scrapes and files, which have neither a tenant nor its source.
    fn find_policy(&self, sender: &BatchContext) -> Option<Arc<TenantPolicy>> {
        if sender.tenant.is_none() && !sender.metadata.has_tenant_from(TenantSource::Default) {
            return None;
        }
        self.ctx.services().tenants().policy(self.ctx.id())
    }

    fn check_allowed(
        &self,
        policy: &TenantPolicy,
        sender: &BatchContext,
        tenant: &Tenant,
    ) -> Result<(), Refusal> {
        // An identified client was authorised by its receiver.
        if sender.metadata.has_tenant_from(TenantSource::Default)
            && !self.constants.contains(tenant)
        {
            policy.resolve(tenant)?;
        }
        Ok(())
    }

    async fn admit_part(
        &self,
        policy: &Arc<TenantPolicy>,
        sender: &BatchContext,
        part: Batch,
        charges: &mut Vec<RateCharge>,
    ) -> Result<StagedWrites, Refusal> {
        let tenants = self.ctx.services().tenants();
        let guard = TenantGuard::new(tenants, self.ctx.id(), self.outputs.clone());
        let charge = tenants.charge(policy, &part, false);

        // Without a client that retries, a refusal would lose or stall the data of all tenants.
        if sender.held_by.is_some() {
            charges.extend(charge.ok());
            return guard.generated().consume(part).await;
        }

        charges.push(charge?);
        guard.consume(part).await
    }

    fn drop_part(&self, sender: &BatchContext, part: &Batch, refusal: &Refusal) -> StagedWrites {
        let component = self.ctx.id();
        if let Some(times) = self.warnings.count(refusal.reason, Instant::now()) {
            tracing::warn!(%component, times, "dropping data: {refusal}");
        }

        let mut staged = StagedWrites::nothing();
        staged.effects.dropped(
            component,
            part.signal(),
            &sender.tenant,
            refusal.reason,
            part.items(),
        );
        staged
    }
}

fn is_untrusted(stream: &LokiStream) -> bool {
    stream.labels.get(UNTRUSTED_TENANT_LABEL).is_some()
}

/// Forwards Loki streams, whose tenant label a stage may have set. Without a policy the batch stays
/// whole, because exporters read the label themselves.
impl Consumer for TenantAssigner {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        if !self.constants.is_empty()
            && batch
                .payload
                .loki()
                .is_ok_and(|loki| loki.streams().iter().any(is_untrusted))
        {
            return Box::pin(self.forward_by_trust(batch));
        }

        let tenant = &batch.context.tenant;
        if !matches!(&batch.payload, Payload::Loki(loki) if loki.names_other_tenant(tenant)) {
            self.outputs.consume(batch)
        } else if self.find_policy(&batch.context).is_some() {
            Box::pin(self.forward_by_key(batch, TENANT_LABEL))
        } else {
            Box::pin(self.forward_labelled(batch))
        }
    }
}

impl std::fmt::Debug for TenantAssigner {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "TenantAssigner({})", self.ctx.id())
    }
}
