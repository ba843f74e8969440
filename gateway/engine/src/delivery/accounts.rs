//! Keeps queued data from reaching a backend with another URL and another tenant or user.
//!
//! Data keeps the account for which it was queued until it is delivered, through any number of edits,
//! handoffs and adoptions. Only an operator's move changes it. Queues with data of an unrelated
//! account are *set aside*: they are renamed, and have no consumer until an operator moves them, or
//! the destination has their account again.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::{
    batch::{
        QueueKind, capped_letters_name, component_of, dead_letters_name, set_aside_from,
        set_aside_name,
    },
    services::{BackendAccount, limit_dead_letters},
};

/// The prefix of the WAL counters `earlier-account/ACCOUNT/DESTINATION`. Each holds the time, in Unix
/// milliseconds, up to which the destination's data may have been queued for that account.
const EARLIER_ACCOUNT: &str = "earlier-account/";

/// The time limit of the account for which a destination still queues data.
const CURRENT: u64 = u64::MAX;

/// The accounts for which the queues of one destination hold data, each with its time limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueuedAccounts(Vec<(BackendAccount, u64)>);

impl QueuedAccounts {
    /// The destination's recorded account, and the earlier ones whose data is not delivered yet.
    pub fn load(wal: &wal::Wal, destination: &str) -> Self {
        let mut accounts = Self::current(wal, destination);
        let mut earlier = earlier_accounts(wal, destination);
        if !earlier.is_empty() {
            let oldest = oldest_of_destination(wal, destination);
            earlier.retain(|(_, until)| oldest <= *until);
        }
        accounts.0.append(&mut earlier);
        accounts
    }

    /// Only the destination's recorded account.
    pub(super) fn current(wal: &wal::Wal, destination: &str) -> Self {
        Self::from_bits(&[BackendAccount::recorded(wal, destination).to_bits()])
    }

    /// Reads the result of [`QueuedAccounts::to_bits`].
    pub(super) fn from_bits(bits: &[u64]) -> Self {
        let accounts = bits.iter().copied().map(BackendAccount::from_bits);
        let known = accounts.filter(|account| *account != BackendAccount::default());
        Self(known.map(|account| (account, CURRENT)).collect())
    }

    /// The accounts without their time limits, which only apply to this WAL.
    pub(super) fn to_bits(&self) -> Vec<u64> {
        let accounts = self.0.iter();
        accounts.map(|(account, _)| account.to_bits()).collect()
    }

    pub(super) fn contains(&self, account: BackendAccount) -> bool {
        self.0.iter().any(|(own, _)| *own == account)
    }

    /// Whether some of the data must not reach `account`.
    pub(super) fn is_unrelated_to(&self, account: BackendAccount) -> bool {
        self.unrelated_until(account).is_some()
    }

    fn unrelated_until(&self, account: BackendAccount) -> Option<u64> {
        let accounts = self.0.iter();
        let unrelated = accounts.filter(|(own, _)| own.is_unrelated_to(account));
        unrelated.map(|(_, until)| *until).max()
    }

    /// Records that the data that `destination` has accepted up to now may be for these accounts.
    ///
    /// # Errors
    /// If the destination's name is too long.
    pub fn pass_to(&self, wal: &wal::Wal, destination: &str) -> Result<(), wal::Error> {
        let recorded = BackendAccount::recorded(wal, destination);
        if self.0.iter().all(|(account, _)| *account == recorded) {
            return Ok(());
        }
        remove_earlier_accounts(wal, destination, |_| false);
        let now = unix_millis(SystemTime::now());
        for (account, _) in self.0.iter().filter(|(account, _)| *account != recorded) {
            let counter = wal.open_counter(&counter_name(*account, destination))?;
            counter.add(now.saturating_sub(counter.get()));
        }
        Ok(())
    }

    /// Renames the queues of `owner` whose data must not reach `account`. The new name is unused in
    /// `wal` and in `other`. Blocks.
    pub(super) fn set_aside(
        &self,
        wal: &wal::Wal,
        owner: &str,
        account: BackendAccount,
        other: Option<&wal::Wal>,
    ) -> Result<(), wal::Error> {
        let Some(until) = self.unrelated_until(account) else {
            return Ok(());
        };
        // This includes empty queues of the current account, to which the previous instance may write.
        let mut queues = queues_of(wal, owner);
        queues.retain(|queue| oldest_of_queue(wal, queue) <= until);
        if queues.is_empty() {
            return Ok(());
        }

        let is_used = |name: &str| {
            let mut wals = other.into_iter().chain([wal]);
            wals.any(|wal| !queues_of(wal, name).is_empty())
        };
        let origin = set_aside_from(owner).unwrap_or(owner);
        let mut number = 1;
        while is_used(&set_aside_name(origin, number)) {
            number += 1;
        }
        let name = set_aside_name(origin, number);

        let renamed = queues.into_iter().filter_map(|queue| {
            let new = name_under(&queue, &name)?;
            Some((queue, new))
        });
        let renamed: Vec<_> = renamed.collect();
        remove_earlier_accounts(wal, &name, |_| true);
        BackendAccount::recorded(wal, owner).record(wal, &name)?;
        self.pass_to(wal, &name)?;
        wal.rename_queues(renamed.clone())?;

        let mut has_data = false;
        for queue in renamed.iter().filter_map(|(_, new)| wal.find_queue(new)) {
            limit_dead_letters(&queue);
            has_data |= queue.pending_records() > 0;
        }
        if has_data {
            tracing::warn!(
                component = component_of(owner),
                queue = name,
                "the URL and the tenant or user have both changed, so the queued data is not sent; \
                 restore them, or use `corten queue move` or `corten queue drop`"
            );
        }
        Ok(())
    }
}

