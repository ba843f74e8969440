//! Stores dead letters in the WAL until they are replayed, removed or evicted.
//!
//! Each destination has a queue for each tenant's letters. These queues are
//! [expendable](wal::Queue::make_expendable): they use the free part of the destination's share of the
//! WAL, and when space runs out, the tenant with the most for its weight loses its oldest letters.
//! Half of the share is protected from data whose sender can retry.
//!
//! A queue drops its records in order, so [capped](DeadLetter::is_capped) letters have queues of
//! their own.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    DeadLetter,
    scan::{DeadLetterScan, read_newest, visit_newest},
    sweep::{DeadLetterAction, LetterSweep},
};
use crate::{
    batch::{
        QueueKind, Signal, TenantWeights, capped_letters_name, component_of, dead_letters_name,
    },
    boxed,
    services::{Services, limit_dead_letters},
};

/// The most capped queues of a destination, and the most other ones. Further tenants share the queue without a tenant.
const QUEUES_MAX: usize = 1000;

/// The bytes and letters after which a list ends. They are divided equally between the queues.
const LIST_BYTES_MAX: usize = 16 << 20;
const LIST_LETTERS_MAX: usize = 10_000;

/// A filter for dead letters. Fields that are not set match everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterSelection {
    /// A component ID, which includes all its endpoints, or one endpoint as `ID#NAME`. `ID#` is the
    /// destination without a name.
    pub component: Option<String>,
    /// The signal.
    pub signal: Option<Signal>,
    /// The tenant; the empty string selects data without a tenant.
    pub tenant: Option<String>,
    /// The IDs.
    pub ids: BTreeSet<String>,
    /// The [checksum](DeadLetter::checksum).
    pub checksum: Option<u64>,
    /// Selects only letters that are stored before this position.
    pub before: Option<wal::Position>,
}

/// The amount that was replayed or removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MovedTotals {
    /// The number of letters.
    pub letters: u64,
    /// The number of dead-lettered items in them.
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
    wal: wal::Wal,
    weights: TenantWeights,
    /// The running gateway, whose shared log receives replayed letters.
    services: Option<Services>,
    is_confirmed: bool,
}

impl DeadLetterSelection {
    /// Decodes a record of a selected destination if its letter matches. Letters that a newer
    /// version wrote never do.
    pub(super) fn select(
        &self,
        position: wal::Position,
        record: &wal::Record,
    ) -> Option<DeadLetter> {
        let letter = DeadLetter::decode(record)
            .inspect_err(|reason| tracing::warn!("skipping a dead letter: {reason}"))
            .ok()?;
        let tenant = letter.key.tenant.as_str();
        let is_selected = self.signal.is_none_or(|signal| signal == letter.key.signal)
            && self.tenant.as_deref().is_none_or(|name| name == tenant)
            && (self.ids.is_empty() || self.ids.contains(&letter.id()))
            && self
                .checksum
                .is_none_or(|checksum| checksum == letter.checksum())
            && self.before.is_none_or(|before| position < before);
        is_selected.then_some(letter)
    }
}

