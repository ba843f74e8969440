//! The overview page, built from the ledger, the graph, the WAL and the cluster.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use axum::{extract::Query, response::Response};

use ui::{
    DestinationAccount, DiskCapacity, DisplayState, HealthProblem, OverviewPage, PageSelection,
    SignalFlow, TimeSeries,
};

use super::{
    PageRequest, StallReason, cluster_totals, component_id, display_state, parked::describe_parked,
    states,
};
use crate::{
    admin::{
        peer_queries::{PeerQuery, query_selected},
        redact,
    },
    app::App,
    batch::Signal,
    delivery::DeadLetters,
    graph::{HealthState, NodeView},
    ledger::{self, HistorySample, INTERVAL, Incident, ManualPause, SignalTotals},
};

/// The number of history rows used to estimate when the disk is full: ten minutes.
const RECENT_ROWS: usize = 120;

/// Minimum number of rows over which a rate is averaged: two minutes, or two scrapes at the default
/// interval.
const RATE_ROWS_MIN: usize = 24;

/// Number of rows over which refusals and drops are averaged. It is shorter, so that they clear
/// soon after an incident.
const FAILURE_RATE_ROWS: usize = 12;

/// Number of rows with queued data and no delivery after which the delivery rate is zero, instead
/// of an average that includes the time before the outage.
const STALL_ROWS: usize = 4;

/// The most losses, refusals and accounts with parked data that one node lists, of each.
const INCIDENTS_MAX: usize = 20;

pub(super) async fn page(request: PageRequest, Query(selection): Query<PageSelection>) -> Response {
    let overview = cluster_overview(&request.app, selection).await;
    request.respond(overview.render(&request.frame))
}

/// Adds up the overviews of the selected members.
pub(in crate::admin) async fn cluster_overview(
    app: &App,
    mut selection: PageSelection,
) -> OverviewPage {
    let nodes = query_selected(app, &PeerQuery::Overview, &mut selection).await;
    let status = app.services().cluster().status();
    let own = status.and_then(|status| status.peers.into_iter().find(|peer| peer.is_self));
    cluster_totals::sum_nodes(
        nodes,
        &own.map(|peer| peer.name).unwrap_or_default(),
        selection,
    )
}

/// Collects this node's data for the overview page, which the status API also returns.
pub(in crate::admin) async fn overview(app: &App) -> OverviewPage {
    let views = app.components().await;
    let accounts = app.services().ledger().accounts();
    let history = app.services().ledger().history();
    let cluster_status = app.services().cluster().status();

    let forwarding: HashSet<&str> = views
        .iter()
        .filter(|view| view.forwards_data)
        .map(|view| &*view.id)
        .collect();
    let incidents = app
        .services()
        .ledger()
        .update_incidents(&accounts, |id| forwarding.contains(id));

    OverviewPage {
        losses: incidents
            .losses
            .iter()
            .take(INCIDENTS_MAX)
            .map(describe_loss)
            .collect(),
        has_undated_loss: incidents.has_undated_loss,
        refusals: incidents
            .refusals
            .iter()
            .take(INCIDENTS_MAX)
            .map(|(refusal, _)| describe_refusal(refusal, &views))
            .collect(),
        pipeline_problems: pipeline_problems(app, &views, &accounts),
        parked: parked_data(&accounts),
        targets_down: views.iter().filter_map(states::targets_down).collect(),
        warnings: states::warnings(&views, &accounts, &incidents.refusals),
        components: views.len(),
        members: cluster_status.map(|cluster_status| {
            let works = |peer: &&crate::cluster::PeerStatus| peer.state == "participant";
            let active = cluster_status.peers.iter().filter(works).count();
            (
                active,
                cluster_status.peers.len() + cluster_status.missing.len(),
            )
        }),
        flows: signal_flows(&history),
        interval: INTERVAL,
        selection: PageSelection::default(),
        dead_letter_nodes: Vec::new(),
        accounts: destination_accounts(&views, &accounts),
        room: disk_capacity(app, &history, &accounts),
        dead_letters: DeadLetters::new(app.services().wal().clone())
            .items()
            .iter()
            .map(|(_, items)| items)
            .sum(),
    }
}

fn describe_loss((loss, items): &(Incident, u64)) -> HealthProblem {
    let noun = if *items == 1 { "item" } else { "items" };
    HealthProblem {
        state: DisplayState::Bad,
        component: Some(component_id(&loss.component).to_owned()),
        message: format!(
            "dropped {items} {noun} of {} (reason {})",
            loss.signal, loss.reason
        ),
        since: None,
    }
}

/// It has no count, because a request that is refused unread has an unknown number of items.
fn describe_refusal(refusal: &Incident, views: &[NodeView]) -> HealthProblem {
    let error = states::refusal_message(views, refusal)
        .map(|message| format!("; last error: {message}"))
        .unwrap_or_default();
    let sender = match refusal.tenant.as_str() {
        "" => String::new(),
        tenant => format!(" from tenant {tenant}"),
    };
    HealthProblem {
        state: DisplayState::Waiting,
        component: Some(component_id(&refusal.component).to_owned()),
        message: format!(
            "refused {}{sender} (reason {}){error}",
            refusal.signal, refusal.reason
        ),
        since: None,
    }
}

