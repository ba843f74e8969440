//! Collects the resource usage of process groups, named as in ncabatoff's `process-exporter`.
//!
//! The kernel discards a process's counters when it exits. Group counters therefore accumulate the
//! increases between scans, so that they never decrease.

mod group;
mod matcher;
mod read;
mod track;

use std::path::PathBuf;

use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;

pub use self::matcher::{Name, ProcessAttributes, ProcessMatcher};
use self::{
    group::ProcessGroups,
    track::{ProcessTracker, ScanResult},
};
use crate::{files::count, page::ExpositionWriter};

/// A scan cannot start because the previous one has not finished.
#[derive(Debug, thiserror::Error)]
#[error("the previous process scan is still blocked in the kernel")]
pub struct ScanBlockedError;

/// Options of the process collector.
#[derive(Clone, Debug, Default)]
pub struct ProcessOptions {
    /// Mount point of the host's procfs.
    pub proc: PathBuf,
    /// Selects processes and their groups. The first match wins.
    pub matchers: Vec<ProcessMatcher>,
    /// Whether unmatched processes join their parent's group.
    pub children: bool,
    /// Whether to collect metrics per thread name.
    pub threads: bool,
    /// Whether to collect proportional memory, which is expensive for the kernel.
    pub shared_memory: bool,
    /// Whether to recheck unmatched processes on every scan.
    pub recheck: bool,
    /// Whether to remove a group when its last process exits.
    pub forget_empty: bool,
}

/// The process collector.
#[derive(Debug)]
pub struct ProcessCollector {
    options: ProcessOptions,
    state: Mutex<CollectorState>,
}

#[derive(Debug)]
struct CollectorState {
    tracker: ProcessTracker,
    groups: ProcessGroups,
    faults: ErrorCounts,
}

/// Error counters.
#[derive(Clone, Copy, Debug, Default)]
struct ErrorCounts {
    /// Scans that failed completely.
    scans: u64,
    /// Existing processes that could not be read.
    processes: u64,
    /// Processes that could be read only in part.
    parts: u64,
}

impl ProcessCollector {
    /// Creates the collector. Only usage from now on is counted.
    pub fn new(options: ProcessOptions) -> Self {
        let state = Mutex::new(CollectorState {
            tracker: ProcessTracker::new(),
            groups: ProcessGroups::default(),
            faults: ErrorCounts::default(),
        });
        Self { options, state }
    }

    /// Scans processes and writes all metrics. This blocks on procfs.
    ///
    /// # Errors
    /// Fails if the previous scan is still blocked, because this one would block too.
    pub fn collect(&self, exposition: &mut Exposition) -> Result<(), ScanBlockedError> {
        let mut state = self.state.try_lock().ok_or(ScanBlockedError)?;

        let CollectorState {
            tracker,
            groups,
            faults,
        } = &mut *state;
        let mut page = ExpositionWriter::new(exposition);
        match tracker.scan(&self.options) {
            Ok(ScanResult {
                processes,
                unreadable,
                partial,
            }) => {
                faults.processes += unreadable;
                faults.parts += partial;
                groups.update(&processes, self.options.forget_empty);
                groups.write_metrics(&mut page, &self.options);
            }
            Err(error) => {
                faults.scans += 1;
                tracing::warn!("failed to scan processes: {error}");
            }
        }
        faults.write_metrics(&mut page);
        Ok(())
    }
}

impl ErrorCounts {
    fn write_metrics(self, page: &mut ExpositionWriter) {
        for (name, help, value) in [
            (
                "namedprocess_scrape_errors",
                "Number of process scans that failed.",
                self.scans,
            ),
            (
                "namedprocess_scrape_procread_errors",
                "Number of times a process could not be read.",
                self.processes,
            ),
            (
                "namedprocess_scrape_partial_errors",
                "Number of times a process could be read only in part.",
                self.parts,
            ),
        ] {
            page.counter(name, help, &[], count(value));
        }
    }
}

#[cfg(test)]
mod tests;
