//! Warns when the WAL is on a file system that does not outlive the host or the container.

use std::path::Path;

/// Magic numbers from `statfs(2)`, with the name of the file system and the event that erases it.
const EPHEMERAL: [(u32, &str, &str); 3] = [
    (
        0x0102_1994,
        "tmpfs",
        "the host restarts or the pod is deleted",
    ),
    (0x8584_58f6, "ramfs", "the host restarts"),
    (0x794c_7630, "overlayfs", "the container is replaced"),
];

/// Logs a warning if `path` is on such a file system.
pub(super) fn warn_if_ephemeral(path: &Path) {
    let Ok(stat) = rustix::fs::statfs(path) else {
        return;
    };
    let found = EPHEMERAL
        .iter()
        .find(|(magic, ..)| *magic == stat.f_type as u32);
    if let Some((_, name, event)) = found {
        tracing::warn!(
            path = %path.display(),
            "the WAL is on {name}, so queued data and read positions are lost when {event}; set \
             --storage.path to a persistent volume"
        );
    }
}
