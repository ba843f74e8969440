//! The node's status as JSON, with the same data as the overview page.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::{Json, extract::State};
use serde_json::{Value, json};
use ui::{DestinationAccount, HealthProblem, OverviewPage, SignalFlow};

use super::{pages, redact};
use crate::{app::App, batch::Signal, ledger};

/// `GET /api/v0/status`
pub(super) async fn status(State(app): State<Arc<App>>) -> Json<Value> {
    let mut status = describe(&pages::overview(&app).await);
    let accounts = app.services().ledger().accounts();
    status["queues"] = queues(&accounts, SystemTime::now());
    Json(status)
}

/// The queued data of a destination, summed over all tenants.
#[derive(Default)]
struct DestinationBacklog {
    items: u64,
    bytes: u64,
    speed: ledger::DeliveryRate,
    oldest: Option<SystemTime>,
    is_paused: bool,
    /// The failure with the latest retry time.
    setback: Option<ledger::RetryableFailure>,
}

fn queues(accounts: &[ledger::LedgerAccount], now: SystemTime) -> Value {
    let mut all: BTreeMap<(&str, Signal), DestinationBacklog> = BTreeMap::new();
    for account in accounts {
        let Some(owed) = &account.owed else { continue };
        let sum = all
            .entry((account.component.as_str(), account.signal))
            .or_default();
        sum.items += owed.items;
        sum.bytes += owed.bytes;
        sum.speed.items += owed.speed.items;
        sum.speed.bytes += owed.speed.bytes;
        if owed.items > 0 {
            sum.oldest = [sum.oldest, owed.oldest].into_iter().flatten().min();
        }
        sum.is_paused |= owed.halt.is_some();
        let setbacks = [sum.setback.take(), owed.setback.clone()];
        sum.setback = setbacks.into_iter().flatten().max_by_key(|it| it.again);
    }
    let seconds_between =
        |from: SystemTime, to: SystemTime| to.duration_since(from).unwrap_or_default().as_secs();
    let shown = all.into_iter().map(|((destination, signal), sum)| {
        let setback = sum.setback.map(|setback| {
            json!({
                "message": redact::text(&setback.message),
                "since": setback.since.map(seconds),
                "retryInSeconds": seconds_between(now, setback.again),
            })
        });
        json!({
            "destination": destination,
            "signal": signal.as_str(),
            "items": sum.items,
            "bytes": sum.bytes,
            "itemsPerSecond": sum.speed.items,
            "bytesPerSecond": sum.speed.bytes,
            "oldestSeconds": sum.oldest.map(|oldest| seconds_between(oldest, now)),
            "paused": sum.is_paused,
            "setback": setback,
        })
    });
    shown.collect()
}

fn describe(overview: &OverviewPage) -> Value {
    let (state, sentence) = overview.sentence();
    let targets = overview
        .targets_down
        .iter()
        .map(problem)
        .map(|mut problem| {
            problem["targetDown"] = true.into();
            problem
        });
    let problems: Vec<_> = overview
        .pipeline_problems
        .iter()
        .map(problem)
        .chain(targets)
        .collect();
    let mut status = json!({
        "state": state.word(),
        "summary": sentence,
        "components": overview.components,
        "problems": problems,
        "signals": overview.flows.iter().map(signal).collect::<Vec<_>>(),
        "destinations": overview.accounts.iter().map(destination).collect::<Vec<_>>(),
        "disk": {
            "queuedBytes": overview.room.owed,
            "freeBytes": overview.room.free,
            "lastsSeconds": overview.room.lasts.map(|lasts| lasts.as_secs()),
        },
        "deadLetters": overview.dead_letters,
    });
    if let Some((active, all)) = overview.members {
        status["members"] = json!({ "active": active, "all": all });
    }
    status
}

fn problem(problem: &HealthProblem) -> Value {
    json!({
        "state": problem.state.word(),
        "component": problem.component,
        "message": problem.message,
        "since": problem.since.map(seconds),
    })
}

/// Rates are in items per second. `queued` is a number of items.
fn signal(flow: &SignalFlow) -> Value {
    json!({
        "signal": flow.signal,
        "received": flow.received.last(),
        "delivered": flow.delivered.last(),
        "queued": flow.queued.last(),
        "refused": flow.refused.last(),
        "dropped": flow.lost.last(),
    })
}

fn destination(account: &DestinationAccount) -> Value {
    let reasons = |parts: &[(String, u64)]| parts.iter().cloned().collect::<BTreeMap<_, _>>();
    json!({
        "destination": account.destination,
        "signal": account.signal,
        "accepted": account.accepted,
        "delivered": account.delivered,
        "queued": account.queued,
        "deadLettered": reasons(&account.dead_lettered),
        "dropped": reasons(&account.dropped),
    })
}

/// Converts a time to Unix seconds.
fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn queues_are_summed_over_tenants() {
        let now = SystemTime::now();
        let account =
            |tenant: &str, items: u64, age: u64, again: Option<u64>| ledger::LedgerAccount {
                component: "a.b.c".to_owned(),
                signal: Signal::Logs,
                tenant: tenant.to_owned(),
                accepted: items,
                delivered: 0,
                refused: BTreeMap::new(),
                dropped: BTreeMap::new(),
                dead_lettered: BTreeMap::new(),
                owed: Some(ledger::QueueBacklog {
                    items,
                    bytes: 100 * items,
                    speed: ledger::DeliveryRate {
                        items: 2.0,
                        bytes: 200.0,
                    },
                    oldest: Some(now - Duration::from_secs(age)),
                    setback: again.map(|again| ledger::RetryableFailure {
                        message: "503".to_owned(),
                        since: None,
                        again: now + Duration::from_secs(again),
                    }),
                    ..ledger::QueueBacklog::default()
                }),
            };
        let accounts = [
            account("a", 3, 10, Some(4)),
            account("b", 4, 40, None),
            account("c", 0, 900, None),
        ];
        let queues = queues(&accounts, now);
        let queue = &queues[0];
        assert_eq!(queues.as_array().unwrap().len(), 1);
        assert_eq!((&queue["items"], &queue["bytes"]), (&json!(7), &json!(700)));
        assert_eq!(queue["itemsPerSecond"], 6.0);
        assert_eq!(queue["oldestSeconds"], 40, "empty queues have no age");
        assert_eq!(queue["setback"]["retryInSeconds"], 4);
    }
}
