//! Lists the queues that are failing, behind, paused or without a consumer, and their parked data
//! and dead letters.

use std::{cmp::Reverse, collections::BTreeMap};

use ui::units;

use super::{LISTED_MAX, describe_parked};
use crate::{
    batch::{Signal, component_of, exact_name, exporter_type},
    delivery::DeadLetters,
    graph::{HealthState, NodeView},
    ledger::{LedgerAccount, ManualPause, QueueBacklog, QueueLag, RetryableFailure},
    services::{NodeProblem, ProblemKind, ProblemSeverity, Services},
    telemetry::redact,
};

pub(super) fn list(
    services: &Services,
    views: &[NodeView],
    accounts: &[LedgerAccount],
) -> Vec<NodeProblem> {
    let mut problems = failing_destinations(views, accounts);
    problems.extend(queues_behind(accounts));
    problems.extend(queues_at_limit(accounts));
    problems.extend(queues_without_consumer(accounts));
    problems.extend(
        services
            .ledger()
            .paused_queues()
            .all()
            .map(|pause| paused_destination(&pause, accounts)),
    );
    problems.extend(parked_data(accounts));

    let letters = DeadLetters::new(services.wal().clone()).items();
    let items: u64 = letters.iter().map(|(_, items)| items).sum();
    if items > 0 {
        let names = letters.iter().take(LISTED_MAX);
        let names: Vec<_> = names.map(|(name, _)| name.as_str()).collect();
        let message = format!(
            "destinations rejected up to {items} items; run `corten dead-letters list`, and free their \
             space with `corten dead-letters replay` or `corten dead-letters remove` ({})",
            names.join(", ")
        );
        problems.push(NodeProblem::new(
            ProblemKind::DeadLetters,
            ProblemSeverity::Retrying,
            &message,
        ));
    }
    problems
}

fn backlogs(accounts: &[LedgerAccount]) -> impl Iterator<Item = (&LedgerAccount, &QueueBacklog)> {
    accounts
        .iter()
        .filter_map(|account| Some((account, account.backlog.as_ref()?)))
}

/// A component has one queue per endpoint, signal and tenant, and they usually fail for the same
/// reason. A queue that is behind has its error in that problem, so that the two do not alternate.
fn failing_destinations(views: &[NodeView], accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut failures: BTreeMap<&str, (&RetryableFailure, u64)> = BTreeMap::new();
    for (account, backlog) in backlogs(accounts) {
        if let Some(failure) = &backlog.last_failure
            && backlog.pause.is_none()
            && backlog.lag.is_none()
        {
            let (first, items) = failures
                .entry(component_of(&account.component))
                .or_insert((failure, 0));
            *items += backlog.items;
            if failure.since < first.since {
                *first = failure;
            }
        }
    }
    for view in views
        .iter()
        .filter(|view| view.health.state != HealthState::Healthy)
    {
        failures.remove(&*view.id);
    }

    let problems = failures.into_iter().map(|(id, (failure, items))| {
        let message = format!("{} ({items} items queued)", failure.message);
        NodeProblem::new(
            ProblemKind::DestinationFailing,
            ProblemSeverity::Retrying,
            &message,
        )
        .with_component(id)
        .with_since(failure.since)
    });
    problems.collect()
}

/// Lists the queue with the oldest data for each component and signal.
fn queues_behind(accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut groups: BTreeMap<(&str, Signal), Vec<_>> = BTreeMap::new();
    for (account, backlog) in backlogs(accounts) {
        if let Some(lag) = backlog.lag.as_deref() {
            groups
                .entry((component_of(&account.component), account.signal))
                .or_default()
                .push((account, lag));
        }
    }
    let problems = groups.into_iter().filter_map(|((id, signal), queues)| {
        let (account, lag) = queues.iter().max_by_key(|(_, lag)| lag.age)?;
        let mut message = describe_lag(account, lag);
        if queues.len() > 1 {
            message = format!("{message} (the worst of {} queues)", queues.len());
        }
        let problem = NodeProblem::new(
            ProblemKind::QueueBehind,
            ProblemSeverity::Retrying,
            &message,
        );
        Some(problem.with_component(id).with_subject(signal.as_str()))
    });
    problems.collect()
}

