//! Stores dead letters in the WAL until they are replayed, removed or evicted.
//!
//! Each destination has one bounded queue for them, which its tenants [share
//! fairly](super::eviction).
//!
//! A queue's cursor passes records in order, so removing a letter rewrites the letters before it at
//! the end of the queue. That is rare enough to be cheap.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use super::{
    DeadLetter,
    eviction::{self, StoredSize},
};
use crate::{
    batch::{
        QueueKey, QueueLocation, Signal, TenantWeights, component_of, dead_letters_name,
        dead_letters_of,
    },
    boxed,
};

/// The size limit of a destination's dead letters: some thousand requests, and little compared with
/// the backlog of an outage.
const BYTES_MAX: u64 = 64 << 20;

/// The most dead letters of a destination, so that they can still be listed.
const LETTERS_MAX: u64 = 10_000;

/// The bytes and letters that are moved in one commit.
const STEP_BYTES: usize = 4 << 20;
const STEP_LETTERS: usize = 1000;

/// How long to wait for a letter before checking whether it still exists.
const READ_WAIT: Duration = Duration::from_secs(1);

/// The reason for letters that an operator removed.
const REMOVED: &str = "removed";

/// A filter for dead letters. Fields that are not set match everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterSelection {
    /// A component ID, which includes all its endpoints, or one endpoint as `ID#NAME`.
    pub component: Option<String>,
    /// The signal.
    pub signal: Option<Signal>,
    /// The tenant; the empty string selects data without a tenant.
    pub tenant: Option<String>,
    /// The IDs.
    pub ids: BTreeSet<String>,
}

/// The amount that was replayed or removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MovedTotals {
    /// The number of letters.
    pub letters: u64,
    /// The number of items in them.
    pub items: u64,
}

/// The letters of one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterStats {
    /// The destination.
    pub component: String,
    /// The letters, in order of rejection.
    pub letters: Vec<DeadLetter>,
}

/// The dead letters of a WAL. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DeadLetters {
    log: wal::Wal,
    weights: TenantWeights,
}

/// What to do with the selected letters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeadLetterAction {
    Replay,
    Remove,
}

impl DeadLetterSelection {
    /// Decodes a record of a selected destination if its letter matches. Letters that a newer
    /// version wrote never do.
    fn select(&self, entry: &wal::Entry) -> Option<DeadLetter> {
        let letter = DeadLetter::decode(&entry.record)
            .inspect_err(|reason| tracing::warn!("skipping a dead letter: {reason}"))
            .ok()?;
        let tenant = letter.key.tenant.as_str();
        let is_selected = self.signal.is_none_or(|signal| signal == letter.key.signal)
            && self.tenant.as_deref().is_none_or(|name| name == tenant)
            && (self.ids.is_empty() || self.ids.contains(&letter.id()));
        is_selected.then_some(letter)
    }
}

/// Why dead letters cannot be read or moved.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterError {
    /// Only one operation at a time can read a destination's dead letters.
    #[error("another operation is using these dead letters; try again in a moment")]
    Busy,
    /// A queue cannot be opened or read.
    #[error(transparent)]
    Wal(wal::Error),
    /// The WAL did not accept the moved letters.
    #[error("{source}; {moved} dead letters were moved, and the others are unchanged")]
    Commit {
        /// The WAL's error.
        source: wal::CommitError,
        /// The number of letters that were moved before the error.
        moved: u64,
    },
}

impl From<wal::Error> for DeadLetterError {
    fn from(error: wal::Error) -> Self {
        match error {
            wal::Error::ReaderTaken { .. } => Self::Busy,
            error => Self::Wal(error),
        }
    }
}

impl DeadLetters {
    /// Accesses the dead letters in this WAL.
    pub fn new(log: wal::Wal) -> Self {
        Self {
            log,
            weights: TenantWeights::default(),
        }
    }

    /// Sets the weights that decide whose letters are evicted.
    pub(crate) fn weighted(self, weights: TenantWeights) -> Self {
        Self { weights, ..self }
    }

