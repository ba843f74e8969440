//! The revisions of one component's queues: marks records, finds their revisions, and releases
//! each revision once its records have left.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    FormatFlag,
    format::EarlierData,
    store::{append_text, read_revision_texts, remove_texts},
};
use crate::{
    batch::{
        BatchContext, PeerRevision, QueueKey, Refusal, RefusalCause, Revision, RevisionId,
        StagedWrites, revisions_name,
    },
    boxed,
    graph::{ComponentError, ComponentPort, engine::RevisionLoader},
    services::Services,
};

/// The most earlier revisions under which a component may have data when a reload adds another.
pub(super) const REVISIONS_MAX: usize = 16;

/// The number of texts that stay stored without records, because a journal may name them.
const SPARE_TEXTS: usize = 16;

/// How often earlier revisions are checked for remaining records.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// Why the revision of a record is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevisionError {
    /// The process is stopping, or the WAL cannot be read. The record must stay queued.
    #[error("{0}")]
    Unavailable(String),
    /// The record must become a dead letter with the reason
    /// [`UNLOADABLE_REVISION`](crate::batch::UNLOADABLE_REVISION).
    #[error("failed to load the processors that the data was accepted for: {0}")]
    Unloadable(String),
}

/// The revisions of a component's queues. All instances with its ID share them.
pub struct QueueRevisions {
    this: Weak<Self>,
    component: Arc<str>,
    services: Services,
    state: Mutex<TableState>,
    /// Held while the stored texts are read or changed.
    store: tokio::sync::Mutex<()>,
}

/// The tables by component ID. A component that is added again while it drains has a new port.
#[derive(Default)]
struct RevisionTables(Mutex<HashMap<Arc<str>, Weak<QueueRevisions>>>);

struct TableState {
    current: Arc<Revision>,
    /// Oldest first. It includes `current`, unless that is empty.
    entries: Vec<TableEntry>,
    /// The stored texts with their hashes, oldest first. `None` until they are read.
    texts: Option<Vec<(u64, Bytes)>>,
    /// The port of the running component, and access to its graph.
    owner: Option<(Weak<ComponentPort>, Arc<RevisionLoader>)>,
    is_pruning: bool,
}

/// Queues, each with a position after the records of a revision.
type QueueEnds = Vec<(wal::Queue, wal::Position)>;

struct TableEntry {
    revision: Arc<Revision>,
    /// Has one reference per uncommitted write, plus one.
    writes: Arc<()>,
    /// `None` until they are measured, which is possible only between writes.
    ends: Option<QueueEnds>,
    /// Whether a record is known to name it.
    has_records: bool,
    /// Whether it has been the running configuration of this process.
    was_current: bool,
    /// Why it cannot be loaded with the running configuration.
    failure: Option<RevisionError>,
}

impl TableEntry {
    fn new(revision: Arc<Revision>) -> Self {
        Self {
            revision,
            writes: Arc::default(),
            ends: None,
            has_records: false,
            was_current: false,
            failure: None,
        }
    }

    fn text_hash(&self) -> u64 {
        self.revision.id().text
    }

    fn may_cover(&self, position: wal::Position) -> bool {
        let ends = self.ends.as_ref();
        ends.is_none_or(|ends| ends.iter().any(|(_, end)| position < *end))
    }

    fn is_finished(&mut self, measure: impl FnOnce() -> QueueEnds) -> bool {
        if Arc::strong_count(&self.writes) > 1 {
            return false;
        }
        let ends = self.ends.get_or_insert_with(measure);
        ends.retain(|(queue, end)| queue.first_pending() < *end);
        ends.is_empty() && Arc::strong_count(&self.revision) == 1
    }
}

impl TableState {
    fn new(component: &Arc<str>) -> Self {
        Self {
            current: Arc::new(Revision::empty(component.clone())),
            entries: Vec::new(),
            texts: None,
            owner: None,
            is_pruning: false,
        }
    }

    fn earlier(&self) -> impl Iterator<Item = &TableEntry> {
        let entries = self.entries.iter();
        entries.filter(|entry| entry.revision != self.current)
    }

