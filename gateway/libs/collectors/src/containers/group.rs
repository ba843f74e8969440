//! One control group: its files, in both versions of the kernel's interface.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use super::samples::Samples;
use crate::files::{count, number};

/// Above this a limit of version 1 stands for none.
const UNLIMITED: f64 = 9.2e18;

/// Most files of a group are far shorter.
const FILE_BYTES: usize = 8192;

/// Where the groups are.
#[derive(Clone, Debug)]
pub(super) struct Hierarchy {
    root: PathBuf,
    top: PathBuf,
    is_unified: bool,
}

/// A group.
#[derive(Debug)]
pub(super) struct Group<'h> {
    path: PathBuf,
    hierarchy: &'h Hierarchy,
}

/// What changes whenever the processes of a group do anything: what they have used of processors, and their memory.
/// Whoever is asked for this is asked for nothing else while it stays the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pulse {
    cpu: Option<String>,
    memory: Option<String>,
}

impl Pulse {
    /// Whether it says anything.
    pub(super) fn is_felt(&self) -> bool {
        self.cpu.is_some() && self.memory.is_some()
    }
}

impl Hierarchy {
    /// What is mounted there.
    pub(super) fn at(root: &Path) -> Result<Self, String> {
        let is_unified = root.join("cgroup.controllers").exists();
        let top = if is_unified {
            root.to_owned()
        } else {
            root.join("memory")
        };
        if !top.is_dir() {
            return Err(format!("there are no control groups at {}", root.display()));
        }
        Ok(Self {
            root: root.to_owned(),
            top,
            is_unified,
        })
    }

    /// The folder whose folders are all groups.
    pub(super) fn top(&self) -> &Path {
        &self.top
    }

    pub(super) fn group(&self, path: PathBuf) -> Group<'_> {
        Group {
            path,
            hierarchy: self,
        }
    }
}

/// Names and values, a line each.
struct Fields(String);

impl Fields {
    fn get(&self, name: &str) -> Option<f64> {
        let value = self.0.lines().find_map(|line| {
            let rest = line.strip_prefix(name)?;
            rest.strip_prefix(' ')
        });
        number(value?.trim())
    }
}

