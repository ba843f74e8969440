//! The ledger as the web UI and CLI present it: one account per component, signal and tenant.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashSet},
    time::SystemTime,
};

use tokio::time::Instant;

use super::{
    DeliveryRate, Ledger, LedgerLabels, ManualPause, ParkedData, QueueForecast, QueueLabels,
    QueueLag, RetryableFailure,
    forecast::{self, BackendState},
    lag::tracked_age,
    rates::DeliveredTotals,
};
use crate::batch::{QueueKey, QueueKind, QueueLocation, Signal, Tenant, shared_log::UnreadData};

/// The outcomes of the items that a component received.
#[derive(Clone, Debug, PartialEq)]
pub struct LedgerAccount {
    /// The component ID, followed by `#NAME` if it has several endpoints.
    pub component: String,
    /// The signal.
    pub signal: Signal,
    /// The tenant.
    pub tenant: String,
    /// Items accepted by the component.
    pub accepted: u64,
    /// Items accepted by the backend.
    pub delivered: u64,
    /// Items refused to a client, by reason.
    pub refused: BTreeMap<String, u64>,
    /// Dropped items, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Items that the backend rejected permanently, by reason.
    pub dead_lettered: BTreeMap<String, u64>,
    /// The state of the queue, if the component has one.
    pub backlog: Option<QueueBacklog>,
}

/// The pending data and delivery state of a queue.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueueBacklog {
    /// Pending records.
    pub records: u64,
    /// Pending items.
    pub items: u64,
    /// Pending bytes, as stored.
    pub bytes: u64,
    /// When the oldest pending record was accepted.
    pub oldest: Option<SystemTime>,
    /// Stored bytes delivered since the process started.
    pub delivered_bytes: u64,
    /// The delivery rate.
    pub speed: DeliveryRate,
    /// The used fraction of the queue's own limits, if it has any.
    pub used: Option<f64>,
    /// Seconds until the queue refuses or deletes data: the first limit of `forecast`.
    pub seconds_to_full: f64,
    /// The time until each limit at the current rate.
    pub forecast: QueueForecast,
    /// Set if an operator has paused delivery.
    pub pause: Option<ManualPause>,
    /// The failure that is currently delaying the data that is not parked.
    pub last_failure: Option<RetryableFailure>,
    /// Set if the queue holds old data and is not catching up.
    pub lag: Option<Box<QueueLag>>,
    /// The setting to raise, if the queue is falling behind only because of its own limit.
    pub limited_by: Option<&'static str>,
    /// The part of the pending data that is parked.
    pub parked: Option<ParkedData>,
    /// The cluster members whose older samples some of the pending data waits for, sorted.
    pub waiting_for: Vec<String>,
    /// Whether it has pending data that no component reads.
    pub has_no_consumer: bool,
}

impl QueueBacklog {
    /// Whether the queue is failing, paused or behind.
    pub fn is_filling(&self) -> bool {
        self.last_failure.is_some() || self.pause.is_some() || self.lag.is_some()
    }
}

impl LedgerAccount {
    fn new(labels: QueueLabels) -> Option<Self> {
        Some(Self {
            component: labels.component,
            signal: labels.signal.parse().ok()?,
            tenant: labels.tenant,
            accepted: 0,
            delivered: 0,
            refused: BTreeMap::new(),
            dropped: BTreeMap::new(),
            dead_lettered: BTreeMap::new(),
            backlog: None,
        })
    }

    pub(super) fn queue_labels(&self) -> QueueLabels {
        QueueLabels {
            component: self.component.clone(),
            signal: self.signal.as_str(),
            tenant: self.tenant.clone(),
        }
    }

    /// Compares in the order of [`QueueLabels`].
    fn compare_labels(&self, labels: &QueueLabels) -> Ordering {
        let own = (&self.component, self.signal.as_str(), &self.tenant);
        own.cmp(&(&labels.component, labels.signal, &labels.tenant))
    }

    /// Whether the component has a queue or delivers items. The caller must exclude stateful
    /// processors.
    pub fn is_destination(&self) -> bool {
        self.backlog.is_some() || self.delivered > 0
    }

    /// The total number of dropped items.
    pub fn lost(&self) -> u64 {
        self.dropped.values().sum()
    }
}

