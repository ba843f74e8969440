//! Reads the statistics of one cgroup, for both cgroup v1 and v2.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use super::samples::CgroupSamples;
use crate::files::{count, parse_number};

/// cgroup v1 reports "no limit" as a value above this.
const UNLIMITED: f64 = 9.2e18;

/// Initial read size, which is enough for most cgroup files.
const FILE_BYTES: usize = 8192;

/// No cgroup hierarchy is mounted at the expected path.
#[derive(Debug, thiserror::Error)]
#[error("no cgroup hierarchy is mounted at {}", .0.display())]
pub struct NoHierarchyError(PathBuf);

/// The mounted cgroup hierarchy.
#[derive(Clone, Debug)]
pub(super) struct CgroupHierarchy {
    root: PathBuf,
    top: PathBuf,
    is_unified: bool,
}

/// A cgroup.
#[derive(Debug)]
pub(super) struct Cgroup<'h> {
    path: PathBuf,
    hierarchy: &'h CgroupHierarchy,
}

/// CPU and memory usage, which change whenever a cgroup is active. While they are unchanged, its
/// other files are not read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CgroupActivity {
    cpu: Option<String>,
    memory: Option<String>,
}

impl CgroupActivity {
    /// Whether both values are available.
    pub(super) fn is_available(&self) -> bool {
        self.cpu.is_some() && self.memory.is_some()
    }
}

impl CgroupHierarchy {
    /// Detects the cgroup version mounted at `root`.
    pub(super) fn at(root: &Path) -> Result<Self, NoHierarchyError> {
        let is_unified = root.join("cgroup.controllers").exists();
        let top = if is_unified {
            root.to_owned()
        } else {
            root.join("memory")
        };
        if !top.is_dir() {
            return Err(NoHierarchyError(root.to_owned()));
        }
        Ok(Self {
            root: root.to_owned(),
            top,
            is_unified,
        })
    }

    /// The directory that contains all cgroups.
    pub(super) fn top(&self) -> &Path {
        &self.top
    }

    pub(super) fn group(&self, path: PathBuf) -> Cgroup<'_> {
        Cgroup {
            path,
            hierarchy: self,
        }
    }
}

/// A file with one name and value per line.
struct StatFields(String);

impl StatFields {
    fn get(&self, name: &str) -> Option<f64> {
        let value = self.0.lines().find_map(|line| {
            let rest = line.strip_prefix(name)?;
            rest.strip_prefix(' ')
        });
        parse_number(value?.trim())
    }
}