    fn entry(&mut self, revision: &Arc<Revision>) -> &mut TableEntry {
        let index = self.entries.iter().position(|it| it.revision == *revision);
        let index = index.unwrap_or_else(|| {
            revision.detach_from(&self.current);
            self.entries.push(TableEntry::new(revision.clone()));
            self.entries.len() - 1
        });
        &mut self.entries[index]
    }

    fn stored_text(&self, hash: u64) -> Option<&Bytes> {
        let mut texts = self.texts.iter().flatten();
        texts.find_map(|(own, text)| (*own == hash).then_some(text))
    }

    /// The configurations that have run since the record at `position` was queued, oldest first.
    fn running_since(
        &self,
        position: Option<wal::Position>,
    ) -> impl Iterator<Item = &Arc<Revision>> {
        let earlier = self.earlier().filter(move |entry| {
            entry.was_current && position.is_some_and(|position| entry.may_cover(position))
        });
        earlier.map(|entry| &entry.revision).chain([&self.current])
    }

    /// Finds the instance with this ID, or else one with the same text.
    fn find(&mut self, id: RevisionId, position: Option<wal::Position>) -> Option<Arc<Revision>> {
        let known = || self.entries.iter().map(|entry| &entry.revision);
        let exact = known().filter(|it| it.id() == id && it.is_loaded());
        let found = exact
            .chain(self.running_since(position))
            .chain(known())
            .find(|it| it.id().text == id.text)
            .cloned();
        found.or_else(|| {
            let text = self.stored_text(id.text)?.clone();
            Some(self.add_text(text))
        })
    }

    fn add_text(&mut self, text: Bytes) -> Arc<Revision> {
        let revision = Arc::new(Revision::new(self.current.component().clone(), vec![text]));
        self.entries.push(TableEntry::new(revision.clone()));
        revision
    }

    /// Removes the stored texts that nothing needs, and returns their hashes.
    fn take_unused_texts(&mut self) -> HashSet<u64> {
        let used: HashSet<u64> = self.entries.iter().map(TableEntry::text_hash).collect();
        let texts = self.texts.get_or_insert_default();
        let unused = texts.iter().rev().map(|(hash, _)| *hash);
        let unused = unused.filter(|hash| !used.contains(hash));
        let unused: HashSet<u64> = unused.skip(SPARE_TEXTS).collect();
        texts.retain(|(hash, _)| !unused.contains(hash));
        unused
    }
}

