//! Periodically searches for files that match glob patterns.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use engine::{
    boxed,
    discovery::Target,
    graph::{ComponentContext, ComponentError, StateKind, StatePublisher, TargetState},
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use super::{
    DirectoryCache, Glob, GlobError, LabeledPattern, ListOrigin, directory_cache::DirectoryListing,
};
use crate::{
    clock,
    targets::{ListVersion, TargetList, describe_unusable},
};

/// Searching may use one CPU divided by this number.
const SHARE: u32 = 100;

/// Maximum interval that the CPU limit may impose.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// How long a path may be missing during a rotation, between the rename and the new file.
const ROTATION_GAP: Duration = Duration::from_millis(100);

/// How long the files from the last search of a removed pattern are listed, so that readers open them.
const LAST_FILES_PERIOD: Duration = Duration::from_secs(2);

/// Targets with a `__path__` label.
#[derive(Clone, Debug)]
pub struct FileTargets {
    pub list: Vec<Target>,
    pub origin: ListOrigin,
    pub version: ListVersion,
    /// The patterns that found the targets. Empty unless they are the result of a search.
    pub patterns: SearchPatterns,
}

/// The patterns of a search.
#[derive(Clone, Debug, Default)]
pub struct SearchPatterns {
    targets: Arc<[Target]>,
    excludes: Arc<[Glob]>,
}

impl SearchPatterns {
    /// The targets that a search would find for these files if they existed.
    pub(super) fn targets_of_paths(&self, paths: &[String]) -> Vec<Target> {
        LabeledPattern::targets_of_paths(&self.targets, &self.excludes, paths)
    }
}

impl FileTargets {
    /// Creates a list that is not the result of a search.
    pub fn new(list: Vec<Target>, origin: ListOrigin, version: ListVersion) -> Self {
        Self {
            list,
            origin,
            version,
            patterns: SearchPatterns::default(),
        }
    }

    /// Converts a component's targets, and reports those without a path.
    pub fn accept<S>(targets: &TargetList<S>, states: &StatePublisher) -> Self {
        // A retained target whose path is listed has only changed its labels.
        let paths: HashSet<_> = targets.listed.iter().map(LabeledPattern::path).collect();
        let retained = targets
            .retained
            .iter()
            .filter(|target| !paths.contains(&LabeledPattern::path(target)));
        let list: Vec<Target> = targets.listed.iter().chain(retained).cloned().collect();
        if let Some(message) = describe_unusable(&list, "__path__") {
            states.set("", StateKind::NoMatch, message);
        } else {
            states.remove("");
        }
        let origin = if targets.is_pending {
            ListOrigin::PendingTargets
        } else {
            ListOrigin::NewTargets
        };
        Self::new(list, origin, targets.version)
    }
}

/// A pattern and the result of its last search.
struct SearchedPattern {
    pattern: LabeledPattern,
    files: Vec<Target>,
    state: Option<TargetState>,
    /// The listings that determine `files` and `state`. `None` if they depend on anything else.
    listings: Option<Vec<Arc<DirectoryListing>>>,
}

impl SearchedPattern {
    /// Returns whether a file has disappeared since the last search. Blocks.
    fn search(&mut self, ignore_older_than: Duration, cache: &mut DirectoryCache) -> bool {
        if let Some(listings) = &self.listings
            && self.pattern.is_unchanged(listings, cache)
        {
            return false;
        }
        let matches = self.pattern.search(ignore_older_than, cache);
        self.state = Some(matches.state);
        self.listings = matches.listings;
        let previous = std::mem::replace(&mut self.files, matches.targets);
        if previous.is_empty() || previous == self.files {
            return false;
        }
        let current: HashSet<&Target> = self.files.iter().collect();
        previous.iter().any(|file| !current.contains(file))
    }

    /// Returns the files that have appeared since the last search. Blocks.
    fn find_new_files(
        &self,
        ignore_older_than: Duration,
        cache: &mut DirectoryCache,
    ) -> Vec<Target> {
        let known: HashSet<&Target> = self.files.iter().collect();
        let mut files = self.pattern.search(ignore_older_than, cache).targets;
        files.retain(|file| !known.contains(file));
        files
    }
}

struct SearchResult {
    patterns: Vec<SearchedPattern>,
    cache: DirectoryCache,
    /// The new files of the removed patterns.
    last_files: Vec<Target>,
    /// The CPU time, if all patterns were searched.
    cpu_time: Option<Duration>,
}

