//! The accounts as people see them: one for each component, signal and tenant.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::SystemTime,
};

use tokio::time::Instant;

use super::{
    Labels, Ledger, ManualPause, QueueLabels, RetryableFailure, Speed, outlook, speed::Delivered,
};
use crate::batch::{QueueKey, QueuePlace, Signal, Tenant};

/// What became of the items that a component was given.
#[derive(Clone, Debug, PartialEq)]
pub struct Account {
    /// Its id, with an endpoint behind a `#` if it has several.
    pub component: String,
    /// Their signal.
    pub signal: Signal,
    /// Whose they are.
    pub tenant: String,
    /// Taken.
    pub accepted: u64,
    /// Taken by the backend.
    pub delivered: u64,
    /// Not taken from a sender, by reason.
    pub refused: BTreeMap<String, u64>,
    /// Given up, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Refused by the backend for good, by reason.
    pub dead_lettered: BTreeMap<String, u64>,
    /// What waits in its queue, if it has one.
    pub owed: Option<Owed>,
}

/// What waits in a queue.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Owed {
    /// Items.
    pub items: u64,
    /// Bytes, as stored.
    pub bytes: u64,
    /// When the oldest of it was accepted.
    pub oldest: Option<SystemTime>,
    /// Bytes that were delivered out of it since the process runs, as stored.
    pub delivered_bytes: u64,
    /// How fast it is delivered.
    pub speed: Speed,
    /// The share of its own bounds that is used; none if it has no bound of its own.
    pub used: Option<f64>,
    /// How long its room lasts at present, in seconds; infinity if it does not fill up.
    pub survives: f64,
    /// That an operator lets nothing be delivered, if it is so.
    pub halt: Option<ManualPause>,
    /// Why it is not delivered at the moment.
    pub setback: Option<RetryableFailure>,
}

impl Account {
    fn new(labels: &QueueLabels) -> Option<Self> {
        Some(Self {
            component: labels.component.clone(),
            signal: labels.signal.parse().ok()?,
            tenant: labels.tenant.clone(),
            accepted: 0,
            delivered: 0,
            refused: BTreeMap::new(),
            dropped: BTreeMap::new(),
            dead_lettered: BTreeMap::new(),
            owed: None,
        })
    }

    /// Whether what it took ends with it, unless it is said to hand it on.
    pub fn is_destination(&self) -> bool {
        self.owed.is_some() || self.delivered > 0
    }

    /// Items that were given up.
    pub fn lost(&self) -> u64 {
        self.dropped.values().sum()
    }
}

impl Ledger {
    /// Notes how much destinations have, so that it is seen later how fast it goes.
    pub(super) fn clock(&self, accounts: &[Account]) {
        let delivered = accounts.iter().filter_map(|account| {
            let labels = QueueLabels {
                component: account.component.clone(),
                signal: account.signal.as_str(),
                tenant: account.tenant.clone(),
            };
            let delivered = Delivered {
                items: account.delivered,
                bytes: account.owed.as_ref()?.delivered_bytes,
            };
            Some((labels, delivered))
        });
        self.shared.speeds.look(Instant::now(), delivered.collect());
    }

    /// All accounts, in the order of their components.
    pub fn accounts(&self) -> Vec<Account> {
        let queues = self.shared.queues();
        let mut accounts: BTreeMap<QueueLabels, Account> = BTreeMap::new();
        for (labels, items) in self.shared.rows(&queues) {
            let Labels {
                component,
                signal,
                tenant,
                outcome,
                reason,
            } = labels;
            let key = QueueLabels {
                component,
                signal,
                tenant,
            };
            let account = match accounts.entry(key) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => match Account::new(entry.key()) {
                    Some(account) => entry.insert(account),
                    None => continue,
                },
            };
            match outcome.as_str() {
                "accepted" => account.accepted += items,
                "delivered" => account.delivered += items,
                "refused" => *account.refused.entry(reason).or_default() += items,
                "dropped" => *account.dropped.entry(reason).or_default() += items,
                "dead_lettered" => *account.dead_lettered.entry(reason).or_default() += items,
                _ => {}
            }
        }
        let (survival, now) = (self.shared.survival(&queues), Instant::now());
        for ((labels, stats), survives) in queues.iter().zip(survival) {
            if let Some(account) = accounts.get_mut(labels) {
                let delivered = Delivered {
                    items: account.delivered,
                    bytes: stats.delivered_bytes,
                };
                account.owed = Some(Owed {
                    speed: self.shared.speeds.of(now, labels, delivered),
                    ..self.owed(labels, stats, survives)
                });
            }
        }
        accounts.into_values().collect()
    }

    fn owed(&self, labels: &QueueLabels, stats: &wal::QueueStats, survives: f64) -> Owed {
        let bounds = outlook::bounds(&stats.limits).into_iter();
        let used = bounds.zip(outlook::amounts(stats));
        let used = used.filter_map(|(bound, amount)| Some(amount / bound?.max(1.0)));
        Owed {
            items: stats.items,
            bytes: stats.bytes,
            oldest: stats.oldest,
            delivered_bytes: stats.delivered_bytes,
            speed: Speed::default(),
            used: used.reduce(f64::max),
            survives,
            halt: self.halted().halt(&labels.component),
            setback: self.setback(labels),
        }
    }

    /// What keeps either of the two queues of a signal and a tenant.
    fn setback(&self, labels: &QueueLabels) -> Option<RetryableFailure> {
        let key = QueueKey {
            signal: labels.signal.parse().ok()?,
            tenant: Tenant::new(&labels.tenant).ok()?,
        };
        [QueuePlace::First, QueuePlace::Second]
            .into_iter()
            .find_map(|place| {
                let queue = key.queue_name(&labels.component, place);
                self.shared.setbacks.of(&queue)
            })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ledger::Outcome;

    #[tokio::test]
    async fn an_account_has_all_that_is_known_of_a_queue() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
        let ledger = Ledger::default();
        ledger.follow(log.clone());
        let limits = wal::QueueLimits {
            items: Some(40),
            ..wal::QueueLimits::default()
        };
        let queue = log.queue("a.b.c/logs/t", limits).unwrap();
        let record = wal::Record {
            payload: "x".into(),
            attributes: "".into(),
            items: 10,
            accepted_at: SystemTime::now(),
        };
        let append = wal::Append {
            queues: (&queue).into(),
            record,
        };
        log.commit(vec![append]).await.unwrap();
        let (source, tenant) = (Arc::from("a.b.source"), Tenant::new("t").unwrap());
        for (outcome, items) in [(Outcome::Accepted, 10), (Outcome::Refused("memory"), 3)] {
            ledger.count(&source, Signal::Logs, &tenant, outcome, items);
        }
        let setback = RetryableFailure {
            message: "busy".to_owned(),
            since: None,
            again: SystemTime::now(),
        };
        ledger.set_back("a.b.c/logs/t", setback.clone());
        let accounts = ledger.accounts();
        let [queue, source] = accounts.as_slice() else {
            panic!("{accounts:?}")
        };
        assert_eq!((source.accepted, source.refused["memory"]), (10, 3));
        assert!(!source.is_destination());
        let owed = queue.owed.as_ref().unwrap();
        assert_eq!((owed.items, owed.used), (10, Some(0.25)));
        assert_eq!(owed.setback, Some(setback));
        ledger.goes_on("a.b.c/logs/t");
        assert!(
            ledger.accounts()[0]
                .owed
                .as_ref()
                .unwrap()
                .setback
                .is_none()
        );
        log.close();
    }
}
