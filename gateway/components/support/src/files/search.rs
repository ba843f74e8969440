//! Periodically searches for files that match glob patterns.

use std::{sync::Arc, time::Duration};

use engine::{
    boxed,
    discovery::Target,
    graph::{ComponentContext, StateKind, StatePublisher, TargetState},
};
use tokio::{
    task::{JoinError, JoinHandle},
    time::{Instant, sleep_until},
};

use super::{DirectoryCache, Glob, GlobError, LabeledPattern};

/// Searching may use one CPU divided by this number.
const SHARE: u32 = 100;

/// Maximum interval that the CPU limit may impose.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The targets and the state of each pattern.
type SearchResults = Vec<(Vec<Target>, TargetState)>;

/// Glob patterns and the schedule for searching them.
pub struct GlobSearch {
    patterns: Arc<[LabeledPattern]>,
    ignore_older_than: Duration,
    period: Duration,
    next: Instant,
    states: Option<StatePublisher>,
    /// Whether a match shows that the component works. A reader must also be able to open the file.
    pub is_whole_work: bool,
    /// The search in progress and its start time.
    search: Option<(Instant, JoinHandle<SearchResults>)>,
}

impl GlobSearch {
    /// # Errors
    /// Fails if a target has no valid pattern.
    pub fn new(
        targets: &[Target],
        ignore_older_than: Duration,
        period: Duration,
    ) -> Result<Self, GlobError> {
        Ok(Self {
            patterns: LabeledPattern::all(targets)?,
            ignore_older_than,
            period,
            next: Instant::now(),
            states: None,
            is_whole_work: false,
            search: None,
        })
    }

    /// Skips the paths that match one of `globs`.
    pub fn exclude(&mut self, globs: &[Glob]) {
        for pattern in Arc::make_mut(&mut self.patterns) {
            pattern.exclude(globs);
        }
    }

    /// Waits for the next search and returns the matching files. It publishes the state of each
    /// pattern for the component in `ctx`. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the search panics.
    #[boxed]
    pub async fn find(&mut self, ctx: &ComponentContext) -> Result<Vec<Target>, JoinError> {
        if self.search.is_none() {
            sleep_until(self.next).await;
        }
        let patterns = self.patterns.clone();
        let age = self.ignore_older_than;
        let begin = || {
            let find = move || -> SearchResults {
                let mut cache = DirectoryCache::default();
                patterns
                    .iter()
                    .map(|pattern| pattern.search(age, &mut cache))
                    .collect()
            };
            (Instant::now(), tokio::task::spawn_blocking(find))
        };
        let (since, search) = self.search.get_or_insert_with(begin);
        let found = search.await;
        let took = since.elapsed();
        self.search = None;
        self.next = Instant::now() + self.period.max((took * SHARE).min(PAUSE_MAX));

        let (targets, states): (Vec<Vec<Target>>, Vec<_>) = found?.into_iter().unzip();
        let publisher = self.states.get_or_insert_with(|| ctx.states().publisher());
        publisher.set_working(self.is_whole_work && targets.iter().any(|files| !files.is_empty()));
        for state in publisher.replace(states) {
            if state.kind == StateKind::Failed {
                tracing::warn!(component = %ctx.id(), "{}", state.message);
            }
        }
        Ok(targets.into_iter().flatten().collect())
    }
}
