//! The one or two queues of a signal and a tenant. A second queue lets fresh data bypass a backlog.
//!
//! ```text
//!   normally         intake ──► A ──► consumer A
//!   after an outage  intake ──► B ──► consumer B, immediately
//!                               A ──► consumer A, with half of the requests, until A is empty
//!   afterwards       intake ──► B ──► consumer B       (and back to A after the next outage)
//! ```
//!
//! Both are ordinary WAL queues with their own cursors, so they need no extra crash recovery. They
//! share one budget. Their roles are derived from their contents and are not stored.
//!
//! A pair also lists the queues that other nodes have [handed off](super::handoff), and the
//! [parked queues](super::parking).

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;

use super::{
    capacity::CapacityMeter,
    order::PairOrder,
    parking::{FIRST_PARKED, ParkedQueues},
    payload_format::{OvertakePolicy, PayloadFormat},
    sender::OpenedQueues,
    settings::{CatchUp, QueueSettings},
};
use crate::{
    batch::{QueueKey, QueueKind, QueueLocation, log_times::oldest_line},
    cluster::LOGS_BEHIND_MAX,
    graph::ComponentContext,
    services::QueueCharge,
};

/// The age of the oldest data above which fresh data bypasses it. It is longer than a backend's
/// restart.
const BACKLOG_AGE_MIN: Duration = Duration::from_secs(30);

/// The minimum size of such a backlog. A smaller one is sent within the next few requests anyway.
const BACKLOG_BYTES_MIN: u64 = 4 << 20;
const BACKLOG_RECORDS_MIN: u64 = 1000;

/// How much of a backlog of logs is checked for old lines at a time. No request starts during that check.
const CHECK_BYTES_MAX: usize = 16 << 20;

/// While fresh data bypasses it, a backlog gets one in this many concurrent requests.
const BACKLOG_PART: usize = 2;

/// The current role of a queue in its pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueRole {
    /// The other queue is empty.
    Alone,
    /// Receives new data while the other queue holds the backlog.
    Fresh,
    /// Holds the backlog.
    Backlog,
}

/// The queues of a signal and a tenant.
#[derive(Debug)]
pub(super) struct QueuePair {
    pub(super) component: Arc<str>,
    pub(super) key: QueueKey,
    payload_format: PayloadFormat,
    /// Whether a full queue drops its oldest records.
    evicts: bool,
    /// Sets the size limit, if one is configured.
    pub(super) meter: Option<Arc<CapacityMeter>>,
    catch_up: CatchUp,
    /// Whether it holds OTLP logs for a backend that may reject lines that are far behind.
    keeps_log_order: bool,
    /// Whether the backend has stored part of a request and rejected its native histograms.
    pub(super) rejects_histograms: AtomicBool,
    /// Records before this position were queued before a restart or a reload.
    pub(super) end_at_open: wal::Position,
    /// Of those records, only the ones before this position were sent.
    pub(super) sent_at_open: wal::Position,
    pub(super) charge: QueueCharge,
    state: Mutex<PairState>,
    pub(super) parked: ParkedQueues,
    /// Whether all parked queues in the WAL are in `parked`.
    has_listed_parked: AtomicBool,
    pub(super) order: PairOrder,
    /// Notified when the second queue is opened.
    opened: Arc<OpenedQueues>,
    /// Queues inherited from a removed endpoint. They are drained first if order matters.
    predecessors: Mutex<Vec<Arc<Self>>>,
}

#[derive(Debug)]
struct PairState {
    first: wal::Queue,
    second: Option<Box<wal::Queue>>,
    /// The queues that other nodes have handed off.
    inherited: Vec<(QueueLocation, wal::Queue)>,
    /// The queue that receives new data.
    current: QueueLocation,
    /// The pending records before this position have no old lines.
    checked_until: wal::Position,
}

/// The queue of a pair that one consumer reads.
#[derive(Clone)]
pub(super) struct QueueSlot {
    pub(super) pair: Arc<QueuePair>,
    pub(super) location: QueueLocation,
}

impl QueueSlot {
    /// How many of `window` concurrent requests the consumer may use.
    pub(super) fn share(&self, window: usize) -> usize {
        match self.pair.role(self.location) {
            QueueRole::Alone | QueueRole::Fresh => window,
            QueueRole::Backlog => (window / BACKLOG_PART).max(1),
        }
    }

    /// Whether the consumer must wait for another queue to drain.
    pub(super) fn must_wait(&self) -> bool {
        self.pair.must_wait(self.location)
    }

