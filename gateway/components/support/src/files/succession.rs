//! Decides which removed file source a new one succeeds, so that a changed ID repeats no lines.
//!
//! Each configuration is a numbered generation. The WAL records in which generation each source was
//! added and removed. Sources whose generations overlap never share positions, because they may
//! feed different destinations.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use engine::{graph::ComponentError, services::Services};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use xxhash_rust::xxh64::xxh64;

use super::{
    file_positions::{FIRST_RUN, LAST_SEARCH, NUMBER_NAMES, TailerKey, progress},
    retained::{SuspendedFile, SuspendedFiles},
};
use crate::positions::{PositionStore, TargetPosition, may_be_configured, stored_components};

const LOKI_PREFIX: &str = "loki.source.file.";
const FILELOG_PREFIX: &str = "otelcol.receiver.filelog.";

/// The name of the store that holds every source's [`SourceLifetime`].
const LIFETIMES: &str = "file_sources";

/// The number of removed sources whose positions are kept. A `foreach` can have one for each pod.
const REMOVED_MAX: usize = 10_000;

/// How long a source waits for a removed one that uses the same positions.
const LEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// The generations in which a source was last configured.
#[derive(Clone, Copy, Debug, Default)]
struct SourceLifetime {
    added: u64,
    /// 0 while it is configured.
    removed: u64,
    /// When it had been removed before it was added, or 0.
    absent_since: u64,
    /// Whether a `filelog` receiver uses these positions of a `loki.source.file`.
    is_filelog: bool,
}

impl SourceLifetime {
    fn ended_before(self, other: Self) -> bool {
        self.removed != 0 && self.removed <= other.added
    }
}

/// A successor's request for a file.
pub(super) enum FileClaim {
    Requested,
    /// The position is final. A file that may have been deleted is offered while it is still open.
    Released(Option<Box<SuspendedFile>>),
}

impl FileClaim {
    fn is_offer(&self) -> bool {
        matches!(self, Self::Released(Some(_)))
    }

    fn take_file(&mut self) -> Option<SuspendedFile> {
        match self {
            Self::Requested => None,
            Self::Released(file) => file.take().map(|file| *file),
        }
    }
}

/// What the holder of a source's lease is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SourceStage {
    Tailing,
    /// It reads its files to their end, and releases those that a successor claims.
    Finishing,
    /// All its positions are final, and its open files are on offer.
    Stopped,
}

/// A source that is or was configured.
struct FileSource {
    name: String,
    positions: Arc<PositionStore<5>>,
    lifetime: TargetPosition<4>,
    /// Its one permit is held while the source runs.
    lease: Arc<Semaphore>,
    is_awaited: AtomicBool,
    /// Whether it has run in this process.
    has_run: AtomicBool,
    stage: Mutex<SourceStage>,
    /// The files that successors wait for.
    claims: Mutex<HashMap<TailerKey, FileClaim>>,
}

impl FileSource {
    fn lifetime(&self) -> SourceLifetime {
        let [added, removed, absent_since, is_filelog] = self.lifetime.get().unwrap_or_default();
        SourceLifetime {
            added,
            removed,
            absent_since,
            is_filelog: is_filelog != 0,
        }
    }

    fn set_lifetime(&self, new: SourceLifetime) {
        self.lifetime.set([
            new.added,
            new.removed,
            new.absent_since,
            new.is_filelog.into(),
        ]);
    }

    fn is_removed(&self, services: &Services) -> bool {
        let id = if self.lifetime().is_filelog {
            self.name.replace(LOKI_PREFIX, FILELOG_PREFIX)
        } else {
            self.name.clone()
        };
        !may_be_configured(services, &id, self.has_run.load(Ordering::Relaxed))
    }

    fn stage(&self) -> SourceStage {
        if self.lease.available_permits() > 0 {
            SourceStage::Stopped
        } else {
            *self.stage.lock()
        }
    }

    /// Requests that the source closes a file. Returns whether the file's position is final.
    fn claim(&self, key: &TailerKey) -> bool {
        self.stage() == SourceStage::Stopped
            || matches!(
                self.claims
                    .lock()
                    .entry(key.clone())
                    .or_insert(FileClaim::Requested),
                FileClaim::Released(_)
            )
    }
}

/// The type of the file source with this ID.
pub(super) fn source_type(id: &str) -> Option<&'static str> {
    let local = id.rsplit('/').next()?;
    [LOKI_PREFIX, FILELOG_PREFIX]
        .into_iter()
        .find(|prefix| local.starts_with(prefix))
}

