//! What became of every item: accepted = delivered + queued + dropped + dead-lettered, for each
//! signal, tenant and destination.
//!
//! A destination's own account is kept by the log, in the same commits as the data. What is counted
//! here besides is what never reaches a queue: what sources took and refused, and what went to a
//! destination without a queue. It is kept by the log too, as tallies, so all of it survives the
//! process.

mod account;
mod halt;
mod history;
mod outlook;
mod setback;
mod speed;

use std::{
    collections::{BTreeMap, HashMap, HashSet, btree_map::Entry},
    fmt,
    sync::{Arc, OnceLock, PoisonError, RwLock},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

pub use self::{
    account::{Account, Owed},
    halt::{Halted, ManualPause},
    history::{INTERVAL, Row, Totals},
    outlook::FillForecast,
    setback::RetryableFailure,
    speed::Speed,
};
use self::{halt::Halts, history::History, setback::Setbacks, speed::DeliveryRates};
use crate::{
    batch::{QueueKey, Signal, Tenant, dead_letters_of},
    telemetry::Metrics,
};

/// Tenants that get a name of their own in metrics; the others are counted together, because
/// tenants are named by clients.
const TENANTS_MAX: usize = 1000;

/// The name under which further tenants are counted.
const OTHER: &str = "(other)";

/// What the reason begins with under which a queue counts items that became dead letters.
pub const DEAD_LETTERED: &str = "dead_lettered:";

/// What became of items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// Taken, and owed from then on.
    Accepted,
    /// Taken before: a client sent its request again, because it did not hear the answer.
    Repeated,
    /// Not taken, for this reason.
    Refused(&'static str),
    /// The backend has it.
    Delivered,
    /// Given up, for this reason.
    Dropped(&'static str),
}

impl Outcome {
    /// The outcome and the reason, as the metric's labels have them.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Accepted => ("accepted", ""),
            Self::Repeated => ("repeated", ""),
            Self::Refused(reason) => ("refused", reason),
            Self::Delivered => ("delivered", ""),
            Self::Dropped(reason) => ("dropped", reason),
        }
    }
}

/// The counters of the process. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The log's counters, by what they count. Those of earlier lives are found through the log.
    tallies: RwLock<HashMap<Key, wal::Tally>>,
    tenants: RwLock<HashSet<Tenant>>,
    log: OnceLock<wal::Log>,
    /// How the queues fill, and the log with them.
    outlook: FillForecast<Option<QueueLabels>>,
    history: History,
    setbacks: Setbacks,
    speeds: DeliveryRates,
    halts: Halts,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Key {
    component: Arc<str>,
    signal: Signal,
    tenant: Tenant,
    outcome: Outcome,
}

