//! Lists the queues that are failing, behind, paused or without a consumer, and their parked data
//! and dead letters.

use std::{cmp::Reverse, collections::BTreeMap, time::SystemTime};

use ui::units;

use super::{LISTED_MAX, describe_parked};
use crate::{
    batch::{Signal, component_of, exact_name, exporter_type},
    delivery::DeadLetters,
    graph::{HealthState, NodeView},
    ledger::{LedgerAccount, ManualPause, QueueBacklog, QueueLag},
    services::{NodeProblem, ProblemKind, ProblemSeverity, Services},
    telemetry::redact,
};

/// The most tenants that a problem names. The rest are counted.
const NAMED_TENANTS_MAX: usize = 5;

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

/// The queues of a destination that fail with the same error.
#[derive(Default)]
struct SharedFailure<'a> {
    tenants: Vec<&'a str>,
    items: u64,
    since: Option<SystemTime>,
}

/// Lists each error of each endpoint once. A queue that is behind has its error in that problem, so
/// that the two do not alternate.
fn failing_destinations(views: &[NodeView], accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut failures: BTreeMap<&str, BTreeMap<&str, SharedFailure<'_>>> = BTreeMap::new();
    for (account, backlog) in backlogs(accounts) {
        if let Some(failure) = &backlog.last_failure
            && backlog.pause.is_none()
            && backlog.lag.is_none()
        {
            let errors = failures.entry(&account.component).or_default();
            let shared = errors.entry(&failure.message).or_default();
            shared.tenants.push(&account.tenant);
            shared.items += backlog.items;
            shared.since = shared.since.into_iter().chain(failure.since).min();
        }
    }

    let mut problems = Vec::new();
    for (destination, errors) in failures {
        let (id, endpoint) = destination.split_once('#').unwrap_or((destination, ""));
        let unhealthy = views
            .iter()
            .find(|view| *view.id == *id && view.health.state != HealthState::Healthy);
        let omitted = errors.len().saturating_sub(LISTED_MAX);
        for (index, (error, failure)) in errors.into_iter().take(LISTED_MAX).enumerate() {
            let scope = describe_scope(destination, &failure.tenants);
            // The problem of an unhealthy component has the error, but no endpoint or tenant.
            if scope.is_empty() && unhealthy.is_some_and(|view| view.health.message.contains(error))
            {
                continue;
            }
            let mut message = format!("{scope}{error} ({} items queued)", failure.items);
            if omitted > 0 && index + 1 == LISTED_MAX {
                message += &format!(", and {omitted} more errors");
            }
            let problem = NodeProblem::new(
                ProblemKind::DestinationFailing,
                ProblemSeverity::Retrying,
                &message,
            );
            problems.push(
                problem
                    .with_component(id)
                    .with_subject(endpoint)
                    .with_since(failure.since),
            );
        }
    }
    problems
}

/// Begins a message with the endpoint and tenants that it concerns, such as `endpoint a, tenant b: `.
/// It is empty for a component with one endpoint and no tenants.
pub fn describe_scope(destination: &str, tenants: &[&str]) -> String {
    let mut names = tenants.to_vec();
    names.sort_unstable();
    names.dedup();
    if names.len() > 1 && names[0].is_empty() {
        names[0] = "(no tenant)";
    }
    let named = match names.as_slice() {
        [] | [""] => None,
        [name] => Some(format!("tenant {name}")),
        all if all.len() <= NAMED_TENANTS_MAX => Some(format!("tenants {}", all.join(", "))),
        all => Some(format!(
            "tenants {} and {} more",
            all[..NAMED_TENANTS_MAX].join(", "),
            all.len() - NAMED_TENANTS_MAX
        )),
    };
    let endpoint = destination.split_once('#');
    let endpoint = endpoint.map(|(_, endpoint)| format!("endpoint {endpoint}"));
    match Vec::from_iter(endpoint.into_iter().chain(named)).as_slice() {
        [] => String::new(),
        parts => format!("{}: ", parts.join(", ")),
    }
}

/// Lists the queue with the oldest data for each destination and signal.
fn queues_behind(accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut groups: BTreeMap<(&str, Signal), Vec<_>> = BTreeMap::new();
    for (account, backlog) in backlogs(accounts) {
        if let Some(lag) = backlog.lag.as_deref() {
            groups
                .entry((&account.component, account.signal))
                .or_default()
                .push((account, lag));
        }
    }
    let problems = groups
        .into_iter()
        .filter_map(|((destination, signal), queues)| {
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
            let id = component_of(destination);
            Some(problem.with_component(id).with_subject(signal.as_str()))
        });
    problems.collect()
}

/// Lists one queue for each destination and signal. One that is far behind names the setting in that problem.
fn queues_at_limit(accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let mut problems = BTreeMap::new();
    for (account, backlog) in backlogs(accounts).filter(|(_, backlog)| backlog.lag.is_none()) {
        let Some(setting) = backlog.limited_by else {
            continue;
        };
        let id = component_of(&account.component);
        problems
            .entry((&account.component, account.signal))
            .or_insert_with(|| {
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
    use std::time::Duration;

    use super::*;
    use crate::ledger::RetryableFailure;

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

    #[test]
    fn each_endpoint_and_tenant_has_its_own_error() {
        let account = |endpoint: &str, tenant: &str, error: &str| LedgerAccount {
            component: format!("loki.write.a{endpoint}"),
            signal: Signal::Logs,
            tenant: tenant.to_owned(),
            accepted: 0,
            delivered: 0,
            refused: BTreeMap::new(),
            dropped: BTreeMap::new(),
            dead_lettered: BTreeMap::new(),
            backlog: Some(QueueBacklog {
                items: 2,
                last_failure: Some(RetryableFailure {
                    message: error.to_owned(),
                    since: None,
                    again: SystemTime::now(),
                    origin: None,
                }),
                ..QueueBacklog::default()
            }),
        };
        let accounts = [
            account("", "", "HTTP 500"),
            account("#east", "shop", "HTTP 503"),
            account("#east", "", "HTTP 503"),
            account("#west", "bank", "HTTP 429"),
            account("#west", "shop", "HTTP 502"),
        ];
        let problems = failing_destinations(&[], &accounts).into_iter();
        assert_eq!(
            Vec::from_iter(problems.map(|problem| problem.message)),
            [
                "HTTP 500 (2 items queued)",
                "endpoint east, tenants (no tenant), shop: HTTP 503 (4 items queued)",
                "endpoint west, tenant bank: HTTP 429 (2 items queued)",
                "endpoint west, tenant shop: HTTP 502 (2 items queued)",
            ]
        );
        assert_eq!(
            describe_scope("a", &["g", "f", "e", "d", "c", "b", "a", "a"]),
            "tenants a, b, c, d, e and 2 more: "
        );
    }
}
