//! The ledger and the component states of the remote configuration at one moment.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use engine::{
    batch::{Signal, component_of, exporter_type},
    ledger::LedgerAccount,
    services::RemoteComponent,
};
use tokio::time::Instant;

/// Starts the IDs of the remote configuration's components.
pub(super) const ID_PREFIX: &str = "remotecfg/";

/// The input of a trial's decision.
#[derive(Clone, Debug)]
pub(super) struct DeliverySnapshot {
    pub(super) time: Instant,
    /// The destinations of the running configuration.
    pub(super) destinations: BTreeSet<String>,
    /// By destination and signal. Removed destinations remain, so that sums do not fall.
    pub(super) queues: BTreeMap<(String, Signal), QueueTotals>,
    /// Dropped and dead-lettered items, indexed like [`Signal::ALL`].
    pub(super) lost: [u64; Signal::ALL.len()],
    /// The messages of the unhealthy components, by ID.
    pub(super) unhealthy: BTreeMap<String, String>,
    /// States that can explain a low volume.
    pub(super) notices: BTreeSet<String>,
}

/// The items of one destination and signal, summed over tenants.
#[derive(Clone, Debug, Default)]
pub(super) struct QueueTotals {
    pub(super) delivered: u64,
    pub(super) queued: u64,
    /// The error that currently delays delivery.
    pub(super) failure: Option<String>,
}

impl DeliverySnapshot {
    /// `senders` are the running destinations of the process, including those that only drain.
    pub(super) fn new(
        components: &[RemoteComponent],
        senders: &[Arc<str>],
        accounts: &[LedgerAccount],
    ) -> Self {
        let mut snapshot = Self {
            time: Instant::now(),
            destinations: BTreeSet::new(),
            queues: BTreeMap::new(),
            lost: Default::default(),
            unhealthy: BTreeMap::new(),
            notices: BTreeSet::new(),
        };
        let mut forwards_by_id = HashMap::new();
        for component in components {
            let id = &*component.id;
            forwards_by_id.insert(id, component.forwards_data);
            if let Some(failure) = &component.failure {
                snapshot.unhealthy.insert(id.to_owned(), failure.clone());
            }
            if let Some(notice) = &component.notice {
                snapshot.notices.insert(format!("{id}: {notice}"));
            }
        }
        for sender in senders {
            if forwards_by_id.contains_key(component_of(sender)) {
                snapshot.destinations.insert(sender.to_string());
            }
        }
        for account in accounts {
            if account.component.starts_with(ID_PREFIX) {
                let forwards = forwards_by_id.get(component_of(&account.component));
                snapshot.add(account, forwards == Some(&true));
            }
        }
        snapshot
    }

    fn add(&mut self, account: &LedgerAccount, forwards_data: bool) {
        let dropped: u64 = account.losses(forwards_data).map(|(_, items)| items).sum();
        self.lost[account.signal as usize] += dropped + account.dead_lettered.values().sum::<u64>();
        if forwards_data || exporter_type(&account.component).is_none() {
            return;
        }

        let key = (account.component.clone(), account.signal);
        let totals = self.queues.entry(key).or_default();
        totals.delivered += account.delivered;
        if let Some(backlog) = &account.backlog {
            totals.queued += backlog.items;
            if let Some(failure) = &backlog.last_failure {
                totals.failure = Some(failure.message.clone());
            }
        }
    }
}