impl Ledger {
    /// Samples the delivered totals, from which the delivery rates are computed.
    pub(super) fn sample_rates(&self, accounts: &[LedgerAccount]) {
        let delivered = accounts.iter().filter_map(|account| {
            let delivered = DeliveredTotals {
                accepted: account.accepted,
                items: account.delivered,
                bytes: account.backlog.as_ref()?.delivered_bytes,
                queued: account.backlog.as_ref()?.items,
            };
            Some((account.queue_labels(), delivered))
        });
        self.shared
            .rates
            .observe(Instant::now(), delivered.collect());
        self.shared.lag.observe(Instant::now(), accounts);
    }

    /// Replaces the set of destinations whose queues no component reads.
    pub fn set_without_consumer(&self, destinations: HashSet<String>) {
        *self.shared.without_consumer.lock() = destinations;
    }

    /// The destinations with pending data that no component reads, sorted.
    pub fn without_consumer(&self) -> Vec<String> {
        if self.shared.without_consumer.lock().is_empty() {
            return Vec::new();
        }
        let mut accounts = self.accounts();
        accounts.retain(|account| {
            account
                .backlog
                .as_ref()
                .is_some_and(|backlog| backlog.has_no_consumer)
        });
        accounts.dedup_by(|one, other| one.component == other.component);
        accounts
            .into_iter()
            .map(|account| account.component)
            .collect()
    }

