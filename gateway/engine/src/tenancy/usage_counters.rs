//! Copies of the growing totals in the WAL's counters, so that they survive a crash.
//!
//! The [usage file](super::usage_file) has all totals, but is saved only periodically. After a
//! restart, a total is the larger of the file's and its counter. A counter can therefore be removed
//! whenever the file is up to date, and must be removed before its total falls or moves.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{SignalUsage, TenantRegistry, TenantUsage, registry::TenantState};
use crate::batch::{Signal, Tenant};

/// Precedes `UNIT SIGNAL TENANT DESTINATION`. The destination is empty for accepted data.
const PREFIX: &str = "tenant usage ";

/// The counters of one signal that a tenant has sent, or that a destination has accepted.
#[derive(Debug)]
pub(super) struct UsageCounters {
    pub(super) destination: Option<Arc<str>>,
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

fn total_of(
    usage: &mut TenantUsage,
    destination: Option<&Arc<str>>,
    signal: Signal,
) -> SignalUsage {
    match destination {
        Some(destination) => usage.sent_to(destination).get(signal),
        None => usage.accepted().get(signal),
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
        let state = self.state(tenant);
        let mut state = state.lock();
        let counters = self.open_counters(&mut state, tenant, None, signal)?;
        Some([
            (counters.bytes.clone(), accepted.bytes),
            (counters.items.clone(), accepted.items),
        ])
    }

    /// Returns the counters of a total. New ones start at its current value.
    pub(super) fn open_counters<'s>(
        &self,
        state: &'s mut TenantState,
        tenant: &Tenant,
        destination: Option<&Arc<str>>,
        signal: Signal,
    ) -> Option<&'s UsageCounters> {
        let is_wanted =
            |it: &UsageCounters| it.signal == signal && it.destination.as_ref() == destination;
        if !state.counters.iter().any(is_wanted) {
            let wal = self.0.wal.get()?;
            // In a flood of names, the state is that of all further tenants.
            self.0.tenants.read().get(tenant)?;
            let name = destination.map_or("", |name| &**name);
            let open = |unit: &str, total: u64| {
                let name = format!("{PREFIX}{unit} {signal} {} {name}", tenant.as_str());
                let counter = wal.open_counter(&name).ok()?;
                counter.add(total.saturating_sub(counter.get()));
                Some(counter)
            };
            let total = total_of(&mut state.usage, destination, signal);
            state.counters.reserve_exact(1);
            state.counters.push(UsageCounters {
                destination: destination.cloned(),
                signal,
                bytes: open("bytes", total.bytes)?,
                items: open("items", total.items)?,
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
            let Some((unit, signal, tenant, destination)) = parse_name(counter.name()) else {
                continue;
            };
            let destination = destination.as_ref();
            self.labels().record(&tenant, 0);
            self.update_state(&tenant, |state| {
                let saved = total_of(&mut state.usage, destination, signal);
                let mut unsaved = SignalUsage::default();
                match unit {
                    "bytes" => unsaved.bytes = counter.get().saturating_sub(saved.bytes),
                    _ => unsaved.items = counter.get().saturating_sub(saved.items),
                }
                match destination {
                    Some(destination) => state.usage.sent_to(destination).add(signal, unsaved),
                    None => state.usage.receive(signal, unsaved),
                }
            });
        }
        // A pair is opened after both of its totals are restored, and then expires like any other.
        for counter in self.0.wal.get().map(wal::Wal::counters).unwrap_or_default() {
            if let Some((_, signal, tenant, destination)) = parse_name(counter.name()) {
                let state = self.state(&tenant);
                self.open_counters(&mut state.lock(), &tenant, destination.as_ref(), signal);
            }
        }
    }
}

fn parse_name(name: &str) -> Option<(&str, Signal, Tenant, Option<Arc<str>>)> {
    let mut parts = name.strip_prefix(PREFIX)?.splitn(4, ' ');
    let unit = parts.next()?;
    let signal = parts.next()?.parse().ok()?;
    let tenant = Tenant::new(parts.next()?).ok()?;
    let destination = Some(parts.next()?).filter(|name| !name.is_empty());
    Some((unit, signal, tenant, destination.map(Arc::from)))
}