fn lifetime_key(name: &str) -> u64 {
    xxh64(name.as_bytes(), 0).max(1)
}

/// All file sources that have positions in the WAL.
#[derive(Default)]
struct FileSources {
    /// `None` until the WAL has been read.
    lifetimes: Option<Arc<PositionStore<4>>>,
    by_name: HashMap<String, Arc<FileSource>>,
    generation: u64,
    /// The engine's number for `generation`, which starts again in each process.
    engine_generation: Option<u64>,
}

impl FileSources {
    fn find_or_add(
        &mut self,
        services: &Services,
        name: &str,
    ) -> Result<Arc<FileSource>, wal::Error> {
        let lifetimes = self.load(services)?;
        match self.by_name.get(name) {
            Some(source) => Ok(source.clone()),
            None => self.add(services, &lifetimes, name),
        }
    }

    /// Reads the sources from the WAL, once. Returns the store of their lifetimes.
    fn load(&mut self, services: &Services) -> Result<Arc<PositionStore<4>>, wal::Error> {
        if let Some(lifetimes) = &self.lifetimes {
            return Ok(lifetimes.clone());
        }
        let names = ["added", "removed", "absent_since", "is_filelog"];
        let lifetimes = PositionStore::load(services, LIFETIMES, names)?;
        let mut stored = stored_components(services)?;
        stored.retain(|name| source_type(name).is_some());
        for name in &stored {
            let lifetime = self.add(services, &lifetimes, name)?.lifetime();
            self.generation = self.generation.max(lifetime.added).max(lifetime.removed);
        }
        let keys: BTreeSet<u64> = stored.iter().map(|name| lifetime_key(name)).collect();
        lifetimes.retain(|key, _| keys.contains(&key));
        Ok(self.lifetimes.insert(Arc::new(lifetimes)).clone())
    }

    fn add(
        &mut self,
        services: &Services,
        lifetimes: &PositionStore<4>,
        name: &str,
    ) -> Result<Arc<FileSource>, wal::Error> {
        let source = Arc::new(FileSource {
            name: name.to_owned(),
            positions: Arc::new(PositionStore::load(services, name, NUMBER_NAMES)?),
            lifetime: lifetimes.for_key(lifetime_key(name))?,
            lease: Arc::new(Semaphore::new(1)),
            is_awaited: AtomicBool::new(false),
            has_run: AtomicBool::new(false),
            stage: Mutex::new(SourceStage::Tailing),
            claims: Mutex::default(),
        });
        self.by_name.insert(name.to_owned(), source.clone());
        Ok(source)
    }

    /// Starts a generation if the configuration has changed. Returns the current one.
    fn record_removals(&mut self, services: &Services) -> u64 {
        let current = services.configured().generation();
        if self.engine_generation.replace(current) != Some(current) {
            self.generation += 1;
            for source in self.by_name.values() {
                let lifetime = source.lifetime();
                if lifetime.removed == 0 && source.is_removed(services) {
                    source.set_lifetime(SourceLifetime {
                        removed: self.generation,
                        ..lifetime
                    });
                }
            }
            self.evict_removed(REMOVED_MAX);
        }
        self.generation
    }

    /// Deletes the positions of all but the `count` most recently removed sources.
    fn evict_removed(&mut self, count: usize) {
        if self.by_name.len() <= count {
            return;
        }
        let unused = self
            .by_name
            .values()
            .filter(|source| source.lifetime().removed != 0 && Arc::strong_count(source) == 1);
        let mut removed: Vec<(u64, String)> = unused
            .map(|source| (source.lifetime().removed, source.name.clone()))
            .collect();
        removed.sort_unstable();
        for (_, name) in removed.iter().rev().skip(count) {
            self.remove(name);
        }
    }

    fn remove(&mut self, name: &str) {
        if let (Some(source), Some(lifetimes)) = (self.by_name.remove(name), &self.lifetimes) {
            source.positions.retain(|_, _| false);
            lifetimes.remove(lifetime_key(name));
        }
    }
}