    /// Redirects new data to the other queue if this consumer's backlog is too old to wait behind.
    pub(super) async fn redirect_fresh_data(&self, ctx: &ComponentContext) {
        if !self.pair.wants_split(self.location) {
            return;
        }
        let wal = ctx.services().wal().clone();
        let pair = self.pair.clone();
        let location = self.location;
        let split = wal::spawn_blocking(move || pair.split(&wal, location)).await;
        if matches!(split, Ok(Ok(false))) {
            return;
        }
        let component = ctx.id();
        let key = &self.pair.key;
        if !ctx
            .services()
            .outage_log()
            .admits_key("fresh_data", &self.pair.component, key)
        {
            return;
        }
        match split {
            Ok(Ok(_)) => tracing::info!(
                %component, signal = %key.signal, tenant = %key.tenant,
                "sending fresh data first; the backlog is sent in parallel"
            ),
            // This is retried later. Until then, data is sent in order.
            Ok(Err(error)) => {
                tracing::warn!(%component, "failed to open a queue for fresh data: {error}")
            }
            Err(error) => {
                tracing::warn!(%component, "failed to open a queue for fresh data: {error}")
            }
        }
    }
}

impl QueuePair {
    /// Opens the first queue, and the second if it exists. Blocks, because creating a queue is an
    /// fsync.
    pub(super) fn open(
        wal: &wal::Wal,
        component: &Arc<str>,
        key: &QueueKey,
        payload_format: PayloadFormat,
        settings: Option<&QueueSettings>,
        opened: Arc<OpenedQueues>,
        charge: QueueCharge,
    ) -> Result<Self, wal::Error> {
        // Until it is converted, the size would refuse or evict data that fits.
        let limits = settings
            .map(|settings| settings.limits_with_size(None))
            .unwrap_or_default();
        let open = |location| open_queue(wal, component, key, location, limits);
        let first = open(QueueLocation::First)?;
        let name = key.queue_name(component, QueueLocation::Second);
        let second = wal.find_queue(&name).map(|_| open(QueueLocation::Second));
        let second = second.transpose()?;

        let mut current = QueueLocation::First;
        if let Some(second) = &second {
            first.share_budget(second)?;
            let first_stats = first.stats()?;
            let second_stats = second.stats()?;
            // If both have data, the one with the newer data was receiving fresh data.
            if second_stats.items > 0
                && (first_stats.items == 0 || second_stats.oldest > first_stats.oldest)
            {
                current = QueueLocation::Second;
            }
        }

        Ok(Self {
            component: component.clone(),
            key: key.clone(),
            payload_format,
            evicts: limits.policy == wal::Policy::DropOldest,
            meter: settings.and_then(CapacityMeter::new),
            catch_up: settings.map_or(CatchUp::InOrder, |settings| settings.catch_up),
            keeps_log_order: payload_format == PayloadFormat::Otlp(protos::Signal::Logs)
                && settings.is_some_and(|settings| !settings.accepts_out_of_order),
            rejects_histograms: AtomicBool::new(false),
            end_at_open: first.end(),
            sent_at_open: first.read_watermark(),
            charge,
            state: Mutex::new(PairState {
                first,
                second: second.map(Box::new),
                inherited: Vec::new(),
                current,
                checked_until: wal::Position::default(),
            }),
            parked: ParkedQueues::new(payload_format),
            has_listed_parked: AtomicBool::new(false),
            order: PairOrder::default(),
            opened,
            predecessors: Mutex::default(),
        })
    }

    /// The current limits, for a queue that joins the first one.
    fn limits(&self) -> Result<wal::QueueLimits, wal::Error> {
        Ok(self.state.lock().first.stats()?.limits)
    }

    /// Makes this pair wait until `predecessor` is empty, if the payload format is ordered.
    pub(super) fn wait_behind(&self, predecessor: Arc<Self>) {
        if self.payload_format.is_ordered() {
            let mut predecessors = self.predecessors.lock();
            predecessors.push(predecessor);
        }
    }

    /// Opens an existing queue that another node has handed off. It has no limits of its own,
    /// because its data was admitted under those of the other node.
    pub(super) fn inherit(
        &self,
        wal: &wal::Wal,
        location: QueueLocation,
    ) -> Result<(), wal::Error> {
        let mut state = self.state.lock();
        if state.inherited.iter().all(|(known, _)| *known != location) {
            let limits = wal::QueueLimits::default();
            let queue = open_queue(wal, &self.component, &self.key, location, limits)?;
            state.inherited.push((location, queue));
            self.opened.push((self.component.clone(), self.key.clone()));
        }
        Ok(())
    }

