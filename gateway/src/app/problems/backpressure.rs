//! Warns that a failing destination will stop the healthy ones that receive the same requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ui::units;

use crate::{
    batch::{Signal, component_of, exporter_type},
    ledger::{LedgerAccount, QueueBacklog},
    services::{NodeProblem, ProblemKind, ProblemSeverity, Services, seconds_until_backpressure},
};

/// The most healthy destinations that a warning names.
const NAMED_MAX: usize = 3;

/// The accounts that are filling up, by destination and signal.
type FailingQueues<'a> = BTreeMap<(&'a str, Signal), Vec<&'a LedgerAccount>>;

pub(super) fn list(services: &Services, accounts: &[LedgerAccount]) -> Vec<NodeProblem> {
    let is_filling = |backlog: &QueueBacklog| {
        backlog.last_failure.is_some() || backlog.pause.is_some() || backlog.lag.is_some()
    };
    let mut failing = FailingQueues::new();
    for account in accounts {
        if account.backlog.as_ref().is_some_and(is_filling) {
            failing
                .entry((&account.component, account.signal))
                .or_default()
                .push(account);
        }
    }
    failing
        .keys()
        .filter_map(|&(destination, signal)| warning(services, &failing, destination, signal))
        .collect()
}

fn warning(
    services: &Services,
    failing: &FailingQueues<'_>,
    destination: &str,
    signal: Signal,
) -> Option<NodeProblem> {
    let shared = services.fan_out().last_shared(destination, signal)?;
    let healthy: BTreeSet<&str> = shared
        .others
        .iter()
        .filter(|(other, signal)| !failing.contains_key(&(other.as_str(), *signal)))
        .map(|(other, _)| other.as_str())
        .filter(|other| services.configured().contains(component_of(other)))
        .collect();
    let mut names = Vec::from_iter(healthy.iter().copied().take(NAMED_MAX)).join(", ");
    match healthy.len() {
        0 => return None,
        1..=NAMED_MAX => {}
        count => names = format!("{names} and {} more", count - NAMED_MAX),
    }

    let accounts: Vec<&LedgerAccount> = failing.values().flatten().copied().collect();
    let seconds = seconds_until_backpressure(services, destination, &shared, &accounts)?;
    let effect = match Duration::try_from_secs_f64(seconds) {
        Ok(time) if time.as_secs() == 0 => {
            format!("its queue is full, which stops new {signal} for {names} too")
        }
        Ok(time) => format!(
            "{names} will stop receiving {signal} in about {}, when this exporter's queue is full",
            units::duration(time)
        ),
        Err(_) => format!("{names} will stop receiving {signal} if this exporter's queue fills up"),
    };
    let setting = match exporter_type(destination)? {
        "otelcol.exporter." => "on_full = \"drop_oldest\" in its sending_queue block",
        "prometheus.remote_write." => "max_keepalive_time in its wal block",
        "loki.write." if shared.drops_at_queue_limit => "capacity in its queue_config block",
        _ => "max_backoff_retries in its endpoint block",
    };
    let message = format!("{effect}; to drop data for {destination} instead, set {setting}");
    let problem = NodeProblem::new(
        ProblemKind::SharedBackpressure,
        ProblemSeverity::Warning,
        &message,
    );
    Some(
        problem
            .with_component(component_of(destination))
            .with_subject(format!("{destination}/{signal}")),
    )
}
