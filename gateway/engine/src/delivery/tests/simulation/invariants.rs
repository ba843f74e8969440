//! The invariants that hold for each destination once its queues have drained.

use std::collections::BTreeSet;

use super::{comparison::LAG_MAX, gateway::SimulatedGateway, plan::Plan};
use crate::delivery::OnFull;

pub(super) async fn check(plan: &Plan, gateway: &SimulatedGateway, index: usize) {
    let destination = &plan.destinations[index];
    let totals = gateway.totals(index);
    let dead_letters = gateway.dead_letters(index).await;
    let stored_at = gateway.destinations[index].0.state().stored.clone();
    let stored: BTreeSet<u32> = stored_at.keys().copied().collect();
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