    /// All accounts, sorted by component.
    pub fn accounts(&self) -> Vec<LedgerAccount> {
        let retiring = self.shared.retiring();
        let mut parked = BTreeMap::new();
        let mut awaited = BTreeMap::new();
        let mut oldest_unparked = BTreeMap::new();
        let queues = self
            .shared
            .queues(&retiring, UnreadData::add_to_totals, |labels, stats| {
                self.shared.add_parked(&mut parked, labels, stats);
                self.shared
                    .add_awaited_members(&mut awaited, labels, &stats.name);
                if tracked_age(stats.oldest).is_some()
                    && !QueueKind::parse(&stats.name).location().is_parked()
                {
                    let oldest = oldest_unparked
                        .entry(labels.clone())
                        .or_insert(stats.oldest);
                    *oldest = stats.oldest.min(*oldest);
                }
            });
        let rows = self.shared.rows(&queues);
        drop(retiring);

        // The rows are sorted, so those of one account are adjacent.
        let mut accounts: Vec<LedgerAccount> = Vec::with_capacity(rows.len());
        for (labels, items) in rows {
            let LedgerLabels {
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
            if accounts
                .last()
                .is_none_or(|last| last.compare_labels(&key).is_ne())
            {
                let Some(account) = LedgerAccount::new(key) else {
                    continue;
                };
                accounts.push(account);
            }
            let Some(account) = accounts.last_mut() else {
                continue;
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

        let forecasts = self.forecasts(&queues, BackendState::Unchanged);
        let now = Instant::now();
        for ((labels, stats), forecast) in queues.iter().zip(forecasts) {
            if let Ok(index) = accounts.binary_search_by(|account| account.compare_labels(labels)) {
                let account = &mut accounts[index];
                let delivered = DeliveredTotals {
                    accepted: account.accepted,
                    items: account.delivered,
                    bytes: stats.delivered_bytes,
                    queued: stats.items,
                };
                let oldest = if parked.contains_key(labels) {
                    oldest_unparked.remove(labels).flatten()
                } else {
                    stats.oldest
                };
                account.backlog = Some(QueueBacklog {
                    lag: self.shared.lag.lag(labels, oldest),
                    speed: self.shared.rates.rate_at(now, labels, delivered),
                    parked: parked.remove(labels),
                    waiting_for: awaited.remove(labels).into_iter().flatten().collect(),
                    ..self.backlog(labels, stats, forecast)
                });
            }
        }
        accounts
    }

    fn backlog(
        &self,
        labels: &QueueLabels,
        stats: &wal::QueueStats,
        forecast: QueueForecast,
    ) -> QueueBacklog {
        QueueBacklog {
            records: stats.records,
            items: stats.items,
            bytes: stats.bytes,
            oldest: stats.oldest,
            delivered_bytes: stats.delivered_bytes,
            speed: DeliveryRate::default(),
            used: forecast::used_fraction(stats),
            seconds_to_full: forecast.seconds(),
            forecast,
            pause: self.paused_queues().find_pause(&labels.component),
            last_failure: self.last_failure(labels),
            limited_by: stats
                .oldest
                .and_then(|_| self.shared.lag.limiting_setting(labels)),
            lag: None,
            parked: None,
            waiting_for: Vec::new(),
            has_no_consumer: stats.items > 0
                && self
                    .shared
                    .without_consumer
                    .lock()
                    .contains(&labels.component),
        }
    }

    /// The current failure of any queue of a signal and tenant, except the parked ones.
    pub(super) fn last_failure(&self, labels: &QueueLabels) -> Option<RetryableFailure> {
        if self.shared.failures.is_empty() {
            return None;
        }

        let key = QueueKey {
            signal: labels.signal.parse().ok()?,
            tenant: Tenant::new(&labels.tenant).ok()?,
        };
        [
            QueueLocation::First,
            QueueLocation::Second,
            QueueLocation::Inherited(0),
            QueueLocation::Waiting(0),
        ]
        .into_iter()
        .find_map(|location| {
            let queue = key.queue_name(&labels.component, location);
            self.shared.failures.get(&queue)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ledger::ItemOutcome;

    #[tokio::test]
    async fn parked_data_is_reported_apart_from_other_failures() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let ledger = Ledger::default();
        ledger.follow(wal.clone());
        let key = QueueKey {
            signal: Signal::Metrics,
            tenant: Tenant::new("t").unwrap(),
        };
        let name = |location| key.queue_name("a.b.c", location);
        for (location, items) in [
            (QueueLocation::First, 1),
            (QueueLocation::Waiting(5), 2),
            (QueueLocation::Parked(1), 4),
            (QueueLocation::Parked(2), 8),
        ] {
            let queue = wal
                .queue(&name(location), wal::QueueLimits::default())
                .unwrap();
            let record = wal::Record {
                payload: "x".into(),
                attributes: "".into(),
                items,
                accepted_at: SystemTime::now(),
            };
            let append = wal::Append {
                queues: (&queue).into(),
                record,
            };
            wal.commit(vec![append]).await.unwrap();
        }

        let failure = RetryableFailure {
            message: "shard is down".to_owned(),
            since: None,
            again: SystemTime::now(),
            origin: Some("{job=\"a\"}".to_owned()),
        };
        ledger.record_failure(&name(QueueLocation::Parked(2)), failure.clone());
        ledger.clear_failure(&name(QueueLocation::Parked(1)));

        let backlog = ledger.accounts().remove(0).backlog.unwrap();
        assert_eq!((backlog.items, backlog.last_failure), (15, None));
        let expected = ParkedData {
            items: 12,
            failure: Some(failure),
        };
        assert_eq!(backlog.parked, Some(expected));
        wal.close();
    }

    #[tokio::test]
    async fn account_includes_queue_state() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let ledger = Ledger::default();
        ledger.follow(wal.clone());

        let limits = wal::QueueLimits {
            items: Some(40),
            ..wal::QueueLimits::default()
        };
        let queue = wal.queue("a.b.c/logs/t", limits).unwrap();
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
        wal.commit(vec![append]).await.unwrap();

        let source = Arc::from("a.b.source");
        let tenant = Tenant::new("t").unwrap();
        for (outcome, items) in [
            (ItemOutcome::Accepted, 10),
            (ItemOutcome::Refused("memory"), 3),
        ] {
            ledger.count(&source, Signal::Logs, &tenant, outcome, items);
        }

        let failure = RetryableFailure {
            message: "busy".to_owned(),
            since: None,
            again: SystemTime::now(),
            origin: None,
        };
        ledger.record_failure("a.b.c/logs/t", failure.clone());

        let accounts = ledger.accounts();
        let [queue, source] = accounts.as_slice() else {
            panic!("{accounts:?}")
        };
        assert_eq!((source.accepted, source.refused["memory"]), (10, 3));
        assert!(!source.is_destination());
        let backlog = queue.backlog.as_ref().unwrap();
        assert_eq!((backlog.items, backlog.used), (10, Some(0.25)));
        assert_eq!(backlog.last_failure, Some(failure));

        ledger.clear_failure("a.b.c/logs/t");
        assert!(
            ledger.accounts()[0]
                .backlog
                .as_ref()
                .unwrap()
                .last_failure
                .is_none()
        );
        wal.close();
    }
}