/// Lists one queue for each component and signal. One that is far behind names the setting in that problem.
fn queues_at_limit(accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut problems = BTreeMap::new();
    for (account, backlog) in backlogs(accounts).filter(|(_, backlog)| backlog.lag.is_none()) {
        let Some(setting) = backlog.limited_by else {
            continue;
        };
        let id = component_of(&account.component);
        problems.entry((id, account.signal)).or_insert_with(|| {
            let message = format!(
                "{} are falling behind ({} items queued): {}",
                describe_data(account),
                backlog.items,
                describe_limit(setting)
            );
            NodeProblem::new(
                ProblemKind::QueueAtLimit,
                ProblemSeverity::Warning,
                &message,
            )
            .with_component(id)
            .with_subject(account.signal.as_str())
        });
    }
    problems.into_values().collect()
}

fn describe_limit(setting: &str) -> String {
    format!("the backend accepts them, but the queue is at its own limit; raise {setting}")
}

fn describe_data(account: &LedgerAccount) -> String {
    let mut data = account.signal.to_string();
    if !account.tenant.is_empty() {
        data = format!("{data} from tenant {}", account.tenant);
    }
    if let Some((_, endpoint)) = account.component.split_once('#') {
        data = format!("{data} for endpoint {endpoint}");
    }
    data
}

/// Names a queue that is behind, with both rates and the last error.
pub fn describe_lag(account: &LedgerAccount, lag: &QueueLag) -> String {
    let data = describe_data(account);
    let limited_by = account
        .backlog
        .as_ref()
        .and_then(|backlog| backlog.limited_by);
    let awaited = account
        .backlog
        .as_ref()
        .map(|backlog| backlog.waiting_for.join(", "))
        .unwrap_or_default();
    let cause = match &lag.last_error {
        Some(error) => format!("last error: {}", redact::text(error)),
        None if !awaited.is_empty() => format!("waiting for older samples on {awaited}"),
        None => limited_by.map_or_else(
            || "no request has failed recently".to_owned(),
            describe_limit,
        ),
    };
    format!(
        "{data} are {} behind and not catching up: {} items/s in, {} items/s out; {cause}",
        units::duration(lag.age),
        units::short(lag.accepted_rate),
        units::short(lag.delivered_rate)
    )
}

/// The shell argument that selects only this destination's queues.
fn command_argument(destination: &str, accounts: &[LedgerAccount]) -> String {
    let mut others = accounts.iter().map(|account| account.component.as_str());
    let name = if others.any(|other| other != destination && component_of(other) == destination) {
        exact_name(destination)
    } else {
        destination.to_owned()
    };
    if name
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "._-/#~:".contains(character))
    {
        return name;
    }
    format!("'{}'", name.replace('\'', r"'\''"))
}

fn queues_without_consumer(accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut stranded: BTreeMap<&str, u64> = BTreeMap::new();
    for (account, backlog) in backlogs(accounts).filter(|(_, backlog)| backlog.has_no_consumer) {
        *stranded.entry(&account.component).or_default() += backlog.items;
    }
    let problems = stranded.into_iter().map(|(destination, items)| {
        let name = command_argument(destination, accounts);
        let by_move = match exporter_type(destination) {
            Some(_) => format!("`corten queue move {name} --to=DESTINATION --yes` or "),
            None => String::new(),
        };
        let message = format!(
            "the queue of {destination} has no consumer ({items} items queued); restore its \
             configuration, or free its space with {by_move}`corten queue drop {name} --yes`"
        );
        NodeProblem::new(
            ProblemKind::NoConsumer,
            ProblemSeverity::Unhealthy,
            &message,
        )
        .with_subject(destination)
    });
    problems.collect()
}

