//! Tails files on behalf of components, and stores each file's position together with its lines.
//!
//! The component ([`TailSource`]) decides which files to read, where to start and what to do with the
//! lines. Polling and reading are shared.

mod budget_warning;
mod directory_cache;
mod file_positions;
mod glob;
mod group;
mod held_lines;
mod line_batch;
mod logs;
mod missing_files;
mod name_pattern;
mod open_file;
mod pacing;
mod pattern;
mod pod_log;
mod read_threads;
mod reader;
mod retained;
mod search;
mod succession;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tail::{ReadPosition, TailStart, TailedLine};
use tokio::{sync::Semaphore, time::Instant};

pub use directory_cache::DirectoryCache;
pub use file_positions::{FilePositions, numbers};
pub use glob::{Glob, GlobMatches};
pub use gocompat::glob::GlobError;
pub use line_batch::LineBatch;
pub use logs::{ListOrigin, TailedFiles, sources_stopped};
pub use pattern::LabeledPattern;
pub use retained::RetainedFiles;
pub use search::{FileTargets, GlobSearch, SearchPatterns};

pub(crate) use self::{
    file_positions::NUMBER_NAMES, missing_files::MissingFiles, succession::remove_empty_sources,
};

use engine::{
    batch::Labels,
    discovery::Target,
    graph::{ComponentContext, ReadPass},
};

use self::{held_lines::HeldLineStore, read_threads::ReadThreads, retained::FileCloser};
use crate::{component_metrics, positions::TargetPosition, source_output::SourceOutput};

/// Maximum number of files forwarding lines concurrently. Their commits share an fsync. Most hold
/// only a small batch; see [`crate::batch_memory`].
const TURNS: usize = 128;

/// The memory budget of sources allows one blocked file for each of these. It holds about half that.
const BLOCKED_FILE_BYTES: u64 = 128 << 10;

/// Maximum number of files that read a long line or an archive without a reservation. It applies
/// per component, so that a blocked component cannot stop the others.
const UNRESERVED_READERS: usize = 2;

/// A component that tails files.
pub trait TailSource: Send + Sync + 'static {
    /// The buffer for one file's lines.
    type Lines: LineBuffer;

    /// The state shared by all its files.
    fn work(&self) -> &TailContext;

    /// Returns the options for reading a file.
    fn options(&self, path: &str) -> tail::TailOptions;

    /// Returns the labels of a target's lines.
    fn labels(&self, _target: &Target, _path: &str) -> Labels {
        Labels::default()
    }

    /// Returns where to start a file that has no saved position.
    fn first(&self, path: &str, labels: &Labels) -> StartPosition;

    /// Creates the buffer for a file with the given position.
    fn lines(&self, path: &str, labels: &Labels, position: &TargetPosition<5>) -> Self::Lines;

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
    /// At the end, unless the log is new. Logs from before the component's first run never are.
    End { first_run: u64 },
    /// At the given position.
    At(TailStart),
}

/// Which incomplete records a batch includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// None, because the file may have unread lines.
    Nothing,
    /// Those whose timeout has passed.
    Expired,
    /// All, because no more lines follow.
    Everything,
}

/// Turns the lines of one file into batches.
pub trait LineBuffer: Send + 'static {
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

    /// Whether a batch must be committed before more lines are added.
    fn is_full(&mut self) -> bool;

    /// Removes the complete records. Returns `None` if they cover no line.
    fn take_batch(&mut self, flush: Flush) -> Option<LineBatch>;

    /// Reports that all batches so far have been committed, as `batch`.
    fn committed(&mut self, batch: &LineBatch);

    /// Reports the current size of the file.
    fn grown(&mut self, _bytes: u64) {}

    /// Reports that everything up to the end of the file has been forwarded.
    fn reached_end(&mut self, _position: &ReadPosition, _bytes: u64) {}
}

/// Registers a component's counter of the logs that have lost their last lines.
pub fn incomplete_logs_counter(ctx: &ComponentContext) -> Counter {
    component_metrics::counter(
        ctx,
        "corten_incomplete_log_files",
        "Log files and container logs that were removed or truncated before they were read to their end",
    )
}

/// The state shared by all files of a component.
pub struct TailContext {
    pub positions: FilePositions,
    pub output: SourceOutput,
    held_lines: Option<Arc<HeldLineStore>>,
    last_commit: Mutex<Option<Instant>>,
    pass: ReadPass,
    closer: FileCloser,
    /// `None` if no reader can follow this one.
    retained: Option<RetainedFiles>,
    /// The minimum and maximum polling interval.
    pauses: [Duration; 2],
    turns: Arc<Semaphore>,
    /// A blocked file exchanges its turn for one of these, so that other files get theirs.
    blocked_turns: Arc<Semaphore>,
    reads: ReadThreads,
    /// Limits the files whose lines are being read or are waiting for a runtime thread. Otherwise,
    /// every other task would wait behind the lines of all files each time it wakes.
    read_permits: Semaphore,
    unreserved_readers: Semaphore,
    ctx: ComponentContext,
}

impl TailContext {
    pub fn new(
        positions: FilePositions,
        output: SourceOutput,
        pauses: [Duration; 2],
        ctx: ComponentContext,
    ) -> Self {
        budget_warning::warn_if_unlimited(&ctx);
        let blocked_max = ctx.services().source_memory().limit() / BLOCKED_FILE_BYTES;
        let cores = std::thread::available_parallelism().map_or(1, Into::into);
        let pass = ctx.reload_gate().pass();
        let retained = positions
            .lease()
            .map(|_| ctx.reload_state::<RetainedFiles>());
        Self {
            held_lines: None,
            positions,
            closer: FileCloser::new(&ctx),
            output: output.with_pass(pass.clone()),
            pass,
            retained: retained.as_deref().cloned(),
            last_commit: Mutex::default(),
            pauses,
            turns: Arc::new(Semaphore::new(TURNS)),
            blocked_turns: Arc::new(Semaphore::new(blocked_max.min(1 << 20) as usize)),
            reads: ReadThreads::new(),
            read_permits: Semaphore::new(read_threads::THREADS_MAX.max(cores)),
            unreserved_readers: Semaphore::new(UNRESERVED_READERS),
            ctx,
        }
    }

    /// Backs up the lines of incomplete records, which are restored without labels. It has no effect
    /// on a reader that another component runs, because none starts for a deleted log.
    pub fn enable_line_backups(&mut self) {
        if self.positions.lease().is_some() {
            self.held_lines = HeldLineStore::new(&self.ctx).map(Arc::new);
        }
    }

    /// Sets where a reader that another component runs finds and leaves its open files.
    pub fn retain_files_in(&mut self, retained: RetainedFiles) {
        self.retained = Some(retained);
    }

    fn last_commit(&self) -> Option<Instant> {
        *self.last_commit.lock()
    }

    /// Waits for the commits in flight. The WAL completes them even if their caller was cancelled.
    async fn wait_for_commits(&self) {
        // Earlier commits have finished even if this one fails.
        let _ = self.ctx.services().wal().commit(Vec::new()).await;
    }
}