impl Key {
    /// The name of the tally. Of its parts only the component's may have a slash.
    fn name(&self) -> String {
        let (outcome, reason) = self.outcome.words();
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
struct Labels {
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
    /// A ledger that shows its counts in these metrics.
    pub fn new(metrics: &Metrics) -> Self {
        let ledger = Self::default();
        metrics.collect(Box::new(ledger.clone()));
        ledger
    }

    /// Keeps the counts in this log, and shows what it has kept.
    pub fn follow(&self, log: wal::Log) {
        let _ = self.shared.log.set(log);
    }

    /// Counts items at once. Without a log, as when a configuration is only checked, nothing is
    /// counted.
    pub fn count(
        &self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        outcome: Outcome,
        items: u64,
    ) {
        if let Some(tally) = self.tally(component, signal, tenant, outcome)
            && items > 0
        {
            tally.add(items);
        }
    }

    /// Counts items that a component took and handed to nobody, and why.
    pub fn give_up(
        &self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        reason: &'static str,
        items: u64,
    ) {
        let signal = signal.into();
        for outcome in [Outcome::Accepted, Outcome::Dropped(reason)] {
            self.count(component, signal, tenant, outcome, items);
        }
    }

    /// The counter of an outcome, to be counted with a commit.
    pub fn tally(
        &self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        outcome: Outcome,
    ) -> Option<wal::Tally> {
        let tenant = self.named(tenant);
        let key = Key {
            component: component.clone(),
            signal: signal.into(),
            tenant,
            outcome,
        };
        let tallies = &self.shared.tallies;
        if let Some(tally) = tallies
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&key)
        {
            return Some(tally.clone());
        }
        let tally = self.shared.log.get()?.tally(&key.name()).ok()?;
        let mut tallies = tallies.write().unwrap_or_else(PoisonError::into_inner);
        Some(tallies.entry(key).or_insert(tally).clone())
    }

    /// Removes a queue unless it has pending data or a reader, and keeps its counts, so that the
    /// destination's counters do not reset. Returns whether the queue was removed.
    pub async fn retire_queue(&self, name: &str) -> bool {
        let (Some(log), Some((component, key))) = (self.shared.log.get(), QueueKey::parse(name))
        else {
            return false;
        };
        let (wal, queue) = (log.clone(), name.to_owned());
        let removed = tokio::task::spawn_blocking(move || wal.remove_unused_queue(&queue)).await;
        let Ok(Ok(Some(stats))) = removed else {
            return false;
        };
        let prefix = format!("{component}/{}/{}", key.signal, self.named(&key.tenant));
        for (outcome, reason, items) in outcomes(&stats).filter(|(.., items)| *items > 0) {
            if let Ok(tally) = log.tally(&format!("{prefix}/{outcome}/{reason}")) {
                tally.add(items);
            }
        }
        true
    }

    /// The tenant as it is named in metrics.
    fn named(&self, tenant: &Tenant) -> Tenant {
        if tenant.as_str().is_empty() {
            return tenant.clone();
        }
        let tenants = &self.shared.tenants;
        if tenants
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .contains(tenant)
        {
            return tenant.clone();
        }
        let mut tenants = tenants.write().unwrap_or_else(PoisonError::into_inner);
        if tenants.len() >= TENANTS_MAX {
            return Tenant::new(OTHER).unwrap_or_default();
        }
        tenants.insert(tenant.clone());
        tenant.clone()
    }
}

/// A queue's counts, each with the values of the labels `outcome` and `reason`.
fn outcomes(stats: &wal::QueueStats) -> impl Iterator<Item = (&'static str, &str, u64)> {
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
                None => ("dropped", reason.as_str(), *items),
            });
    totals.into_iter().chain(dropped)
}

/// What a tally counts, by its name.
fn labels_of(name: &str) -> Option<Labels> {
    let mut parts = name.rsplitn(5, '/');
    let (reason, outcome, tenant) = (parts.next()?, parts.next()?, parts.next()?);
    let (signal, component) = (parts.next()?.parse::<Signal>().ok()?, parts.next()?);
    Some(Labels {
        component: component.to_owned(),
        signal: signal.as_str(),
        tenant: tenant.to_owned(),
        outcome: outcome.to_owned(),
        reason: reason.to_owned(),
    })
}