    /// Stores letters of a destination.
    ///
    /// # Errors
    /// Fails if the WAL does not accept them, in which case none is stored.
    pub(crate) async fn write_dead_letters(
        &self,
        component: &str,
        letters: &[DeadLetter],
    ) -> Result<(), wal::CommitError> {
        let queue = self.queue(component).await;
        let queue = queue.map_err(|error| wal::CommitError::Unavailable(error.to_string()))?;
        let append = |letter: &DeadLetter| wal::Append {
            queues: (&queue).into(),
            record: letter.encode(),
        };
        let appends: Vec<wal::Append> = letters.iter().map(append).collect();
        let bytes = appends.iter().map(|append| size(&append.record)).sum();
        let made = self.make_room(&queue, bytes, appends.len() as u64).await;
        made.map_err(|error| wal::CommitError::Unavailable(error.to_string()))?;
        self.log.commit(appends).await
    }

    /// Evicts letters of the largest tenants if these new ones would fill the queue to seven eighths
    /// of a limit. It then frees a quarter, because eviction reads the whole queue. The rest is
    /// headroom for concurrent writers; at the limit itself the WAL drops the oldest letters.
    async fn make_room(
        &self,
        queue: &wal::Queue,
        bytes: u64,
        letters: u64,
    ) -> Result<(), DeadLetterError> {
        let stats = queue.stats()?;
        let excess = |used: u64, limit: u64| {
            if used > limit / 8 * 7 {
                used - limit / 4 * 3
            } else {
                0
            }
        };
        let wanted = (
            excess(stats.bytes + bytes, BYTES_MAX),
            excess(stats.records + letters, LETTERS_MAX),
        );
        if wanted == (0, 0) {
            return Ok(());
        }
        let mut reading = QueueSnapshot::new(queue)?;
        let mut stored = Vec::new();
        while let Some(entry) = reading.next().await? {
            if let Ok(letter) = DeadLetter::decode(&entry.record) {
                stored.push(StoredSize {
                    position: entry.position,
                    tenant: letter.key.tenant,
                    bytes: size(&entry.record),
                    rejected_at: letter.refused_at,
                });
            }
        }
        drop(reading);
        let evicted = eviction::choose(stored, wanted, &self.weights);
        let Some(last) = evicted.iter().copied().max() else {
            return Ok(());
        };
        let reason = if wanted.0 > 0 {
            "budget_bytes"
        } else {
            "budget_records"
        };
        let (mut reading, target) = (QueueSnapshot::new(queue)?, queue.unlimited());
        loop {
            let (step, mut plan) = (reading.step(last).await?, MovePlan::default());
            if step.is_empty() {
                return Ok(());
            }
            for entry in step {
                if evicted.contains(&entry.position) {
                    plan.ends.push((entry.position, Some(reason)));
                } else {
                    plan.append(&target, entry, None);
                }
            }
            self.apply(queue, plan, &mut MovedTotals::default()).await?;
            reading.settled();
        }
    }

    /// Lists the selected letters by destination.
    ///
    /// # Errors
    /// Fails if they cannot be read at the moment.
    #[boxed]
    pub async fn list(
        &self,
        selection: &DeadLetterSelection,
    ) -> Result<Vec<DeadLetterStats>, DeadLetterError> {
        let mut kept = Vec::new();
        for (component, queue) in self.queues(selection) {
            let mut reading = QueueSnapshot::new(&queue)?;
            let (mut letters, mut seen) = (Vec::new(), HashSet::new());
            while let Some(entry) = reading.next().await? {
                // A crash can duplicate a letter.
                if let Some(letter) = selection.select(&entry)
                    && seen.insert(letter.fingerprint())
                {
                    letters.push(letter);
                }
            }
            letters.sort_by_key(|letter| letter.refused_at);
            if !letters.is_empty() {
                kept.push(DeadLetterStats { component, letters });
            }
        }
        Ok(kept)
    }

    /// The number of dead-lettered items of each destination.
    pub fn items(&self) -> Vec<(String, u64)> {
        let stats = self.log.queues().into_iter();
        let kept = stats.filter(|stats| stats.items > 0);
        kept.filter_map(|stats| Some((dead_letters_of(&stats.name)?.to_owned(), stats.items)))
            .collect()
    }

