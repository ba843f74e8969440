//! Commands that an operator runs on the queues of a running gateway.

mod ordered;
mod pacing;
mod planned;
mod unread;

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

pub use self::planned::PlannedRecords;
use super::{
    accounts::QueuedAccounts,
    handoff::clear_rules_endpoint,
    record::{self, RecordError},
};
use crate::{
    batch::{
        QueueKey, QueueKind, QueueLocation, RequestMetadata, Signal, StagedWrites, Tenant,
        component_of, exporter_type,
    },
    boxed,
    cluster::unix_milliseconds,
    services::{BackendAccount, Services},
};

/// Bytes and records that are moved in one commit.
const STEP_BYTES: usize = 4 << 20;
const STEP_RECORDS: usize = 1000;

/// How long to wait for a record before checking whether it was evicted in the meantime.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long and how often a move retries while its target is full.
const FULL_TARGET_TIMEOUT: Duration = Duration::from_secs(30);
const FULL_TARGET_POLL: Duration = Duration::from_millis(100);

/// Selects queues. A field that is `None` matches every value.
#[derive(Clone, Debug, Default)]
pub struct QueueSelector {
    /// A component ID, which includes all its endpoints, or one destination as `ID#NAME`. `ID#` is
    /// the destination without a name.
    pub component: Option<String>,
    /// The signal.
    pub signal: Option<Signal>,
    /// The tenant; the empty string selects data without a tenant.
    pub tenant: Option<String>,
    /// Whether the data is parked because it keeps failing. Data that waits for another node matches
    /// neither value.
    pub parked: Option<bool>,
}

/// A change to the selected queues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueOperation {
    /// Drops the oldest `records` of each queue. A record is the data of one client request.
    Skip { records: u64 },
    /// Drops everything.
    Drop,
    /// Appends everything to the queues of another destination.
    Move { to: String },
    /// Appends everything to the queues of another tenant.
    Retag { tenant: Tenant },
}

/// The pending data of one destination, signal and tenant, or the part that an operation affects.
#[derive(Clone, Debug)]
pub struct QueueContents {
    /// The component ID, followed by `#NAME` if it has several endpoints.
    pub destination: String,
    /// The signal and the tenant.
    pub key: QueueKey,
    /// The amounts, and the age of the oldest record.
    pub stats: wal::QueueStats,
    /// Only records before this position are meant, so that later data is never affected.
    end: wal::Position,
    /// The WAL queues that hold the data.
    locations: Vec<QueueLocation>,
    /// The records that `stats` counts.
    planned: PlannedRecords,
}