impl Shared {
    /// All counts as rows of the metric. A destination that had no queue and has one now has both
    /// kinds of count; they are one account.
    fn rows(&self, queues: &BTreeMap<QueueLabels, wal::QueueStats>) -> BTreeMap<Labels, u64> {
        let mut rows = BTreeMap::new();
        for tally in self.log.get().map(wal::Log::tallies).unwrap_or_default() {
            if let Some(labels) = labels_of(tally.name()) {
                *rows.entry(labels).or_default() += tally.get();
            }
        }
        for (labels, stats) in queues {
            for (outcome, reason, items) in outcomes(stats) {
                let QueueLabels {
                    component,
                    signal,
                    tenant,
                } = labels.clone();
                let (outcome, reason) = (outcome.to_owned(), reason.to_owned());
                let labels = Labels {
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

    /// The accounts of the queues of the log whose owner can be told from their name; where a signal
    /// and a tenant have two queues, as one.
    fn queues(&self) -> BTreeMap<QueueLabels, wal::QueueStats> {
        let mut accounts: BTreeMap<_, wal::QueueStats> = BTreeMap::new();
        for stats in self.log.get().map(wal::Log::queues).unwrap_or_default() {
            let Some((component, key)) = QueueKey::parse(&stats.name) else {
                continue;
            };
            let labels = QueueLabels {
                component: component.to_owned(),
                signal: key.signal.as_str(),
                tenant: key.tenant.to_string(),
            };
            match accounts.entry(labels) {
                Entry::Vacant(entry) => drop(entry.insert(stats)),
                Entry::Occupied(mut entry) => entry.get_mut().add(&stats),
            }
        }
        accounts
    }
}

impl Collector for Ledger {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let queues = self.shared.queues();
        let mut items = encoder.encode_descriptor(
            "corten_ledger_items",
            "Items by what became of them; for a destination, accepted = delivered + dropped + \
             dead_lettered + corten_queue_items",
            None,
            MetricType::Counter,
        )?;
        for (labels, count) in self.shared.rows(&queues) {
            ConstCounter::new(count).encode(items.encode_family(&labels)?)?;
        }
        let mut replayed = encoder.encode_descriptor(
            "corten_redelivered_items",
            "Items under way to a destination when the process ended, and sent again since it was \
             started: the destination may have them twice",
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
            "Items queued for a destination",
            &|stats| stats.items as f64,
        )?;
        gauge(
            "corten_queue_bytes",
            "Bytes queued for a destination, as stored",
            &|stats| stats.bytes as f64,
        )?;
        gauge(
            "corten_queue_oldest_seconds",
            "Age of the oldest record queued for a destination; 0 if nothing is queued",
            &|stats| {
                stats.oldest.map_or(0.0, |oldest| {
                    oldest.elapsed().unwrap_or_default().as_secs_f64()
                })
            },
        )?;
        let halted = self.halted();
        let mut family = encoder.encode_descriptor(
            "corten_queue_paused",
            "Whether an operator has paused the delivery to a destination: 1 if so, or 0",
            None,
            MetricType::Gauge,
        )?;
        for labels in queues.keys() {
            let is_halted = i64::from(halted.halt(&labels.component).is_some());
            ConstGauge::new(is_halted).encode(family.encode_family(labels)?)?;
        }
        self.shared.encode_survival(&queues, &mut encoder)?;
        self.shared.encode_dead_letters(&mut encoder)
    }
}

impl Shared {
    /// How long the room of each queue lasts: its own budget, and what is left of the log's as long as
    /// the queue takes part in filling it.
    fn survival(&self, queues: &BTreeMap<QueueLabels, wal::QueueStats>) -> Vec<f64> {
        let Some((owed, room)) = self.log.get().map(wal::Log::room) else {
            return Vec::new();
        };
        let owed = owed as f64;
        let [growth, ..] = self.outlook.look(&None, [owed, 0.0, 0.0, 0.0]);
        let room = room.map(|room| owed + room as f64);
        let log = room.map_or(f64::INFINITY, |room| outlook::seconds(owed, growth, room));
        let is_there =
            |queue: &Option<_>| queue.as_ref().is_none_or(|key| queues.contains_key(key));
        self.outlook.retain(is_there);
        let survives = |(labels, stats): (&QueueLabels, &wal::QueueStats)| {
            let amounts = outlook::amounts(stats);
            let growth = self.outlook.look(&Some(labels.clone()), amounts);
            let own = outlook::bounds(&stats.limits).into_iter().enumerate();
            let own = own.filter_map(|(unit, bound)| {
                Some(outlook::seconds(amounts[unit], growth[unit], bound?))
            });
            let shared = if growth[0] > 0.0 { log } else { f64::INFINITY };
            own.fold(shared, f64::min)
        };
        queues.iter().map(survives).collect()
    }

    fn encode_survival(
        &self,
        queues: &BTreeMap<QueueLabels, wal::QueueStats>,
        encoder: &mut DescriptorEncoder<'_>,
    ) -> fmt::Result {
        let mut family = encoder.encode_descriptor(
            "corten_queue_time_to_full_seconds",
            "How long the room left for a queue lasts at the present rate of intake minus delivery; \
             +Inf if it does not fill up",
            None,
            MetricType::Gauge,
        )?;
        for (labels, seconds) in queues.keys().zip(self.survival(queues)) {
            ConstGauge::new(seconds).encode(family.encode_family(labels)?)?;
        }
        Ok(())
    }

    /// What is kept of what destinations refused for good.
    fn encode_dead_letters(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let queues = self.log.get().map(wal::Log::queues).unwrap_or_default();
        let letters: Vec<_> = queues
            .iter()
            .filter_map(|stats| Some((dead_letters_of(&stats.name)?, stats)))
            .collect();
        let mut family = |name, help, kind, value: &dyn Fn(&wal::QueueStats) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (component, stats) in &letters {
                let labels = [("component", *component)];
                let row = family.encode_family(&labels)?;
                match kind {
                    MetricType::Counter => ConstCounter::new(value(stats)).encode(row)?,
                    _ => ConstGauge::new(value(stats) as f64).encode(row)?,
                }
            }
            fmt::Result::Ok(())
        };
        family(
            "corten_dead_letter_items",
            "Items that a destination rejected permanently and that are kept",
            MetricType::Gauge,
            &|stats| stats.items,
        )?;
        family(
            "corten_dead_letter_bytes",
            "Bytes of these, as stored",
            MetricType::Gauge,
            &|stats| stats.bytes,
        )?;
        family(
            "corten_dead_letter_evicted_items",
            "Items of dead letters that had to go to make room for newer ones",
            MetricType::Counter,
            // They leave in no other way but to make room, or by an operator's hand.
            &|stats| {
                let by_budget = |(reason, _): &(&String, &u64)| reason.starts_with("budget");
                stats
                    .dropped
                    .iter()
                    .filter(by_budget)
                    .map(|(_, items)| items)
                    .sum()
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(folder: &tempfile::TempDir) -> Ledger {
        let ledger = Ledger::default();
        ledger.follow(wal::Log::open(wal::Options::new(folder.path())).unwrap());
        ledger
    }

    #[test]
    fn tenants_beyond_the_bound_are_counted_together() {
        let folder = tempfile::tempdir().unwrap();
        let (ledger, component) = (ledger(&folder), Arc::from("otelcol.receiver.otlp.x"));
        for number in 0..TENANTS_MAX + 5 {
            let tenant = Tenant::new(&format!("t{number}")).unwrap();
            ledger.count(&component, Signal::Logs, &tenant, Outcome::Accepted, 2);
        }
        let rows = ledger.shared.rows(&BTreeMap::new());
        assert_eq!(rows.len(), TENANTS_MAX + 1);
        let other = rows
            .iter()
            .find(|(labels, _)| labels.tenant == OTHER)
            .unwrap();
        assert_eq!(*other.1, 10);
    }

    #[test]
    fn counts_outlive_the_process() {
        let folder = tempfile::tempdir().unwrap();
        let (component, tenant) = (Arc::from("module.x/a.b.c"), Tenant::new("t").unwrap());
        for life in 1..=3 {
            let ledger = ledger(&folder);
            ledger.count(
                &component,
                Signal::Traces,
                &tenant,
                Outcome::Refused("memory"),
                5,
            );
            let rows = ledger.shared.rows(&BTreeMap::new());
            let (labels, count) = rows.first_key_value().unwrap();
            assert_eq!((rows.len(), *count), (1, 5 * life));
            assert_eq!(
                (&*labels.component, labels.signal),
                ("module.x/a.b.c", "traces")
            );
            assert_eq!(
                (&*labels.tenant, &*labels.outcome, &*labels.reason),
                ("t", "refused", "memory")
            );
            ledger.shared.log.get().unwrap().clone().close();
        }
    }

    /// The value of a metric in the text form.
    fn value(text: &str, row: &str) -> Option<f64> {
        let line = text.lines().find(|line| line.starts_with(row))?;
        line.rsplit(' ').next()?.parse().ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_survives_as_long_as_its_budget_lasts() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
        let metrics = Metrics::default();
        Ledger::new(&metrics).follow(log.clone());
        let limits = wal::QueueLimits {
            items: Some(100),
            ..wal::QueueLimits::default()
        };
        let queue = log.queue("a.b.c/logs/t", limits).unwrap();
        let second = log.queue("second-queue/a.b.c/logs/t", limits).unwrap();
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
        let survives = || {
            let text = metrics.encode().unwrap();
            value(&text, &format!("corten_queue_time_to_full_seconds{row}")).unwrap()
        };
        assert_eq!(survives(), f64::INFINITY);
        for (queue, seconds) in [(&queue, 90.0), (&second, 80.0)] {
            tokio::time::sleep(std::time::Duration::from_secs(10)).await;
            log.commit(vec![append(queue)]).await.unwrap();
            // One item in a second.
            assert!((survives() - seconds).abs() < 0.01, "{}", survives());
        }
        let text = metrics.encode().unwrap();
        let items = format!("corten_queue_items{row}");
        assert_eq!(value(&text, &items), Some(20.0), "both queues are one");
        assert_eq!(text.matches(&items).count(), 1);
        log.close();
    }
}