/// Removes the records of the sources whose positions have all expired.
pub(crate) fn remove_empty_sources(services: &Services) -> Result<(), wal::Error> {
    let all: Arc<Mutex<FileSources>> = services.shared_state();
    let mut all = all.lock();
    if all.lifetimes.is_none()
        && stored_components(services)?
            .iter()
            .any(|name| name == LIFETIMES)
    {
        all.load(services)?;
    }
    let sources = all.by_name.values();
    let empty =
        sources.filter(|source| Arc::strong_count(source) == 1 && source.positions.is_empty());
    let empty: Vec<String> = empty.map(|source| source.name.clone()).collect();
    for name in empty {
        all.remove(&name);
    }
    Ok(())
}

/// The removed source from which a file's position can be copied.
pub(super) enum Predecessor {
    None,
    /// It is still reading the file.
    Stopping,
    Stopped(Arc<PositionStore<5>>),
}

/// A running source's exclusive access to its positions.
pub(super) struct SourceLease {
    source: Arc<FileSource>,
    all: Arc<Mutex<FileSources>>,
    services: Services,
    _permit: OwnedSemaphorePermit,
}

impl SourceLease {
    /// Opens the positions `name` for the component `id`.
    pub(super) async fn acquire(
        services: &Services,
        id: &str,
        name: &str,
    ) -> Result<Self, ComponentError> {
        let all: Arc<Mutex<FileSources>> = services.shared_state();
        let source = all.lock().find_or_add(services, name)?;
        source.is_awaited.store(true, Ordering::Relaxed);
        let permit =
            tokio::time::timeout(LEASE_TIMEOUT, source.lease.clone().acquire_owned()).await;
        source.is_awaited.store(false, Ordering::Relaxed);
        let Ok(Ok(permit)) = permit else {
            return Err(format!(
                "another component uses the read positions of {name}; remove it, or disable use_loki_positions"
            ).into());
        };
        // Commits of the previous run can still move positions. They have finished even if this fails.
        let _ = services.wal().commit(Vec::new()).await;
        source.claims.lock().retain(|_, claim| claim.is_offer());
        *source.stage.lock() = SourceStage::Tailing;
        source.has_run.store(true, Ordering::Relaxed);

        let mut sources = all.lock();
        let mut lifetime = SourceLifetime {
            is_filelog: id != name,
            ..source.lifetime()
        };
        let generation = sources.record_removals(services);
        if source.positions.get(FIRST_RUN).is_none() {
            lifetime.added = generation;
        } else if lifetime.removed != 0 {
            lifetime.added = generation;
            lifetime.absent_since = lifetime.removed;
        } else if lifetime.added == 0 {
            // A release without lifetimes wrote its positions, so it may have run with any source.
            lifetime.added = generation;
            lifetime.absent_since = u64::MAX;
        }
        source.set_lifetime(SourceLifetime {
            removed: 0,
            ..lifetime
        });
        drop(sources);

        Ok(Self {
            source,
            all,
            services: services.clone(),
            _permit: permit,
        })
    }

    pub(super) fn positions(&self) -> Arc<PositionStore<5>> {
        self.source.positions.clone()
    }

    /// Whether the source has left the configuration, which this records.
    pub(super) fn is_removed(&self) -> bool {
        self.all.lock().record_removals(&self.services);
        self.source.is_removed(&self.services)
    }

    /// Whether another component waits for this lease.
    pub(super) fn is_awaited(&self) -> bool {
        self.source.is_awaited.load(Ordering::Relaxed)
    }

    /// Calls `release` for each file that a successor waits for. Returns whether any is on offer.
    pub(super) fn release_claimed(&self, mut release: impl FnMut(&TailerKey) -> FileClaim) -> bool {
        let mut claims = self.source.claims.lock();
        for (key, claim) in claims.iter_mut() {
            if matches!(claim, FileClaim::Requested) {
                *claim = release(key);
            }
        }
        claims.values().any(FileClaim::is_offer)
    }

    /// Records that the source reads its files to their end.
    pub(super) fn begin_finishing(&self) {
        *self.source.stage.lock() = SourceStage::Finishing;
    }

    /// Offers the open files of a source that has stopped reading.
    pub(super) fn offer_all(&self, files: SuspendedFiles) {
        let offers = files
            .into_iter()
            .map(|(key, file)| (key, FileClaim::Released(Some(Box::new(file)))));
        self.source.claims.lock().extend(offers);
        *self.source.stage.lock() = SourceStage::Stopped;
    }

    pub(super) fn has_offers(&self) -> bool {
        self.source.claims.lock().values().any(FileClaim::is_offer)
    }

