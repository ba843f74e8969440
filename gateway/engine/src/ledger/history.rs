//! The ledger's totals over the last hour, sampled at a fixed interval for rate charts.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Ledger, LedgerAccount};
use crate::batch::Signal;

/// The sampling interval. It is short enough to show data soon after a start, and an hour takes
/// about 100 kB.
pub const INTERVAL: Duration = Duration::from_secs(5);

/// One hour of samples, plus one as the base of the first rate.
const ROWS_MAX: usize = 721;

/// The totals of one signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SignalTotals {
    /// Items accepted from clients.
    pub received: u64,
    /// Items refused to clients.
    pub refused: u64,
    /// Items accepted by backends.
    pub delivered: u64,
    /// Items that were dropped, except by a rule or a move.
    pub lost: u64,
    /// Items queued at the time of the sample.
    pub queued: u64,
}

/// One sample of the totals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistorySample {
    /// In the order of [`Signal::ALL`].
    pub signals: [SignalTotals; Signal::ALL.len()],
}

#[derive(Debug, Default)]
pub(super) struct LedgerHistory {
    /// Oldest first.
    samples: Mutex<VecDeque<HistorySample>>,
    idle: Mutex<Option<IdleAccounts>>,
}

/// The last accounts of a node without queued data. Computing them visits every tenant's queues.
#[derive(Debug)]
struct IdleAccounts {
    /// The WAL's revision, and the sum of the persistent counters.
    revision: (u64, u64),
    accounts: Arc<[LedgerAccount]>,
}

impl Ledger {
    /// Takes a sample; call it every [`INTERVAL`]. A component for which `forwards_data` is true
    /// forwards its data, so it is not a destination even if it has a queue. Returns the accounts,
    /// whose rates may be outdated.
    pub fn record(&self, is_forwarder: impl Fn(&str) -> bool) -> Arc<[LedgerAccount]> {
        let mut rows = self.shared.history.samples.lock();
        let accounts = self.sample_accounts();
        self.update_incidents(&accounts, &is_forwarder);
        let row = HistorySample {
            signals: sum_by_signal(&accounts, is_forwarder),
        };
        if rows.len() == ROWS_MAX {
            rows.pop_front();
        }
        rows.push_back(row);
        accounts
    }

    /// Subtracts the totals of these components from all samples, so that no rate changes when
    /// `remove` removes their counts.
    pub(super) fn remove_from_history(&self, names: &HashSet<String>, remove: impl FnOnce()) {
        let mut rows = self.shared.history.samples.lock();
        let mut accounts = self.accounts();
        accounts.retain(|account| names.contains(&account.component));
        remove();
        *self.shared.history.idle.lock() = None;

        let removed = sum_by_signal(&accounts, |_| false);
        for row in &mut *rows {
            for (totals, removed) in row.signals.iter_mut().zip(removed) {
                totals.received = totals.received.saturating_sub(removed.received);
                totals.refused = totals.refused.saturating_sub(removed.refused);
                totals.delivered = totals.delivered.saturating_sub(removed.delivered);
                totals.lost = totals.lost.saturating_sub(removed.lost);
            }
        }
    }

    /// Returns the accounts, and samples their delivery rates.
    fn sample_accounts(&self) -> Arc<[LedgerAccount]> {
        let counted: u64 = self
            .shared
            .counters
            .read()
            .values()
            .map(wal::PersistentCounter::get)
            .sum();
        let revision = self.idle_revision().map(|queues| (queues, counted));

        let mut idle = self.shared.history.idle.lock();
        let unchanged = idle.take().filter(|idle| Some(idle.revision) == revision);
        let accounts = if let Some(unchanged) = unchanged {
            self.shared.rates.repeat(Instant::now());
            unchanged.accounts
        } else {
            let accounts = self.accounts();
            self.sample_rates(&accounts);
            accounts.into()
        };
        *idle = revision.map(|revision| IdleAccounts {
            revision,
            accounts: Arc::clone(&accounts),
        });
        accounts
    }

    /// The samples of the last hour, oldest first.
    pub fn history(&self) -> Vec<HistorySample> {
        let rows = &self.shared.history.samples;
        let rows = rows.lock();
        rows.iter().copied().collect()
    }
}

fn sum_by_signal(
    accounts: &[LedgerAccount],
    is_forwarder: impl Fn(&str) -> bool,
) -> [SignalTotals; Signal::ALL.len()] {
    let mut totals = [SignalTotals::default(); Signal::ALL.len()];
    for account in accounts {
        let totals = &mut totals[account.signal as usize];
        totals.lost += account
            .losses(is_forwarder(&account.component))
            .map(|(_, items)| items)
            .sum::<u64>();
        if account.is_destination() && !is_forwarder(&account.component) {
            totals.delivered += account.delivered;
            totals.queued += account.backlog.as_ref().map_or(0, |backlog| backlog.items);
        } else if !account.is_destination() {
            // Items that a processor drops came from another component, so they are not received
            // from a client.
            totals.received += account.accepted.saturating_sub(account.lost());
            totals.refused += account.refused.values().sum::<u64>();
        }
    }
    totals
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{batch::Tenant, ledger::ItemOutcome};

    #[test]
    fn totals_count_sources_as_received_and_destinations_as_delivered() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let ledger = Ledger::default();
        ledger.follow(wal.clone());

        for (component, outcome, items) in [
            ("source", ItemOutcome::Accepted, 100),
            ("source", ItemOutcome::Refused("memory"), 7),
            ("filter", ItemOutcome::Accepted, 20),
            ("filter", ItemOutcome::Dropped("filtered"), 20),
            ("sampler", ItemOutcome::Accepted, 80),
            ("sampler", ItemOutcome::Delivered, 80),
            ("backend", ItemOutcome::Accepted, 80),
            ("backend", ItemOutcome::Delivered, 75),
            ("backend", ItemOutcome::Dropped("too_old"), 5),
        ] {
            let component = Arc::from(component);
            let tenant = Tenant::default();
            ledger.count(&component, Signal::Traces, &tenant, outcome, items);
        }

        for _ in 0..ROWS_MAX + 5 {
            ledger.record(|component| component == "sampler");
        }

        let history = ledger.history();
        assert_eq!(history.len(), ROWS_MAX);
        let expected = SignalTotals {
            received: 100,
            refused: 7,
            delivered: 75,
            lost: 5,
            queued: 0,
        };
        assert_eq!(history[0].signals[Signal::Traces as usize], expected);
        assert_eq!(sum_by_signal(&[], |_| false), [SignalTotals::default(); 4]);
        wal.close();
    }
}