/// Glob patterns and the schedule for searching them.
pub struct GlobSearch {
    /// Empty during a search.
    patterns: Vec<SearchedPattern>,
    /// Empty during a search.
    cache: DirectoryCache,
    /// Files that appeared just before their pattern was removed, such as the log of a container's
    /// last restart. Each is listed until the given time.
    last_files: Vec<(Target, Instant)>,
    /// The origin of the next result.
    origin: ListOrigin,
    version: ListVersion,
    /// Targets that replace `patterns` before the next search.
    changed: Option<FileTargets>,
    searched: SearchPatterns,
    ignore_older_than: Duration,
    period: Duration,
    /// When all patterns are searched again. `None` before the first search.
    next: Option<Instant>,
    /// The earliest such time that the CPU limit allows.
    earliest: Option<Instant>,
    states: Option<StatePublisher>,
    /// Whether a match shows that the component works. A reader must also be able to open the file.
    pub is_whole_work: bool,
    search: Option<JoinHandle<SearchResult>>,
}

impl GlobSearch {
    /// Creates a search that skips the paths that match one of `excludes`. It starts with
    /// [`Self::set_targets`].
    pub fn new(excludes: &[Glob], ignore_older_than: Duration, period: Duration) -> Self {
        Self {
            patterns: Vec::new(),
            cache: DirectoryCache::default(),
            last_files: Vec::new(),
            origin: ListOrigin::PendingTargets,
            version: ListVersion::default(),
            changed: None,
            searched: SearchPatterns {
                targets: Arc::default(),
                excludes: excludes.into(),
            },
            ignore_older_than,
            period,
            next: None,
            earliest: None,
            states: None,
            is_whole_work: false,
            search: None,
        }
    }

    /// Replaces the patterns. Those without a match so far are searched at once, and the others
    /// as soon as the CPU limit allows.
    pub fn set_targets(&mut self, targets: FileTargets) {
        self.changed = Some(targets);
    }

    /// Returns the patterns that discovery removed, apart from those that only changed their labels.
    fn replace_patterns(
        &mut self,
        targets: &FileTargets,
    ) -> Result<Vec<SearchedPattern>, GlobError> {
        let previous = std::mem::take(&mut self.patterns).into_iter();
        let previous = previous.map(|searched| (searched.pattern.target().clone(), searched));
        let mut previous: HashMap<Target, SearchedPattern> = previous.collect();
        for target in &targets.list {
            if let Some(searched) = previous.remove(target) {
                self.patterns.push(searched);
            } else if let Some(mut pattern) = LabeledPattern::new(target)? {
                pattern.exclude(&self.searched.excludes);
                self.patterns.push(SearchedPattern {
                    pattern,
                    files: Vec::new(),
                    state: None,
                    listings: None,
                });
            }
        }
        self.searched.targets = targets.list.as_slice().into();
        self.origin = targets.origin;
        self.next = self.earliest;
        let previous_version = std::mem::replace(&mut self.version, targets.version);
        if previous_version.revision != targets.version.revision {
            self.last_files.clear();
            return Ok(Vec::new());
        }
        let paths: HashSet<_> = targets.list.iter().map(LabeledPattern::path).collect();
        previous.retain(|target, _| !paths.contains(&LabeledPattern::path(target)));
        Ok(previous.into_values().collect())
    }

    /// The matches of all patterns, and the last files of removed ones.
    fn list_files(&mut self) -> Vec<Target> {
        let files = self.patterns.iter().flat_map(|searched| &searched.files);
        if !self.last_files.is_empty() {
            let paths: HashSet<_> = files.clone().map(LabeledPattern::path).collect();
            self.last_files.retain(|(file, until)| {
                Instant::now() < *until && !paths.contains(&LabeledPattern::path(file))
            });
        }
        let last_files = self.last_files.iter().map(|(file, _)| file);
        files.chain(last_files).cloned().collect()
    }

