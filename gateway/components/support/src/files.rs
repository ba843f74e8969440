//! Tails files on behalf of components, and stores each file's position together with its lines.
//!
//! The component ([`TailSource`]) decides which files to read, where to start and what to do with the
//! lines. Polling and reading are shared.

mod budget_warning;
mod directory_cache;
mod file_positions;
mod glob;
mod logs;
mod name_pattern;
mod pacing;
mod pattern;
mod read_threads;
mod reader;
mod search;

use std::{future::Future, time::Duration};

use tail::{ReadPosition, TailStart, TailedLine};
use tokio::sync::Semaphore;

pub use directory_cache::DirectoryCache;
pub use file_positions::{FilePositions, numbers};
pub use glob::{Glob, GlobMatches};
pub use gocompat::glob::GlobError;
pub use logs::TailedFiles;
pub use pattern::LabeledPattern;
pub use search::GlobSearch;

use engine::{batch::Labels, graph::ComponentContext};

use self::read_threads::ReadThreads;
use crate::positions::TargetPosition;

/// Maximum number of files forwarding lines concurrently. Their commits share an fsync. Most hold
/// only a small batch; see [`crate::batch_memory`].
const TURNS: usize = 128;

/// Maximum number of files that read a long line or an archive without a reservation. It applies
/// per component, so that a blocked component cannot stop the others.
const UNRESERVED_READERS: usize = 2;

/// A component that tails files.
pub trait TailSource: Send + Sync + 'static {
    /// The sink for one file's lines.
    type Lines: LineForwarder;

    /// The state shared by all its files.
    fn work(&self) -> &TailContext;

    /// Returns the options for reading a file.
    fn options(&self, path: &str) -> tail::TailOptions;

    /// Returns where to start a file that has no saved position.
    fn first(&self, path: &str, labels: &Labels) -> StartPosition;

    /// Creates the sink for a file with the given position.
    fn lines(&self, path: &str, labels: &Labels, position: TargetPosition<5>) -> Self::Lines;

    /// Reports the number of tailed files.
    fn count(&self, _logs: usize) {}

    /// Reports that a path is no longer tailed.
    fn forget(&self, _path: &str) {}
}

/// Where to start a file that has no saved position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPosition {
    /// Skip the file.
    Never,
    /// At the first line.
    Beginning,
    /// At the given position.
    At(TailStart),
}

/// Buffers and forwards the lines of one file.
pub trait LineForwarder: Send + 'static {
    /// The committed position.
    fn position(&self) -> &TargetPosition<5>;

    /// Whether all added lines have been forwarded.
    fn is_empty(&self) -> bool;

    /// Does any setup needed before the first line. May block.
    fn prepare(&mut self) {}

    /// Lowers the number of lines that are added at once.
    fn lines_max(&self) -> Option<usize> {
        None
    }

    /// Buffers lines that were read.
    fn add(&mut self, lines: Vec<TailedLine>);

    /// Whether buffered data is due to be flushed even without new lines.
    fn is_late(&self) -> bool {
        false
    }

    /// Forwards the buffer if it is full. Returns whether anything was forwarded.
    fn forward_full(&mut self) -> impl Future<Output = bool> + Send;

    /// Forwards the buffer because no more data is available, for now or, if `is_over`,
    /// permanently.
    fn forward(&mut self, is_over: bool) -> impl Future<Output = ()> + Send;

    /// Reports the current size of the file.
    fn grown(&mut self, _bytes: u64) {}

    /// Reports that everything up to the end of the file has been forwarded.
    fn reached_end(&mut self, _position: &ReadPosition, _bytes: u64) {}
}

/// The state shared by all files of a component.
pub struct TailContext {
    pub positions: FilePositions,
    /// The minimum and maximum polling interval.
    pauses: [Duration; 2],
    turns: Semaphore,
    reads: ReadThreads,
    /// Limits the files whose lines are being read or are waiting for a runtime thread. Otherwise,
    /// every other task would wait behind the lines of all files each time it wakes.
    read_permits: Semaphore,
    unreserved_readers: Semaphore,
    ctx: ComponentContext,
}

impl TailContext {
    pub fn new(positions: FilePositions, pauses: [Duration; 2], ctx: ComponentContext) -> Self {
        budget_warning::warn_if_unlimited(&ctx);
        let cores = std::thread::available_parallelism().map_or(1, Into::into);
        Self {
            positions,
            pauses,
            turns: Semaphore::new(TURNS),
            reads: ReadThreads::new(),
            read_permits: Semaphore::new(read_threads::THREADS_MAX.max(cores)),
            unreserved_readers: Semaphore::new(UNRESERVED_READERS),
            ctx,
        }
    }
}