/// Returns the current problems, worst first.
fn pipeline_problems(
    app: &App,
    views: &[NodeView],
    accounts: &[ledger::LedgerAccount],
) -> Vec<HealthProblem> {
    let node_problem = |message: String| HealthProblem {
        state: DisplayState::Bad,
        component: None,
        message: redact::text(&message).into_owned(),
        since: None,
    };
    let load = app.load_fault();
    let load = load.map(|fault| {
        format!("failed to load the configuration; the previous one is still running: {fault}")
    });
    let gossip = app.services().cluster().gossip_fault();
    let gossip =
        gossip.map(|fault| format!("this node receives no gossip from its cluster: {fault}"));
    let mut pipeline_problems: Vec<HealthProblem> = load
        .into_iter()
        .chain(gossip)
        .chain(app.log_problems())
        .map(node_problem)
        .collect();

    let unhealthy = views
        .iter()
        .filter(|view| view.health.state != HealthState::Healthy);
    pipeline_problems.extend(unhealthy.map(|view| HealthProblem {
        state: display_state(view.health.state),
        component: Some(view.id.to_string()),
        message: redact::text(&view.health.message).into_owned(),
        since: Some(view.since),
    }));

    // A destination has one queue per signal and tenant, and they usually fail for the same reason.
    let mut failures: BTreeMap<&str, (&ledger::RetryableFailure, u64)> = BTreeMap::new();
    for account in accounts {
        if let Some(backlog) = &account.backlog
            && let Some(failure) = &backlog.last_failure
            && backlog.pause.is_none()
        {
            let known = failures.entry(&account.component).or_insert((failure, 0));
            known.1 += backlog.items;
            if failure.since < known.0.since {
                known.0 = failure;
            }
        }
    }

    for (component, (failure, items)) in failures {
        let id = component_id(component);
        let is_named = pipeline_problems
            .iter()
            .any(|problem| problem.component.as_deref() == Some(id));
        if !is_named {
            let cause = redact::text(&failure.message);
            pipeline_problems.push(HealthProblem {
                state: DisplayState::Waiting,
                component: Some(id.to_owned()),
                message: format!("{cause} ({items} items queued)"),
                since: failure.since,
            });
        }
    }

    pipeline_problems.extend(queues_without_consumer(accounts));
    pipeline_problems.extend(paused_destinations(app, accounts));
    pipeline_problems.sort_by_key(|problem| std::cmp::Reverse(problem.state));
    pipeline_problems
}

/// Returns the accounts with the most parked items.
fn parked_data(accounts: &[ledger::LedgerAccount]) -> Vec<HealthProblem> {
    let mut all: Vec<_> = accounts
        .iter()
        .filter_map(|account| Some((account, account.backlog.as_ref()?.parked.as_ref()?)))
        .collect();
    all.sort_by_key(|(_, parked)| std::cmp::Reverse(parked.items));
    all.into_iter()
        .take(INCIDENTS_MAX)
        .map(|(account, parked)| HealthProblem {
            state: DisplayState::Waiting,
            component: Some(component_id(&account.component).to_owned()),
            message: describe_parked(account, parked),
            since: parked.failure.as_ref().and_then(|failure| failure.since),
        })
        .collect()
}

/// Returns the destinations with queued data that no component reads.
fn queues_without_consumer(accounts: &[ledger::LedgerAccount]) -> Vec<HealthProblem> {
    let mut stranded: BTreeMap<&str, u64> = BTreeMap::new();
    for account in accounts {
        if let Some(backlog) = account
            .backlog
            .as_ref()
            .filter(|backlog| backlog.has_no_consumer)
        {
            *stranded.entry(&account.component).or_default() += backlog.items;
        }
    }
    let problem = |(destination, items): (&str, u64)| HealthProblem {
        state: DisplayState::Bad,
        component: None,
        message: format!(
            "the queue of {destination} has no consumer ({items} items queued); add it to the \
             configuration again, or use `corten queue move` or `corten queue drop`"
        ),
        since: None,
    };
    stranded.into_iter().map(problem).collect()
}

/// Returns the destinations that an operator has paused, including those without queued data.
fn paused_destinations(app: &App, accounts: &[ledger::LedgerAccount]) -> Vec<HealthProblem> {
    let problem = |pause: ManualPause| {
        let backlogs = accounts
            .iter()
            .filter_map(|account| account.backlog.as_ref());
        let backlog = backlogs.filter(|backlog| backlog.pause.as_ref() == Some(&pause));
        let items: u64 = backlog.map(|backlog| backlog.items).sum();
        let StallReason {
            state,
            message,
            since,
        } = StallReason::paused(&pause);
        HealthProblem {
            state,
            component: Some(component_id(&pause.name).to_owned()),
            message: format!("{message} ({items} items queued)"),
            since,
        }
    };
    app.services()
        .ledger()
        .paused_queues()
        .all()
        .map(problem)
        .collect()
}

