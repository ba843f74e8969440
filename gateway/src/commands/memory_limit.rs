//! Derives the default of `--memory.state-budget` from the memory that the process may use.

use std::{fs, path::Path};

/// What the bound for requests leaves of the memory limit, and at least half of that limit.
pub(super) fn default_state_budget(request_budget: u64) -> u64 {
    let limit = memory_limit(Path::new("/")).unwrap_or(u64::MAX);
    limit
        .saturating_sub(request_budget.saturating_mul(2))
        .max(limit / 2)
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