/// Explains how to end a pause.
pub fn describe_pause(pause: &ManualPause) -> String {
    format!(
        "delivery is paused; resume it on the Queues page or with `corten queue resume {}`",
        pause.name
    )
}

fn paused_destination(pause: &ManualPause, accounts: &[LedgerAccount]) -> NodeProblem {
    let paused = backlogs(accounts).filter(|(_, backlog)| backlog.pause.as_ref() == Some(pause));
    let items: u64 = paused.map(|(_, backlog)| backlog.items).sum();
    let message = format!("{} ({items} items queued)", describe_pause(pause));
    NodeProblem::new(ProblemKind::Paused, ProblemSeverity::Paused, &message)
        .with_component(component_of(&pause.name))
        .with_subject(pause.name.as_str())
        .with_since(Some(pause.since))
}

/// Lists the accounts with the most parked items.
fn parked_data(accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut all: Vec<_> = backlogs(accounts)
        .filter_map(|(account, backlog)| Some((account, backlog.parked.as_ref()?)))
        .collect();
    all.sort_by_key(|(_, parked)| Reverse(parked.items));
    let problems = all.into_iter().take(LISTED_MAX).map(|(account, parked)| {
        NodeProblem::new(
            ProblemKind::Parked,
            ProblemSeverity::Retrying,
            &describe_parked(account, parked),
        )
        .with_component(component_of(&account.component))
        .with_subject(format!("{}/{}", account.signal, account.tenant))
        .with_since(parked.failure.as_ref().and_then(|failure| failure.since))
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn queue_at_its_limit_is_a_warning_that_names_the_setting() {
        let account = LedgerAccount {
            component: "loki.write.a".to_owned(),
            signal: Signal::Logs,
            tenant: String::new(),
            accepted: 0,
            delivered: 0,
            refused: BTreeMap::new(),
            dropped: BTreeMap::new(),
            dead_lettered: BTreeMap::new(),
            backlog: Some(QueueBacklog {
                items: 7,
                limited_by: Some("min_shards"),
                ..QueueBacklog::default()
            }),
        };
        let problems = queues_at_limit(&[account.clone(), account]);
        assert_eq!(problems[0].severity, ProblemSeverity::Warning);
        assert_eq!(
            Vec::from_iter(problems.iter().map(ToString::to_string)),
            [
                "loki.write.a: logs are falling behind (7 items queued): the backend accepts them, \
                 but the queue is at its own limit; raise min_shards"
            ]
        );
    }

    #[test]
    fn queue_that_is_behind_is_one_problem_with_its_rates_and_error() {
        let account = |tenant: &str, minutes: u64| LedgerAccount {
            component: "loki.write.a".to_owned(),
            signal: Signal::Logs,
            tenant: tenant.to_owned(),
            accepted: 0,
            delivered: 0,
            refused: BTreeMap::new(),
            dropped: BTreeMap::new(),
            dead_lettered: BTreeMap::new(),
            backlog: Some(QueueBacklog {
                last_failure: Some(RetryableFailure {
                    message: "HTTP 429".to_owned(),
                    since: None,
                    again: SystemTime::now(),
                    origin: None,
                }),
                lag: Some(Box::new(QueueLag {
                    age: Duration::from_secs(60 * minutes),
                    accepted_rate: 200.0,
                    delivered_rate: 100.0,
                    last_error: Some("HTTP 429".to_owned()),
                })),
                ..QueueBacklog::default()
            }),
        };
        let accounts = [account("bank", 6), account("shop", 9)];
        let problems = queues_behind(&accounts);
        assert_eq!(
            Vec::from_iter(problems.iter().map(ToString::to_string)),
            [
                "loki.write.a: logs from tenant shop are 9 min behind and not catching up: 200 items/s \
              in, 100 items/s out; last error: HTTP 429 (the worst of 2 queues)"
            ]
        );
        assert_eq!(queues_behind(&accounts[..1])[0].id, problems[0].id);
        assert!(failing_destinations(&[], &accounts).is_empty());
    }
}
