//! The ledger: accepted = delivered + queued + dropped + dead-lettered, for each destination,
//! signal and tenant.
//!
//! The WAL keeps each queue's counts in the same commits as the data. This module adds the items
//! that never reach a queue: those that sources accept or refuse, and those sent by an exporter
//! without a queue. They are stored as persistent counters in the WAL, so all counts survive a
//! restart.

mod account;
mod awaited_members;
mod destination_totals;
pub(crate) mod forecast;
mod history;
mod lag;
mod parked;
mod pause;
mod rates;
mod recent;
mod relabel;
mod release;
mod retryable_failure;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, btree_map::Entry},
    fmt,
    sync::{Arc, OnceLock},
};

use parking_lot::{Mutex, MutexGuard, RwLock};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

pub(crate) use self::release::ledger_counter_owner;
pub use self::{
    account::{LedgerAccount, QueueBacklog},
    forecast::{QueueForecast, QueueLimit},
    history::{HistorySample, INTERVAL, SignalTotals},
    lag::QueueLag,
    parked::ParkedData,
    pause::{ManualPause, PauseError, PausedQueues},
    rates::DeliveryRate,
    recent::{Incident, RecentIncidents, is_transfer},
    retryable_failure::RetryableFailure,
};
use self::{
    forecast::{BackendState, ConfiguredLimits},
    history::LedgerHistory,
    pause::PauseStore,
    rates::DeliveryRates,
    relabel::{RELEASED, SeriesOffsets},
    retryable_failure::RetryableFailures,
};
use crate::{
    batch::{
        QueueKey, QueueKind, Signal, Tenant, TenantLabels,
        shared_log::{SharedLogSlot, UnreadData},
    },
    boxed,
    telemetry::MetricsRegistry,
};

/// The prefix of the drop reason under which a queue counts dead-lettered items.
pub const DEAD_LETTERED: &str = "dead_lettered:";

/// The drop reason under which a queue counts items that became part of an aggregate. It is exposed
/// as an outcome of its own.
pub const AGGREGATED: &str = "aggregated";

/// The most tenants that get their own label value.
pub(crate) const TENANTS_LABELLED: usize = 1000;

/// The outcome of items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ItemOutcome {
    /// Accepted for delivery.
    Accepted,
    /// A duplicate of an accepted request, which the client retried after missing the response.
    Repeated,
    /// Refused for this reason.
    Refused(&'static str),
    /// Accepted by the backend.
    Delivered,
    /// Dropped for this reason.
    Dropped(&'static str),
}

impl ItemOutcome {
    /// The values of the labels `outcome` and `reason`.
    fn label_values(self) -> (&'static str, &'static str) {
        match self {
            Self::Accepted => ("accepted", ""),
            Self::Repeated => ("repeated", ""),
            Self::Refused(reason) => ("refused", reason),
            Self::Delivered => ("delivered", ""),
            Self::Dropped(reason) => ("dropped", reason),
        }
    }
}

/// The item counters of the process. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    shared: Arc<LedgerState>,
}