/// Returns the accounts of destinations, summed over all tenants.
pub(super) fn destination_accounts(
    views: &[NodeView],
    accounts: &[ledger::LedgerAccount],
) -> Vec<DestinationAccount> {
    let forwards = |id: &str| {
        views
            .iter()
            .any(|view| view.forwards_data && *view.id == *id)
    };
    let mut all: BTreeMap<(&str, Signal), DestinationAccount> = BTreeMap::new();
    for account in accounts {
        if account.accepted == 0
            || !account.is_destination()
            || forwards(component_id(&account.component))
        {
            continue;
        }
        let sum = all
            .entry((account.component.as_str(), account.signal))
            .or_insert_with(|| DestinationAccount {
                destination: account.component.clone(),
                signal: account.signal.to_string(),
                ..DestinationAccount::default()
            });
        sum.accepted += account.accepted;
        sum.delivered += account.delivered;
        sum.queued += account.backlog.as_ref().map_or(0, |backlog| backlog.items);
        add_reasons(&mut sum.dropped, &account.dropped);
        add_reasons(&mut sum.dead_lettered, &account.dead_lettered);
    }
    all.into_values().collect()
}

pub(super) fn add_reasons(sum: &mut Vec<(String, u64)>, reasons: &BTreeMap<String, u64>) {
    for (reason, items) in reasons {
        match sum.iter_mut().find(|(known, _)| known == reason) {
            Some((_, sum)) => *sum += items,
            None => sum.push((reason.clone(), *items)),
        }
    }
}

/// Returns the rates of each signal that has been received.
fn signal_flows(history: &[HistorySample]) -> Vec<SignalFlow> {
    let Some(last) = history.last() else {
        return Vec::new();
    };
    let flow = |signal: Signal| {
        let totals = |row: &HistorySample| row.signals[signal as usize];
        if totals(last) == SignalTotals::default() {
            return None;
        }
        let counter = |part: fn(&SignalTotals) -> u64| -> Vec<u64> {
            history.iter().map(|row| part(&totals(row))).collect()
        };
        let rate = |part: fn(&SignalTotals) -> u64| {
            TimeSeries::rate(&counter(part), INTERVAL, FAILURE_RATE_ROWS)
        };
        // In and out share a window, so that they agree in a steady state.
        let window = TimeSeries::window_for(&counter(|totals| totals.received), RATE_ROWS_MIN);
        let steady_rate =
            |part: fn(&SignalTotals) -> u64| TimeSeries::rate(&counter(part), INTERVAL, window);

        let mut delivered = steady_rate(|totals| totals.delivered);
        for (rate, rows) in delivered
            .0
            .iter_mut()
            .rev()
            .zip(history.windows(STALL_ROWS).rev())
        {
            let before = totals(&rows[0]).delivered;
            if rows
                .iter()
                .map(totals)
                .all(|row| row.queued > 0 && row.delivered == before)
            {
                *rate = 0.0;
            }
        }

        Some(SignalFlow {
            signal: signal.to_string(),
            received: steady_rate(|totals| totals.received),
            delivered,
            queued: TimeSeries(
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

/// Returns the free WAL space, and the time until the first limit if nothing were delivered.
fn disk_capacity(
    app: &App,
    history: &[HistorySample],
    accounts: &[ledger::LedgerAccount],
) -> DiskCapacity {
    let (pending_bytes, free) = app.services().wal().room();
    let lately = &history[history.len().saturating_sub(RECENT_ROWS + 1)..];
    let rate = match lately {
        [first, .., last] => {
            let seconds = INTERVAL.as_secs_f64() * (lately.len() - 1) as f64;
            last.written.saturating_sub(first.written) as f64 / seconds
        }
        _ => 0.0,
    };
    let fills_disk = rate > 0.0 && app.services().shared_log().get().is_none();
    let time_to_full = free.filter(|_| fills_disk).map(|free| free as f64 / rate);
    let time_to_full =
        time_to_full.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));

    let earlier = crate::services::outage_tolerance(app.services(), accounts)
        .filter(|tolerance| time_to_full.is_none_or(|time_to_full| tolerance.time < time_to_full));
    DiskCapacity {
        owed: pending_bytes,
        free,
        lasts: earlier
            .as_ref()
            .map(|tolerance| tolerance.time)
            .or(time_to_full),
        limit: earlier.map(|tolerance| tolerance.limit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_rate_is_zero_soon_after_an_outage_starts() {
        let sample = |row: u64| {
            let totals = SignalTotals {
                received: 50 * row,
                delivered: 50 * row.min(30),
                queued: 50 * row.saturating_sub(30),
                ..SignalTotals::default()
            };
            HistorySample {
                signals: [totals; Signal::ALL.len()],
                written: 0,
            }
        };
        let history: Vec<_> = (0..35).map(sample).collect();

        assert_eq!(signal_flows(&history[..=30])[0].delivered.last(), 10.0);
        assert_eq!(signal_flows(&history)[0].delivered.last(), 0.0);
    }
}
