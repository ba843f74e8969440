//! The overview page, built from the ledger, the graph, the WAL and the cluster.

use std::collections::BTreeMap;

use axum::{extract::Query, response::Response};

use ui::{DestinationAccount, DiskCapacity, OverviewPage, PageSelection, SignalFlow, TimeSeries};

use super::{PageRequest, cluster_totals, component_id, states::display_problem};
use crate::{
    admin::peer_queries::{PeerQuery, query_selected},
    app::{App, problems::NodeDiagnosis},
    batch::Signal,
    delivery::DeadLetters,
    graph::NodeView,
    ledger::{self, HistorySample, INTERVAL, SignalTotals},
    services::{NodeProblem, ProblemKind, ProblemSeverity},
};

/// Minimum number of rows over which a rate is averaged: two minutes, or two scrapes at the default
/// interval.
const RATE_ROWS_MIN: usize = 24;

/// Number of rows over which refusals and drops are averaged. It is shorter, so that they clear
/// soon after an incident.
const FAILURE_RATE_ROWS: usize = 12;

/// Number of rows with queued data and no delivery after which the delivery rate is zero, instead
/// of an average that includes the time before the outage.
const STALL_ROWS: usize = 4;

/// The most warnings that one node shows.
const WARNINGS_MAX: usize = 100;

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
    let status = app.services().cluster().status().unwrap_or_default();
    cluster_totals::sum_nodes(nodes, &status, selection)
}

/// Collects this node's data for the overview page, which the status API also returns.
pub(in crate::admin) async fn overview(app: &App) -> OverviewPage {
    let NodeDiagnosis {
        problems,
        views,
        accounts,
        has_undated_loss,
    } = app.diagnose().await;
    let history = app.services().ledger().history();
    let cluster_status = app.services().cluster().status();

    let mut page = OverviewPage {
        has_undated_loss,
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
        accounts: destination_accounts(&views, &accounts),
        room: disk_capacity(app, &accounts),
        dead_letters: DeadLetters::new(app.services().wal().clone())
            .items()
            .iter()
            .map(|(_, items)| items)
            .sum(),
        ..OverviewPage::default()
    };
    for problem in problems {
        add_problem(&mut page, problem);
    }
    let omitted = page.warnings.len().saturating_sub(WARNINGS_MAX);
    page.warnings.truncate(WARNINGS_MAX);
    if let Some(last) = page.warnings.last_mut().filter(|_| omitted > 0) {
        last.message += &format!(" (and {omitted} more warnings)");
    }
    page
}

/// Adds a problem to the section of the page that shows its kind.
fn add_problem(page: &mut OverviewPage, problem: NodeProblem) {
    let section = match problem.id.kind {
        _ if problem.severity == ProblemSeverity::Warning => &mut page.warnings,
        ProblemKind::DataLoss => &mut page.losses,
        ProblemKind::Refusing => &mut page.refusals,
        ProblemKind::QueueBehind => &mut page.behind,
        ProblemKind::Parked => &mut page.parked,
        ProblemKind::TargetDown => &mut page.targets_down,
        // The page shows their sum over all members.
        ProblemKind::DeadLetters => return,
        _ => &mut page.pipeline_problems,
    };
    section.push(display_problem(problem));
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

/// Returns the free WAL space, and the time until an outage reaches the first limit.
fn disk_capacity(app: &App, accounts: &[ledger::LedgerAccount]) -> DiskCapacity {
    let (pending_bytes, free) = app.services().wal().room();
    let tolerance = crate::services::outage_tolerance(app.services(), accounts);
    DiskCapacity {
        owed: pending_bytes,
        free,
        lasts: tolerance.as_ref().map(|tolerance| tolerance.time),
        limit: tolerance.map(|tolerance| tolerance.limit),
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
            }
        };
        let history: Vec<_> = (0..35).map(sample).collect();

        assert_eq!(signal_flows(&history[..=30])[0].delivered.last(), 10.0);
        assert_eq!(signal_flows(&history)[0].delivered.last(), 0.0);
    }
}