#[derive(Debug, Default)]
struct LedgerState {
    /// A cache of the WAL's counters. Those of earlier runs are read from the WAL.
    counters: RwLock<HashMap<LedgerKey, wal::PersistentCounter>>,
    /// The queues that are being removed, until their counts are in the persistent counters.
    retiring: Mutex<HashMap<String, wal::QueueStats>>,
    tenants: TenantLabels<TENANTS_LABELLED>,
    label_changes: tokio::sync::watch::Sender<()>,
    offsets: Mutex<SeriesOffsets>,
    wal: OnceLock<wal::Wal>,
    limits: OnceLock<Box<dyn ConfiguredLimits>>,
    history: LedgerHistory,
    incidents: Mutex<recent::IncidentLog>,
    failures: RetryableFailures,
    /// By queue name.
    awaited_members: Mutex<HashMap<String, BTreeSet<String>>>,
    lag: lag::LagTracker,
    /// The destinations whose queues no component reads.
    without_consumer: Mutex<HashSet<String>>,
    rates: DeliveryRates,
    pauses: PauseStore,
    shared_log: Arc<SharedLogSlot>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LedgerKey {
    component: Arc<str>,
    signal: Signal,
    tenant: Tenant,
    outcome: ItemOutcome,
}

impl LedgerKey {
    /// The name of the persistent counter. Only the component ID may contain a slash.
    fn name(&self) -> String {
        let (outcome, reason) = self.outcome.label_values();
        let Self {
            component,
            signal,
            tenant,
            ..
        } = self;
        format!("{component}/{signal}/{tenant}/{outcome}/{reason}")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct LedgerLabels {
    component: String,
    signal: &'static str,
    tenant: String,
    outcome: String,
    reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct QueueLabels {
    component: String,
    signal: &'static str,
    tenant: String,
}

impl Ledger {
    /// Creates a ledger and registers it with `metrics`.
    pub fn new(metrics: &MetricsRegistry) -> Self {
        let ledger = Self::default();
        metrics.collect(Box::new(ledger.clone()));
        ledger
    }

    /// The slot of the log whose backlog counts as queued.
    pub(crate) fn shared_log(&self) -> Arc<SharedLogSlot> {
        self.shared.shared_log.clone()
    }

    /// Stores the counts in this WAL, and exposes those that it already has.
    pub fn follow(&self, wal: wal::Wal) {
        // Otherwise every run could add the series of another 1,000 tenants.
        for labels in wal
            .counters()
            .iter()
            .filter_map(|counter| labels_of(counter.name()))
        {
            self.tenant_label(&Tenant::new(&labels.tenant).unwrap_or_default());
        }
        let _ = self.shared.wal.set(wal);
    }

    /// Counts items outside a commit. Does nothing without a WAL, as during validation.
    pub fn count(
        &self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        outcome: ItemOutcome,
        items: u64,
    ) {
        if let Some(counter) = self.counter(component, signal, tenant, outcome)
            && items > 0
        {
            counter.add(items);
        }
    }

    /// Counts items that a component accepted and then dropped.
    pub fn count_dropped(
        &self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        reason: &'static str,
        items: u64,
    ) {
        let signal = signal.into();
        for outcome in [ItemOutcome::Accepted, ItemOutcome::Dropped(reason)] {
            self.count(component, signal, tenant, outcome, items);
        }
    }

    /// The persistent counter of an outcome, to be changed as part of a commit.
    pub fn counter(
        &self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        outcome: ItemOutcome,
    ) -> Option<wal::PersistentCounter> {
        let tenant = self.shared.tenants.record(tenant, 1);
        let key = LedgerKey {
            component: component.clone(),
            signal: signal.into(),
            tenant,
            outcome,
        };

        let counters = &self.shared.counters;
        if let Some(counter) = counters.read().get(&key) {
            return Some(counter.clone());
        }

        let counter = self.shared.wal.get()?.open_counter(&key.name()).ok()?;
        let mut counters = counters.write();
        Some(counters.entry(key).or_insert(counter).clone())
    }

    /// Removes a queue unless it has pending data or a reader, and keeps its counts, so that the
    /// destination's counters do not reset. Returns whether the queue was removed.
    #[boxed]
    pub async fn retire_queue(&self, name: &str) -> bool {
        let (Some(wal), Some((component, key))) = (self.shared.wal.get(), QueueKey::parse(name))
        else {
            return false;
        };
        let component = component.to_owned();
        let shared = self.shared.clone();
        let wal = wal.clone();
        let name = name.to_owned();
        let retire = move || {
            let before = wal.find_queue(&name)?.stats().ok()?;
            shared.retiring().insert(name.clone(), before);
            // This waits for an fsync, so it must not hold the lock that `/metrics` needs.
            let removed = wal.remove_unused_queue(&name);
            let mut retiring = shared.retiring();
            retiring.remove(&name);
            let stats = removed.ok()??;
            let prefix = format!(
                "{component}/{}/{}",
                key.signal,
                shared.tenants.label_for(&key.tenant)
            );
            for (outcome, reason, items) in outcome_counts(&stats).filter(|(.., items)| *items > 0)
            {
                if let Ok(counter) = wal.open_counter(&format!("{prefix}/{outcome}/{reason}")) {
                    counter.add(items);
                }
            }
            drop(retiring);

            // These are the only counts of parked items, so a crash should not lose them. If the
            // write fails, the next commit includes them.
            if QueueKind::parse(&name).location().is_bypassed() {
                let _ = wal.sync_progress();
            }
            Some(())
        };
        matches!(wal::spawn_blocking(retire).await, Ok(Some(())))
    }

    /// See [`wal::Wal::idle_revision`]. It is `None` with a shared log, whose backlog can change at
    /// any time.
    pub fn idle_revision(&self) -> Option<u64> {
        let revision = self.shared.wal.get()?.idle_revision();
        revision.filter(|_| self.shared.shared_log.get().is_none())
    }
}

/// A queue's counts, each with the values of the labels `outcome` and `reason`.
fn outcome_counts(stats: &wal::QueueStats) -> impl Iterator<Item = (&'static str, &str, u64)> {
    let totals = [
        ("accepted", "", stats.accepted),
        ("delivered", "", stats.delivered),
    ];
    let dropped =
        stats
            .dropped
            .iter()
            .map(|(reason, items)| match reason.strip_prefix(DEAD_LETTERED) {
                Some(reason) => ("dead_lettered", reason, *items),
                None if reason == AGGREGATED => (AGGREGATED, "", *items),
                None => ("dropped", reason.as_str(), *items),
            });
    totals.into_iter().chain(dropped)
}

/// Parses the name of a persistent counter.
fn labels_of(name: &str) -> Option<LedgerLabels> {
    let mut parts = name.rsplitn(5, '/');
    let reason = parts.next()?;
    let outcome = parts.next()?;
    let tenant = parts.next()?;
    let signal = parts.next()?.parse::<Signal>().ok()?;
    let component = parts.next()?;
    Some(LedgerLabels {
        component: component.to_owned(),
        signal: signal.as_str(),
        tenant: tenant.to_owned(),
        outcome: outcome.to_owned(),
        reason: reason.to_owned(),
    })
}

impl LedgerState {
    /// Holding the guard while reading the queues and the counters counts each item exactly once.
    fn retiring(&self) -> MutexGuard<'_, HashMap<String, wal::QueueStats>> {
        self.retiring.lock()
    }

    /// All counts as series. A destination whose queue was enabled later has both persistent
    /// counters and queue counts, which are added up.
    fn rows(&self, queues: &BTreeMap<QueueLabels, wal::QueueStats>) -> BTreeMap<LedgerLabels, u64> {
        let mut rows = BTreeMap::new();
        for counter in self.wal.get().map(wal::Wal::counters).unwrap_or_default() {
            if let Some(labels) = labels_of(counter.name()) {
                *rows.entry(labels).or_default() += counter.get();
            }
        }
        for (labels, stats) in queues {
            for (outcome, reason, items) in outcome_counts(stats) {
                let QueueLabels {
                    component,
                    signal,
                    tenant,
                } = labels.clone();
                let outcome = outcome.to_owned();
                let reason = reason.to_owned();
                let labels = LedgerLabels {
                    component,
                    signal,
                    tenant,
                    outcome,
                    reason,
                };
                *rows.entry(labels).or_default() += items;
            }
        }
        rows
    }

    /// The statistics of all queues that belong to a component. The two queues of a pair are added
    /// up, and so are the empty queues of tenants without a label value. `inspect` receives each
    /// other queue before it is added.
    fn queues(
        &self,
        retiring: &HashMap<String, wal::QueueStats>,
        add_unread: fn(UnreadData, &mut wal::QueueStats),
        mut inspect: impl FnMut(&QueueLabels, &wal::QueueStats),
    ) -> BTreeMap<QueueLabels, wal::QueueStats> {
        let mut accounts: BTreeMap<_, wal::QueueStats> = BTreeMap::new();
        // Most queues may belong to these few accounts, which are found without building labels.
        let mut overflow: Vec<(QueueLabels, wal::QueueStats)> = Vec::new();
        let open = self.wal.get().into_iter().flat_map(wal::Wal::iter_queues);
        let open = open.filter(|stats| !retiring.contains_key(&stats.name));
        for mut stats in open.chain(retiring.values().cloned()) {
            if let Some(unread) = self.shared_log.unread(&stats.name) {
                add_unread(unread, &mut stats);
                // Size limits do not apply to the backlog in a shared log.
                stats.limits = wal::QueueLimits::default();
            }

            let Some((component, key)) = QueueKey::parse(&stats.name) else {
                continue;
            };
            let tenant = match stats.records {
                0 => self.tenants.label_for(&key.tenant),
                _ => key.tenant,
            };
            let is_overflow = tenant.as_str() == Tenant::OVERFLOW_NAME;
            if is_overflow
                && let Some((_, account)) = overflow.iter_mut().find(|(labels, _)| {
                    labels.signal == key.signal.as_str() && labels.component == component
                })
            {
                account.add(&stats);
                continue;
            }

            let labels = QueueLabels {
                component: component.to_owned(),
                signal: key.signal.as_str(),
                tenant: tenant.to_string(),
            };
            if is_overflow {
                overflow.push((labels, stats));
                continue;
            }
            inspect(&labels, &stats);
            match accounts.entry(labels) {
                Entry::Vacant(entry) => drop(entry.insert(stats)),
                Entry::Occupied(mut entry) => entry.get_mut().add(&stats),
            }
        }

        accounts.extend(overflow);
        accounts
    }
}

impl Ledger {
    /// The statistics of the queues, and the seconds until the first is full, by series.
    fn queue_series(
        &self,
        retiring: &HashMap<String, wal::QueueStats>,
    ) -> (BTreeMap<QueueLabels, wal::QueueStats>, Vec<f64>) {
        // Unread data can move to another node, and the counter of accepted items must not fall.
        let queues = self
            .shared
            .queues(retiring, UnreadData::add_to_pending, |_, _| ());
        let forecasts = self.forecasts(&queues, BackendState::Unchanged);
        let times_to_full = forecasts.iter().map(QueueForecast::seconds);
        let mut series: BTreeMap<_, (wal::QueueStats, f64)> = BTreeMap::new();
        for ((mut labels, stats), seconds) in queues.into_iter().zip(times_to_full) {
            let tenant = Tenant::new(&labels.tenant).unwrap_or_default();
            labels.tenant = self.shared.tenants.label_for(&tenant).to_string();
            let entry = series.entry(labels).and_modify(|(sum, shortest)| {
                sum.add(&stats);
                *shortest = shortest.min(seconds);
            });
            entry.or_insert((stats, seconds));
        }
        let series = series.into_iter();
        series
            .map(|(labels, (stats, seconds))| ((labels, stats), seconds))
            .unzip()
    }
}

impl Collector for Ledger {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let retiring = self.shared.retiring();
        let (queues, times_to_full) = self.queue_series(&retiring);
        let rows = self.shared.series_rows(&queues);
        drop(retiring);

        let mut items = encoder.encode_descriptor(
            "corten_ledger_items",
            "Number of items by outcome. For a destination, accepted = delivered + dropped + \
             dead_lettered + corten_queue_items",
            None,
            MetricType::Counter,
        )?;
        for (labels, count) in rows.iter().filter(|(labels, _)| labels.tenant != RELEASED) {
            ConstCounter::new(*count).encode(items.encode_family(labels)?)?;
        }
        relabel::encode_released(&rows, &mut encoder)?;
        let free_bytes = self.shared.wal.get().and_then(|wal| wal.room().1);
        destination_totals::encode(&rows, &queues, free_bytes, &mut encoder)?;

        let mut replayed = encoder.encode_descriptor(
            "corten_redelivered_items",
            "Number of items that were in flight when the previous process ended and were sent \
             again; the backend may have duplicates of them",
            None,
            MetricType::Counter,
        )?;
        for (labels, stats) in &queues {
            ConstCounter::new(stats.replayed).encode(replayed.encode_family(labels)?)?;
        }

        let mut gauge = |name, help, value: &dyn Fn(&wal::QueueStats) -> f64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (labels, stats) in &queues {
                ConstGauge::new(value(stats)).encode(family.encode_family(labels)?)?;
            }
            fmt::Result::Ok(())
        };
        gauge(
            "corten_queue_items",
            "Number of items queued for a destination",
            &|stats| stats.items as f64,
        )?;
        gauge(
            "corten_queue_bytes",
            "Stored size of the data queued for a destination",
            &|stats| stats.bytes as f64,
        )?;
        gauge(
            "corten_queue_oldest_seconds",
            "Age of the oldest record queued for a destination, or 0 if the queue is empty",
            &|stats| {
                stats.oldest.map_or(0.0, |oldest| {
                    oldest.elapsed().unwrap_or_default().as_secs_f64()
                })
            },
        )?;

        let paused = self.paused_queues();
        let mut family = encoder.encode_descriptor(
            "corten_queue_paused",
            "Whether an operator has paused delivery to the destination",
            None,
            MetricType::Gauge,
        )?;
        for labels in queues.keys() {
            let is_paused = i64::from(paused.find_pause(&labels.component).is_some());
            ConstGauge::new(is_paused).encode(family.encode_family(labels)?)?;
        }

        LedgerState::encode_times_to_full(&queues, times_to_full, &mut encoder)?;
        self.shared.encode_parked(&mut encoder)?;
        self.shared.encode_dead_letters(&mut encoder)
    }
}

impl LedgerState {
    fn encode_times_to_full(
        queues: &BTreeMap<QueueLabels, wal::QueueStats>,
        times_to_full: Vec<f64>,
        encoder: &mut DescriptorEncoder<'_>,
    ) -> fmt::Result {
        let mut family = encoder.encode_descriptor(
            "corten_queue_time_to_full_seconds",
            "Estimated time until the queue refuses or deletes data, 0 while it does, or +Inf \
             if it is not approaching a limit",
            None,
            MetricType::Gauge,
        )?;
        for (labels, seconds) in queues.keys().zip(times_to_full) {
            ConstGauge::new(seconds).encode(family.encode_family(labels)?)?;
        }
        Ok(())
    }