/// Why dead letters cannot be read or moved.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterError {
    /// Only one operation at a time can move a queue's dead letters.
    #[error("another operation is using these dead letters; try again in a moment")]
    Busy,
    /// Some letters [need a confirmation](DeadLetter::needs_confirmation).
    #[error(
        "{letters} dead letters were not replayed, because they would pass through the current \
         processors instead of those that they were accepted for; check that these mask the same \
         data, and confirm with `corten dead-letters replay --yes` or confirm=true in the API \
         ({moved} others were replayed)"
    )]
    Unconfirmed {
        /// The number of letters that stay.
        letters: u64,
        /// The number of other letters, which were replayed.
        moved: u64,
    },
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
    pub fn new(wal: wal::Wal) -> Self {
        Self {
            wal,
            weights: TenantWeights::default(),
            services: None,
            is_confirmed: false,
        }
    }

    /// Accesses the dead letters of a running gateway.
    pub fn of_gateway(services: &Services) -> Self {
        Self {
            services: Some(services.clone()),
            ..Self::new(services.wal().clone())
        }
    }

    /// Sets whether a replay includes the letters that [need a confirmation](DeadLetter::needs_confirmation).
    #[must_use]
    pub fn confirmed(self, is_confirmed: bool) -> Self {
        Self {
            is_confirmed,
            ..self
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
        let mut appends = Vec::new();
        for letters in letters.chunk_by(has_same_queue) {
            let tenant = &letters[0].key.tenant;
            let queue = self
                .queue(component, tenant.as_str(), letters[0].is_capped)
                .await;
            let queue = queue.map_err(|error| wal::CommitError::Unavailable(error.to_string()))?;
            queue.set_weight(self.weights.weight_for(tenant));
            appends.extend(letters.iter().map(|letter| wal::Append {
                queues: (&queue).into(),
                record: letter.encode(),
            }));
        }
        self.wal.commit(appends).await
    }

    /// Lists the newest of the selected letters by destination. [`DeadLetters::scan`] reads them all.
    ///
    /// # Errors
    /// Fails if they cannot be read at the moment.
    #[boxed]
    pub async fn list(
        &self,
        selection: &DeadLetterSelection,
    ) -> Result<Vec<DeadLetterStats>, DeadLetterError> {
        let queues = self.queues(selection);
        let mut by_destination: BTreeMap<String, Vec<DeadLetter>> = BTreeMap::new();
        for (destination, queue) in &queues {
            let letters = read_newest(
                queue,
                selection,
                LIST_LETTERS_MAX / queues.len(),
                LIST_BYTES_MAX / queues.len(),
            )
            .await?;
            if !letters.is_empty() {
                by_destination
                    .entry(destination.clone())
                    .or_default()
                    .extend(letters);
            }
        }

        let lists = by_destination.into_iter().map(|(component, mut letters)| {
            letters.sort_by_key(|letter| letter.refused_at);
            DeadLetterStats { component, letters }
        });
        Ok(lists.collect())
    }

    /// Summarizes the `count` selected letters that were stored last. Returns them newest first, with
    /// their positions.
    ///
    /// # Errors
    /// Fails if they cannot be read at the moment.
    pub async fn newest<T>(
        &self,
        selection: &DeadLetterSelection,
        count: usize,
        summarize: fn(DeadLetter) -> T,
    ) -> Result<Vec<(wal::Position, T)>, DeadLetterError> {
        let mut newest = BTreeMap::new();
        for (_, queue) in self.queues(selection) {
            visit_newest(&queue, selection, |position, letter| {
                newest.insert(position, summarize(letter));
                if newest.len() > count {
                    newest.pop_first();
                }
                newest.len() < count || newest.range(..position).next().is_some()
            })
            .await?;
        }
        Ok(newest.into_iter().rev().collect())
    }

    /// Reads the selected letters one by one.
    pub fn scan(&self, selection: &DeadLetterSelection) -> DeadLetterScan {
        DeadLetterScan::new(self.queues(selection), selection.clone())
    }

    /// The number of dead-lettered items of each destination.
    pub fn items(&self) -> Vec<(String, u64)> {
        let mut items: BTreeMap<String, u64> = BTreeMap::new();
        for stats in self.wal.iter_queues().filter(|stats| stats.items > 0) {
            if let Some(destination) = QueueKind::parse(&stats.name).dead_letter_destination() {
                *items.entry(destination.to_owned()).or_default() += stats.items;
            }
        }
        items.into_iter().collect()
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
        self.sweep(selection, DeadLetterAction::Replay(None)).await
    }

    /// Like [`DeadLetters::replay`], and calls `wake` when an empty queue has received letters, so that
    /// delivery can make space for the rest.
    ///
    /// # Errors
    /// As [`DeadLetters::replay`].
    pub async fn replay_waking(
        &self,
        selection: &DeadLetterSelection,
        wake: &(dyn Fn() + Sync),
    ) -> Result<MovedTotals, DeadLetterError> {
        Box::pin(self.sweep(selection, DeadLetterAction::Replay(Some(wake)))).await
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
        action: DeadLetterAction<'_>,
    ) -> Result<MovedTotals, DeadLetterError> {
        let queues = self.queues(selection);
        let mut sweep = LetterSweep {
            wal: &self.wal,
            shared_log: self.services.as_ref().map(Services::shared_log),
            selection,
            action,
            end: queues
                .first()
                .map(|(_, queue)| queue.end())
                .unwrap_or_default(),
            moved: MovedTotals::default(),
            is_confirmed: self.is_confirmed || matches!(action, DeadLetterAction::Remove),
            unconfirmed: 0,
        };
        for (destination, queue) in &queues {
            sweep.sweep_queue(destination, queue).await?;
        }
        match sweep.unconfirmed {
            0 => Ok(sweep.moved),
            letters => Err(DeadLetterError::Unconfirmed {
                letters,
                moved: sweep.moved.letters,
            }),
        }
    }

    /// The queues that may hold selected letters, each with its destination. The queue without a
    /// tenant is the first of its destination, because it has the letters of earlier versions. Capped
    /// letters are last, so that a replay first sends the data that the backend lacks.
    fn queues(&self, selection: &DeadLetterSelection) -> Vec<(String, wal::Queue)> {
        let mut queues = BTreeMap::new();
        for stats in self.wal.iter_queues().filter(|stats| stats.records > 0) {
            let QueueKind::DeadLetters {
                destination,
                tenant,
                is_capped,
            } = QueueKind::parse(&stats.name)
            else {
                continue;
            };
            let is_destination = |name: &str| {
                name == destination
                    || name == component_of(destination)
                    || name.strip_suffix('#') == Some(destination)
            };
            let is_tenant = |name| name == tenant || tenant.is_empty();
            if selection.component.as_deref().is_none_or(is_destination)
                && selection.tenant.as_deref().is_none_or(is_tenant)
                && let Some(queue) = self.wal.find_queue(&stats.name)
            {
                queues.insert(
                    (destination.to_owned(), is_capped, tenant.to_owned()),
                    queue,
                );
            }
        }
        queues
            .into_iter()
            .map(|((destination, ..), queue)| (destination, queue))
            .collect()
    }

    /// Opens the queue for a tenant's dead letters that another node has stored as these records.
    ///
    /// # Errors
    /// Fails if the queue cannot be created.
    pub async fn queue_for_records(
        &self,
        destination: &str,
        tenant: &str,
        records: &[wal::Record],
    ) -> Result<wal::Queue, wal::Error> {
        let is_capped = |record| DeadLetter::decode(record).is_ok_and(|letter| letter.is_capped);
        let are_capped = records.iter().all(is_capped);
        self.queue(destination, tenant, are_capped).await
    }

    async fn queue(
        &self,
        destination: &str,
        tenant: &str,
        is_capped: bool,
    ) -> Result<wal::Queue, wal::Error> {
        let name_for = if is_capped {
            capped_letters_name
        } else {
            dead_letters_name
        };
        let is_sibling = |name: &str| {
            matches!(
                QueueKind::parse(name),
                QueueKind::DeadLetters { destination: other, is_capped: has_cap, .. }
                    if other == destination && has_cap == is_capped
            )
        };
        let mut name = name_for(destination, tenant);
        if self.wal.find_queue(&name).is_none()
            && self.wal.queue_names(is_sibling).len() >= QUEUES_MAX
        {
            name = name_for(destination, "");
        }

        let queue = open_queue(&self.wal, name).await?;
        limit_dead_letters(&queue);
        Ok(queue)
    }
}

