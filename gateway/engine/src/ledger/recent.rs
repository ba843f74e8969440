//! Recent losses and refusals with their reasons, derived from the ledger's counters.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::{Ledger, LedgerAccount, RELEASED};
use crate::batch::exporter_type;

const LOSS_WINDOW: Duration = Duration::from_secs(3600);

/// Short, because the client still has refused data.
const REFUSAL_WINDOW: Duration = Duration::from_secs(60);

/// A destination's drop reasons that are no loss: a standby replica, empty items and a rule.
const INTENDED_BY_DESTINATIONS: [&str; 3] = ["deduplicated", "no_value", "write_relabel"];

/// The drop reasons of other components that are a loss. The rest come from rules, whose reasons
/// users can name.
const LOST_IN_PIPELINE: [&str; 11] = [
    "aggregation_limit",
    "damaged",
    "disk_full",
    "invalid_sample",
    "late_sample",
    "log_full",
    "log_unavailable",
    "malformed",
    "no_output",
    "orphaned",
    "unparsed",
];

/// The sources that cannot refuse invalid data, and drop it instead.
const UNACKNOWLEDGED_LISTENERS: [&str; 6] = [
    "loki.source.gelf.",
    "loki.source.syslog.",
    "otelcol.receiver.fluentforward.",
    "otelcol.receiver.statsd.",
    "otelcol.receiver.syslog.",
    "otelcol.receiver.tcplog.",
];

/// Whether a drop reason means that the items continue in another queue.
pub fn is_transfer(reason: &str) -> bool {
    matches!(reason, "handed_off" | "moved" | "requeued")
}

pub(super) fn is_loss_at_destination(reason: &str) -> bool {
    !is_transfer(reason) && !INTENDED_BY_DESTINATIONS.contains(&reason)
}

/// A cause of lost or refused items.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incident {
    /// The component ID, followed by `#NAME` if it has several endpoints.
    pub component: String,
    /// The signal's name.
    pub signal: &'static str,
    /// The refused tenant. Losses are summed over all tenants.
    pub tenant: String,
    /// The ledger reason.
    pub reason: String,
}

/// Incidents with their numbers of items, largest first.
#[derive(Debug)]
pub struct RecentIncidents {
    /// The losses of the last hour.
    pub losses: Vec<(Incident, u64)>,
    /// The refusals of the last minute.
    pub refusals: Vec<(Incident, u64)>,
    /// Whether the ledger has losses from before the start that may be less than an hour old.
    pub has_undated_loss: bool,
}

#[derive(Debug, Default)]
pub(super) struct IncidentLog {
    losses: CounterWindow,
    refusals: CounterWindow,
    /// When the first sample was taken, and whether it had losses.
    baseline: Option<(Instant, bool)>,
}

impl IncidentLog {
    /// Restarts the counts of these components at 0. Their recent losses are still reported.
    pub(super) fn remove_components(&mut self, names: &HashSet<String>) {
        for (incident, (highest, _)) in &mut self.losses.0 {
            if names.contains(&incident.component) {
                *highest = 0;
            }
        }
    }
}

/// Each counter's highest value, and its increases within a window.
#[derive(Debug, Default)]
struct CounterWindow(BTreeMap<Incident, (u64, VecDeque<(Instant, u64)>)>);

impl CounterWindow {
    fn update(
        &mut self,
        totals: BTreeMap<Incident, u64>,
        is_baseline: bool,
        window: Duration,
    ) -> Vec<(Incident, u64)> {
        for (incident, total) in totals {
            let (highest, increases) = self.0.entry(incident).or_default();
            if total > *highest && !is_baseline {
                increases.push_back((Instant::now(), total - *highest));
            }
            *highest = total.max(*highest);
        }

        let mut recent: Vec<(Incident, u64)> = Vec::new();
        for (incident, (_, increases)) in &mut self.0 {
            increases.retain(|(time, _)| time.elapsed() < window);
            if !increases.is_empty() {
                recent.push((
                    incident.clone(),
                    increases.iter().map(|(_, items)| items).sum(),
                ));
            }
        }
        self.0
            .retain(|_, (highest, increases)| *highest > 0 || !increases.is_empty());
        recent.sort_by_key(|(_, items)| std::cmp::Reverse(*items));
        recent
    }
}

