//! Assigns received data to its tenants and charges their rate limits. Every receiver that knows
//! tenants submits its batches through [`admit`].

use std::sync::Arc;

use engine::{
    batch::{Batch, Consumer, Refusal, RequestMetadata, TenantSource},
    graph::ComponentContext,
    ingest::{AcceptedBatch, Intake},
    tenancy::{RateCharge, TenantGuard, TenantPolicy},
};
use futures::future::join_all;

use crate::identity::ClientIdentity;

/// Puts the limits on series and queue size in front of a receiver's outputs.
pub fn guard(ctx: &ComponentContext, outputs: impl Consumer) -> TenantGuard {
    TenantGuard::new(ctx.services().tenants(), ctx.id(), Arc::new(outputs))
}

/// Passes a batch to `store` if the tenancy policy allows it. If the sender may name tenants, the
/// batch is first split by the policy's attribute or label, and `store` is called for each part.
///
/// # Errors
/// If a tenant is over a rate limit, in which case nothing is stored, or if `store` fails.
pub async fn admit<F: Future<Output = Result<AcceptedBatch, Refusal>>>(
    intake: &Intake,
    mut batch: Batch,
    sender: &ClientIdentity,
    mut store: impl FnMut(Batch) -> F,
) -> Result<AcceptedBatch, Refusal> {
    // A receiver that keeps no request headers must still pass on the login.
    if batch.context.metadata.is_empty() {
        batch.context.metadata = sender
            .metadata
            .filter(|name, value| RequestMetadata::identifies_sender(name, value, &sender.tenant));
    }

    let Some(policy) = intake.tenants().policy(intake.component()) else {
        return store(batch).await;
    };
    let (mut parts, denied) = authorize_tenants(intake, &policy, batch, sender.data_names_tenants)?;
    let charges = charge_parts(intake, &policy, &parts, sender.continues_request)?;
    let mut results = Vec::with_capacity(parts.len() + 1);
    if parts.len() == 1 {
        // Most requests have one tenant, and `join_all` would copy the large future twice.
        results.push(store(parts.remove(0)).await);
    } else {
        let stores: Vec<F> = parts.into_iter().map(store).collect();
        results.extend(join_all(stores).await);
    }
    for (result, charge) in results.iter().zip(charges) {
        match result {
            Ok(accepted) => charge.refund_items(accepted.rejected),
            Err(_) => charge.refund(),
        }
    }
    results.push(Ok(denied));
    AcceptedBatch::combine(results)
}

/// Returns one batch for each tenant that may write, and the rejected items of the others.
fn authorize_tenants(
    intake: &Intake,
    policy: &TenantPolicy,
    batch: Batch,
    data_names_tenants: bool,
) -> Result<(Vec<Batch>, AcceptedBatch), Refusal> {
    let signal = batch.signal();
    let sender = batch.context.tenant.clone();
    let items = batch.items();
    let count = |refusal: &Refusal, items| intake.refuse(signal, &sender, refusal, items);
    let parts = match policy.tenant_key(&batch.payload) {
        Some(key) if data_names_tenants => batch.split_by_tenant(key),
        _ => Ok(vec![batch]),
    };

    let mut allowed = Vec::new();
    let mut rejected = 0;
    let mut first_refusal = None;
    for part in parts.inspect_err(|refusal| count(refusal, items))? {
        match policy.resolve(&part.context.tenant) {
            Ok(tenant) => {
                let mut part = part.with_tenant(&tenant);
                if tenant.is_none() {
                    part.context.metadata = part
                        .context
                        .metadata
                        .with_tenant_from(TenantSource::Default);
                }
                allowed.push(part);
            }
            // Metric metadata without series names no tenant, which is not the client's fault.
            Err(_) if part.items() == 0 => {}
            Err(refusal) => {
                count(&refusal, part.items());
                rejected += part.items();
                first_refusal.get_or_insert(refusal);
            }
        }
    }

    match first_refusal {
        Some(refusal) if allowed.is_empty() => Err(refusal),
        refusal => {
            let message = refusal.map(|refusal| refusal.message.into_owned());
            Ok((allowed, AcceptedBatch::new(rejected, message)))
        }
    }
}

/// Charges all parts or none. No protocol can ask for a retry of part of a request.
fn charge_parts(
    intake: &Intake,
    policy: &Arc<TenantPolicy>,
    parts: &[Batch],
    continues_request: bool,
) -> Result<Vec<RateCharge>, Refusal> {
    let mut charges = Vec::with_capacity(parts.len());
    for part in parts {
        match intake.tenants().charge(policy, part, continues_request) {
            Ok(charge) => charges.push(charge),
            Err(refusal) => {
                charges.into_iter().for_each(RateCharge::refund);
                for part in parts {
                    let tenant = &part.context.tenant;
                    intake.refuse(part.signal(), tenant, &refusal, part.items());
                }
                return Err(refusal);
            }
        }
    }
    Ok(charges)
}