fn has_same_queue(letter: &DeadLetter, other: &DeadLetter) -> bool {
    letter.key.tenant == other.key.tenant && letter.is_capped == other.is_capped
}

/// Finds a queue without changing its limits, or creates it.
pub(in crate::delivery) async fn open_queue(
    wal: &wal::Wal,
    name: String,
) -> Result<wal::Queue, wal::Error> {
    if let Some(queue) = wal.find_queue(&name) {
        return Ok(queue);
    }

    let wal = wal.clone();
    // Creating a queue blocks for an fsync.
    let opened = wal::spawn_blocking(move || wal.queue(&name, wal::QueueLimits::default()));
    opened.await.unwrap_or(Err(wal::Error::Closed))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::{
        batch::{Codec, MemoryBudget, OtlpFrame, QueueKey, RequestMetadata, Tenant},
        services::Services,
        telemetry::LogHandle,
    };

    const BUDGET: u64 = 1 << 20;

    fn sample_letter(origin: u64) -> DeadLetter {
        DeadLetter {
            key: QueueKey {
                signal: Signal::Logs,
                tenant: Tenant::default(),
            },
            origin,
            first: 0,
            items: 1,
            request_items: None,
            is_capped: false,
            reason: "invalid".to_owned(),
            message: "bad".to_owned(),
            refused_at: SystemTime::now(),
            accepted_at: SystemTime::UNIX_EPOCH,
            frame: OtlpFrame {
                codec: Codec::Identity,
                bytes: "body".into(),
                plain_length: 4,
            },
            metadata: RequestMetadata::default(),
            merging: None,
        }
    }

    fn open_store(directory: &tempfile::TempDir, budget: u64) -> DeadLetters {
        let mut options = wal::Options::new(directory.path());
        options.budget_bytes = Some(budget);
        DeadLetters::new(wal::Wal::open(options).unwrap())
    }

    /// A letter of 8 kB whose item count is its origin, so that a replayed record can be identified.
    fn large_letter(tenant: &str, origin: u64) -> DeadLetter {
        let mut letter = sample_letter(origin);
        letter.key.tenant = Tenant::new(tenant).unwrap();
        letter.items = origin;
        letter.frame.bytes = vec![0; 8000].into();
        letter
    }

    async fn write_each(store: &DeadLetters, tenant: &str, origins: impl IntoIterator<Item = u64>) {
        for origin in origins {
            store
                .write_dead_letters("x", &[large_letter(tenant, origin)])
                .await
                .unwrap();
        }
    }

    async fn scan_origins(store: &DeadLetters, tenant: &str) -> Vec<u64> {
        let mut scan = store.scan(&DeadLetterSelection {
            tenant: Some(tenant.to_owned()),
            ..DeadLetterSelection::default()
        });
        let mut origins = Vec::new();
        while let Some((_, letter)) = scan.next_letter().await.unwrap() {
            origins.push(letter.origin);
        }
        origins
    }

    async fn assert_delivers(
        store: &DeadLetters,
        queue: &str,
        origins: impl IntoIterator<Item = u64>,
    ) {
        let queue = store.wal.find_queue(queue).unwrap();
        let mut reader = queue.reader().unwrap();
        for origin in origins {
            let entry = reader.next().await.unwrap();
            assert_eq!(entry.record.items, origin);
            queue.ack(entry.position, wal::Outcome::Delivered);
        }
        assert_eq!(queue.pending_records(), 0);
    }

    #[tokio::test]
    async fn backlog_that_fills_most_of_the_wal_is_kept_and_replayed_in_order() {
        const LETTERS: u64 = 10_500;
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, 96 << 20);
        let letters: Vec<_> = (1..=LETTERS)
            .map(|origin| large_letter("", origin))
            .collect();
        for chunk in letters.chunks(250) {
            store.write_dead_letters("x", chunk).await.unwrap();
        }
        assert!(scan_origins(&store, "").await.into_iter().eq(1..=LETTERS));

        let all = DeadLetterSelection::default();
        let listed = store.list(&all).await.unwrap().remove(0).letters;
        assert_eq!(listed.len(), LIST_BYTES_MAX.div_ceil(8000));
        assert_eq!(listed.last().unwrap().origin, LETTERS);

        assert_eq!(store.replay(&all).await.unwrap().letters, LETTERS);
        assert_delivers(&store, "x/logs/", 1..=LETTERS).await;
        store.wal.close();
    }

    #[tokio::test]
    async fn large_replay_waits_for_delivery_and_stays_evictable() {
        const LETTERS: u64 = 100;
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, 256 << 20);
        for origin in 1..=LETTERS {
            let mut letter = large_letter("", origin);
            letter.frame.bytes = vec![0; 1 << 20].into();
            store.write_dead_letters("x", &[letter]).await.unwrap();
        }
        let source = store.queue("x", "", false).await.unwrap();

        let deliver = async {
            while source.pending_records() == LETTERS || source.reader().is_err() {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
            assert_eq!(source.pending_records(), LETTERS - 64);
            assert_delivers(&store, "x/logs/", 1..=LETTERS).await;
        };
        let all = DeadLetterSelection::default();
        let (moved, ()) = tokio::join!(store.replay_waking(&all, &|| ()), deliver);
        assert_eq!(moved.unwrap().letters, LETTERS);
        store.wal.close();
    }

    #[tokio::test]
    async fn tenants_divide_the_share_of_their_destination_by_weight() {
        let directory = tempfile::tempdir().unwrap();
        let weights = TenantWeights::new(|tenant| if tenant.as_str() == "heavy" { 3 } else { 1 });
        let store = open_store(&directory, BUDGET).weighted(weights);
        let _shares =
            ["x", "y"].map(|name| store.wal.reserve_share(wal::Pool::Destination(name.into())));
        write_each(&store, "quiet", [1]).await;
        write_each(&store, "light", 1..=120).await;
        write_each(&store, "heavy", 1..=120).await;

        let light = scan_origins(&store, "light").await;
        let heavy = scan_origins(&store, "heavy").await;
        assert_eq!(scan_origins(&store, "quiet").await, [1]);
        assert!(light.ends_with(&[120]) && heavy.ends_with(&[120]));
        assert!((2..4).contains(&(heavy.len() / light.len())));
        assert!((BUDGET / 2..=BUDGET * 3 / 4).contains(&store.wal.stats().owed_bytes));

        let stats = store
            .queue("x", "light", false)
            .await
            .unwrap()
            .stats()
            .unwrap();
        assert_eq!(stats.dropped["budget_log"], (1..light[0]).sum::<u64>());
        store.wal.close();
    }

    #[tokio::test]
    async fn letters_yield_to_data_that_cannot_wait_after_a_restart() {
        for destination in ["x", "y"] {
            let directory = tempfile::tempdir().unwrap();
            let store = open_store(&directory, BUDGET);
            write_each(&store, "quiet", [1]).await;
            write_each(&store, "noisy", 1..=110).await;
            store.wal.close();

            let store = open_store(&directory, BUDGET);
            let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
            services.open(store.wal.clone());
            let live = open_queue(&store.wal, "live".to_owned()).await.unwrap();
            live.join_pool(wal::Pool::Destination(destination.into()))
                .unwrap();
            for origin in 1..=110 {
                let append = wal::Append {
                    queues: (&live.clone().without_retry()).into(),
                    record: large_letter("", origin).revive(),
                };
                store.wal.commit(vec![append]).await.unwrap();
            }

            assert_eq!(scan_origins(&store, "quiet").await, [1]);
            assert!(store.wal.stats().owed_bytes <= BUDGET);
            store.wal.close();
        }
    }

    #[tokio::test]
    async fn capped_letters_are_limited_after_a_restart_and_replayed_with_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, 1000 * BUDGET);
        let letters = (1..=40).map(|origin| DeadLetter {
            is_capped: origin > 20,
            ..large_letter("a", origin)
        });
        let letters: Vec<_> = letters.collect();
        store.write_dead_letters("x", &letters).await.unwrap();
        store.wal.close();

        let store = open_store(&directory, BUDGET);
        crate::services::limit_stored_dead_letters(&store.wal);
        while scan_origins(&store, "a").await.len() > 21 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        let all = DeadLetterSelection::default();
        assert_eq!(store.replay(&all).await.unwrap().letters, 21);
        assert_delivers(&store, "x/logs/a", (1..=20).chain([40])).await;
        store.wal.close();
    }

    #[tokio::test]
    async fn records_of_another_node_are_capped_only_if_all_are_marked() {
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, BUDGET);
        let records = [true, false].map(|is_capped| {
            let letter = DeadLetter {
                is_capped,
                ..sample_letter(1)
            };
            letter.encode()
        });
        for (records, is_capped) in [(&records[..1], true), (&records[..], false)] {
            let queue = store.queue_for_records("x", "a", records).await.unwrap();
            let kind = QueueKind::DeadLetters {
                destination: "x",
                tenant: "a",
                is_capped,
            };
            assert_eq!(QueueKind::parse(queue.name()), kind);
        }
        store.wal.close();
    }

    #[tokio::test]
    async fn replay_does_not_overflow_a_limited_queue() {
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, BUDGET);
        let limits = wal::QueueLimits {
            records: Some(8),
            policy: wal::Policy::DropOldest,
            ..wal::QueueLimits::default()
        };
        let target = store.wal.queue("x/logs/", limits).unwrap();
        write_each(&store, "", (1..=20).rev()).await;

        let all = DeadLetterSelection::default();
        let check_size = || assert!(target.pending_records() <= 4);
        let (moved, ()) = tokio::join!(
            store.replay_waking(&all, &check_size),
            assert_delivers(&store, "x/logs/", 1..=20)
        );
        assert_eq!(moved.unwrap().letters, 20);
        store.wal.close();
    }

    #[tokio::test]
    async fn shared_queue_of_an_earlier_version_keeps_its_order() {
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, BUDGET);
        let shared = open_queue(&store.wal, "dead-letters/x".to_owned())
            .await
            .unwrap();
        let appends = [("a", 1), ("b", 2), ("a", 3)].map(|(tenant, origin)| wal::Append {
            queues: (&shared).into(),
            record: large_letter(tenant, origin).encode(),
        });
        store.wal.commit(Vec::from(appends)).await.unwrap();
        write_each(&store, "b", [4]).await;
        assert_eq!(store.items(), [("x".to_owned(), 10)]);

        let selection = DeadLetterSelection {
            tenant: Some("b".to_owned()),
            ..DeadLetterSelection::default()
        };
        store.replay(&selection).await.unwrap();
        assert_delivers(&store, "x/logs/b", [2, 4]).await;
        assert_eq!(scan_origins(&store, "a").await, [1, 3]);
        store.wal.close();
    }

    #[tokio::test]
    async fn component_filter_includes_its_endpoints() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let letters = DeadLetters::new(wal.clone());
        for destination in ["x#a", "x#b", "xy"] {
            let written = letters
                .write_dead_letters(destination, &[sample_letter(1)])
                .await;
            written.unwrap();
        }
        for (component, expected) in [("x", 2), ("x#a", 1), ("x#c", 0)] {
            let selection = DeadLetterSelection {
                component: Some(component.to_owned()),
                ..DeadLetterSelection::default()
            };
            assert_eq!(letters.list(&selection).await.unwrap().len(), expected);
        }
        wal.close();
    }

    #[tokio::test]
    async fn pages_cover_the_letters_of_all_tenants_once() {
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, 1000 * BUDGET);
        for origin in 1..=20 {
            write_each(&store, if origin % 3 == 0 { "a" } else { "b" }, [origin]).await;
        }
        let mut selection = DeadLetterSelection::default();
        let mut origins = Vec::new();
        for length in [7, 7, 6, 0] {
            let page = store.newest(&selection, 7, |letter| letter.origin).await;
            let page = page.unwrap();
            assert_eq!(page.len(), length);
            selection.before = page.last().map(|(position, _)| *position);
            origins.extend(page.into_iter().map(|(_, origin)| origin));
        }
        assert!(origins.into_iter().eq((1..=20).rev()));
        store.wal.close();
    }

    #[tokio::test]
    async fn one_of_several_letters_with_one_id_can_be_removed() {
        let directory = tempfile::tempdir().unwrap();
        let store = open_store(&directory, BUDGET);
        let mut both = [sample_letter(1), sample_letter(1)];
        both[1].frame.bytes = "more".into();
        for destination in ["x", "x#a"] {
            store.write_dead_letters(destination, &both).await.unwrap();
        }
        let selection = DeadLetterSelection {
            component: Some("x#".to_owned()),
            ids: [both[1].id()].into(),
            checksum: Some(both[1].checksum()),
            ..DeadLetterSelection::default()
        };
        for letters in [1, 0] {
            assert_eq!(store.remove(&selection).await.unwrap().letters, letters);
        }
        assert_eq!(store.items(), [("x".to_owned(), 1), ("x#a".to_owned(), 2)]);
        store.wal.close();
    }

    #[tokio::test]
    async fn duplicate_letter_is_replayed_once() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let letters = DeadLetters::new(wal.clone());
        letters
            .write_dead_letters("x", &[sample_letter(1), sample_letter(2)])
            .await
            .unwrap();
        letters
            .write_dead_letters("x", &[sample_letter(1)])
            .await
            .unwrap();
        let listed = letters.list(&DeadLetterSelection::default()).await.unwrap();
        assert_eq!(listed[0].letters.len(), 2);
        let moved = letters
            .replay(&DeadLetterSelection::default())
            .await
            .unwrap();
        assert_eq!(moved.letters, 2);
        let queued = wal.find_queue("x/logs/").unwrap().stats().unwrap();
        assert_eq!(queued.records, 2);
        assert!(
            letters
                .list(&DeadLetterSelection::default())
                .await
                .unwrap()
                .is_empty()
        );
        wal.close();
    }

    #[tokio::test]
    async fn different_letters_with_one_id_are_both_listed_and_replayed() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let letters = DeadLetters::new(wal.clone());
        let all = DeadLetterSelection::default();
        let mut both = [sample_letter(1), sample_letter(1)];
        both[1].frame.bytes = "more".into();
        letters.write_dead_letters("x", &both).await.unwrap();
        assert_eq!(letters.list(&all).await.unwrap()[0].letters.len(), 2);
        assert_eq!(letters.replay(&all).await.unwrap().letters, 2);
        wal.close();
    }
}