/// Why a queue operation failed.
#[derive(Debug, thiserror::Error)]
pub enum QueueOperationError {
    /// No exporter's queue matches the selector.
    #[error("no exporter's queue matches; `corten queue list` shows the queues")]
    NoMatch,
    /// The target of a move is not running.
    #[error("{to} is not a running destination; the destinations are: {known}")]
    UnknownTarget { to: String, known: String },
    /// The target of a move expects another payload format.
    #[error("cannot move data from {from} to {to}: they use different protocols")]
    IncompatibleTarget { from: String, to: String },
    /// Each endpoint of a component has a copy of the same data.
    #[error(
        "several endpoints match, and moving all would duplicate the data; select one as ID#NAME"
    )]
    SeveralSources,
    /// The data would stay where it is.
    #[error("the source and the target are the same queue: {0}")]
    SameQueue(String),
    /// The target would drop the oldest data on arrival.
    #[error(
        "{0} would drop some of the data for its age; raise its age limit, or skip the oldest records"
    )]
    TooOldForTarget(String),
    /// A record was written by a newer version.
    #[error("cannot change the tenant of a record: {0}")]
    UnreadableRecord(#[source] RecordError),
    /// The WAL could not be read. Running the command again continues it.
    #[error("failed to read the queue: {0}")]
    Read(#[from] wal::Error),
    /// The shared log did not supply the rest of a backlog.
    #[error("timed out reading the backlog from Kafka after {0} items; run the command again")]
    UnreadBacklog(u64),
    /// The WAL could not be written. Running the command again continues it.
    #[error("failed to write to the target queue: {0}")]
    Write(#[from] wal::CommitError),
}

/// Inspects and changes the queues of a running gateway.
#[derive(Clone, Debug)]
pub struct QueueAdmin {
    services: Services,
}

impl QueueSelector {
    fn matches(&self, destination: &str, key: &QueueKey) -> bool {
        let is_named = |name: &String| {
            name == destination
                || name == component_of(destination)
                || name.strip_suffix('#') == Some(destination)
        };
        self.component.as_ref().is_none_or(is_named)
            && self.signal.is_none_or(|signal| signal == key.signal)
            && self
                .tenant
                .as_ref()
                .is_none_or(|name| name == key.tenant.as_str())
    }
}

impl QueueOperation {
    /// The reason under which the source queue counts the items as dropped.
    fn reason(&self) -> &'static str {
        match self {
            Self::Skip { .. } => "skipped",
            Self::Drop => "discarded",
            Self::Move { .. } | Self::Retag { .. } => MOVED,
        }
    }

    /// The most records that it takes from one destination, signal and tenant.
    fn records_max(&self) -> u64 {
        match self {
            Self::Skip { records } => *records,
            _ => u64::MAX,
        }
    }

    /// The destination and the key that receive the records of `source`.
    fn target(&self, source: &QueueContents) -> Option<(String, QueueKey)> {
        let mut destination = source.destination.clone();
        let mut key = source.key.clone();
        match self {
            Self::Skip { .. } | Self::Drop => return None,
            Self::Move { to } => destination.clone_from(to),
            Self::Retag { tenant } => key.tenant = tenant.clone(),
        }
        Some((destination, key))
    }
}

/// The ledger reason for items that were moved to another queue, which accepted them again.
const MOVED: &str = "moved";

impl QueueAdmin {
    /// Works on the WAL of these services.
    pub fn new(services: &Services) -> Self {
        let services = services.clone();
        Self { services }
    }

    /// The selected queues, sorted by destination, signal and tenant.
    pub fn list(&self, selector: &QueueSelector) -> Vec<QueueContents> {
        let queues = self.services.wal().queues().into_iter();
        let queues = queues.filter(|stats| {
            selector.parked.is_none_or(|parked| {
                let location = QueueKind::parse(&stats.name).location();
                parked == location.is_parked() && !location.is_waiting()
            })
        });

        let selected = queues.filter_map(|listed| {
            let name = listed.name.as_str();
            let kind = QueueKind::parse(name);
            let (destination, key) = kind
                .owner_and_key()
                .filter(|(destination, key)| selector.matches(destination, key))?;
            let queue = self.services.wal().find_queue(name)?;
            // The amounts are read after the end, so that they include every record before it.
            let end = queue.end();
            let mut stats = queue.stats().ok()?;
            let mut planned = PlannedRecords::default();
            planned.set_end(name, end);
            if let Some(unread) = self.services.shared_log().unread(name) {
                planned.set_unread(name, unread.records);
                unread.add_to_totals(&mut stats);
            }
            Some(QueueContents {
                destination: destination.to_owned(),
                key,
                locations: vec![kind.location()],
                stats,
                end,
                planned,
            })
        });

        let mut list: Vec<_> = selected.collect();
        list.sort_by_cached_key(|queue| {
            queue
                .key
                .queue_name(&queue.destination, QueueLocation::First)
        });
        list.dedup_by(|second, first| {
            let is_pair = (&first.destination, &first.key) == (&second.destination, &second.key);
            if is_pair {
                first.stats.add(&second.stats);
                first.locations.append(&mut second.locations);
                first.planned.add(&second.planned);
            }
            is_pair
        });
        list
    }

    /// Returns whether the data of `from` may move to the running destination `to` without an
    /// operator's command. If so, the data keeps its accounts there.
    pub fn admit_automatic_move(&self, from: &str, to: &str) -> bool {
        let wal = self.services.wal();
        let queued = QueuedAccounts::load(wal, from);
        !queued.is_unrelated_to(BackendAccount::recorded(wal, to))
            && queued.pass_to(wal, to).is_ok()
    }

    /// Adds the client headers that the destination `to` forwards to records that may move there.
    pub fn prepare_move(&self, staged: &mut StagedWrites, client: &RequestMetadata, to: &str) {
        let names = self.services.queues().forwarded_headers(to);
        let headers = client.only(names.as_deref().unwrap_or_default());
        if !headers.is_empty() {
            for (_, record) in &mut staged.appends {
                record::set_headers(record, &headers);
            }
        }
    }

    /// Validates an operation and returns the data that it would affect now.
    ///
    /// # Errors
    /// If nothing matches, the target cannot receive the data, or the WAL cannot be read.
    #[boxed]
    pub async fn plan(
        &self,
        selector: &QueueSelector,
        operation: &QueueOperation,
    ) -> Result<Vec<QueueContents>, QueueOperationError> {
        let mut sources = self.list(selector);
        // Nothing else frees the space of a stateful component that was removed.
        let orphans = match operation {
            QueueOperation::Drop => self.services.ledger().without_consumer(),
            _ => Vec::new(),
        };
        let may_change = |source: &QueueContents| {
            exporter_type(&source.destination).is_some() || orphans.contains(&source.destination)
        };
        sources.retain(may_change);
        // A queue without parked data still matches, like an empty one.
        let whole_queues = QueueSelector {
            parked: None,
            ..selector.clone()
        };
        if sources.is_empty() && !self.list(&whole_queues).iter().any(may_change) {
            return Err(QueueOperationError::NoMatch);
        }

        sources.retain(|source| source.stats.records > 0);
        let is_mixed = sources
            .iter()
            .any(|source| source.destination != sources[0].destination);
        if is_mixed && matches!(operation, QueueOperation::Move { .. }) {
            return Err(QueueOperationError::SeveralSources);
        }

        for source in &mut sources {
            self.check_target(source, operation)?;
            if let QueueOperation::Skip { records } = *operation {
                let queues = self.oldest_first(source);
                let whole = source.clone();
                let head = wal::spawn_blocking(move || limit_to_oldest(whole, &queues, records));
                *source = head.await.unwrap_or(Err(wal::Error::Closed))?;
                self.estimate_unread_head(source, records);
            }
        }
        Ok(sources)
    }

    /// Runs an operation and returns the data that it affected. Data that arrives while it runs is
    /// not affected. If it is interrupted, a moved record may be in both queues, but never in neither.
    ///
    /// # Errors
    /// As [`QueueAdmin::plan`], or if the WAL cannot be written.
    #[boxed]
    pub async fn apply(
        &self,
        selector: &QueueSelector,
        operation: &QueueOperation,
    ) -> Result<Vec<QueueContents>, QueueOperationError> {
        self.apply_within(selector, operation, None).await
    }

    /// Like [`QueueAdmin::apply`], but affects only the records of an earlier plan, if one is given.
    ///
    /// # Errors
    /// As [`QueueAdmin::apply`].
    #[boxed]
    pub async fn apply_within(
        &self,
        selector: &QueueSelector,
        operation: &QueueOperation,
        planned: Option<PlannedRecords>,
    ) -> Result<Vec<QueueContents>, QueueOperationError> {
        let mut sources = self.plan(selector, operation).await?;
        for source in &mut sources {
            let target = match operation.target(source) {
                Some((destination, key)) if destination != source.destination => Some(
                    self.open(&destination, &key, QueueLocation::First)
                        .await?
                        .for_move(),
                ),
                Some((destination, key)) => {
                    Some(self.open(&destination, &key, QueueLocation::First).await?)
                }
                None => None,
            };

            source.stats.records = 0;
            source.stats.items = 0;
            source.stats.bytes = 0;
            for queue in self.oldest_first(source) {
                let _guard = self.services.queues().lock_of(queue.name()).preempt().await;
                let target = target.as_ref();
                if let Some(planned) = &planned {
                    self.consume_planned(&queue, operation, target, source, planned)
                        .await?;
                } else {
                    let records_max = operation.records_max();
                    self.consume_with_unread(&queue, operation, target, source, records_max)
                        .await?;
                }
            }

            tracing::warn!(
                component = source.destination, signal = %source.key.signal,
                tenant = %source.key.tenant, items = source.stats.items, reason = operation.reason(),
                "removed data from a queue"
            );
        }
        Ok(sources)
    }

    /// Takes records from the head of `queue` up to `done.end`, and counts them in `done` until it has
    /// `records_max`.
    async fn consume(
        &self,
        queue: &wal::Queue,
        operation: &QueueOperation,
        target: Option<&wal::Queue>,
        done: &mut QueueContents,
        records_max: u64,
    ) -> Result<(), QueueOperationError> {
        let mut records_left = records_max.saturating_sub(done.stats.records);

        let mut reader = queue.reader()?;
        let mut barrier = None;
        while queue.pending_records() > 0 {
            let Ok(first) = tokio::time::timeout(READ_TIMEOUT, reader.next()).await else {
                continue;
            };
            let mut allowance = match (operation, target) {
                (QueueOperation::Move { to }, Some(target)) => {
                    self.wait_for_space(to, target).await?
                }
                _ => pacing::StepAllowance::UNLIMITED,
            };
            let mut step = Vec::new();
            let mut bytes = 0;
            let mut next = Some(first?);
            while let Some(entry) =
                next.take_if(|entry| entry.position < done.end && records_left > 0)
            {
                records_left -= 1;
                bytes += entry.record.payload.len();
                let has_space = allowance.consume(&entry.record);
                step.push(entry);
                if has_space && step.len() < STEP_RECORDS && bytes < STEP_BYTES {
                    next = reader.try_next()?;
                }
            }
            if let Some(target) = target.filter(|_| !step.is_empty()) {
                let records = step.iter().map(|entry| match operation {
                    QueueOperation::Retag { tenant } => {
                        record::retag(&entry.record, &done.key.tenant, tenant)
                    }
                    _ => {
                        let mut record = entry.record.clone();
                        clear_rules_endpoint(&mut record);
                        Ok(record)
                    }
                });
                let records: Result<_, RecordError> = records.collect();
                let records = records.map_err(QueueOperationError::UnreadableRecord)?;
                let records = self
                    .services
                    .shared_log()
                    .store_moved(target, records)
                    .await?;
                let barrier = *barrier.get_or_insert(unix_milliseconds(step[0].record.accepted_at));
                self.commit_moved(queue, target, records, barrier).await?;
            }
            for entry in step {
                let reason = operation.reason();
                queue.ack(entry.position, wal::Outcome::Dropped { reason });
                done.stats.records += 1;
                done.stats.items += entry.record.items;
            }
            done.stats.bytes += bytes as u64;
            if next.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// Commits to a target queue, and waits for a while if it is full.
    async fn commit(&self, appends: Vec<wal::Append>) -> Result<(), wal::CommitError> {
        let deadline = Instant::now() + FULL_TARGET_TIMEOUT;
        loop {
            match self.services.wal().commit(appends.clone()).await {
                Err(error) if error.is_retryable() && Instant::now() < deadline => {
                    tokio::time::sleep(FULL_TARGET_POLL).await;
                }
                result => return result,
            }
        }
    }

    fn check_target(
        &self,
        source: &QueueContents,
        operation: &QueueOperation,
    ) -> Result<(), QueueOperationError> {
        let Some((to, key)) = operation.target(source) else {
            return Ok(());
        };
        let from = source.destination.clone();
        if (&from, &source.key) == (&to, &key) {
            return Err(QueueOperationError::SameQueue(
                key.queue_name(&to, QueueLocation::First),
            ));
        }

        let running = self.services.queues().destinations();
        if from != to && !running.iter().any(|name| **name == to) {
            let known = running.join(", ");
            return Err(QueueOperationError::UnknownTarget { to, known });
        }
        if exporter_type(&from) != exporter_type(&to) {
            return Err(QueueOperationError::IncompatibleTarget { from, to });
        }
        if self.would_expire(source, &to) {
            return Err(QueueOperationError::TooOldForTarget(to));
        }
        Ok(())
    }

    /// The WAL queues behind `contents`, the one with the oldest data first.
    fn oldest_first(&self, contents: &QueueContents) -> Vec<wal::Queue> {
        let locations = contents.locations.iter().copied();
        let names =
            locations.map(|location| contents.key.queue_name(&contents.destination, location));
        let mut queues: Vec<_> = names
            .filter_map(|name| self.services.wal().find_queue(&name))
            .collect();
        queues.sort_by_cached_key(|queue| {
            (
                std::cmp::Reverse(QueueKind::parse(queue.name()).location().depth()),
                queue.oldest(),
            )
        });
        queues
    }

    /// Opens a target queue, and makes its destination read it.
    async fn open(
        &self,
        destination: &str,
        key: &QueueKey,
        location: QueueLocation,
    ) -> Result<wal::Queue, wal::Error> {
        let wal = self.services.wal().clone();
        let name = key.queue_name(destination, location);
        let open = move || match wal.find_queue(&name) {
            Some(queue) => Ok(queue),
            None => wal.queue(&name, wal::QueueLimits::default()),
        };
        let queue = wal::spawn_blocking(open)
            .await
            .unwrap_or(Err(wal::Error::Closed))?;
        queue.join_pool(wal::Pool::Destination(Arc::from(destination)))?;
        self.services.queues().rescan();
        Ok(queue.for_transfer())
    }
}

/// Narrows `contents` to the oldest `limit` records of its queues. Blocks.
fn limit_to_oldest(
    mut contents: QueueContents,
    queues: &[wal::Queue],
    limit: u64,
) -> Result<QueueContents, wal::Error> {
    let QueueContents {
        stats,
        end,
        planned,
        ..
    } = &mut contents;
    *planned = PlannedRecords::default();
    stats.records = 0;
    stats.items = 0;
    stats.bytes = 0;
    *end = wal::Position::default();
    for queue in queues {
        let mut next = Some(wal::Position::default());
        while let Some(from) = next.filter(|_| stats.records < limit) {
            let (chunk, after) = queue.peek_with_positions(from, wal::READ_CHUNK_BYTES_MIN)?;
            let wanted = usize::try_from(limit - stats.records).unwrap_or(usize::MAX);
            for (position, record) in chunk.into_iter().take(wanted) {
                stats.records += 1;
                stats.items += record.items;
                stats.bytes += record.payload.len() as u64;
                let after_record = wal::Position::from_sequence(position.sequence() + 1);
                planned.set_end(queue.name(), after_record);
                *end = after_record.max(*end);
            }
            next = after;
        }
    }
    Ok(contents)
}