impl LedgerAccount {
    /// Whether a drop reason means that a client sent invalid data over a protocol without
    /// responses. That is reported as a refusal, as it is for other protocols.
    fn is_client_mistake(&self, reason: &str) -> bool {
        let name = self.component.rsplit('/').next().unwrap_or_default();
        matches!(reason, "malformed" | "unparsed")
            && UNACKNOWLEDGED_LISTENERS
                .iter()
                .any(|prefix| name.starts_with(prefix))
    }

    /// The dropped items that were neither moved nor dropped by a rule, by reason.
    pub fn losses(&self, forwards: bool) -> impl Iterator<Item = (&str, u64)> {
        // The name also identifies components that a reload removed.
        let name = self.component.rsplit('/').next().unwrap_or_default();
        let is_processor =
            name.starts_with("otelcol.processor.") || name.starts_with("loki.process.");
        let is_destination = !forwards
            && !is_processor
            && (self.is_destination() || exporter_type(&self.component).is_some());
        let is_loss = move |reason: &str| match reason {
            // A routing table without a default is a rule.
            "no_output" if name.starts_with("otelcol.connector.routing.") => false,
            _ if self.is_client_mistake(reason) => false,
            _ if is_destination => is_loss_at_destination(reason),
            _ => LOST_IN_PIPELINE.contains(&reason),
        };

        let dropped = self
            .dropped
            .iter()
            .map(|(reason, items)| (reason.as_str(), *items));
        dropped.filter(move |(reason, items)| *items > 0 && is_loss(reason))
    }
}

impl Ledger {
    /// Records the current accounts and returns the recent incidents. `forwards` is true for the
    /// components that have outputs.
    pub fn update_incidents(
        &self,
        accounts: &[LedgerAccount],
        forwards: impl Fn(&str) -> bool,
    ) -> RecentIncidents {
        let mut losses = BTreeMap::new();
        let mut refusals: BTreeMap<Incident, u64> = BTreeMap::new();
        for account in accounts {
            let incident = |tenant: &str, reason: &str| Incident {
                component: account.component.clone(),
                signal: account.signal.as_str(),
                tenant: tenant.to_owned(),
                reason: reason.to_owned(),
            };
            for (reason, items) in account.losses(forwards(&account.component)) {
                *losses.entry(incident("", reason)).or_default() += items;
            }
            let mistakes = account
                .dropped
                .iter()
                .filter(|(reason, _)| account.is_client_mistake(reason));
            for (reason, items) in account
                .refused
                .iter()
                .chain(mistakes)
                .filter(|(_, items)| **items > 0 && account.tenant != RELEASED)
            {
                *refusals
                    .entry(incident(&account.tenant, reason))
                    .or_default() += items;
            }
        }

        let mut log = self.shared.incidents.lock();
        log.refusals
            .0
            .retain(|incident, _| refusals.contains_key(incident));
        let is_baseline = log.baseline.is_none();
        let (started, had_losses) = *log
            .baseline
            .get_or_insert((Instant::now(), !losses.is_empty()));
        RecentIncidents {
            losses: log.losses.update(losses, is_baseline, LOSS_WINDOW),
            refusals: log.refusals.update(refusals, is_baseline, REFUSAL_WINDOW),
            has_undated_loss: had_losses && started.elapsed() < LOSS_WINDOW,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Signal, Tenant};

    #[tokio::test(start_paused = true)]
    async fn losses_exclude_rules_and_moves_and_expire_after_an_hour() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let ledger = Ledger::default();
        ledger.follow(wal.clone());
        let drop_items = |component: &str, reason, items| {
            ledger.count_dropped(
                &component.into(),
                Signal::Logs,
                &Tenant::default(),
                reason,
                items,
            );
        };
        let update = || ledger.update_incidents(&ledger.accounts(), |_| false);

        drop_items("loki.write.a", "queue_full", 100);
        assert!(update().has_undated_loss);

        drop_items("loki.write.a", "queue_full", 3);
        drop_items("loki.write.a", "moved", 9);
        drop_items("loki.process.a", "debug_lines", 9);
        drop_items("loki.process.a", "no_output", 2);
        drop_items("otelcol.receiver.statsd.a", "unparsed", 5);
        assert_eq!(update().refusals[0].0.reason, "unparsed");
        let losses = update().losses;
        let losses: Vec<_> = losses
            .iter()
            .map(|(loss, items)| (&*loss.reason, *items))
            .collect();
        assert_eq!(losses, [("queue_full", 3), ("no_output", 2)]);

        tokio::time::advance(LOSS_WINDOW).await;
        assert!(update().losses.is_empty() && !update().has_undated_loss);
        wal.close();
    }
}