/// Records the account of a destination whose unrelated data has been set aside.
pub(super) fn record_account(
    wal: &wal::Wal,
    destination: &str,
    account: BackendAccount,
) -> Result<(), wal::Error> {
    let previous = QueuedAccounts::current(wal, destination);
    // They would set data aside again after an operator has moved it here.
    remove_earlier_accounts(wal, destination, |old| old.is_unrelated_to(account));
    account.record(wal, destination)?;
    if previous.is_unrelated_to(account) {
        return Ok(());
    }
    previous.pass_to(wal, destination)
}

/// Prepares the data of `source` to be copied to the queues of the same names in `target`: sets aside
/// the data of unrelated accounts, and passes all accounts on. Blocks.
///
/// # Errors
/// If a WAL cannot be written.
pub fn prepare_adoption(source: &wal::Wal, target: &wal::Wal) -> Result<(), wal::Error> {
    let owners_with_data = || -> BTreeSet<String> {
        let queues = source.iter_queues().filter(|stats| stats.records > 0);
        let owners =
            queues.filter_map(|stats| QueueKind::parse(&stats.name).owner().map(str::to_owned));
        owners.collect()
    };
    for owner in owners_with_data() {
        let account = BackendAccount::recorded(target, &owner);
        QueuedAccounts::load(source, &owner).set_aside(source, &owner, account, Some(target))?;
    }
    for owner in owners_with_data() {
        QueuedAccounts::load(source, &owner).pass_to(target, &owner)?;
    }
    Ok(())
}

/// The destination whose earlier account this persistent counter describes, if it is such a counter.
pub(crate) fn earlier_account_owner(counter: &str) -> Option<&str> {
    parse_counter_name(counter).map(|(_, destination)| destination)
}

fn counter_name(account: BackendAccount, destination: &str) -> String {
    format!("{EARLIER_ACCOUNT}{:016x}/{destination}", account.to_bits())
}

fn parse_counter_name(name: &str) -> Option<(BackendAccount, &str)> {
    let (bits, destination) = name.strip_prefix(EARLIER_ACCOUNT)?.split_once('/')?;
    let bits = u64::from_str_radix(bits, 16).ok()?;
    Some((BackendAccount::from_bits(bits), destination))
}

fn earlier_accounts(wal: &wal::Wal, destination: &str) -> Vec<(BackendAccount, u64)> {
    let entry = |counter: wal::PersistentCounter| {
        let (account, owner) = parse_counter_name(counter.name())?;
        (owner == destination).then(|| (account, counter.get()))
    };
    wal.counters().into_iter().filter_map(entry).collect()
}

/// Removes the selected earlier accounts, and those whose data has been delivered.
fn remove_earlier_accounts(
    wal: &wal::Wal,
    destination: &str,
    is_selected: impl Fn(BackendAccount) -> bool,
) {
    for (account, until) in earlier_accounts(wal, destination) {
        if is_selected(account) || until < oldest_of_destination(wal, destination) {
            wal.remove_counter(&counter_name(account, destination), None);
        }
    }
}

/// The names of a destination's queues, including those of its dead letters.
fn queues_of(wal: &wal::Wal, destination: &str) -> Vec<String> {
    wal.queue_names(|queue| QueueKind::parse(queue).owner() == Some(destination))
}

/// When the oldest pending record was accepted, or [`CURRENT`] if there is none.
fn oldest_of_queue(wal: &wal::Wal, queue: &str) -> u64 {
    let oldest = wal.find_queue(queue).and_then(|queue| queue.oldest());
    oldest.map_or(CURRENT, unix_millis)
}

fn oldest_of_destination(wal: &wal::Wal, destination: &str) -> u64 {
    let queues = queues_of(wal, destination);
    let times = queues.iter().map(|queue| oldest_of_queue(wal, queue));
    times.min().unwrap_or(CURRENT)
}

fn unix_millis(time: SystemTime) -> u64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(CURRENT)
}

/// The name that a queue has under another owner.
fn name_under(queue: &str, owner: &str) -> Option<String> {
    Some(match QueueKind::parse(queue) {
        QueueKind::DeadLetters {
            tenant,
            is_capped: true,
            ..
        } => capped_letters_name(owner, tenant),
        QueueKind::DeadLetters { tenant, .. } => dead_letters_name(owner, tenant),
        kind => kind.owner_and_key()?.1.queue_name(owner, kind.location()),
    })
}
