//! The invariants that hold for each destination once its queues have drained.

use std::collections::{BTreeSet, HashMap};

use tokio::time::Instant;

use super::{
    SECOND,
    backend::{BackendProtocol, BackendState},
    comparison::LAG_MAX,
    gateway::SimulatedGateway,
    plan::Plan,
};
use crate::delivery::{DeliveryVerdict, OnFull};

pub(super) async fn check(plan: &Plan, gateway: &SimulatedGateway, index: usize) {
    let destination = &plan.destinations[index];
    let totals = gateway.totals(index);
    let dead_letters = gateway.dead_letters(index).await;
    let stored_at = gateway.destinations[index].0.state().stored.clone();
    let mut stored: BTreeSet<u32> = stored_at.keys().copied().collect();
    // Loki has answered for these as if it had stored them, and nothing else showed otherwise.
    stored.extend(&gateway.destinations[index].0.state().ingester.unreported);
    let history = gateway.history.lock();
    let missed = history.missed.get(&index).cloned().unwrap_or_default();
    let context = format!("destination {index}: {totals:?}");

    // Every acknowledged item is stored, is a dead letter, or was dropped by a rule.
    let evicted = totals.dropped_for("budget_");
    let may_miss = destination.on_full().is_some()
        || plan.pipeline.is_scraped && plan.pipeline.wal_budget.is_some();
    let may_evict = destination.on_full() == Some(OnFull::DropOldest);
    assert!(
        (may_miss || missed.is_empty()) && (may_evict || evicted == 0),
        "dropped without a rule; missed {missed:?}; {context}"
    );
    // Dead letters are dropped or evicted, and counted, if the WAL is full.
    let explained = evicted + totals.dropped_for("dead_lettered");
    let discarded =
        totals.dropped.values().sum::<u64>() - explained + gateway.evicted_dead_letters(index);
    assert!(
        plan.has_shortage() || discarded == 0,
        "dropped without a rule; {context}"
    );
    let queued = &gateway.acknowledged - &missed;
    let lost = &(&queued - &stored) - &dead_letters;
    assert!(
        lost.len() as u64 <= evicted + discarded,
        "lost {lost:?}; {context}"
    );

    // The ledger equals what the backend stored, apart from items whose outcome it calls unknown.
    // After a kill, a stateful stage forwards records again whose acknowledgement was lost, and an
    // interrupted request parks its items again.
    let duplicates = totals.accepted - queued.len() as u64;
    let may_duplicate =
        plan.has_kills && plan.pipeline.stage.is_some() || gateway.has_parked(index);
    assert!(may_duplicate || duplicates == 0, "queued twice; {context}");
    // A dead letter may be stored too, by an attempt whose outcome was not recorded.
    let uncertain = evicted + discarded + (&stored & &dead_letters).len() as u64;
    let ledger = totals.delivered.saturating_sub(duplicates)..=totals.delivered + uncertain;
    assert!(
        ledger.contains(&(stored.len() as u64)),
        "the ledger differs from the {} stored items; {context}",
        stored.len()
    );

    // Probes of a parked queue pass older lines on purpose.
    if plan.pipeline.protocol == BackendProtocol::Loki && !gateway.has_parked(index) {
        check_stream_order(&gateway.destinations[index].0.state(), &context);
    }

    // The lag of a healthy destination does not depend on the others.
    if plan.is_healthy(index) {
        assert!(
            plan.has_kills || totals.delivered == stored.len() as u64,
            "the ledger of a healthy destination is not exact; {context}"
        );
        for (id, stored_at) in stored_at {
            let lag = stored_at.saturating_duration_since(history.committed[&id]);
            assert!(
                lag <= LAG_MAX,
                "a healthy destination lags by {lag:?} at item {id}; {context}"
            );
        }
    }
}

/// The lines of each stream are stored in order, until a probe may have passed some of them.
fn check_stream_order(backend: &BackendState, context: &str) {
    let mut previous = HashMap::new();
    for (id, stored_at) in &backend.stored {
        let item = &backend.items[*id as usize];
        if let Some((older, older_at)) =
            previous.insert((item.tenant, item.series), (id, stored_at))
        {
            assert!(
                older_at <= stored_at || may_have_probed(backend, item.tenant, *stored_at),
                "line {id} has passed line {older} of its stream; {context}"
            );
        }
    }
}

/// Whether a tenant's requests had failed in the way that precedes a probe: for two seconds, or with an
/// error that needs an operator.
fn may_have_probed(backend: &BackendState, tenant: usize, before: Instant) -> bool {
    let mut failing_since = None;
    let mut requests = backend.requests.iter().filter(|(time, ids, _)| {
        *time <= before && backend.items[ids[0] as usize].tenant == tenant
    });
    requests.any(|(time, _, verdict)| {
        let is_long = failing_since.is_some_and(|since| *time - since >= 2 * SECOND);
        failing_since =
            (*verdict != DeliveryVerdict::Delivered).then(|| failing_since.unwrap_or(*time));
        is_long
            || verdict
                .retry_cause()
                .is_some_and(|cause| cause.needs_operator())
    })
}