    /// Exposes the dead letter metrics.
    fn encode_dead_letters(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let queues = self.wal.get().into_iter().flat_map(wal::Wal::iter_queues);
        let mut letters: BTreeMap<String, Vec<wal::QueueStats>> = BTreeMap::new();
        for stats in queues {
            if let Some(component) = QueueKind::parse(&stats.name).dead_letter_destination() {
                letters.entry(component.to_owned()).or_default().push(stats);
            }
        }

        let mut family = |name, help, kind, value: &dyn Fn(&wal::QueueStats) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (component, queues) in &letters {
                let total: u64 = queues.iter().map(value).sum();
                let labels = [("component", component.as_str())];
                let row = family.encode_family(&labels)?;
                match kind {
                    MetricType::Counter => ConstCounter::new(total).encode(row)?,
                    _ => ConstGauge::new(total as f64).encode(row)?,
                }
            }
            fmt::Result::Ok(())
        };

        family(
            "corten_dead_letter_items",
            "Number of items that a backend rejected permanently and that are kept as dead \
             letters",
            MetricType::Gauge,
            &|stats| stats.items,
        )?;
        family(
            "corten_dead_letter_bytes",
            "Stored size of the dead letters of a destination",
            MetricType::Gauge,
            &|stats| stats.bytes,
        )?;
        family(
            "corten_dead_letter_evicted_items",
            "Number of dead-lettered items that were evicted to make space for newer data, or at their maximum age",
            MetricType::Counter,
            // The only other way to lose dead letters is an operator's command.
            &|stats| {
                let by_budget = |(reason, _): &(&String, &u64)| reason.starts_with("budget");
                stats
                    .dropped
                    .iter()
                    .filter(by_budget)
                    .map(|(_, items)| items)
                    .sum()
            },
        )?;
        family(
            "corten_dead_letter_expired_items",
            "Number of evicted dead-lettered items that were over the cap on partly stored \
             requests, or over the maximum age",
            MetricType::Counter,
            &|stats| {
                let reasons = ["budget_cap", "budget_age"].into_iter();
                reasons.filter_map(|reason| stats.dropped.get(reason)).sum()
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_ledger(directory: &tempfile::TempDir) -> Ledger {
        let ledger = Ledger::default();
        ledger.follow(wal::Wal::open(wal::Options::new(directory.path())).unwrap());
        ledger
    }

    #[test]
    fn tenants_beyond_the_limit_are_counted_together() {
        let directory = tempfile::tempdir().unwrap();
        let ledger = open_ledger(&directory);
        let component = Arc::from("otelcol.receiver.otlp.x");
        for number in 0..TENANTS_LABELLED + 5 {
            let tenant = Tenant::new(&format!("t{number}")).unwrap();
            ledger.count(&component, Signal::Logs, &tenant, ItemOutcome::Accepted, 2);
        }
        let rows = ledger.shared.rows(&BTreeMap::new());
        assert_eq!(rows.len(), TENANTS_LABELLED + 1);
        let other = rows
            .iter()
            .find(|(labels, _)| labels.tenant == Tenant::OVERFLOW_NAME)
            .unwrap();
        assert_eq!(*other.1, 10);
    }

    #[test]
    fn counts_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let component = Arc::from("module.x/a.b.c");
        let tenant = Tenant::new("t").unwrap();
        for run in 1..=3 {
            let ledger = open_ledger(&directory);
            ledger.count(
                &component,
                Signal::Traces,
                &tenant,
                ItemOutcome::Refused("memory"),
                5,
            );
            let rows = ledger.shared.rows(&BTreeMap::new());
            let (labels, count) = rows.first_key_value().unwrap();
            assert_eq!((rows.len(), *count), (1, 5 * run));
            assert_eq!(
                (&*labels.component, labels.signal),
                ("module.x/a.b.c", "traces")
            );
            assert_eq!(
                (&*labels.tenant, &*labels.outcome, &*labels.reason),
                ("t", "refused", "memory")
            );
            ledger.shared.wal.get().unwrap().clone().close();
        }
    }

    /// Parses the value of a series from the text exposition.
    fn series_value(text: &str, row: &str) -> Option<f64> {
        let line = text.lines().find(|line| line.starts_with(row))?;
        line.rsplit(' ').next()?.parse().ok()
    }

    #[tokio::test]
    async fn queues_of_a_pair_are_exposed_as_one() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let metrics = MetricsRegistry::default();
        Ledger::new(&metrics).follow(wal.clone());
        let limits = wal::QueueLimits {
            items: Some(100),
            ..wal::QueueLimits::default()
        };
        let queue = wal.queue("a.b.c/logs/t", limits).unwrap();
        let second = wal.queue("second-queue/a.b.c/logs/t", limits).unwrap();

        let record = wal::Record {
            payload: "x".into(),
            attributes: "".into(),
            items: 10,
            accepted_at: std::time::SystemTime::now(),
        };
        let append = |queue: &wal::Queue| wal::Append {
            queues: queue.into(),
            record: record.clone(),
        };
        let row = "{component=\"a.b.c\",signal=\"logs\",tenant=\"t\"}";
        for queue in [&queue, &second] {
            wal.commit(vec![append(queue)]).await.unwrap();
        }

        let text = metrics.encode().unwrap();
        let items = format!("corten_queue_items{row}");
        assert_eq!(
            series_value(&text, &items),
            Some(20.0),
            "both queues are reported as one"
        );
        assert_eq!(text.matches(&items).count(), 1);
        wal.close();
    }
}
