//! The overview page, built from the ledger, the graph, the WAL and the cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::response::Response;
use ui::{Account, Flow, History, Overview, Room, State, Trouble};

use super::{PageRequest, Wait, owner, state};
use crate::{
    admin::redact,
    app::App,
    batch::Signal,
    delivery::DeadLetters,
    graph::{HealthState, NodeView, TargetsDown},
    ledger::{self, INTERVAL, ManualPause, Row, Totals},
};

/// A destination is listed as a problem after failing for this long. Shorter failures are routine.
const FAILURE_LISTED_AFTER: Duration = Duration::from_secs(5);

/// The number of history rows used to estimate when the disk is full: ten minutes.
const RECENT_ROWS: usize = 120;

pub(super) async fn page(visit: PageRequest) -> Response {
    let overview = overview(&visit.app).await;
    visit.answer(overview.render(&visit.frame))
}

/// Collects the data of the overview page, which the status API also returns.
pub(in crate::admin) async fn overview(app: &App) -> Overview {
    let views = app.components().await;
    let accounts = app.services().ledger().accounts();
    let history = app.services().ledger().history();
    let standing = app.services().tier().standing();
    Overview {
        troubles: troubles(app, &views, &accounts),
        targets_down: targets_down(app).await,
        components: views.len(),
        members: standing.map(|standing| {
            let works = |peer: &&crate::cluster::Peer| peer.state == "participant";
            let active = standing.peers.iter().filter(works).count();
            (active, standing.peers.len() + standing.missing.len())
        }),
        flows: flows(&history),
        interval: INTERVAL,
        accounts: destinations(&views, &accounts),
        room: room(app, &history),
        dead_letters: DeadLetters::new(app.services().log().clone())
            .items()
            .iter()
            .map(|(_, items)| items)
            .sum(),
    }
}

/// Returns the current problems, worst first.
fn troubles(app: &App, views: &[NodeView], accounts: &[ledger::Account]) -> Vec<Trouble> {
    let of_node = |message: String| Trouble {
        state: State::Bad,
        component: None,
        message: redact::text(&message).into_owned(),
        since: None,
    };
    let load = app.load_fault();
    let load = load.map(|fault| {
        format!("failed to load the configuration; the previous one is still running: {fault}")
    });
    let gossip = app.services().tier().gossip_fault();
    let gossip =
        gossip.map(|fault| format!("this node receives no gossip from its cluster: {fault}"));
    let mut troubles: Vec<Trouble> = load
        .into_iter()
        .chain(gossip)
        .chain(app.log_problems())
        .map(of_node)
        .collect();
    let ill = views
        .iter()
        .filter(|view| view.health.state != HealthState::Healthy);
    troubles.extend(ill.map(|view| Trouble {
        state: state(view.health.state),
        component: Some(view.id.to_string()),
        message: redact::text(&view.health.message).into_owned(),
        since: Some(view.since),
    }));
    // A destination has one queue per signal and tenant, and they usually fail for the same reason.
    let mut setbacks: BTreeMap<&str, (&ledger::RetryableFailure, u64)> = BTreeMap::new();
    for account in accounts {
        if let Some(owed) = &account.owed
            && let Some(setback) = &owed.setback
            && owed.halt.is_none()
        {
            let known = setbacks.entry(&account.component).or_insert((setback, 0));
            known.1 += owed.items;
            if setback.since < known.0.since {
                known.0 = setback;
            }
        }
    }
    for (component, (setback, items)) in setbacks {
        let lasts = setback
            .since
            .and_then(|since| since.elapsed().ok())
            .unwrap_or_default();
        let id = owner(component);
        let is_named = troubles
            .iter()
            .any(|trouble| trouble.component.as_deref() == Some(id));
        if lasts >= FAILURE_LISTED_AFTER && !is_named {
            let said = redact::text(&setback.message);
            troubles.push(Trouble {
                state: State::Waiting,
                component: Some(id.to_owned()),
                message: format!("{said} ({items} items queued)"),
                since: setback.since,
            });
        }
    }
    troubles.extend(paused(app, accounts));
    troubles.sort_by_key(|trouble| std::cmp::Reverse(trouble.state));
    troubles
}

