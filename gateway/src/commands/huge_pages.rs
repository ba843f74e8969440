//! Controls transparent huge pages.
//!
//! The allocator does not request 2 MiB pages, but many systems enable them by default. They save a
//! few percent of CPU time under load, but quadruple the resident memory of a mostly idle gateway.

use std::time::Duration;

use rustix::thread::disable_transparent_huge_pages;

use crate::batch::MemoryBudget;

/// How often to check for load.
const INTERVAL: Duration = Duration::from_secs(1);

/// In-flight bytes that count as load. Host metrics alone use about 1% of this.
const LOAD_BYTES: u64 = 1 << 20;

/// Below this memory limit, partly used huge pages would take too much of it.
const MEMORY_LIMIT_MIN: u64 = 1 << 30;

/// Disables huge pages. Call this first in `main`, because huge pages that are already mapped
/// remain.
pub fn disable_huge_pages() {
    allow_huge(false);
}

/// Enables huge pages once the gateway is under load.
pub(super) async fn enable_under_load(memory: MemoryBudget, memory_limit: u64) {
    if memory_limit < MEMORY_LIMIT_MIN {
        return;
    }
    while memory.used() < LOAD_BYTES {
        tokio::time::sleep(INTERVAL).await;
    }
    allow_huge(true);
}

fn allow_huge(are_allowed: bool) {
    if let Err(error) = disable_transparent_huge_pages(!are_allowed) {
        tracing::debug!("cannot configure transparent huge pages: {error}");
    }
}