    /// Opens a parked or waiting queue. Blocks if it must be created.
    pub(super) fn open_parked(
        &self,
        wal: &wal::Wal,
        location: QueueLocation,
    ) -> Result<wal::Queue, wal::Error> {
        if let Some(queue) = self.parked.queue(location) {
            return Ok(queue);
        }
        if location != FIRST_PARKED {
            self.open_parked(wal, FIRST_PARKED)?;
        }

        let limits = if self.evicts {
            self.limits()?
        } else {
            wal::QueueLimits::default()
        };
        let queue = open_queue(wal, &self.component, &self.key, location, limits)?;

        if self.parked.insert(location, queue.clone()) {
            self.opened.push((self.component.clone(), self.key.clone()));
        }
        Ok(queue)
    }

    /// The handle through which data is parked. Unless the queue makes space by evicting, no limit
    /// applies: the data is in the WAL already, and would block the queue that it has to leave.
    pub(super) fn for_parking(&self, queue: wal::Queue) -> wal::Queue {
        if self.evicts {
            queue.for_transfer()
        } else {
            queue.unlimited()
        }
    }

    /// Whether the WAL may have parked data that is not indexed. An earlier instance of the component
    /// can park data until this one takes over its first queue.
    pub(super) fn may_have_unindexed(&self, wal: &wal::Wal) -> bool {
        if self.has_listed_parked.load(Ordering::Relaxed) {
            return !self.parked.is_empty();
        }
        let name = self.key.queue_name(&self.component, FIRST_PARKED);
        wal.find_queue(&name).is_some()
    }

    /// Opens and indexes all parked queues, for the consumer of a queue. Blocks.
    pub(super) fn load_parked(
        &self,
        wal: &wal::Wal,
        consumer: QueueLocation,
    ) -> Result<(), wal::Error> {
        // This reads the statistics of every tenant's queues, so it must not be repeated.
        if !self.has_listed_parked.load(Ordering::Relaxed) {
            for stats in wal.iter_queues().filter(|stats| stats.records > 0) {
                let location = QueueKind::parse(&stats.name).location();
                if location.is_bypassed()
                    && stats.name == self.key.queue_name(&self.component, location)
                {
                    self.open_parked(wal, location)?;
                }
            }
            let is_complete = !consumer.is_bypassed() && !consumer.is_inherited();
            self.has_listed_parked
                .fetch_or(is_complete, Ordering::Relaxed);
        }
        self.parked.index()
    }

    /// Closes an inherited, waiting or parked queue that was removed from the WAL.
    pub(super) fn close(&self, location: QueueLocation) {
        self.parked.remove(location);
        let mut state = self.state.lock();
        state.inherited.retain(|(known, _)| *known != location);
    }

    /// The oldest record of each queue that was not filled by the same source as this one.
    pub(super) fn oldest_of_other_sources(
        &self,
        location: QueueLocation,
    ) -> Vec<(QueueLocation, SystemTime)> {
        let state = self.state.lock();
        let own = location
            .is_inherited()
            .then_some((QueueLocation::First, &state.first));
        let inherited = state.inherited.iter().map(|(other, queue)| (*other, queue));
        let others = inherited.filter(|(other, _)| *other != location).chain(own);
        others
            .filter_map(|(other, queue)| Some((other, queue.oldest()?)))
            .collect()
    }

    /// Items that the queues have ever accepted, or `None` if one of them was removed.
    pub(super) fn accepted(&self) -> Option<u64> {
        let queues = self.queues().into_iter();
        queues
            .map(|(_, queue)| Some(queue.stats().ok()?.accepted))
            .sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues()
            .iter()
            .all(|(_, queue)| queue.pending_records() == 0)
    }

    /// Parked data may never be delivered, so a successor waits for it only until it fails again.
    fn has_deliverable_data(&self) -> bool {
        let mut queues = self.queues().into_iter();
        queues.any(|(location, queue)| !location.is_parked() && queue.pending_records() > 0)
            || self.parked.has_deliverable()
    }

    /// The queue that receives new data.
    pub(super) fn intake(&self) -> wal::Queue {
        let state = self.state.lock();
        state.queue(state.current).unwrap_or(&state.first).clone()
    }

    /// The open queues.
    pub(super) fn queues(&self) -> Vec<(QueueLocation, wal::Queue)> {
        let parked = self.parked.queues();
        let state = self.state.lock();
        let first = (QueueLocation::First, state.first.clone());
        let second = state.second.as_deref().cloned();
        let second = second.map(|queue| (QueueLocation::Second, queue));
        let inherited = state.inherited.iter().cloned();
        std::iter::once(first)
            .chain(second)
            .chain(inherited)
            .chain(parked)
            .collect()
    }

    fn role(&self, location: QueueLocation) -> QueueRole {
        let state = self.state.lock();
        match state
            .queue(location.other())
            .map(wal::Queue::pending_records)
        {
            None | Some(0) => QueueRole::Alone,
            Some(_) if location == state.current => QueueRole::Fresh,
            Some(_) => QueueRole::Backlog,
        }
    }