    /// Moves the selected letters back to the queues of their destinations.
    ///
    /// # Errors
    /// Fails if some cannot be moved at the moment; those remain dead letters.
    #[boxed]
    pub async fn replay(
        &self,
        selection: &DeadLetterSelection,
    ) -> Result<MovedTotals, DeadLetterError> {
        self.sweep(selection, DeadLetterAction::Replay).await
    }

    /// Removes the selected letters.
    ///
    /// # Errors
    /// Fails if some cannot be removed at the moment.
    #[boxed]
    pub async fn remove(
        &self,
        selection: &DeadLetterSelection,
    ) -> Result<MovedTotals, DeadLetterError> {
        self.sweep(selection, DeadLetterAction::Remove).await
    }

    async fn sweep(
        &self,
        selection: &DeadLetterSelection,
        action: DeadLetterAction,
    ) -> Result<MovedTotals, DeadLetterError> {
        let mut moved = MovedTotals::default();
        for (component, queue) in self.queues(selection) {
            let last = last_selected(&queue, selection).await?;
            let Some(last) = last else { continue };
            let mut reading = QueueSnapshot::new(&queue)?;
            let mut seen = HashSet::new();
            loop {
                let step = reading.step(last).await?;
                if step.is_empty() {
                    break;
                }
                let mut plan = MovePlan::default();
                for entry in step {
                    let Some(letter) = selection.select(&entry) else {
                        plan.append(&queue, entry, None);
                        continue;
                    };
                    let twice = !seen.insert(letter.fingerprint());
                    if !twice {
                        plan.moved.letters += 1;
                        plan.moved.items += letter.items;
                    }
                    if twice || action == DeadLetterAction::Remove {
                        plan.ends.push((entry.position, Some(REMOVED)));
                    } else {
                        let target = self.target(&component, &letter.key).await?;
                        plan.append(&target, entry, Some(letter.revive()));
                    }
                }
                self.apply(&queue, plan, &mut moved).await?;
                reading.settled();
            }
        }
        Ok(moved)
    }

    async fn apply(
        &self,
        queue: &wal::Queue,
        plan: MovePlan,
        moved: &mut MovedTotals,
    ) -> Result<(), DeadLetterError> {
        let committed = self.log.commit(plan.appends).await;
        committed.map_err(|source| DeadLetterError::Commit {
            source,
            moved: moved.letters,
        })?;
        for (position, reason) in plan.ends {
            let outcome = match reason {
                None => wal::Outcome::Delivered,
                Some(reason) => wal::Outcome::Dropped { reason },
            };
            queue.ack(position, outcome);
        }
        moved.letters += plan.moved.letters;
        moved.items += plan.moved.items;
        Ok(())
    }

    /// The dead letter queues of the selected destinations.
    fn queues(&self, selection: &DeadLetterSelection) -> Vec<(String, wal::Queue)> {
        let stats = self.log.queues().into_iter();
        let queue = |stats: wal::QueueStats| {
            let component = dead_letters_of(&stats.name)?;
            let other = selection
                .component
                .as_deref()
                .is_some_and(|wanted| wanted != component && wanted != component_of(component));
            let queue = self.log.find_queue(&stats.name)?;
            (!other).then(|| (component.to_owned(), queue))
        };
        stats.filter_map(queue).collect()
    }

    /// Opens a destination's dead letter queue.
    pub(crate) async fn queue(&self, component: &str) -> Result<wal::Queue, wal::Error> {
        let limits = wal::QueueLimits {
            bytes: Some(BYTES_MAX),
            records: Some(LETTERS_MAX),
            policy: wal::Policy::DropOldest,
            ..wal::QueueLimits::default()
        };
        self.open(dead_letters_name(component), limits).await
    }

