//! One log on its way: its next lines are read, handed on, and only then its position is another.

use std::time::Duration;

use tail::{Line, Log, System};
use tokio::time::Instant;

use super::{
    Lines, Work,
    places::{Key, Places, numbers},
};
use crate::clock;

/// How long after the last news a log is still looked at as often as one that is written to.
const LIVELY: Duration = Duration::from_secs(10);

/// A log, and what was read of it and not taken.
pub(super) struct Tail<L> {
    pub(super) key: Key,
    /// None while it is read.
    log: Option<Log<System>>,
    lines: L,
    news: Instant,
    /// Whether there is something to do, as of the last look.
    pub(super) is_due: bool,
}

impl<L: Lines> Tail<L> {
    pub(super) fn new(key: Key, log: Log<System>, lines: L) -> Self {
        Self {
            key,
            log: Some(log),
            lines,
            news: Instant::now(),
            is_due: false,
        }
    }

    /// Gets ready for the first line. Blocks.
    pub(super) fn prepare(&mut self) {
        self.lines.prepare();
    }

    /// Looks whether there is something to do. Blocks.
    pub(super) fn look(&mut self, now: u64) {
        let has_news = self.log.as_mut().is_some_and(|log| {
            let has_news = log.look(now);
            complain(log);
            has_news
        });
        if has_news {
            self.news = Instant::now();
        }
        self.is_due = has_news || self.lines.is_late();
    }

    /// Whether it has to be looked at soon again.
    pub(super) fn is_lively(&self) -> bool {
        self.news.elapsed() < LIVELY || !self.lines.is_empty()
    }

    /// Reads and hands on what there is.
    pub(super) async fn work(&mut self, work: &Work) {
        self.read_all(work).await;
        self.lines.forward(false).await;
        self.keep_place(&work.places);
        let log = self.log.as_ref().filter(|_| self.lines.is_empty());
        if let Some((place, bytes)) = log.and_then(|log| Some((log.place()?, log.size()))) {
            self.lines.reached_end(&place, bytes);
        }
    }

    /// Reads and hands on all that there is, for the log is left. If it is over, a line without an end is a line.
    pub(super) async fn leave(mut self, work: &Work, is_over: bool) {
        if let Some(log) = &mut self.log {
            log.finish();
        }
        self.read_all(work).await;
        let rest = self.log.as_mut().map(|log| log.leave(is_over));
        self.lines.add(rest.unwrap_or_default());
        self.lines.forward(is_over).await;
        self.keep_place(&work.places);
    }

    async fn read_all(&mut self, work: &Work) {
        loop {
            let lines = self.read(work).await;
            if lines.is_empty() {
                return;
            }
            self.lines.add(lines);
            // A log that has much to catch up with goes through many files before it is done.
            if self.lines.forward_full().await {
                self.keep_place(&work.places);
            }
        }
    }

    async fn read(&mut self, work: &Work) -> Vec<Line> {
        let (Some(mut log), Ok(_turn)) = (self.log.take(), work.reads.acquire().await) else {
            return Vec::new();
        };
        let read = tokio::task::spawn_blocking(move || {
            let lines = log.read(clock::nanoseconds());
            complain(&mut log);
            (log, lines)
        });
        match read.await {
            Ok((log, lines)) => {
                self.lines.grown(log.size());
                self.log = Some(log);
                lines
            }
            Err(error) => {
                tracing::error!(
                    path = self.key.path,
                    "the file is not read any more: {error}"
                );
                Vec::new()
            }
        }
    }

    /// Keeps where it is also where no lines say it: at the beginning of a new file, and behind old text that
    /// is not to be read. And it keeps how far files were read that it has left.
    pub(super) fn keep_place(&mut self, places: &Places) {
        let Some(log) = self.log.as_mut().filter(|_| self.lines.is_empty()) else {
            return;
        };
        if let Some(place) = log.place() {
            self.lines.position().set(numbers(&place));
        }
        places.leave(log.take_left());
    }
}

fn complain(log: &mut Log<System>) {
    for notice in log.take_notices() {
        tracing::warn!("{notice}");
    }
}