    /// Whether a queue must wait for an inherited queue, or for a backlog that would otherwise
    /// become too old for the backend.
    fn must_wait(&self, location: QueueLocation) -> bool {
        {
            let mut predecessors = self.predecessors.lock();
            predecessors.retain(|predecessor| predecessor.has_deliverable_data());
            if !predecessors.is_empty() {
                return true;
            }
        }
        let OvertakePolicy::Before(age_max) = self.payload_format.passing() else {
            return false;
        };
        let age_max = if self.keeps_log_order {
            age_max
        } else {
            age_max * 3 / 2
        };
        let state = self.state.lock();
        let other = state.queue(location.other());
        location == state.current && other.and_then(oldest_age).is_some_and(|age| age > age_max)
    }

    /// Whether a queue's backlog is old and large enough for fresh data to bypass it.
    fn wants_split(&self, location: QueueLocation) -> bool {
        let age_max = match self.payload_format.passing() {
            _ if self.catch_up == CatchUp::InOrder => return false,
            OvertakePolicy::Never => return false,
            OvertakePolicy::Before(age_max) => age_max,
            OvertakePolicy::Always => Duration::MAX,
        };
        let state = self.state.lock();
        let Some(queue) = state.queue(location).filter(|_| location == state.current) else {
            return false;
        };
        let is_old = oldest_age(queue).is_some_and(|age| age >= BACKLOG_AGE_MIN && age <= age_max);
        if !is_old
            || state
                .queue(location.other())
                .is_some_and(|other| other.pending_records() > 0)
        {
            return false;
        }
        queue.stats().is_ok_and(|stats| {
            stats.bytes >= BACKLOG_BYTES_MIN || stats.records >= BACKLOG_RECORDS_MIN
        })
    }

    /// Continues the check of the backlog, and returns false once it has reached the end. It stops at a
    /// record with old lines until that is delivered. Blocks.
    fn may_have_old_lines(&self) -> Result<bool, wal::Error> {
        let queue = self.intake();
        for _ in 0..CHECK_BYTES_MAX / wal::READ_CHUNK_BYTES_MIN {
            let from = self.state.lock().checked_until;
            let (records, next) = queue.peek_with_positions(from, wal::READ_CHUNK_BYTES_MIN)?;
            if records
                .iter()
                .any(|(_, record)| has_old_lines(&queue, record))
            {
                break;
            }
            let Some(next) = next else { return Ok(false) };
            self.state.lock().checked_until = next;
        }
        Ok(true)
    }

    /// Redirects new data to the other queue, and returns whether it did. Blocks.
    fn split(&self, wal: &wal::Wal, location: QueueLocation) -> Result<bool, wal::Error> {
        if self.keeps_log_order && self.may_have_old_lines()? {
            return Ok(false);
        }
        let mut opened = None;
        if location.other() == QueueLocation::Second && self.state.lock().second.is_none() {
            opened = Some(open_queue(
                wal,
                &self.component,
                &self.key,
                QueueLocation::Second,
                self.limits()?,
            )?);
        }
        let mut state = self.state.lock();
        if let Some(second) = opened {
            state.first.share_budget(&second)?;
            state.second = Some(Box::new(second));
            self.opened.push((self.component.clone(), self.key.clone()));
        }
        state.current = location.other();
        Ok(true)
    }
}

impl PairState {
    fn queue(&self, location: QueueLocation) -> Option<&wal::Queue> {
        match location {
            QueueLocation::First => Some(&self.first),
            QueueLocation::Second => self.second.as_deref(),
            QueueLocation::Inherited(_) | QueueLocation::Waiting(_) | QueueLocation::Parked(_) => {
                None
            }
        }
    }
}

/// Opens a queue within its destination's share of the WAL.
fn open_queue(
    wal: &wal::Wal,
    destination: &Arc<str>,
    key: &QueueKey,
    location: QueueLocation,
    limits: wal::QueueLimits,
) -> Result<wal::Queue, wal::Error> {
    let queue = wal.queue(&key.queue_name(destination, location), limits)?;
    queue.join_pool(wal::Pool::Destination(destination.clone()))?;
    Ok(queue)
}

/// Whether current lines are far ahead of those in a record. A client's own backlog is older than the
/// records that hold it.
fn has_old_lines(queue: &wal::Queue, record: &wal::Record) -> bool {
    let written = UNIX_EPOCH + Duration::from_secs(oldest_line(queue.name(), record).into());
    written.elapsed().is_ok_and(|age| age > LOGS_BEHIND_MAX)
}

/// The age of a queue's oldest record.
fn oldest_age(queue: &wal::Queue) -> Option<Duration> {
    SystemTime::now().duration_since(queue.oldest()?).ok()
}
