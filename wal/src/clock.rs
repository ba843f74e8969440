//! The clock that measures ages, which setting the wall clock does not affect.
//!
//! Records store wall-clock times, because backends and other nodes need those. The `clock` file
//! relates them to *steady time*, which counts only the time that is known to have passed. Earlier
//! releases ignore the file, and without it ages count from when the WAL is opened.

mod history;
mod reading;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;

use self::history::{ClockHistory, SAVE_INTERVAL_MS};
pub use self::reading::ClockReading;
use crate::atomic_file::replace_file;
use crate::atomic_file::sync_directory;

const FILE_NAME: &str = "clock";

/// A wall-clock time that is stored in a record. The sequence tells apart the times that a clock
/// shows twice after it was set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordTime {
    pub(crate) sequence: u64,
    pub(crate) wall_ms: u64,
}

pub(crate) struct AgeClock {
    directory: PathBuf,
    /// No other lock is taken, and no I/O is done, while this one is held.
    history: Mutex<ClockHistory>,
    /// The steady time of the last save, or `None` if the file lacks a period. Locked while saving.
    saved_ms: Mutex<Option<u64>>,
}

impl AgeClock {
    /// Continues the history in a WAL's directory. It writes nothing.
    pub(crate) fn load(directory: &Path, next_sequence: u64) -> Self {
        let path = directory.join(FILE_NAME);
        let stored = fs::read(&path).and_then(|bytes| {
            ClockHistory::decode(&bytes).ok_or_else(|| io::Error::other("the file is corrupt"))
        });

        // Without an ID, no restart is known to be within one boot.
        let boot_id = fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let reading = read_clocks(directory);
        let history = match stored {
            Ok(mut history) => {
                history.resume(boot_id, reading, next_sequence);
                history
            }
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    let path = path.display();
                    tracing::warn!(%path, %error, "failed to read the WAL's clock history; the age of queued data counts from now");
                }
                ClockHistory::new(boot_id, reading, next_sequence)
            }
        };
        Self {
            directory: directory.to_owned(),
            history: Mutex::new(history),
            saved_ms: Mutex::new(None),
        }
    }

    /// The current steady time.
    pub(crate) fn now_ms(&self) -> u64 {
        let reading = read_clocks(&self.directory);
        self.history.lock().now_ms(reading)
    }

    /// The steady time of a stored time. If it is uncertain, this is the latest possible one.
    pub(crate) fn steady_ms(&self, time: RecordTime) -> u64 {
        self.history.lock().steady_ms(time)
    }

    /// The time that is known to have passed since a stored time.
    pub(crate) fn age(&self, time: RecordTime) -> Duration {
        Duration::from_millis(self.now_ms().saturating_sub(self.steady_ms(time)))
    }

    /// The most time that may have passed since a stored time, according to either clock.
    pub(crate) fn age_max(&self, time: RecordTime) -> Duration {
        let wall_ms = read_clocks(&self.directory).wall_ms.cast_unsigned();
        let wall_age = Duration::from_millis(wall_ms.saturating_sub(time.wall_ms));
        self.age(time).max(wall_age)
    }

    /// A stored time plus the steps that the wall clock has made since.
    pub(crate) fn corrected_ms(&self, time: RecordTime) -> u64 {
        self.history.lock().corrected_ms(time)
    }

    /// Checks the wall clock for a step, and returns the steady time. The writer calls it before each
    /// group, so the history covers every stored time.
    pub(crate) fn observe(&self, next_sequence: u64) -> u64 {
        let reading = read_clocks(&self.directory);
        let mut history = self.history.lock();
        let step_ms = history.observe(reading, next_sequence);
        let now_ms = history.now_ms(reading);
        drop(history);

        if let Some(step_ms) = step_ms {
            let seconds = step_ms / 1000;
            tracing::warn!(
                seconds,
                "the system clock was set; the age of queued data excludes the step"
            );
            self.save();
        }
        now_ms
    }

    /// Saves the history if the last attempt failed, or if a power cut would lose too much time.
    pub(crate) fn save_if_due(&self) {
        let saved_ms = *self.saved_ms.lock();
        if saved_ms.is_none_or(|saved_ms| self.now_ms() >= saved_ms + SAVE_INTERVAL_MS) {
            self.save();
        }
    }

    /// Saves the history. A full disk must not stop the WAL, so a failure is only retried.
    pub(crate) fn save(&self) {
        let mut saved_ms = self.saved_ms.lock();
        let reading = read_clocks(&self.directory);
        let history = self.history.lock();
        let (bytes, now_ms) = (history.encode(reading), history.now_ms(reading));
        drop(history);

        *saved_ms = match self.write(&bytes) {
            Ok(()) => Some(now_ms),
            Err(error) => {
                tracing::debug!(%error, "failed to save the WAL's clock history");
                None
            }
        };
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let path = self.directory.join(FILE_NAME);
        replace_file(&path, 0o666, |file| file.write_all(bytes))?;
        sync_directory(&self.directory)
    }
}

/// Tests shift the clocks of one WAL, by its directory.
fn read_clocks(#[cfg_attr(not(test), expect(unused_variables))] directory: &Path) -> ClockReading {
    let reading = ClockReading::now();
    #[cfg(test)]
    let reading = crate::tests::clock::shift(directory, reading);
    reading
}
