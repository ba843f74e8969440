//! Warns that the WAL can fill a disk that it shares with the host's workloads.

use std::sync::Once;

use engine::graph::ComponentContext;

/// Logs once per process, because the flag applies to all components and cannot be reloaded.
pub(super) fn warn_if_unlimited(ctx: &ComponentContext) {
    static WARNING: Once = Once::new();

    let wal = ctx.services().opened_wal();
    if wal.is_some_and(|wal| wal.budget_bytes().is_none() && wal.shared_disk_limits().is_empty()) {
        WARNING.call_once(|| {
            tracing::warn!(
                component = %ctx.id(),
                "tailing files without --storage.budget: during a backend outage the WAL can fill \
                 the disk, which makes the kubelet evict pods; set a limit such as \
                 --storage.budget=2GiB"
            );
        });
    }
}