    /// Opens the queue that a letter came from.
    async fn target(&self, component: &str, key: &QueueKey) -> Result<wal::Queue, DeadLetterError> {
        let name = key.queue_name(component, QueueLocation::First);
        if let Some(queue) = self.log.find_queue(&name) {
            return Ok(queue);
        }
        Ok(self.open(name, wal::QueueLimits::default()).await?)
    }

    async fn open(&self, name: String, limits: wal::QueueLimits) -> Result<wal::Queue, wal::Error> {
        let log = self.log.clone();
        // Creating a queue blocks for an fsync.
        let opened = tokio::task::spawn_blocking(move || log.queue(&name, limits)).await;
        opened.unwrap_or(Err(wal::Error::Closed))
    }
}

fn size(record: &wal::Record) -> u64 {
    (record.payload.len() + record.attributes.len()) as u64
}

/// The position of the last selected letter.
async fn last_selected(
    queue: &wal::Queue,
    selection: &DeadLetterSelection,
) -> Result<Option<wal::Position>, DeadLetterError> {
    let mut reading = QueueSnapshot::new(queue)?;
    let mut last = None;
    while let Some(entry) = reading.next().await? {
        if selection.select(&entry).is_some() {
            last = Some(entry.position);
        }
    }
    Ok(last)
}

/// The records to append and to acknowledge in one step.
#[derive(Default)]
struct MovePlan {
    appends: Vec<wal::Append>,
    /// The records to acknowledge, each with a reason if it is dropped and not moved.
    ends: Vec<(wal::Position, Option<&'static str>)>,
    moved: MovedTotals,
}

impl MovePlan {
    /// Moves an entry to a queue, optionally as another record.
    fn append(&mut self, queue: &wal::Queue, entry: wal::Entry, other: Option<wal::Record>) {
        self.ends.push((entry.position, None));
        self.appends.push(wal::Append {
            queues: queue.into(),
            record: other.unwrap_or(entry.record),
        });
    }
}

/// Reads the records that a queue holds when the reading starts.
struct QueueSnapshot {
    reader: wal::Reader,
    /// Records that are not read yet.
    left: u64,
    /// Records that are read and not acknowledged.
    open: u64,
}

impl QueueSnapshot {
    fn new(queue: &wal::Queue) -> Result<Self, DeadLetterError> {
        let left = queue.stats()?.records;
        let reader = queue.reader()?;
        Ok(Self {
            reader,
            left,
            open: 0,
        })
    }

    /// The next record, or `None` at the end.
    async fn next(&mut self) -> Result<Option<wal::Entry>, DeadLetterError> {
        while self.left > 0 {
            if let Ok(entry) = tokio::time::timeout(READ_WAIT, self.reader.next()).await {
                self.left -= 1;
                self.open += 1;
                return Ok(Some(entry?));
            }
            // Records may have been evicted in the meantime.
            let owed = self.reader.queue().stats()?.records;
            self.left = self.left.min(owed.saturating_sub(self.open));
        }
        Ok(None)
    }

