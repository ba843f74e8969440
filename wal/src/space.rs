//! Decides which commits the WAL has space for, and which records it drops to make space.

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
