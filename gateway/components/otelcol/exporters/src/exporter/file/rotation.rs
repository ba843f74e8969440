//! Renames full files and deletes old ones.

use std::{fs, io, path::Path};

use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};

use super::writer::directory_of;

const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

const DEFAULT_MEGABYTES: u64 = 100;

/// Renames a full file to `NAME-TIME.EXTENSION`, and then deletes the rotated files that exceed the
/// limits.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct RotationBlock {
    /// Whether file names use local time instead of UTC.
    #[attr(default = false)]
    localtime: bool,
    /// Maximum number of rotated files; 0 is unlimited.
    #[attr(default = 100)]
    max_backups: u64,
    /// Maximum age of rotated files in days; 0 is unlimited.
    #[attr(default = 0)]
    max_days: u32,
    /// Maximum size of a file in MiB; 0 selects the default. A larger request gets its own file.
    #[attr(default = 100)]
    max_megabytes: u64,
}

impl RotationBlock {
    /// Rotation that deletes no file.
    pub(super) const KEEP_ALL: Self = Self {
        localtime: false,
        max_backups: 0,
        max_days: 0,
        max_megabytes: 0,
    };

    pub(super) fn bytes_max(&self) -> u64 {
        let megabytes = if self.max_megabytes == 0 {
            DEFAULT_MEGABYTES
        } else {
            self.max_megabytes
        };
        megabytes.saturating_mul(1 << 20)
    }

    pub(super) fn rotate(&self, path: &Path, now: Timestamp) -> io::Result<()> {
        let zone = if self.localtime {
            TimeZone::system()
        } else {
            TimeZone::UTC
        };
        let now = zone.to_datetime(now);
        let prefix = format!("{}-", path.file_stem().unwrap_or_default().display());
        let suffix = path
            .extension()
            .map_or_else(String::new, |extension| format!(".{}", extension.display()));
        let time_of = |backup: &Path| {
            let time = backup
                .file_name()?
                .to_str()?
                .strip_prefix(&prefix)?
                .strip_suffix(&suffix)?;
            DateTime::strptime(TIME_FORMAT, time).ok()
        };

        let mut backups = Vec::new();
        for entry in fs::read_dir(directory_of(path))? {
            let backup = entry?.path();
            backups.extend(time_of(&backup).map(|time| (time, backup)));
        }
        backups.sort();

        // The name must be new and sort last, even if the clock has gone back.
        let time = backups.last().map_or(now, |(newest, _)| {
            now.max(newest.saturating_add(SignedDuration::from_millis(1)))
        });
        fs::rename(
            path,
            path.with_file_name(format!("{prefix}{}{suffix}", time.strftime(TIME_FORMAT))),
        )?;

        let age_max = SignedDuration::from_hours(24 * i64::from(self.max_days));
        for (newer, (time, backup)) in (1..).zip(backups.iter().rev()) {
            let is_surplus = self.max_backups > 0 && self.max_backups <= newer;
            let is_expired = self.max_days > 0 && now.duration_since(*time) > age_max;
            if (is_surplus || is_expired)
                && let Err(error) = fs::remove_file(backup)
            {
                tracing::warn!(path = %backup.display(), "failed to delete a rotated file: {error}");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rotates on each of these days, and returns the names of the files that remain.
    fn remaining_files(block: &str, days: &[i64]) -> Vec<String> {
        let rotation: RotationBlock = support::testing::decode(block).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.json");
        fs::write(path.with_file_name("a-other.json"), "").unwrap();
        for day in days {
            fs::write(&path, "").unwrap();
            rotation
                .rotate(&path, Timestamp::from_second(day * 86_400).unwrap())
                .unwrap();
        }
        let entries = fs::read_dir(directory.path()).unwrap();
        let mut names: Vec<_> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        assert_eq!(names.pop().unwrap(), "a-other.json");
        names
    }

    #[test]
    fn keeps_the_newest_files_when_the_clock_stops_or_goes_back() {
        assert_eq!(
            remaining_files("max_backups = 2", &[1, 1, 0]),
            [
                "a-1970-01-02T00-00-00.001.json",
                "a-1970-01-02T00-00-00.002.json"
            ]
        );
    }

    #[test]
    fn deletes_expired_files() {
        assert_eq!(
            remaining_files("max_days = 2\nmax_backups = 0", &[0, 2, 3]),
            [
                "a-1970-01-03T00-00-00.000.json",
                "a-1970-01-04T00-00-00.000.json"
            ]
        );
    }
}
