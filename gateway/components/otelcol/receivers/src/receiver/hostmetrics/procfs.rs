//! Reads the host's `/proc`.

use std::{
    collections::HashMap,
    env, fs, io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use collectors::unix::HostPaths;

use crate::polling::scrape::PointValue;

/// `USER_HZ`, the unit of times in `/proc` on all supported architectures.
pub(super) const TICKS_PER_SECOND: f64 = 100.0;

#[derive(Debug, thiserror::Error)]
#[error("failed to read {}: {source}", .path.display())]
pub(super) struct ReadError {
    pub(super) path: PathBuf,
    pub(super) source: io::Error,
}

pub(super) struct HostFiles {
    pub(super) paths: HostPaths,
    /// Cached, because the kernel's value follows adjustments of the clock.
    boot_time: OnceLock<Option<u64>>,
}

impl HostFiles {
    pub(super) fn new(root: &str) -> Self {
        let root = Path::new("/").join(root);
        let proc = env::var_os("HOST_PROC").map_or_else(|| root.join("proc"), PathBuf::from);
        Self {
            paths: HostPaths {
                proc,
                root,
                ..HostPaths::default()
            },
            boot_time: OnceLock::new(),
        }
    }

    pub(super) fn read(&self, name: &str) -> Result<String, ReadError> {
        let path = self.paths.proc.join(name);
        let bytes = fs::read(&path).map_err(|source| ReadError { path, source })?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Reads a file with lines such as `MemFree: 12 kB` or `pgfault 7`. Sizes are in bytes.
    pub(super) fn counters(&self, name: &str) -> Result<NamedCounters, ReadError> {
        let text = self.read(name)?;
        let pairs = text.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            let key = words.next()?.trim_end_matches(':');
            let value: u64 = words.next()?.split('/').next()?.parse().ok()?;
            let unit = if words.next() == Some("kB") { 1024 } else { 1 };
            Some((key.to_owned(), value.saturating_mul(unit)))
        });
        Ok(NamedCounters(pairs.collect()))
    }

    /// In Unix nanoseconds.
    pub(super) fn boot_time(&self) -> Option<u64> {
        *self.boot_time.get_or_init(|| {
            self.counters("stat")
                .ok()?
                .get("btime")?
                .checked_mul(1_000_000_000)
        })
    }

    pub(super) fn uptime(&self) -> Result<f64, ReadError> {
        Ok(Columns::new(&self.read("uptime")?).float(0))
    }

    pub(super) fn cpu_count(&self) -> Result<usize, ReadError> {
        Ok(cpu_rows(&self.read("stat")?).count())
    }

    pub(super) fn pids(&self) -> Result<Vec<u32>, ReadError> {
        let path = self.paths.proc.clone();
        let entries = fs::read_dir(&path).map_err(|source| ReadError { path, source })?;
        Ok(entries
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
            .collect())
    }
}

/// The rows of single CPUs in `/proc/stat`.
pub(super) fn cpu_rows(stat: &str) -> impl Iterator<Item = Columns<'_>> {
    stat.lines()
        .filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "))
        .map(Columns::new)
}

#[derive(Default)]
pub(super) struct NamedCounters(HashMap<String, u64>);

impl NamedCounters {
    pub(super) fn get(&self, key: &str) -> Option<u64> {
        self.0.get(key).copied()
    }

    pub(super) fn or_zero(&self, key: &str) -> u64 {
        self.get(key).unwrap_or_default()
    }

    pub(super) fn field(&self, key: &str) -> Option<PointValue> {
        self.get(key).map(PointValue::from)
    }
}

/// A line that is split at whitespace. In the catalog, its fields are indexes from 0.
pub(super) struct Columns<'a>(Vec<&'a str>);

impl<'a> Columns<'a> {
    pub(super) fn new(line: &'a str) -> Self {
        Self(line.split_whitespace().collect())
    }

    pub(super) fn text(&self, index: usize) -> &'a str {
        self.0.get(index).copied().unwrap_or_default()
    }

    /// Columns that an older kernel lacks are 0.
    pub(super) fn float(&self, index: usize) -> f64 {
        self.text(index).parse().unwrap_or_default()
    }

    pub(super) fn field(&self, key: &str) -> Option<PointValue> {
        PointValue::parse(self.text(key.parse().ok()?))
    }

    pub(super) fn scaled_field(&self, key: &str, scale: impl Fn(f64) -> f64) -> Option<PointValue> {
        Some(scale(self.text(key.parse().ok()?).parse().ok()?).into())
    }
}