async fn targets_down(app: &App) -> Vec<Trouble> {
    let mut down = app.engine().targets_down().await;
    down.extend(app.remote().targets_down().await);
    let trouble = |(id, down): (Arc<str>, TargetsDown)| {
        let TargetsDown { count, all, first } = down;
        let message = match (count, all) {
            (1, 1) => format!("its target is down: {first}"),
            (1, _) => format!("1 of {all} targets is down: {first}"),
            _ => format!("{count} of {all} targets are down, including {first}"),
        };
        Trouble {
            state: State::Waiting,
            component: Some(id.to_string()),
            message: redact::text(&message).into_owned(),
            since: None,
        }
    };
    down.into_iter().map(trouble).collect()
}

/// Returns the destinations that an operator has paused, including those without queued data.
fn paused(app: &App, accounts: &[ledger::Account]) -> Vec<Trouble> {
    let trouble = |halt: ManualPause| {
        let owed = accounts.iter().filter_map(|account| account.owed.as_ref());
        let owed = owed.filter(|owed| owed.halt.as_ref() == Some(&halt));
        let items: u64 = owed.map(|owed| owed.items).sum();
        let Wait {
            state,
            message,
            since,
        } = Wait::paused(&halt);
        Trouble {
            state,
            component: Some(owner(&halt.name).to_owned()),
            message: format!("{message} ({items} items queued)"),
            since,
        }
    };
    app.services()
        .ledger()
        .halted()
        .all()
        .map(trouble)
        .collect()
}

/// Returns the accounts of destinations, summed over all tenants.
pub(super) fn destinations(views: &[NodeView], accounts: &[ledger::Account]) -> Vec<Account> {
    let hands_on = |id: &str| views.iter().any(|view| view.hands_on && *view.id == *id);
    let mut all: BTreeMap<(&str, Signal), Account> = BTreeMap::new();
    for account in accounts {
        if account.accepted == 0 || !account.is_destination() || hands_on(owner(&account.component))
        {
            continue;
        }
        let sum = all
            .entry((account.component.as_str(), account.signal))
            .or_insert_with(|| Account {
                destination: account.component.clone(),
                signal: account.signal.to_string(),
                ..Account::default()
            });
        sum.accepted += account.accepted;
        sum.delivered += account.delivered;
        sum.queued += account.owed.as_ref().map_or(0, |owed| owed.items);
        add(&mut sum.dropped, &account.dropped);
        add(&mut sum.dead_lettered, &account.dead_lettered);
    }
    all.into_values().collect()
}

fn add(sum: &mut Vec<(String, u64)>, reasons: &BTreeMap<String, u64>) {
    for (reason, items) in reasons {
        match sum.iter_mut().find(|(known, _)| known == reason) {
            Some((_, sum)) => *sum += items,
            None => sum.push((reason.clone(), *items)),
        }
    }
}

/// Returns the rates of each signal that has been received.
fn flows(history: &[Row]) -> Vec<Flow> {
    let Some(last) = history.last() else {
        return Vec::new();
    };
    let flow = |signal: Signal| {
        let totals = |row: &Row| row.signals[signal as usize];
        if totals(last) == Totals::default() {
            return None;
        }
        let rate = |part: fn(&Totals) -> u64| {
            let growth = |pair: &[Row]| {
                let [before, after] = [&pair[0], &pair[1]].map(|row| part(&totals(row)));
                after.saturating_sub(before) as f64 / INTERVAL.as_secs_f64()
            };
            History(history.windows(2).map(growth).collect())
        };
        Some(Flow {
            signal: signal.to_string(),
            received: rate(|totals| totals.received),
            delivered: rate(|totals| totals.delivered),
            queued: History(
                history
                    .iter()
                    .skip(1)
                    .map(|row| totals(row).queued as f64)
                    .collect(),
            ),
            refused: rate(|totals| totals.refused),
            lost: rate(|totals| totals.lost),
        })
    };
    Signal::ALL.into_iter().filter_map(flow).collect()
}

/// Returns the free WAL space, and how long it would last if nothing were delivered.
fn room(app: &App, history: &[Row]) -> Room {
    let (owed, free) = app.services().log().room();
    let lately = &history[history.len().saturating_sub(RECENT_ROWS + 1)..];
    let rate = match lately {
        [first, .., last] => {
            let seconds = INTERVAL.as_secs_f64() * (lately.len() - 1) as f64;
            last.written.saturating_sub(first.written) as f64 / seconds
        }
        _ => 0.0,
    };
    let lasts = free.filter(|_| rate > 0.0).map(|free| free as f64 / rate);
    Room {
        owed,
        free,
        lasts: lasts.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)),
    }
}
