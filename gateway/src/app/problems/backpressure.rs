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
    let mut failing = FailingQueues::new();
    for account in accounts {
        if account
            .backlog
            .as_ref()
            .is_some_and(QueueBacklog::is_filling)
        {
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

fn warning<'a>(
    services: &Services,
    failing: &FailingQueues<'a>,
    destination: &'a str,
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

    let accounts = failing.get(&(destination, signal))?;
    let seconds = seconds_until_backpressure(services, destination, &shared, accounts)?;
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
    let setting = drop_setting(destination, shared.drops_at_queue_limit)?;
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

/// The setting with which a destination drops data instead of refusing it.
fn drop_setting(destination: &str, drops_at_queue_limit: bool) -> Option<&'static str> {
    let local_id = component_of(destination).rsplit('/').next()?;
    Some(match exporter_type(destination)? {
        // It ignores its `sending_queue` block.
        "otelcol.exporter." if local_id.starts_with("otelcol.exporter.loadbalancing.") => {
            "on_full = \"drop_oldest\" in its protocol > otlp > queue block"
        }
        "otelcol.exporter." => "on_full = \"drop_oldest\" in its sending_queue block",
        "prometheus.remote_write." => "max_keepalive_time in its wal block",
        "loki.write." if drops_at_queue_limit => "capacity in its queue_config block",
        _ => "max_backoff_retries in its endpoint block",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_exporter_names_its_own_setting() {
        for (destination, expected) in [
            ("otelcol.exporter.otlp.a", "sending_queue"),
            (
                "module.m/otelcol.exporter.loadbalancing.a#b:4317",
                "otlp > queue",
            ),
            ("prometheus.remote_write.a#b", "max_keepalive_time"),
            ("loki.write.a#b", "capacity"),
            ("pyroscope.write.a#b", "max_backoff_retries"),
        ] {
            let setting = drop_setting(destination, true).unwrap();
            assert!(setting.contains(expected), "{destination}: {setting}");
        }
    }
}