    /// The paths of the open files that removed sources offer. `None` until they have all stopped.
    pub(super) fn offered_paths(&self) -> Option<Vec<String>> {
        let own = self.source.lifetime();
        let mut paths = BTreeSet::new();
        for source in self.all.lock().by_name.values() {
            if !source.lifetime().ended_before(own)
                || source_type(&source.name) != source_type(&self.source.name)
            {
                continue;
            }
            if source.stage() == SourceStage::Tailing && source.is_removed(&self.services) {
                return None;
            }
            let claims = source.claims.lock();
            let offers = claims.iter().filter(|(_, claim)| claim.is_offer());
            paths.extend(offers.map(|(key, _)| key.path.clone()));
        }
        Some(paths.into_iter().collect())
    }

    /// Returns the open files that no successor has taken.
    pub(super) fn withdraw_offers(&self) -> SuspendedFiles {
        let claims = std::mem::take(&mut *self.source.claims.lock()).into_iter();
        claims
            .filter_map(|(key, mut claim)| Some((key, claim.take_file()?)))
            .collect()
    }

    /// Takes the open file that the source with these positions offers.
    pub(super) fn take_offer(
        &self,
        from: &Arc<PositionStore<5>>,
        key: &TailerKey,
    ) -> Option<SuspendedFile> {
        let all = self.all.lock();
        let source = all
            .by_name
            .values()
            .find(|source| Arc::ptr_eq(&source.positions, from))?;
        source.claims.lock().get_mut(key)?.take_file()
    }

    /// The last search of the sources that were removed by the change that added this one.
    pub(super) fn replaced_search_time(&self) -> Option<u64> {
        let added = self.source.lifetime().added;
        let all = self.all.lock();
        let replaced = all.by_name.values().filter(|source| {
            let lifetime = source.lifetime();
            // Without a recorded start, the source may have been removed long ago.
            lifetime.added != 0
                && lifetime.removed == added
                && source_type(&source.name) == source_type(&self.source.name)
        });
        replaced
            .filter_map(|source| Some(source.positions.get(LAST_SEARCH)?[0]))
            .min()
    }

    /// Finds the source that read a file last while this one was not configured.
    pub(super) fn find_predecessor(&self, key: &TailerKey) -> Predecessor {
        self.find_last_reader(&self.all.lock(), self.source.lifetime(), key)
    }

    /// Finds the predecessor of a source of this type that has the lifetime `own`.
    fn find_last_reader(
        &self,
        all: &FileSources,
        own: SourceLifetime,
        key: &TailerKey,
    ) -> Predecessor {
        let number = key.number();
        let own_type = source_type(&self.source.name);
        let mut readers: Vec<&Arc<FileSource>> = all.by_name.values().collect();
        readers.retain(|source| {
            source.positions.get(number).is_some()
                && source.lifetime().added < own.added
                && source_type(&source.name) == own_type
        });

        // A source that already has a successor is no longer the last reader.
        let lifetimes = readers.iter().map(|source| source.lifetime());
        let newest = lifetimes
            .max_by_key(|lifetime| lifetime.added)
            .unwrap_or_default();
        readers.retain(|source| {
            let lifetime = source.lifetime();
            lifetime.ended_before(own)
                && lifetime.added >= own.absent_since
                && !lifetime.ended_before(newest)
                && source.is_removed(&self.services)
        });
        let last = readers.iter().map(|source| source.lifetime().removed).max();
        readers.retain(|source| Some(source.lifetime().removed) == last);

        if !readers.iter().all(|source| source.claim(key)) {
            return Predecessor::Stopping;
        }
        // Any of those that were removed together may be the renamed one.
        let slowest = readers
            .into_iter()
            .min_by_key(|source| source.positions.get(number).map(progress));
        let Some(source) = slowest else {
            return Predecessor::None;
        };
        let positions = source.positions.clone();
        if source.lifetime().absent_since == 0 {
            return Predecessor::Stopped(positions);
        }

        // A source that a rollback restored may have stopped before it copied this position.
        let progress_in = |store: &PositionStore<5>| store.get(number).map(progress);
        match self.find_last_reader(all, source.lifetime(), key) {
            Predecessor::Stopping => Predecessor::Stopping,
            Predecessor::Stopped(earlier) if progress_in(&earlier) > progress_in(&positions) => {
                Predecessor::Stopped(earlier)
            }
            Predecessor::Stopped(_) | Predecessor::None => Predecessor::Stopped(positions),
        }
    }
}

#[cfg(test)]
mod tests;