    /// The records of one commit, up to `last`; empty once that has been read.
    async fn step(&mut self, last: wal::Position) -> Result<Vec<wal::Entry>, DeadLetterError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while entries.len() < STEP_LETTERS && bytes < STEP_BYTES {
            let Some(entry) = self.next().await? else {
                break;
            };
            bytes += entry.record.payload.len();
            if entry.position >= last {
                self.left = 0;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Notes that all records read so far are acknowledged.
    fn settled(&mut self) {
        self.open = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::batch::{Codec, OtlpFrame, RequestMetadata, Tenant};

    fn letter(origin: u64) -> DeadLetter {
        DeadLetter {
            key: QueueKey {
                signal: Signal::Logs,
                tenant: Tenant::default(),
            },
            origin,
            first: 0,
            items: 1,
            reason: "invalid".to_owned(),
            words: "bad".to_owned(),
            refused_at: SystemTime::now(),
            accepted_at: SystemTime::now(),
            frame: OtlpFrame {
                codec: Codec::Identity,
                bytes: "body".into(),
                plain_length: 4,
            },
            metadata: RequestMetadata::default(),
            merging: None,
        }
    }

    #[tokio::test]
    async fn oldest_letters_are_evicted_and_counted() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(folder.path())).unwrap();
        let letters = DeadLetters::new(log.clone());
        let many: Vec<_> = (0..LETTERS_MAX + 3).map(letter).collect();
        for some in many.chunks(500) {
            letters.write_dead_letters("x", some).await.unwrap();
        }
        let stats = log.queues().remove(0);
        let pushed_out = stats.dropped["budget_records"];
        assert!(pushed_out >= 3 && stats.records + pushed_out == LETTERS_MAX + 3);
        let kept = letters.list(&DeadLetterSelection::default()).await.unwrap();
        assert_eq!(kept[0].letters[0].origin, pushed_out);
        log.close();
    }

    #[tokio::test]
    async fn one_tenant_does_not_evict_the_letters_of_another() {
        for (bytes, count) in [(4, LETTERS_MAX + 500), (1 << 20, 80)] {
            let directory = tempfile::tempdir().unwrap();
            let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
            let letters = DeadLetters::new(log.clone());
            let mut quiet = letter(0);
            quiet.key.tenant = Tenant::new("quiet").unwrap();
            letters.write_dead_letters("x", &[quiet]).await.unwrap();
            let body = bytes::Bytes::from(vec![0; bytes]);
            let mut noisy: Vec<_> = (1..=count).map(letter).collect();
            noisy
                .iter_mut()
                .for_each(|letter| letter.frame.bytes = body.clone());
            for some in noisy.chunks(count as usize / 20) {
                letters.write_dead_letters("x", some).await.unwrap();
            }
            let kept = letters
                .list(&DeadLetterSelection::default())
                .await
                .unwrap()
                .remove(0)
                .letters;
            let origins: BTreeSet<u64> = kept.iter().map(|letter| letter.origin).collect();
            assert!(origins.contains(&0) && origins.contains(&count) && !origins.contains(&1));
            log.close();
        }
    }

    #[tokio::test]
    async fn component_filter_includes_its_endpoints() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let letters = DeadLetters::new(log.clone());
        for destination in ["x#a", "x#b", "xy"] {
            let written = letters.write_dead_letters(destination, &[letter(1)]).await;
            written.unwrap();
        }
        for (component, expected) in [("x", 2), ("x#a", 1), ("x#c", 0)] {
            let selection = DeadLetterSelection {
                component: Some(component.to_owned()),
                ..DeadLetterSelection::default()
            };
            assert_eq!(letters.list(&selection).await.unwrap().len(), expected);
        }
        log.close();
    }

    #[tokio::test]
    async fn duplicate_letter_is_replayed_once() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(folder.path())).unwrap();
        let letters = DeadLetters::new(log.clone());
        letters
            .write_dead_letters("x", &[letter(1), letter(2)])
            .await
            .unwrap();
        letters.write_dead_letters("x", &[letter(1)]).await.unwrap();
        let kept = letters.list(&DeadLetterSelection::default()).await.unwrap();
        assert_eq!(kept[0].letters.len(), 2);
        let moved = letters
            .replay(&DeadLetterSelection::default())
            .await
            .unwrap();
        assert_eq!(moved.letters, 2);
        let owed = log.find_queue("x/logs/").unwrap().stats().unwrap();
        assert_eq!(owed.records, 2);
        assert!(
            letters
                .list(&DeadLetterSelection::default())
                .await
                .unwrap()
                .is_empty()
        );
        log.close();
    }

    #[tokio::test]
    async fn different_letters_with_one_id_are_both_listed_and_replayed() {
        let directory = tempfile::tempdir().unwrap();
        let log = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let (letters, all) = (
            DeadLetters::new(log.clone()),
            DeadLetterSelection::default(),
        );
        let mut both = [letter(1), letter(1)];
        both[1].frame.bytes = "more".into();
        letters.write_dead_letters("x", &both).await.unwrap();
        assert_eq!(letters.list(&all).await.unwrap()[0].letters.len(), 2);
        assert_eq!(letters.replay(&all).await.unwrap().letters, 2);
        log.close();
    }
}