impl QueueRevisions {
    /// The revisions of the component with this ID.
    pub fn of_component(services: &Services, id: &str) -> Arc<Self> {
        let tables = services.shared_state::<RevisionTables>();
        let mut tables = tables.0.lock();
        if let Some(table) = tables.get(id).and_then(Weak::upgrade) {
            return table;
        }

        // Pruning only before the map grows keeps the cost per component constant.
        if tables.len() == tables.capacity() {
            tables.retain(|_, table| table.strong_count() > 0);
        }
        let component: Arc<str> = id.into();
        let table = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            state: Mutex::new(TableState::new(&component)),
            component: component.clone(),
            services: services.unmeasured(),
            store: tokio::sync::Mutex::default(),
        });
        tables.insert(component, Arc::downgrade(&table));
        table
    }

    /// The revision of the running configuration. Outside a graph, it replaces nothing.
    pub fn current(&self) -> Arc<Revision> {
        self.state.lock().current.clone()
    }

    /// The revision under which a batch with this context is queued. Data from an earlier queue
    /// stays with the configuration that it had there, and other data with the one that routed it.
    pub fn for_input(&self, context: &BatchContext) -> Arc<Revision> {
        let inherited = context.revision.as_ref().and_then(|revision| {
            if *revision.component() == self.component {
                return Some(revision.clone());
            }
            revision.hop(&self.component).ok()??.queue.clone()
        });
        let generation = context.generation.as_ref();
        inherited
            .or_else(|| generation?.replaced_revision(&self.component))
            .unwrap_or_else(|| self.current())
    }

    /// Stages a record under the revision [for its context](Self::for_input).
    ///
    /// # Errors
    /// If this is the revision's first record, and its text cannot be stored.
    pub async fn stage(
        &self,
        context: &BatchContext,
        queue: wal::Queue,
        mut record: wal::Record,
    ) -> Result<StagedWrites, Refusal> {
        let revision = self.for_input(context);
        if revision.is_empty() || record.items == 0 {
            return Ok(StagedWrites::append(queue, record));
        }
        let write = self.begin_write(&revision).await?;
        revision.id().mark(&mut record);
        let mut staged = StagedWrites::append(queue, record);
        staged.under_way.push(write);
        Ok(staged)
    }

    /// The revision of a queued record. A record that 0.3.0 has queued or passed on gets the oldest
    /// configuration that has run since. Cancel-safe.
    ///
    /// # Errors
    /// If the revision is not running, and cannot be loaded.
    pub async fn of_entry(&self, entry: &wal::Entry) -> Result<Arc<Revision>, RevisionError> {
        let ids = RevisionId::of_record(&entry.record).collect::<Vec<_>>();
        self.resolve(&ids, Some(entry.position)).await
    }

    /// The revision with this ID, or the current one if its text is unknown. Cancel-safe.
    ///
    /// # Errors
    /// As [`Self::of_entry`].
    pub async fn load(&self, id: RevisionId) -> Result<Arc<Revision>, RevisionError> {
        self.resolve(&[id], None).await
    }

    /// Stores the revision of a peer's data. The result may not be loaded, so it is good only for
    /// [`Self::stage`] and for its ID.
    ///
    /// # Errors
    /// With [`RefusalCause::UnknownRevision`] if the peer must send the text.
    pub async fn accept(
        &self,
        revision: Option<PeerRevision>,
    ) -> Result<Option<Arc<Revision>>, Refusal> {
        let Some(revision) = revision else {
            return Ok(None);
        };
        Ok(Some(self.receive(&revision).await?.0))
    }

    /// Stores the revision of records that already have its mark. Hold the result until they are
    /// committed.
    ///
    /// # Errors
    /// As [`Self::accept`].
    pub async fn import(&self, revision: &PeerRevision) -> Result<Arc<()>, Refusal> {
        Ok(self.receive(revision).await?.1)
    }

    /// The text of a revision that a staged record names.
    pub fn export(&self, revision: &PeerRevision) -> Option<Bytes> {
        self.state.lock().stored_text(revision.text_hash()).cloned()
    }

    #[boxed]
    async fn receive(&self, peer: &PeerRevision) -> Result<(Arc<Revision>, Arc<()>), Refusal> {
        self.read_texts().await.map_err(store_refusal)?;
        let revision = {
            let mut state = self.state.lock();
            let known = state.find(peer.id(), None);
            // A slice would keep the whole request in memory.
            known.or_else(|| Some(state.add_text(Bytes::copy_from_slice(peer.text()?))))
        };
        let revision = revision.ok_or_else(|| {
            let message = format!("{} lacks the processors of this data", self.component);
            Refusal::caused_by(RefusalCause::UnknownRevision, message)
        })?;
        let write = self.begin_write(&revision).await?;
        Ok((revision, write))
    }

    /// Stores a revision, and keeps it until the records that are committed before the result is
    /// dropped have left.
    async fn begin_write(&self, revision: &Arc<Revision>) -> Result<Arc<()>, Refusal> {
        let (write, is_stored) = {
            let mut state = self.state.lock();
            let entry = state.entry(revision);
            entry.ends = None;
            entry.has_records = true;
            let write = entry.writes.clone();
            self.start_pruning(&mut state);
            (write, state.stored_text(revision.id().text).is_some())
        };
        if !is_stored {
            self.store_text(revision).await.map_err(store_refusal)?;
        }
        Ok(write)
    }

    #[boxed]
    async fn store_text(&self, revision: &Revision) -> Result<(), ComponentError> {
        self.read_texts().await?;
        let _store = self.store.lock().await;
        let hash = revision.id().text;
        if self.state.lock().stored_text(hash).is_some() {
            return Ok(());
        }
        let wal = self.services.wal();
        append_text(wal, &self.component, revision.text().clone()).await?;

        let unused = {
            let mut state = self.state.lock();
            let texts = state.texts.get_or_insert_default();
            texts.push((hash, revision.text().clone()));
            state.take_unused_texts()
        };
        if !unused.is_empty() {
            remove_texts(wal, &self.component, &unused).await?;
        }
        Ok(())
    }

    /// Reads the stored texts once. Any record that is queued now may name any of them.
    #[boxed]
    async fn read_texts(&self) -> Result<(), wal::Error> {
        if self.state.lock().texts.is_some() {
            return Ok(());
        }
        let _store = self.store.lock().await;
        let texts = read_revision_texts(self.services.wal(), &self.component).await?;

        let mut state = self.state.lock();
        if state.texts.is_some() {
            return Ok(());
        }
        let texts: Vec<_> = texts.into_iter().map(|it| (xxh3_64(&it), it)).collect();
        for (hash, text) in &texts {
            match state.entries.iter().position(|it| it.text_hash() == *hash) {
                Some(index) => state.entries[index].ends = None,
                None => drop(state.add_text(text.clone())),
            }
        }
        state.texts = Some(texts);
        self.start_pruning(&mut state);
        Ok(())
    }

    async fn resolve(
        &self,
        ids: &[RevisionId],
        position: Option<wal::Position>,
    ) -> Result<Arc<Revision>, RevisionError> {
        if !ids.is_empty() && self.state.lock().texts.is_none() {
            let unavailable = |error: wal::Error| RevisionError::Unavailable(error.to_string());
            self.read_texts().await.map_err(unavailable)?;
        }

        let (revision, loader) = {
            let mut state = self.state.lock();
            let named = ids.iter().find_map(|id| state.find(*id, position));
            let revision = named.or_else(|| state.running_since(position).next().cloned());
            let Some(revision) = revision.filter(|it| !it.is_empty()) else {
                return Ok(state.current.clone());
            };

            let is_current = revision == state.current;
            let entry = state.entry(&revision);
            entry.has_records = true;
            if is_current {
                entry.ends = None;
            }
            if let Some(failure) = &entry.failure {
                return Err(failure.clone());
            }
            self.start_pruning(&mut state);
            if revision.is_loaded() {
                return Ok(revision);
            }
            (revision, state.owner.clone())
        };

        let (_, loader) = loader.ok_or_else(RevisionLoader::stopping)?;
        let loaded = loader.load(&revision).await;
        let mut state = self.state.lock();
        revision.detach_from(&state.current);
        if let Err(error @ RevisionError::Unloadable(_)) = &loaded {
            tracing::error!(component = %self.component, "queued data becomes dead letters: {error}");
            state.entry(&revision).failure = Some(error.clone());
        }
        loaded.map(|()| revision)
    }

    /// Whether replacing the current revision would exceed [`REVISIONS_MAX`].
    pub(in crate::graph) fn is_full(&self) -> bool {
        let state = self.state.lock();
        let used = state.entries.iter().filter(|entry| entry.has_records);
        used.count() > REVISIONS_MAX
    }

    /// Makes a revision the current one.
    pub(super) fn install(
        &self,
        revision: Arc<Revision>,
        port: &Arc<ComponentPort>,
        loader: &Arc<RevisionLoader>,
    ) {
        let mut state = self.state.lock();
        state.owner = Some((Arc::downgrade(port), loader.clone()));
        if revision != state.current {
            state.entries.push(TableEntry {
                ends: Some(Vec::new()),
                was_current: true,
                ..TableEntry::new(revision.clone())
            });
        }
        for entry in &mut state.entries {
            entry.revision.detach_from(&revision);
            entry.failure = None;
        }
        state.current = revision;
        self.prune(&mut state);
        self.start_pruning(&mut state);
    }

    /// Releases the earlier revisions that have no data, without waiting for the periodic check.
    pub(super) fn release_finished(&self) {
        self.prune(&mut self.state.lock());
    }

    /// Releases all revisions after the component with this port has stopped.
    pub(in crate::graph) async fn close(&self, port: &Arc<ComponentPort>) {
        {
            let mut state = self.state.lock();
            let owner = state.owner.as_ref();
            if owner.is_none_or(|(owner, _)| owner.as_ptr() != Arc::as_ptr(port)) {
                return;
            }
            self.prune(&mut state);
            state.entries.iter().for_each(|it| it.revision.unload());
            *state = TableState {
                is_pruning: state.is_pruning,
                ..TableState::new(&self.component)
            };
        }
        self.write_format().await;
    }

    /// Whether the WAL has texts that have not been read.
    fn has_unread_texts(&self, state: &TableState) -> bool {
        let is_stored = |wal: &wal::Wal| wal.find_queue(&revisions_name(&self.component)).is_some();
        state.texts.is_none()
            && state.owner.is_some()
            && self.services.opened_wal().is_some_and(is_stored)
    }

    fn needs_pruning(&self, state: &TableState) -> bool {
        state.earlier().next().is_some() || self.has_unread_texts(state)
    }

    fn start_pruning(&self, state: &mut TableState) {
        if !state.is_pruning && self.needs_pruning(state) {
            state.is_pruning = true;
            crate::task::spawn(Self::prune_periodically(self.this.clone()));
        }
    }

    async fn prune_periodically(this: Weak<Self>) {
        while let Some(table) = this.upgrade() {
            let has_unread_texts = table.has_unread_texts(&table.state.lock());
            if has_unread_texts && let Err(error) = table.read_texts().await {
                tracing::debug!(component = %table.component, "failed to read revisions: {error}");
            }
            let is_pruning = {
                let mut state = table.state.lock();
                if table.needs_pruning(&state) || has_unread_texts {
                    table.prune(&mut state);
                }
                state.is_pruning = table.needs_pruning(&state);
                state.is_pruning
            };
            table.write_format().await;
            if !is_pruning {
                return;
            }
            drop(table);
            sleep(PRUNE_INTERVAL).await;
        }
    }

    /// Drops the earlier revisions whose records have left, so that their components can stop.
    fn prune(&self, state: &mut TableState) {
        let mut ends = None;
        let TableState {
            current, entries, ..
        } = &mut *state;
        entries.retain_mut(|entry| {
            entry.revision == *current
                || !entry.is_finished(|| ends.get_or_insert_with(|| self.queue_ends()).clone())
        });

        let others = state.earlier().filter(|entry| {
            entry.text_hash() != state.current.id().text
                && entry.ends.as_ref().is_none_or(|ends| !ends.is_empty())
        });
        let others = others.map(|entry| {
            if entry.has_records {
                EarlierData::Present
            } else {
                EarlierData::Unknown
            }
        });
        let unread = self.has_unread_texts(state).then_some(EarlierData::Unknown);
        let data = others.chain(unread).max().unwrap_or(EarlierData::Absent);
        let flag = self.services.shared_state::<FormatFlag>();
        flag.report(&self.component, data);
    }

    fn queue_ends(&self) -> QueueEnds {
        let Some(wal) = self.services.opened_wal() else {
            return Vec::new();
        };
        let names = wal.queue_names(|name| name.starts_with(&*self.component));
        let own = names.iter().filter(|name| {
            QueueKey::parse(name).is_some_and(|(owner, _)| *owner == *self.component)
        });
        let queues = own.filter_map(|name| wal.find_queue(name));
        queues.map(|queue| (queue.clone(), queue.end())).collect()
    }

    async fn write_format(&self) {
        let flag = self.services.shared_state::<FormatFlag>();
        flag.write(&self.services).await;
    }
}

fn store_refusal(error: impl fmt::Display) -> Refusal {
    let message = format!("failed to store the text of the later processors: {error}");
    Refusal::unavailable("log_unavailable", message)
}

impl fmt::Debug for QueueRevisions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "QueueRevisions({})", self.component)
    }
}