impl Group<'_> {
    /// A file of a controller, which in version 1 has its own tree.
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
        read(&path)
    }

    fn number(&self, controller: &str, file: &str) -> Option<f64> {
        number(&self.text(controller, file)?)
    }

    fn fields(&self, controller: &str, file: &str) -> Fields {
        Fields(self.text(controller, file).unwrap_or_default())
    }

    pub(super) fn is_root(&self) -> bool {
        self.path.as_os_str().is_empty()
    }

    pub(super) fn first_process(&self) -> Option<String> {
        let text = self.text("memory", "cgroup.procs")?;
        text.lines().next().map(str::to_owned)
    }

    pub(super) fn pulse(&self) -> Pulse {
        let (cpu, memory) = match self.hierarchy.is_unified {
            true => ("cpu.stat", "memory.current"),
            false => ("cpuacct.usage", "memory.usage_in_bytes"),
        };
        Pulse {
            cpu: self.text("cpuacct", cpu),
            memory: self.text("memory", memory),
        }
    }

    pub(super) fn cpu(&self, pulse: &Pulse, each: bool, samples: &mut Samples) {
        const USAGE: &str = "container_cpu_usage_seconds_total";
        const USAGE_HELP: &str = "Seconds that a group has used of processors.";
        let own = pulse.cpu.clone().unwrap_or_default();
        let total = || vec![("cpu", "total".to_owned())];
        let (stat, user, system, quota, period, shares);
        if self.hierarchy.is_unified {
            stat = Fields(own);
            let seconds = |name| stat.get(name).map(|microseconds| microseconds / 1e6);
            samples.part(USAGE, USAGE_HELP, total(), seconds("usage_usec"));
            (user, system) = (seconds("user_usec"), seconds("system_usec"));
            let limit = self.text("cpu", "cpu.max").unwrap_or_default();
            let (of, each) = limit.split_once(' ').unwrap_or((&limit, ""));
            (quota, period) = (number(of), number(each));
            // As the runtimes turn shares into a weight, the other way round.
            shares = self
                .number("cpu", "cpu.weight")
                .map(|weight| (2.0 + (weight - 1.0) * 262_142.0 / 9999.0).floor());
        } else {
            let seconds = |text: &str| number(text).map(|nanoseconds| nanoseconds / 1e9);
            // Version 2 has the sum alone.
            let by_cpu = each.then(|| self.text("cpuacct", "cpuacct.usage_percpu"));
            match by_cpu.flatten() {
                Some(by_cpu) => {
                    for (cpu, usage) in by_cpu.split(' ').enumerate() {
                        let labels = vec![("cpu", format!("cpu{cpu:02}"))];
                        let usage = seconds(usage).filter(|usage| *usage > 0.0);
                        samples.part(USAGE, USAGE_HELP, labels, usage);
                    }
                }
                None => samples.part(USAGE, USAGE_HELP, total(), seconds(&own)),
            }
            let ticks = self.fields("cpuacct", "cpuacct.stat");
            let seconds = |name| ticks.get(name).map(|ticks| ticks / 100.0);
            (user, system) = (seconds("user"), seconds("system"));
            quota = self
                .number("cpu", "cpu.cfs_quota_us")
                .filter(|quota| *quota > 0.0);
            period = self.number("cpu", "cpu.cfs_period_us");
            shares = self.number("cpu", "cpu.shares");
            // It says nothing of a group without a limit.
            stat = match quota {
                Some(_) => self.fields("cpu", "cpu.stat"),
                None => Fields(String::new()),
            };
        }
        samples.counter("container_cpu_user_seconds_total", USAGE_HELP, user);
        samples.counter("container_cpu_system_seconds_total", USAGE_HELP, system);
        if quota.is_some() {
            let help = "Periods in which a group could run, and those in which it had to wait.";
            let (all, waited) = (stat.get("nr_periods"), stat.get("nr_throttled"));
            samples.counter("container_cpu_cfs_periods_total", help, all);
            samples.counter("container_cpu_cfs_throttled_periods_total", help, waited);
            let throttled = stat.get("throttled_usec").map(|value| value / 1e6);
            let throttled =
                throttled.or_else(|| stat.get("throttled_time").map(|value| value / 1e9));
            let help = "Seconds that a group had to wait.";
            samples.counter("container_cpu_cfs_throttled_seconds_total", help, throttled);
        }
        let help = "What a group may use of processors.";
        samples.gauge("container_spec_cpu_period", help, period);
        samples.gauge("container_spec_cpu_quota", help, quota);
        samples.gauge("container_spec_cpu_shares", help, shares);
    }

    /// `all` is the machine's memory, which is the limit above all groups.
    pub(super) fn memory(&self, pulse: &Pulse, all: Option<f64>, samples: &mut Samples) {
        let stat = self.fields("memory", "memory.stat");
        let is_unified = self.hierarchy.is_unified;
        // Version 1 has the sums over all groups inside under names of their own.
        let get = |new: &str, old: &str| match is_unified {
            true => stat.get(new),
            false => stat
                .get(old)
                .or_else(|| stat.get(old.trim_start_matches("total_"))),
        };
        // The root of version 2 has no such file.
        let usage = pulse.memory.as_deref().and_then(number);
        let usage = usage.or_else(|| Some(stat.get("anon")? + stat.get("file")?));
        let inactive = get("inactive_file", "total_inactive_file");
        let (peak, swap, kernel) = match is_unified {
            true => (
                self.number("memory", "memory.peak"),
                self.number("memory", "memory.swap.current"),
                stat.get("kernel"),
            ),
            false => (
                self.number("memory", "memory.max_usage_in_bytes"),
                get("", "total_swap"),
                self.number("memory", "memory.kmem.usage_in_bytes"),
            ),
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
            samples.gauge(name, "Memory of a group.", value);
        }
        let events = is_unified.then(|| self.fields("memory", "memory.events"));
        let event = |name| events.as_ref().and_then(|events| events.get(name));
        let failures = event("max").or_else(|| self.number("memory", "memory.failcnt"));
        let help = "How often a group was at its limit.";
        samples.counter("container_memory_failcnt", help, failures);
        let of_new = |name| is_unified.then(|| stat.get(name)).flatten();
        for (name, value) in [
            ("container_memory_events_high_total", event("high")),
            ("container_memory_events_max_total", event("max")),
            ("container_memory_pgscan_total", of_new("pgscan")),
            ("container_memory_pgsteal_total", of_new("pgsteal")),
            (
                "container_memory_workingset_refault_anon_total",
                of_new("workingset_refault_anon"),
            ),
            (
                "container_memory_workingset_refault_file_total",
                of_new("workingset_refault_file"),
            ),
        ] {
            let help = "How often memory had to be found for a group.";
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
                let help = "Pages that were not there.";
                samples.part("container_memory_failures_total", help, labels, value);
            }
        }
        let limit = |new: &str, old: &str| {
            let text = self.text("memory", if is_unified { new } else { old })?;
            // 0 stands for none, as cAdvisor has it.
            let limit = number(&text).filter(|limit| *limit < UNLIMITED);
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
            let help = "Memory that a group may use; 0 if there is no bound.";
            samples.gauge(name, help, value);
        }
    }

    pub(super) fn oom_kills(&self, samples: &mut Samples) {
        let file = match self.hierarchy.is_unified {
            true => "memory.events",
            false => "memory.oom_control",
        };
        let kills = self.fields("memory", file).get("oom_kill");
        let help = "Processes that were ended for want of memory.";
        samples.counter("container_oom_events_total", help, kills);
    }

    /// `devices` are the names of disks, by their numbers.
    pub(super) fn io(&self, devices: &BTreeMap<String, String>, samples: &mut Samples) {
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
                        values.insert((device.to_owned(), key), number(value).unwrap_or_default());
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
                    let value = fields.get(2).copied().and_then(number);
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
            let help = "What a group has read from disks, and written.";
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

    pub(super) fn pressure(&self, samples: &mut Samples) {
        // Groups of version 1 have none, and looking for it costs as much as reading it.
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
                let total = total.and_then(|(_, total)| number(total));
                let help = "Seconds in which processes of a group waited.";
                samples.counter(name, help, total.map(|microseconds| microseconds / 1e6));
            }
        }
    }

    pub(super) fn processes(&self, samples: &mut Samples) {
        let threads = self.number("pids", "pids.current");
        samples.gauge("container_threads", "Threads of a group.", threads);
        let most = self.text("pids", "pids.max");
        let most = most.map(|most| number(&most).unwrap_or_default());
        let help = "Threads that a group may have; 0 if there is no bound.";
        samples.gauge("container_threads_max", help, most);
        let processes = self.text("pids", "cgroup.procs");
        let processes = processes.map(|processes| count(processes.lines().count() as u64));
        samples.gauge("container_processes", "Processes of a group.", processes);
    }
}

/// What a file says, without white space around it. A group's files give short texts whole, so nobody has to ask
/// whether there is more.
fn read(path: &Path) -> Option<String> {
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