impl Cgroup<'_> {
    /// Reads a file of a controller. In cgroup v1, each controller has its own tree.
    fn text(&self, controller: &str, file: &str) -> Option<String> {
        let root = &self.hierarchy.root;
        let mut path =
            PathBuf::with_capacity(root.as_os_str().len() + self.path.as_os_str().len() + 64);
        path.push(root);
        if !self.hierarchy.is_unified {
            path.push(controller);
        }
        path.push(&self.path);
        path.push(file);
        read_trimmed(&path)
    }

    fn number(&self, controller: &str, file: &str) -> Option<f64> {
        parse_number(&self.text(controller, file)?)
    }

    fn fields(&self, controller: &str, file: &str) -> StatFields {
        StatFields(self.text(controller, file).unwrap_or_default())
    }

    pub(super) fn is_root(&self) -> bool {
        self.path.as_os_str().is_empty()
    }

    pub(super) fn first_process(&self) -> Option<String> {
        let text = self.text("memory", "cgroup.procs")?;
        text.lines().next().map(str::to_owned)
    }

    pub(super) fn activity(&self) -> CgroupActivity {
        let (cpu, memory) = if self.hierarchy.is_unified {
            ("cpu.stat", "memory.current")
        } else {
            ("cpuacct.usage", "memory.usage_in_bytes")
        };
        CgroupActivity {
            cpu: self.text("cpuacct", cpu),
            memory: self.text("memory", memory),
        }
    }

    pub(super) fn cpu(&self, activity: &CgroupActivity, each: bool, samples: &mut CgroupSamples) {
        const USAGE: &str = "container_cpu_usage_seconds_total";
        const USAGE_HELP: &str = "CPU time used by the container, in seconds.";
        let cpu_stat = activity.cpu.clone().unwrap_or_default();
        let total = || vec![("cpu", "total".to_owned())];
        let (stat, user, system, quota, period, shares);

        if self.hierarchy.is_unified {
            stat = StatFields(cpu_stat);
            let seconds = |name| stat.get(name).map(|microseconds| microseconds / 1e6);
            samples.part(USAGE, USAGE_HELP, total(), seconds("usage_usec"));
            user = seconds("user_usec");
            system = seconds("system_usec");
            let limit = self.text("cpu", "cpu.max").unwrap_or_default();
            let (of, each) = limit.split_once(' ').unwrap_or((&limit, ""));
            quota = parse_number(of);
            period = parse_number(each);
            // The inverse of how runtimes convert shares to a weight.
            shares = self
                .number("cpu", "cpu.weight")
                .map(|weight| (2.0 + (weight - 1.0) * 262_142.0 / 9999.0).floor());
        } else {
            let seconds = |text: &str| parse_number(text).map(|nanoseconds| nanoseconds / 1e9);
            // cgroup v2 has only the total.
            let by_cpu = each.then(|| self.text("cpuacct", "cpuacct.usage_percpu"));
            match by_cpu.flatten() {
                Some(by_cpu) => {
                    for (cpu, usage) in by_cpu.split(' ').enumerate() {
                        let labels = vec![("cpu", format!("cpu{cpu:02}"))];
                        let usage = seconds(usage).filter(|usage| *usage > 0.0);
                        samples.part(USAGE, USAGE_HELP, labels, usage);
                    }
                }
                None => samples.part(USAGE, USAGE_HELP, total(), seconds(&cpu_stat)),
            }
            let ticks = self.fields("cpuacct", "cpuacct.stat");
            let seconds = |name| ticks.get(name).map(|ticks| ticks / 100.0);
            user = seconds("user");
            system = seconds("system");
            quota = self
                .number("cpu", "cpu.cfs_quota_us")
                .filter(|quota| *quota > 0.0);
            period = self.number("cpu", "cpu.cfs_period_us");
            shares = self.number("cpu", "cpu.shares");
            // Throttling statistics are meaningless without a quota.
            stat = match quota {
                Some(_) => self.fields("cpu", "cpu.stat"),
                None => StatFields(String::new()),
            };
        }

        samples.counter("container_cpu_user_seconds_total", USAGE_HELP, user);
        samples.counter("container_cpu_system_seconds_total", USAGE_HELP, system);
        if quota.is_some() {
            let help = "Number of CFS periods that elapsed, or that were throttled.";
            let all = stat.get("nr_periods");
            let waited = stat.get("nr_throttled");
            samples.counter("container_cpu_cfs_periods_total", help, all);
            samples.counter("container_cpu_cfs_throttled_periods_total", help, waited);
            let throttled = stat.get("throttled_usec").map(|value| value / 1e6);
            let throttled =
                throttled.or_else(|| stat.get("throttled_time").map(|value| value / 1e9));
            let help = "Time the container was throttled, in seconds.";
            samples.counter("container_cpu_cfs_throttled_seconds_total", help, throttled);
        }

        let help = "CPU allocation setting of the container.";
        samples.gauge("container_spec_cpu_period", help, period);
        samples.gauge("container_spec_cpu_quota", help, quota);
        samples.gauge("container_spec_cpu_shares", help, shares);
    }

    /// `all` is the host's total memory, which is the limit of the root cgroup.
    pub(super) fn memory(
        &self,
        activity: &CgroupActivity,
        all: Option<f64>,
        samples: &mut CgroupSamples,
    ) {
        let stat = self.fields("memory", "memory.stat");
        let is_unified = self.hierarchy.is_unified;
        // cgroup v1 has separate `total_` fields that include descendants.
        let get = |new: &str, old: &str| {
            if is_unified {
                stat.get(new)
            } else {
                stat.get(old)
                    .or_else(|| stat.get(old.trim_start_matches("total_")))
            }
        };

        // The cgroup v2 root has no such file.
        let usage = activity.memory.as_deref().and_then(parse_number);
        let usage = usage.or_else(|| Some(stat.get("anon")? + stat.get("file")?));
        let inactive = get("inactive_file", "total_inactive_file");
        let (peak, swap, kernel) = if is_unified {
            (
                self.number("memory", "memory.peak"),
                self.number("memory", "memory.swap.current"),
                stat.get("kernel"),
            )
        } else {
            (
                self.number("memory", "memory.max_usage_in_bytes"),
                get("", "total_swap"),
                self.number("memory", "memory.kmem.usage_in_bytes"),
            )
        };
        let working_set = usage.map(|usage| (usage - inactive.unwrap_or_default()).max(0.0));

        for (name, value) in [
            ("container_memory_usage_bytes", usage),
            ("container_memory_max_usage_bytes", peak),
            ("container_memory_working_set_bytes", working_set),
            ("container_memory_cache", get("file", "total_cache")),
            ("container_memory_rss", get("anon", "total_rss")),
            ("container_memory_swap", swap),
            (
                "container_memory_mapped_file",
                get("file_mapped", "total_mapped_file"),
            ),
            ("container_memory_kernel_usage", kernel),
            (
                "container_memory_total_active_file_bytes",
                get("active_file", "total_active_file"),
            ),
            ("container_memory_total_inactive_file_bytes", inactive),
            (
                "container_memory_file_dirty_bytes",
                get("file_dirty", "total_dirty"),
            ),
            (
                "container_memory_file_writeback_bytes",
                get("file_writeback", "total_writeback"),
            ),
        ] {
            samples.gauge(name, "Memory statistic of the container, in bytes.", value);
        }

        let events = is_unified.then(|| self.fields("memory", "memory.events"));
        let event = |name| events.as_ref().and_then(|events| events.get(name));
        let failures = event("max").or_else(|| self.number("memory", "memory.failcnt"));
        let help = "Number of times the container hit its memory limit.";
        samples.counter("container_memory_failcnt", help, failures);

        let unified_stat = |name| is_unified.then(|| stat.get(name)).flatten();
        for (name, value) in [
            ("container_memory_events_high_total", event("high")),
            ("container_memory_events_max_total", event("max")),
            ("container_memory_pgscan_total", unified_stat("pgscan")),
            ("container_memory_pgsteal_total", unified_stat("pgsteal")),
            (
                "container_memory_workingset_refault_anon_total",
                unified_stat("workingset_refault_anon"),
            ),
            (
                "container_memory_workingset_refault_file_total",
                unified_stat("workingset_refault_file"),
            ),
        ] {
            let help = "Memory paging events of the container.";
            samples.counter(name, help, value);
        }
        for (kind, old) in [
            ("pgfault", "total_pgfault"),
            ("pgmajfault", "total_pgmajfault"),
        ] {
            for (scope, value) in [("container", stat.get(kind)), ("hierarchy", get(kind, old))] {
                let labels = vec![
                    ("failure_type", kind.to_owned()),
                    ("scope", scope.to_owned()),
                ];
                let help = "Number of page faults.";
                samples.part("container_memory_failures_total", help, labels, value);
            }
        }

        let limit = |new: &str, old: &str| {
            let text = self.text("memory", if is_unified { new } else { old })?;
            // As in cAdvisor, 0 means no limit.
            let limit = parse_number(&text).filter(|limit| *limit < UNLIMITED);
            Some(limit.unwrap_or_default())
        };
        for (name, value) in [
            (
                "container_spec_memory_limit_bytes",
                all.or_else(|| limit("memory.max", "memory.limit_in_bytes")),
            ),
            (
                "container_spec_memory_reservation_limit_bytes",
                limit("memory.low", "memory.soft_limit_in_bytes"),
            ),
            (
                "container_spec_memory_swap_limit_bytes",
                limit("memory.swap.max", "memory.memsw.limit_in_bytes"),
            ),
        ] {
            let help = "Memory limit of the container in bytes, or 0 if unlimited.";
            samples.gauge(name, help, value);
        }
    }

    pub(super) fn oom_kills(&self, samples: &mut CgroupSamples) {
        let file = if self.hierarchy.is_unified {
            "memory.events"
        } else {
            "memory.oom_control"
        };
        let kills = self.fields("memory", file).get("oom_kill");
        let help = "Number of processes killed by the OOM killer.";
        samples.counter("container_oom_events_total", help, kills);
    }

    /// `devices` maps device numbers to names.
    pub(super) fn io(&self, devices: &BTreeMap<String, String>, samples: &mut CgroupSamples) {
        let mut values: BTreeMap<(String, &str), f64> = BTreeMap::new();
        if self.hierarchy.is_unified {
            for line in self.text("io", "io.stat").unwrap_or_default().lines() {
                let mut fields = line.split_ascii_whitespace();
                let device = fields.next().unwrap_or_default();
                for (key, value) in fields.filter_map(|field| field.split_once('=')) {
                    if let Some(key) = ["rbytes", "wbytes", "rios", "wios"]
                        .iter()
                        .find(|known| **known == key)
                    {
                        values.insert(
                            (device.to_owned(), key),
                            parse_number(value).unwrap_or_default(),
                        );
                    }
                }
            }
        } else {
            for (file, read, write) in [
                ("blkio.throttle.io_service_bytes", "rbytes", "wbytes"),
                ("blkio.throttle.io_serviced", "rios", "wios"),
            ] {
                for line in self.text("blkio", file).unwrap_or_default().lines() {
                    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
                    let key = match fields.get(1) {
                        Some(&"Read") => read,
                        Some(&"Write") => write,
                        _ => continue,
                    };
                    let value = fields.get(2).copied().and_then(parse_number);
                    values.insert((fields[0].to_owned(), key), value.unwrap_or_default());
                }
            }
        }
        for ((numbers, key), value) in values {
            let device = devices.get(&numbers).cloned().unwrap_or_default();

            let (name, operation) = match key {
                "rbytes" => ("container_fs_reads_bytes_total", Some("Read")),
                "wbytes" => ("container_fs_writes_bytes_total", Some("Write")),
                "rios" => ("container_fs_reads_total", None),
                _ => ("container_fs_writes_total", None),
            };
            let help = "Disk I/O of the container.";
            let labels = vec![("device", device.clone())];
            samples.part(name, help, labels, Some(value));

            if let Some(operation) = operation {
                let (major, minor) = numbers.split_once(':').unwrap_or((&numbers, ""));
                let labels = vec![
                    ("device", device),
                    ("major", major.to_owned()),
                    ("minor", minor.to_owned()),
                    ("operation", operation.to_owned()),
                ];
                let name = "container_blkio_device_usage_total";
                samples.part(name, help, labels, Some(value));
            }
        }
    }

    pub(super) fn pressure(&self, samples: &mut CgroupSamples) {
        // cgroup v1 has no pressure files, so skip the failing opens.
        if !self.hierarchy.is_unified {
            return;
        }
        for (file, waiting, stalled) in [
            (
                "cpu.pressure",
                "container_pressure_cpu_waiting_seconds_total",
                "container_pressure_cpu_stalled_seconds_total",
            ),
            (
                "memory.pressure",
                "container_pressure_memory_waiting_seconds_total",
                "container_pressure_memory_stalled_seconds_total",
            ),
            (
                "io.pressure",
                "container_pressure_io_waiting_seconds_total",
                "container_pressure_io_stalled_seconds_total",
            ),
        ] {
            for line in self.text("", file).unwrap_or_default().lines() {
                let name = if line.starts_with("some") {
                    waiting
                } else {
                    stalled
                };
                let total = line.split_once("total=");
                let total = total.and_then(|(_, total)| parse_number(total));
                let help =
                    "Time that tasks in the container were stalled on the resource, in seconds.";
                samples.counter(name, help, total.map(|microseconds| microseconds / 1e6));
            }
        }
    }

    pub(super) fn processes(&self, samples: &mut CgroupSamples) {
        let threads = self.number("pids", "pids.current");
        samples.gauge(
            "container_threads",
            "Number of threads in the container.",
            threads,
        );
        let most = self.text("pids", "pids.max");
        let most = most.map(|most| parse_number(&most).unwrap_or_default());
        let help = "Thread limit of the container, or 0 if unlimited.";
        samples.gauge("container_threads_max", help, most);
        let processes = self.text("pids", "cgroup.procs");
        let processes = processes.map(|processes| count(processes.lines().count() as u64));
        samples.gauge(
            "container_processes",
            "Number of processes in the container.",
            processes,
        );
    }
}

/// Reads and trims a file. cgroup files return short contents in one read, which saves the read
/// that would find the end.
fn read_trimmed(path: &Path) -> Option<String> {
    let mut file = File::open(path).ok()?;
    let mut bytes = vec![0; FILE_BYTES];
    let length = file.read(&mut bytes).ok()?;
    bytes.truncate(length);
    if length >= FILE_BYTES / 4 {
        file.read_to_end(&mut bytes).ok()?;
    }
    let text = String::from_utf8_lossy(&bytes);
    Some(text.trim().to_owned())
}