    /// Waits for the next search and returns the matching files. It publishes the state of each
    /// pattern for the component in `ctx`. Cancel-safe.
    ///
    /// # Errors
    /// Fails if a pattern is invalid or the search panics.
    #[boxed]
    pub async fn find(&mut self, ctx: &ComponentContext) -> Result<FileTargets, ComponentError> {
        let mut removed = Vec::new();
        if self.search.is_none() {
            match (self.changed.take(), self.next) {
                (Some(targets), _) => removed = self.replace_patterns(&targets)?,
                (None, Some(next)) => {
                    let expiries = self.last_files.iter().map(|(_, until)| *until);
                    sleep_until(expiries.fold(next, Instant::min)).await;
                }
                (None, None) => std::future::pending().await,
            }
        }
        let search = self.search.get_or_insert_with(|| {
            let patterns = std::mem::take(&mut self.patterns);
            let cache = std::mem::take(&mut self.cache);
            let is_full = self.next.is_none_or(|next| next <= Instant::now());
            let age = self.ignore_older_than;
            tokio::task::spawn_blocking(move || {
                search_patterns(patterns, cache, &removed, is_full, age)
            })
        });
        let result = search.await;
        self.search = None;
        let SearchResult {
            patterns,
            cache,
            last_files,
            cpu_time,
        } = result?;
        let until = Instant::now() + LAST_FILES_PERIOD;
        self.last_files
            .extend(last_files.into_iter().map(|file| (file, until)));
        self.patterns = patterns;
        self.cache = cache;
        if let Some(cpu_time) = cpu_time {
            let pause = (cpu_time * SHARE).min(PAUSE_MAX);
            self.earliest = Some(Instant::now() + pause);
            self.next = Some(Instant::now() + self.period.max(pause));
        }

        let found = FileTargets {
            list: self.list_files(),
            origin: self.origin,
            version: self.version,
            patterns: self.searched.clone(),
        };
        if self.origin == ListOrigin::NewTargets {
            self.origin = ListOrigin::RepeatedSearch;
        }

        let states = self
            .patterns
            .iter()
            .filter_map(|searched| searched.state.clone());
        let publisher = self.states.get_or_insert_with(|| ctx.states().publisher());
        publisher.set_working(self.is_whole_work && !found.list.is_empty());
        for state in publisher.replace(states.collect()) {
            if state.kind == StateKind::Failed {
                tracing::warn!(component = %ctx.id(), "{}", state.message);
            }
        }
        Ok(found)
    }
}

/// Searches all patterns if `is_full`, or else those without a match. Blocks.
fn search_patterns(
    mut patterns: Vec<SearchedPattern>,
    mut cache: DirectoryCache,
    removed: &[SearchedPattern],
    is_full: bool,
    ignore_older_than: Duration,
) -> SearchResult {
    let started = clock::thread_cpu_time();
    cache.begin_search();
    let last_files = removed
        .iter()
        .flat_map(|searched| searched.find_new_files(ignore_older_than, &mut cache))
        .collect();
    let mut shrunk = Vec::new();
    for searched in &mut patterns {
        if (is_full || searched.files.is_empty()) && searched.search(ignore_older_than, &mut cache)
        {
            shrunk.push(searched);
        }
    }
    let cpu_time = is_full.then(|| clock::thread_cpu_time().saturating_sub(started));

    // Closing a log in the middle of its rotation would split the record that spans both files.
    if !shrunk.is_empty() {
        std::thread::sleep(ROTATION_GAP);
        cache.begin_search();
        for searched in shrunk {
            let first = searched.files.clone();
            searched.search(ignore_older_than, &mut cache);
            // Another log may be rotating now. The next search removes the files that stay missing.
            searched.listings = None;
            let second: HashSet<Target> = searched.files.iter().cloned().collect();
            searched
                .files
                .extend(first.into_iter().filter(|file| !second.contains(file)));
        }
    }
    SearchResult {
        patterns,
        cache,
        last_files,
        cpu_time,
    }
}

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};

    use super::*;

    #[tokio::test]
    async fn cpu_limit_delays_only_the_patterns_with_a_match() {
        let directory = tempfile::tempdir().unwrap();
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("local.file_match.test", services);
        let targets = |names: &str| -> Vec<Target> {
            let paths = names.split(' ').map(|name| directory.path().join(name));
            paths
                .map(|path| Target::new([("__path__", path.to_str().unwrap())]))
                .collect()
        };

        let mut search = GlobSearch::new(&[], Duration::ZERO, Duration::from_secs(3600));
        for (created, patterns, origin, expected) in [
            ("a1", "a* b*", ListOrigin::PendingTargets, "a1"),
            ("a2 b1 c1", "a* b* c*", ListOrigin::NewTargets, "a1 b1 c1"),
            // The removed pattern is searched once more.
            ("d1", "c*", ListOrigin::NewTargets, "c1 a2"),
        ] {
            for name in created.split(' ') {
                std::fs::write(directory.path().join(name), "").unwrap();
            }
            search.set_targets(FileTargets::new(
                targets(patterns),
                origin,
                ListVersion::default(),
            ));
            let found = search.find(&ctx).await.unwrap();
            assert_eq!((found.list, found.origin), (targets(expected), origin));
            search.earliest = Some(Instant::now() + search.period);
        }

        assert_eq!(search.find(&ctx).await.unwrap().list, targets("c1"));

        std::fs::write(directory.path().join("c2"), "").unwrap();
        search.earliest = Some(Instant::now());
        search.set_targets(FileTargets::new(
            targets("c* d*"),
            ListOrigin::NewTargets,
            ListVersion::default(),
        ));
        assert_eq!(search.find(&ctx).await.unwrap().list, targets("c1 c2 d1"));
    }
}
