//! Divides the memory that the process may use (`--memory.limit`). See
//! `docs/contributing/memory.md`.

use std::{fs, path::Path, time::Duration};

use engine::{batch::MemoryBudget, services::StateBudget};
use tokio::time::Instant;

use crate::cli::RunOptions;

/// How often the limit is read again, because a running container can be resized.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The range of the default budget for requests. More does not make one WAL writer faster.
const BUDGET_MIN: u64 = 8 << 20;
const BUDGET_MAX: u64 = 256 << 20;

/// The memory limit of the process, and the flags that override its parts.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryPlan {
    pub(super) limit: u64,
    follows_container: bool,
    request_budget: Option<u64>,
    state_budget: Option<u64>,
}

impl MemoryPlan {
    pub(super) fn new(options: &RunOptions) -> Self {
        let limit = options
            .memory_limit
            .or_else(|| memory_limit(Path::new("/")));
        Self {
            limit: limit.unwrap_or(u64::MAX),
            follows_container: options.memory_limit.is_none(),
            request_budget: options.memory_budget,
            state_budget: options.state_budget,
        }
    }

    /// Creates the budget for requests, whose size also determines the buffers of the WAL and of
    /// delivery. A request takes up to twice its reservation, so one may reserve half of the limit.
    pub(super) fn create_budget(&self) -> MemoryBudget {
        let derived = (self.limit / 8).clamp(BUDGET_MIN, BUDGET_MAX);
        let request_max = (self.limit / 2).min(BUDGET_MAX);
        MemoryBudget::with_request_max(self.request_budget.unwrap_or(derived), request_max)
    }

    /// Lets API responses use half of a large limit, because unlike a request, an inventory cannot be
    /// sent in smaller parts.
    pub(super) fn extend_api_budget(&self, budget: &MemoryBudget) {
        budget.set_limit(budget.limit().max(self.limit / 2));
    }

    /// The budget that determines when the allocator purges freed memory. It is far below the limit,
    /// because freed memory that is still resident counts as used.
    pub(super) fn purge_budget(&self) -> u64 {
        self.request_budget
            .unwrap_or(BUDGET_MAX)
            .min(self.limit / 4)
    }

    /// Returns the function that adjusts both budgets to the resident memory in bytes.
    pub(super) fn follow_resident(
        mut self,
        requests: MemoryBudget,
        state: StateBudget,
    ) -> impl FnMut(u64) + Send {
        if let Some(bytes) = self.state_budget {
            state.set_limit(bytes);
        }
        let mut read_at = Instant::now();
        move |resident| {
            if self.follows_container && read_at.elapsed() >= REFRESH_INTERVAL {
                self.limit = memory_limit(Path::new("/")).unwrap_or(self.limit);
                read_at = Instant::now();
            }

            // The next burst needs the rest of the budget, and as much again for the WAL and delivery.
            let budget = requests.limit().min(self.limit / 8);
            let committed = resident + 2 * budget.saturating_sub(requests.used());
            if self.state_budget.is_none() {
                state.follow_process(committed, self.limit);
            }

            // One more budget is the margin for the allocator, code and the kernel.
            let headroom = self.limit.saturating_sub(resident + budget);
            requests.set_headroom(headroom);
            requests.set_spare(headroom.saturating_sub(2 * budget + state.flush_bytes()));
        }
    }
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

    fn plan(limit_mib: u64, budget_mib: Option<u64>) -> MemoryPlan {
        MemoryPlan {
            limit: limit_mib << 20,
            follows_container: false,
            request_budget: budget_mib.map(|mib| mib << 20),
            state_budget: None,
        }
    }

    #[test]
    fn budgets_derive_from_the_limit_unless_overridden() {
        for (limit, flag, expected) in [
            (128, None, [16, 64, 32]),
            (512, None, [64, 256, 128]),
            (8192, None, [256, 256, 256]),
            (8192, Some(4), [4, 256, 4]),
            (8192, Some(1024), [1024, 1024, 1024]),
        ] {
            let plan = plan(limit, flag);
            let budget = plan.create_budget();
            let sizes = [budget.limit(), budget.request_max(), plan.purge_budget()];
            assert_eq!(sizes.map(|bytes| bytes >> 20), expected, "{plan:?}");
        }
    }

    #[test]
    fn state_and_connections_leave_memory_for_a_burst() {
        let plan = plan(256, None);
        let (requests, state) = (plan.create_budget(), StateBudget::default());
        let mut series = state.charge(&"a.b".into(), &engine::batch::Tenant::default());
        let mut report = plan.follow_resident(requests.clone(), state);
        report(176 << 20);
        assert_eq!(requests.spare(), 0);
        assert!(requests.reserve(48 << 20).is_ok());
        assert!(!series.grow(1 << 20));
        report(100 << 20);
        assert_eq!(requests.spare(), 60 << 20);
        assert!(series.grow(1 << 20));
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
