//! Decides which commits the WAL has space for, and which records it drops to make space.
//!
//! # When a commit is admitted
//!
//! A commit is admitted if it passes every check, in this order. A check of a queue applies to each
//! of the commit's queues, and one failure refuses the whole commit with a [`CommitError`]. Amounts
//! include the commits that are already in the same group, and those of a queue include its sibling.
//!
//! | # | Check | Passes if | Skipped for | Drops to make space, in order | Error |
//! |--:|---|---|---|---|---|
//! | 1 | Size | The commit has at most [`COMMIT_BYTES_MAX`]. | | | `TooLarge` |
//! | 2 | Memory | The commits that wait for the writer fit in [`Options::waiting_bytes_max`], or no other waits. | | | `Unavailable` |
//! | 3 | Store | The store does not await reopening after a failed write. | | | `Unavailable` |
//! | 4 | [Disk reserve](disk) | The reserve is free, apart from the segments and a running compaction's output. | | Only for later commits: expendable records; orphans, if any commit of the group cannot be retried | `DiskFull` |
//! | 5 | Queue | The queue exists. | | | `QueueRemoved` |
//! | 6 | Queue limits | The pending and new bytes, records and items fit in the [`QueueLimits`]. With `DropOldest`, all queues of the destination count. A commit that alone exceeds a limit passes if the queue is in a pool, and is empty or below that limit. | Unlimited handles | Oldest records | `QueueFull`, or `TooLarge` if the commit alone exceeds a limit of a queue without a pool |
//! | 7 | Queue age | The oldest pending record is within [`QueueLimits::age`]. | Unlimited handles; `DropOldest` | | `QueueFull` |
//! | 8 | [Maintenance](store_space) | Compaction keeps up, or the queue's pool has no large backlog. For an expendable queue, the backlog is the pool's expendable records. | Unlimited handles; transfers; queues without a share | | `CompactionBehind` |
//! | 9 | [Fair share](fair_share) | The commit fits in the queue's share of the space that the budget and the disk leave. So does any commit to an empty pool, a transfer to an empty queue, and a transfer to the staging pool that fits in that space together with the queue. A queue that holds little has an allowance, and [expendable] queues use the free part of their pool's share. | Unlimited handles; queues without a share | Expendable records; orphans, if the commit cannot be retried and the WAL is short of space; oldest records | `LogFull` |
//! | 10 | Budget | The pending and new bytes fit in [`Options::budget_bytes`]. Orphans can raise it by up to an eighth, and the keys of very small records lower it. | Commits whose queues all have a share | Expendable records; orphans, if the commit cannot be retried; the oldest records of the slowest queue, if [`Options::policy`] is `DropOldest` | `LogFull`, or `TooLarge` if the commit alone exceeds the budget |
//! | 11 | [Shared disk](shared_disk_admission) | The commit fits in the queue's share of the space within the [`SharedDiskLimits`], in the guarantee for staging or the allowance for small queues, or in the queue's [drain credit](drain_credit). | Unlimited handles; queues without a share; a dedicated volume; limits that leave at least as much space as the budget and the disk | Expendable records; oldest records | `LogFull` |
//!
//! `Wal::submit` makes checks 1 and 2, `WalWriter::ensure_writable` 3 and 4, and [`admission`] the
//! others. A duplicate of an earlier commit is acknowledged after check 4.
//!
//! After a drop for check 6, 9 or 10, the checks start again at 5. A drop for check 9 is an exchange
//! for the commit, so that queue then skips 8 and 9, and the commit skips 11.
//!
//! # Terms
//!
//! - A queue has a *share* if it is a member of a [pool], or is expendable in one.
//! - *Unlimited handles* come from [`Queue::unlimited`], and *transfers* from [`Queue::for_transfer`]
//!   and [`Queue::for_move`]. A commit *cannot be retried* if it uses [`Queue::without_retry`].
//! - *Expendable records* are those of [`Queue::make_expendable`] and [`Queue::make_capped`].
//! - *Orphans* are the records of queues that are marked with [`Queue::set_orphaned`].
//! - A queue's *oldest records* are dropped only if its policy is [`Policy::DropOldest`], and the
//!   commit does not use [`Queue::for_move`]. In a destination's pool, the largest queue drops first.
//!
//! # Between commits
//!
//! The housekeeping thread expires old records, enforces the [cap] on capped queues, and
//! [reclaims](reclaim) the disk space of acknowledged records. [`store_plan`] sizes the compactions
//! for that. [`forecast`] reports when a queue will have used up its share.
//!
//! [`COMMIT_BYTES_MAX`]: crate::COMMIT_BYTES_MAX
//! [`CommitError`]: crate::CommitError
//! [`Options::budget_bytes`]: crate::Options::budget_bytes
//! [`Options::policy`]: crate::Options::policy
//! [`Options::waiting_bytes_max`]: crate::Options::waiting_bytes_max
//! [`Policy::DropOldest`]: crate::Policy::DropOldest
//! [`Queue::for_move`]: crate::Queue::for_move
//! [`Queue::for_transfer`]: crate::Queue::for_transfer
//! [`Queue::make_capped`]: crate::Queue::make_capped
//! [`Queue::make_expendable`]: crate::Queue::make_expendable
//! [`Queue::set_orphaned`]: crate::Queue::set_orphaned
//! [`Queue::unlimited`]: crate::Queue::unlimited
//! [`Queue::without_retry`]: crate::Queue::without_retry
//! [`QueueLimits`]: crate::QueueLimits
//! [`QueueLimits::age`]: crate::QueueLimits::age
//! [`SharedDiskLimits`]: crate::SharedDiskLimits

mod admission;
pub(crate) mod cap;
pub(crate) mod disk;
pub(crate) mod drain_credit;
mod eviction;
mod expendable;
pub(crate) mod fair_share;
pub(crate) mod forecast;
mod mounts;
pub(crate) mod pool;
pub(crate) mod reclaim;
pub(crate) mod shared_disk;
pub(crate) mod shared_disk_admission;
mod store_plan;
pub(crate) mod store_space;
