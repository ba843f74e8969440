//! Periodically searches for files that match glob patterns.

use std::{sync::Arc, time::Duration};

use engine::{boxed, discovery::Target};
use tokio::{
    task::{JoinError, JoinHandle},
    time::{Instant, sleep_until},
};

use super::{GlobError, LabeledPattern};

/// Searching may use one CPU divided by this number.
const SHARE: u32 = 100;

/// Maximum interval that the CPU limit may impose.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Glob patterns and the schedule for searching them.
pub struct GlobSearch {
    patterns: Arc<[LabeledPattern]>,
    ignore_older_than: Duration,
    period: Duration,
    next: Instant,
    /// The search in progress and its start time.
    search: Option<(Instant, JoinHandle<Vec<Target>>)>,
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
            search: None,
        })
    }

    /// Waits for the next search and returns the matching files. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the search panics.
    #[boxed]
    pub async fn find(&mut self) -> Result<Vec<Target>, JoinError> {
        if self.search.is_none() {
            sleep_until(self.next).await;
        }
        let patterns = self.patterns.clone();
        let age = self.ignore_older_than;
        let begin = || {
            let find = move || LabeledPattern::find(&patterns, age);
            (Instant::now(), tokio::task::spawn_blocking(find))
        };
        let (since, search) = self.search.get_or_insert_with(begin);
        let found = search.await;
        let took = since.elapsed();
        self.search = None;
        self.next = Instant::now() + self.period.max((took * SHARE).min(PAUSE_MAX));
        found
    }
}
