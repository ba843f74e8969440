//! Reads the CPU time of the thread that writes the WAL.

use std::{fs, path::PathBuf, time::Duration};

/// The name of the thread, as it appears in its `stat` file.
const THREAD_NAME: &str = " (wal-write) ";

/// The index of `utime` among the fields after the name. `stime` follows it.
const USER_TIME_FIELD: usize = 11;

/// The unit of both fields, `USER_HZ`. It does not depend on the timer frequency of the kernel.
const TICK_MILLISECONDS: u64 = 10;

/// The CPU clock of the WAL writer.
#[derive(Default)]
pub(super) struct WriterClock {
    stat_file: Option<PathBuf>,
    total: Duration,
}

impl WriterClock {
    /// Returns the CPU time since the previous call. It is zero without `/proc`.
    pub(super) fn take(&mut self) -> Duration {
        let total = self.read().unwrap_or(self.total);
        total.saturating_sub(std::mem::replace(&mut self.total, total))
    }

    fn read(&mut self) -> Option<Duration> {
        let read = |file: &PathBuf| parse_cpu_time(&fs::read_to_string(file).ok()?);
        if self.stat_file.is_none() {
            let threads = fs::read_dir("/proc/self/task").ok()?.flatten();
            let mut files = threads.map(|thread| thread.path().join("stat"));
            self.stat_file = files.find(|file| read(file).is_some());
        }
        read(self.stat_file.as_ref()?)
    }
}

/// Returns `None` for any other thread.
fn parse_cpu_time(stat: &str) -> Option<Duration> {
    let (_, fields) = stat.split_once(THREAD_NAME)?;
    let ticks = fields.split(' ').skip(USER_TIME_FIELD).take(2);
    let milliseconds = ticks.map(|ticks| ticks.parse::<u64>().ok()?.checked_mul(TICK_MILLISECONDS));
    milliseconds.sum::<Option<u64>>().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_the_user_and_system_time_of_the_writer() {
        let stat = "71 (wal-write) D 1 70 70 0 -1 4194368 9 0 2 0 120 35 7 7 20 0 14 0 5000";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1550)));
        assert_eq!(parse_cpu_time(&stat.replace("write", "keep")), None);
    }
}
