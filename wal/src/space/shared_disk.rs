//! The limits for a WAL whose file system has other users, and the space that they leave.

use crate::options::Options;
use crate::space::disk::DiskUsage;
use crate::space::mounts::is_file_system_root;

/// The bytes that the queues may hold in all, however little of the file system is free. Otherwise
/// another process could stop all delivery by filling the disk to the limit.
pub const GUARANTEED_BYTES: u64 = 128 << 20;

/// An amount of free space on a file system.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FreeSpace {
    /// A number of bytes.
    Bytes(u64),
    /// A percentage of the file system's current size.
    Percent(f64),
}

/// Limits that apply unless the WAL directory is the root of a whole file system.
///
/// They limit the shares of the queues in a [pool](crate::Queue::join_pool). Unlike
/// [`Options::budget_bytes`], they never shrink a backlog that exceeds them, and never evict an
/// orphaned queue.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct SharedDiskLimits {
    /// The space to leave free, once the queues hold [`GUARANTEED_BYTES`].
    pub min_free: Option<FreeSpace>,
    /// The limit on pending bytes if [`Options::budget_bytes`] is `None`.
    pub default_budget_bytes: Option<u64>,
}

impl SharedDiskLimits {
    /// Whether neither limit is set.
    pub fn is_empty(&self) -> bool {
        self.min_free.is_none() && self.default_budget_bytes.is_none()
    }

    /// The limits that apply to a WAL whose directory exists.
    pub(crate) fn applicable_to(mut self, options: &Options) -> Self {
        self.default_budget_bytes
            .take_if(|_| options.budget_bytes.is_some());
        self.min_free
            .take_if(|space| matches!(*space, FreeSpace::Bytes(0) | FreeSpace::Percent(0.0)));
        if self.is_empty() {
            return self;
        }

        let path = options.path.display();
        match is_file_system_root(&options.path) {
            Ok(false) => self,
            Ok(true) => {
                tracing::info!(
                    %path,
                    "the WAL has a dedicated volume; the limits for a shared file system do not apply"
                );
                Self::default()
            }
            Err(error) => {
                tracing::warn!(
                    %path,
                    %error,
                    "failed to check whether the WAL has a dedicated volume; assuming a shared file system"
                );
                self
            }
        }
    }

    /// The space within these limits. `buffered_bytes` are only in the preallocated segments so far,
    /// and need disk space at their checkpoint.
    pub(crate) fn space(&self, disk: Option<DiskUsage>, buffered_bytes: u64) -> SharedDiskSpace {
        let surplus = self.min_free.zip(disk).map(|(min_free, disk)| {
            let min_free = match min_free {
                FreeSpace::Bytes(bytes) => bytes,
                FreeSpace::Percent(percent) => (disk.size as f64 * percent / 100.0) as u64,
            };
            i128::from(disk.free) - i128::from(min_free) - i128::from(buffered_bytes)
        });
        SharedDiskSpace {
            budget_bytes: self.default_budget_bytes.unwrap_or(u64::MAX),
            surplus_bytes: surplus.unwrap_or(u64::MAX.into()),
        }
    }
}

/// The space within the [`SharedDiskLimits`] at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedDiskSpace {
    budget_bytes: u64,
    /// Free disk space above the minimum. It is negative below the minimum.
    surplus_bytes: i128,
}

impl SharedDiskSpace {
    /// The space after `bytes` more are written.
    pub(crate) fn after_writing(mut self, bytes: u64) -> Self {
        self.surplus_bytes -= i128::from(bytes);
        self
    }

    /// Free disk space above the minimum.
    pub(crate) fn surplus_bytes(self) -> u64 {
        u64::try_from(self.surplus_bytes).unwrap_or(0)
    }

    /// The bytes that may be added to `live_bytes`.
    pub(crate) fn free_bytes(self, live_bytes: u64) -> u64 {
        let guaranteed = GUARANTEED_BYTES.saturating_sub(live_bytes);
        let disk = self.surplus_bytes().max(guaranteed);
        disk.min(self.budget_bytes.saturating_sub(live_bytes))
    }

    /// The bytes that the queues may hold however full the disk is.
    pub(crate) fn guaranteed_bytes(self) -> u64 {
        self.budget_bytes.min(GUARANTEED_BYTES)
    }

    /// Whether the queues have only [`GUARANTEED_BYTES`] for lack of free space.
    pub(crate) fn is_only_guaranteed(self, live_bytes: u64) -> bool {
        self.budget_bytes > GUARANTEED_BYTES
            && self.surplus_bytes + i128::from(live_bytes) <= i128::from(GUARANTEED_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn guaranteed_bytes_are_a_minimum_and_not_an_addition() {
        let limits = SharedDiskLimits {
            min_free: Some(FreeSpace::Percent(16.0)),
            default_budget_bytes: Some(2000 * MIB),
        };
        // The minimum is 1,600 MiB.
        for (free, buffered, live, room, is_only_guaranteed) in [
            (9000, 0, 500, 1500, false),
            (2600, 0, 0, 1000, false),
            (2600, 30, 30, 970, false),
            (1650, 0, 0, 128, true),
            (1000, 0, 100, 28, true),
            (1600, 0, 900, 0, false),
            (1000, 0, 400, 0, true),
        ] {
            let disk = DiskUsage {
                free: free * MIB,
                size: 10_000 * MIB,
            };
            let space = limits.space(Some(disk), buffered * MIB);
            let live = live * MIB;
            assert_eq!(
                (space.free_bytes(live), space.is_only_guaranteed(live)),
                (room * MIB, is_only_guaranteed),
                "{free} MiB free"
            );
        }
    }
}
