//! Copies of the growing totals in the WAL's counters, so that they survive a crash.
//!
//! The [usage file](super::usage_file) has all totals, but is saved only periodically. After a
//! restart, a total is the larger of the file's and its counter. A counter can therefore be removed
//! whenever the file is up to date, and must be removed before its total falls or moves.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{TenantRegistry, TenantUsage, registry::TenantState};
use crate::batch::{Signal, SignalUsage, Tenant};

/// Precedes `UNIT SIGNAL TENANT TOTAL`.
const PREFIX: &str = "tenant usage ";

/// One of a tenant's totals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UsageTotal {
    Accepted,
    ReassignedIn,
    ReassignedOut,
    Sent(Arc<str>),
}

impl UsageTotal {
    /// The end of a counter's name. No component ID starts with a parenthesis.
    fn name(&self) -> &str {
        match self {
            Self::Accepted => "",
            Self::ReassignedIn => "(in)",
            Self::ReassignedOut => "(out)",
            Self::Sent(destination) => destination,
        }
    }

    fn from_name(name: &str) -> Self {
        let mut fixed = [Self::Accepted, Self::ReassignedIn, Self::ReassignedOut].into_iter();
        let found = fixed.find(|total| total.name() == name);
        found.unwrap_or_else(|| Self::Sent(name.into()))
    }

    fn get(&self, usage: &mut TenantUsage, signal: Signal) -> SignalUsage {
        match self {
            Self::Accepted => usage.accepted().get(signal),
            Self::ReassignedIn => usage.reassigned_in.get(signal),
            Self::ReassignedOut => usage.reassigned_out.get(signal),
            Self::Sent(destination) => usage.sent_to(destination).get(signal),
        }
    }

    pub(super) fn add(&self, usage: &mut TenantUsage, signal: Signal, amount: SignalUsage) {
        match self {
            Self::Accepted => usage.receive(signal, amount),
            Self::ReassignedIn => usage.reassigned_in.add(signal, amount),
            Self::ReassignedOut => usage.reassigned_out.add(signal, amount),
            Self::Sent(destination) => usage.sent_to(destination).add(signal, amount),
        }
    }
}

/// The counters of one signal in one total.
#[derive(Debug)]
pub(super) struct UsageCounters {
    pub(super) total: UsageTotal,
    signal: Signal,
    bytes: wal::PersistentCounter,
    items: wal::PersistentCounter,
    /// The time of the last increment, on the registry's clock.
    pub(super) last_used: u64,
}

impl UsageCounters {
    pub(super) fn add(&self, usage: SignalUsage) {
        self.bytes.add(usage.bytes);
        self.items.add(usage.items);
    }
}

impl TenantRegistry {
    /// Keeps the counters in this WAL.
    pub(crate) fn follow(&self, wal: wal::Wal) {
        let _ = self.0.wal.set(wal);
    }

    /// The increments for the commit that stores accepted data. After the commit, the caller must
    /// call [`TenantRegistry::count_accepted`].
    pub(crate) fn accepted_increments(
        &self,
        tenant: &Tenant,
        signal: Signal,
        accepted: SignalUsage,
    ) -> Option<[(wal::PersistentCounter, u64); 2]> {
        self.increments(tenant, &UsageTotal::Accepted, signal, accepted)
    }

    pub(super) fn increments(
        &self,
        tenant: &Tenant,
        total: &UsageTotal,
        signal: Signal,
        amount: SignalUsage,
    ) -> Option<[(wal::PersistentCounter, u64); 2]> {
        let state = self.state(tenant);
        let mut state = state.lock();
        let counters = self.open_counters(&mut state, tenant, total, signal)?;
        Some([
            (counters.bytes.clone(), amount.bytes),
            (counters.items.clone(), amount.items),
        ])
    }

    /// Returns the counters of a total. New ones start at its current value.
    pub(super) fn open_counters<'s>(
        &self,
        state: &'s mut TenantState,
        tenant: &Tenant,
        total: &UsageTotal,
        signal: Signal,
    ) -> Option<&'s UsageCounters> {
        let is_wanted = |it: &UsageCounters| it.signal == signal && it.total == *total;
        if !state.counters.iter().any(is_wanted) {
            let wal = self.0.wal.get()?;
            // In a flood of names, the state is that of all further tenants.
            self.0.tenants.read().get(tenant)?;
            let name = total.name();
            let open = |unit: &str, value: u64| {
                let name = format!("{PREFIX}{unit} {signal} {} {name}", tenant.as_str());
                let counter = wal.open_counter(&name).ok()?;
                counter.add(value.saturating_sub(counter.get()));
                Some(counter)
            };
            let current = total.get(&mut state.usage, signal);
            state.counters.reserve_exact(1);
            state.counters.push(UsageCounters {
                total: total.clone(),
                signal,
                bytes: open("bytes", current.bytes)?,
                items: open("items", current.items)?,
                last_used: 0,
            });
        }
        let counters = state.counters.iter_mut().find(|it| is_wanted(it))?;
        counters.last_used = self.now();
        Some(counters)
    }

    /// Durably removes the selected counters of these tenants. Blocks.
    pub(super) fn remove_counters(
        &self,
        states: &[(Tenant, Arc<Mutex<TenantState>>)],
        is_selected: impl Fn(&UsageCounters) -> bool,
    ) {
        let Some(wal) = self.0.wal.get() else {
            return;
        };
        let mut has_removed = false;
        for (_, state) in states {
            let mut state = state.lock();
            for counters in state.counters.extract_if(.., |it| is_selected(it)) {
                for counter in [counters.bytes, counters.items] {
                    let name = counter.name().to_owned();
                    drop(counter);
                    has_removed |= wal.remove_counter(&name, None);
                }
            }
            state.counters.shrink_to_fit();
        }
        if has_removed {
            // If the write fails, the next commit includes the removals.
            let _ = wal.sync_progress();
        }
    }

    /// Adds what an earlier run has counted since it last saved the usage file.
    pub(super) fn restore_counters(&self) {
        for counter in self.0.wal.get().map(wal::Wal::counters).unwrap_or_default() {
            let Some((unit, signal, tenant, total)) = parse_name(counter.name()) else {
                continue;
            };
            self.labels().record(&tenant, 0);
            self.update_state(&tenant, |state| {
                let saved = total.get(&mut state.usage, signal);
                let mut unsaved = SignalUsage::default();
                match unit {
                    "bytes" => unsaved.bytes = counter.get().saturating_sub(saved.bytes),
                    _ => unsaved.items = counter.get().saturating_sub(saved.items),
                }
                total.add(&mut state.usage, signal, unsaved);
            });
        }
        // A pair is opened after both of its totals are restored, and then expires like any other.
        for counter in self.0.wal.get().map(wal::Wal::counters).unwrap_or_default() {
            if let Some((_, signal, tenant, total)) = parse_name(counter.name()) {
                let state = self.state(&tenant);
                self.open_counters(&mut state.lock(), &tenant, &total, signal);
            }
        }
    }
}

fn parse_name(name: &str) -> Option<(&str, Signal, Tenant, UsageTotal)> {
    let mut parts = name.strip_prefix(PREFIX)?.splitn(4, ' ');
    let unit = parts.next()?;
    let signal = parts.next()?.parse().ok()?;
    let tenant = Tenant::new(parts.next()?).ok()?;
    Some((unit, signal, tenant, UsageTotal::from_name(parts.next()?)))
}
