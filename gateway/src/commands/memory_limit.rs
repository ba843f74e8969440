//! Keeps the state budget within the memory that the process may use (`--memory.limit`).

use std::{fs, path::Path, time::Duration};

use engine::services::StateBudget;
use tokio::time::Instant;

use crate::cli::RunOptions;

/// How often the limit is read again, because a running container can be resized.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Configures the budget, and returns the function that receives the resident memory in bytes.
pub(super) fn limit_state(
    budget: StateBudget,
    options: &RunOptions,
) -> impl FnMut(u64) + Send + use<> {
    let fixed = options.state_budget;
    let configured = options.memory_limit;
    if let Some(bytes) = fixed {
        budget.set_limit(bytes);
    }
    let read = move || configured.or_else(|| memory_limit(Path::new("/")));
    let mut limit = read();
    let mut read_at = Instant::now();
    move |resident| {
        if read_at.elapsed() >= REFRESH_INTERVAL {
            limit = read().or(limit);
            read_at = Instant::now();
        }
        if let (None, Some(limit)) = (fixed, limit) {
            budget.follow_process(resident, limit);
        }
    }
}

/// The budget that determines when the allocator purges freed memory. With more than half of the
/// limit, freed memory would count against the state of components, or exhaust the container.
pub(super) fn purge_budget(budget: u64, configured_limit: Option<u64>) -> u64 {
    let limit = configured_limit.or_else(|| memory_limit(Path::new("/")));
    limit.map_or(budget, |limit| budget.min(limit / 2))
}

/// The smallest of the host's memory and the limits of the process's cgroup and its ancestors.
fn memory_limit(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let host = read(Path::new("proc/meminfo"))
        .split_once("MemTotal:")
        .and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<u64>().ok());
    let mut limits = Vec::from_iter(host.map(|kibibytes| kibibytes << 10));
    for line in read(Path::new("proc/self/cgroup")).lines() {
        let (mount, group, file) = match (line.strip_prefix("0::/"), line.split_once(":memory:/")) {
            (Some(group), _) => ("sys/fs/cgroup", group, "memory.max"),
            (_, Some((_, group))) => ("sys/fs/cgroup/memory", group, "memory.limit_in_bytes"),
            _ => continue,
        };
        for group in Path::new(group).ancestors() {
            let text = read(&Path::new(mount).join(group).join(file));
            limits.extend(text.trim().parse::<u64>().ok());
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_limit_lowers_the_purge_budget() {
        assert_eq!(purge_budget(256, Some(200)), 100);
        assert_eq!(purge_budget(256, Some(1024)), 256);
    }

    #[test]
    fn smallest_limit_of_host_and_cgroups_applies() {
        let root = tempfile::tempdir().unwrap();
        for (file, text, expected) in [
            ("proc/self/cgroup", "4:memory:/docker/a\n0::/pod/a\n", None),
            ("proc/meminfo", "MemTotal:   8 kB\n", Some(8192)),
            ("sys/fs/cgroup/pod/a/memory.max", "max\n", Some(8192)),
            ("sys/fs/cgroup/pod/memory.max", "4096\n", Some(4096)),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "99\n",
                Some(99),
            ),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(memory_limit(root.path()), expected, "{file}");
        }
    }
}
