//! The upper bound for WAL performance: a plain file that is overwritten in checksummed groups,
//! with one fsync per group.

use std::{fmt, fs::File, os::unix::fs::FileExt, path::Path, time::Duration};

use rand::{RngCore, SeedableRng, rngs::StdRng};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::own_usage;
use crate::{Error, error::ErrorContext, histogram::LatencyHistogram};

/// The file size, larger than a disk's write cache.
const FILE_BYTES: usize = 256 << 20;

/// The results for one group size.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainFile {
    /// Bytes per group.
    pub group: usize,
    /// Groups written and synced.
    pub groups: u64,
    /// The total duration.
    pub wall: Duration,
    /// The CPU time used.
    pub cpu: Duration,
    /// Median latency per group.
    pub p50: Duration,
    /// 99th percentile latency per group.
    pub p99: Duration,
}

/// Writes groups to a file in `directory` for `duration`.
pub fn plain_file(directory: &Path, group: usize, duration: Duration) -> Result<PlainFile, Error> {
    let path = directory.join("plain-file");
    let operation = || format!("write {}", path.display());
    if group == 0 || group > FILE_BYTES {
        return Err(Error::new(format!(
            "the group size must be 1 to {FILE_BYTES} bytes, got {group}"
        )));
    }

    let file = File::create(&path).context(operation)?;
    let mut body = vec![0; group + size_of::<u64>()];
    StdRng::seed_from_u64(1).fill_bytes(&mut body);
    // Allocate all blocks first, as in a WAL that reuses its files.
    let slots = FILE_BYTES / body.len();
    for slot in 0..slots {
        write_group(&file, slot, &mut body).context(operation)?;
    }
    file.sync_all().context(operation)?;

    let latency = LatencyHistogram::default();
    let cpu = own_usage().cpu;
    let start = Instant::now();
    let mut groups = 0;
    while start.elapsed() < duration {
        let started_at = Instant::now();
        write_group(&file, groups % slots, &mut body).context(operation)?;
        file.sync_data().context(operation)?;
        latency.record(started_at.elapsed());
        groups += 1;
    }

    let wall = start.elapsed();
    std::fs::remove_file(&path).context(|| format!("remove {}", path.display()))?;
    Ok(PlainFile {
        group,
        groups: groups as u64,
        wall,
        cpu: own_usage().cpu.saturating_sub(cpu),
        p50: latency.quantile(0.5),
        p99: latency.quantile(0.99),
    })
}

fn write_group(file: &File, slot: usize, body: &mut [u8]) -> std::io::Result<()> {
    let (content, sum) = body.split_at_mut(body.len() - size_of::<u64>());
    sum.copy_from_slice(&xxh3_64(content).to_le_bytes());
    file.write_all_at(body, (slot * body.len()) as u64)
}

impl fmt::Display for PlainFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.groups as f64 * self.group as f64;
        write!(
            out,
            "plain file, groups of {} KiB: {:.0} MB/s, {:.2} CPU-s/GB, p50 {:.2?}, p99 {:.2?}",
            self.group >> 10,
            bytes / 1e6 / self.wall.as_secs_f64().max(1e-9),
            self.cpu.as_secs_f64() / (bytes / 1e9).max(1e-9),
            self.p50,
            self.p99
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_groups_and_removes_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let written = plain_file(directory.path(), 1 << 20, Duration::from_millis(1)).unwrap();
        assert!(written.groups > 0 && written.wall >= Duration::from_millis(1));
        assert!(written.p50 <= written.p99);
        assert!(plain_file(directory.path(), 0, Duration::ZERO).is_err());
        let left = std::fs::read_dir(directory.path()).unwrap().count();
        assert_eq!(left, 0, "the file is removed");
    }
}
