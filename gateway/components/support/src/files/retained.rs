//! Keeps files open while it is unknown whether a new configuration reads them, and accounts for
//! those that it does not.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::Labels,
    graph::{ComponentContext, ConfigRevision, Fanout},
    services::Services,
};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tail::FileRegistry;

use super::{
    file_positions::{TailerKey, from_numbers},
    incomplete_logs_counter,
    open_file::OpenFile,
};
use crate::source_output::SourceOutput;

/// An open file that is not being read.
pub(super) struct SuspendedFile {
    pub(super) labels: Labels,
    pub(super) open: OpenFile,
    pub(super) committed: Option<[u64; 5]>,
    /// The configuration that selected it.
    pub(super) revision: ConfigRevision,
    /// Whether discovery had already removed its target.
    pub(super) is_finishing: bool,
    /// Whether it is finishing and matched the source's own patterns.
    pub(super) had_pattern: bool,
}

pub(super) type SuspendedFiles = BTreeMap<TailerKey, SuspendedFile>;

/// Closes files that have not been read to their end, and counts what remains.
#[derive(Clone)]
pub(super) struct FileCloser {
    output: SourceOutput,
    pub(super) incomplete_files: Counter,
    unread_bytes: Counter,
    component: Arc<str>,
    services: Services,
}

impl FileCloser {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            // The component's reload state can own this, so it must not refer to any port.
            output: SourceOutput::to(ctx, Fanout::default()),
            incomplete_files: incomplete_logs_counter(ctx),
            unread_bytes: ctx.services().unread_log_bytes().clone(),
            component: ctx.id().clone(),
            services: ctx.services().clone(),
        }
    }

    /// Closes a file, and counts the lines that cannot be read again. Blocks.
    pub(super) fn abandon(&self, path: &str, mut file: OpenFile, committed: Option<[u64; 5]>) {
        let backup = file.lines.take_backup();
        let lines = file.abandon(path, committed.map(from_numbers));
        if lines > 0 {
            tracing::error!(
                component = %self.component, path, lines,
                "dropping the remaining lines of a deleted file (reason=file_deleted)"
            );
            self.incomplete_files.inc();
            self.output.dropped([("file_deleted", lines)].into());
        } else if let Some(backup) = backup
            && self.is_shutdown()
        {
            backup.keep();
        }
    }

    /// Closes files at their committed positions. Unless the next run continues there, their unread
    /// bytes are counted. Blocks.
    pub(super) fn stop(&self, files: SuspendedFiles) {
        for (TailerKey { path, .. }, mut file) in files {
            let bytes = file.open.poll_unread_bytes();
            if bytes > 0 && !self.is_shutdown() {
                tracing::info!(
                    component = %self.component, path, unread_bytes = bytes,
                    "stopped reading a file that is no longer configured"
                );
                self.unread_bytes.inc_by(bytes);
            }
            self.abandon(&path, file.open, file.committed);
        }
    }

    fn is_shutdown(&self) -> bool {
        self.services.shutdown().limits().is_some()
    }
}

/// The open files that one reader leaves to the next. Those that none takes over are counted as
/// unread when the last clone is dropped.
#[derive(Clone, Default)]
pub struct RetainedFiles(Arc<Mutex<RetainedState>>);

#[derive(Default)]
struct RetainedState {
    files: SuspendedFiles,
    known: Vec<Arc<FileRegistry>>,
    closer: Option<FileCloser>,
}

impl RetainedFiles {
    pub(super) fn put(
        &self,
        files: SuspendedFiles,
        known: Vec<Arc<FileRegistry>>,
        closer: FileCloser,
    ) {
        *self.0.lock() = RetainedState {
            files,
            known,
            closer: Some(closer),
        };
    }

    pub(super) fn take(&self) -> (SuspendedFiles, Vec<Arc<FileRegistry>>) {
        let mut state = std::mem::take(&mut *self.0.lock());
        (
            std::mem::take(&mut state.files),
            std::mem::take(&mut state.known),
        )
    }
}

impl Drop for RetainedState {
    fn drop(&mut self) {
        let files = std::mem::take(&mut self.files);
        let Some(closer) = self.closer.take().filter(|_| !files.is_empty()) else {
            return;
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if !closer.is_shutdown() => {
                runtime.spawn_blocking(move || closer.stop(files));
            }
            // The counts must be in the WAL before it closes.
            _ => closer.stop(files),
        }
    }
}
