//! The `process` and `processes` scrapers.

use std::{
    collections::{BTreeMap, HashMap},
    fs, mem,
    time::Duration,
};

use engine::relabel::PatternError;

use super::{
    ReadSubsystem,
    filter::{FilterArguments, NameFilter},
    procfs::{Columns, HostFiles, ReadError, TICKS_PER_SECOND},
};
use crate::polling::{
    otlp::int_attribute,
    scrape::{Scrape, ScrapedResource},
};

// Columns of `/proc/PID/stat`, counted from the one after the name.
const STATE: usize = 0;
const PARENT: usize = 1;
const START_TICKS: usize = 19;
const CPU_TICKS: [(&str, usize); 3] = [("user", 11), ("system", 12), ("wait", 39)];

/// The kernel truncates process names to this length.
const NAME_BYTES_MAX: usize = 15;

/// Settings of the `process` scraper. The filters match executable names. Attributes and metrics
/// that Corten has no permission to read are omitted.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct ProcessBlock {
    /// Skips processes that are younger than this.
    #[attr(default = "0s")]
    scrape_process_delay: Duration,
    #[squash]
    filter: FilterArguments,
}

/// CPU seconds by PID, start ticks and state. The start distinguishes reused PIDs.
type CpuTimes = HashMap<(u32, u64, &'static str), f64>;

struct ProcessReader {
    filter: NameFilter,
    delay: Duration,
    times: CpuTimes,
    uptime: f64,
}

/// The values that all processes of one scrape share.
struct HostTotals {
    users: HashMap<u64, String>,
    memory: f64,
    /// CPU seconds that were available since the previous scrape.
    capacity: f64,
    previous: CpuTimes,
}

pub(super) fn details_reader(block: &ProcessBlock) -> Result<ReadSubsystem, PatternError> {
    let mut reader = ProcessReader {
        filter: block.filter.compile()?,
        delay: block.scrape_process_delay,
        times: CpuTimes::new(),
        uptime: 0.0,
    };
    Ok(Box::new(move |files, scrape| {
        let uptime = files.uptime()?;
        let totals = HostTotals {
            users: user_names(files),
            memory: files.counters("meminfo")?.or_zero("MemTotal") as f64,
            capacity: (uptime - reader.uptime) * files.cpu_count()? as f64,
            previous: mem::take(&mut reader.times),
        };
        reader.uptime = uptime;
        for pid in files.pids()? {
            reader.read_process(files, pid, &totals, scrape);
        }
        Ok(())
    }))
}

impl ProcessReader {
    /// Returns `None` if the process is filtered out or has exited.
    fn read_process(
        &mut self,
        files: &HostFiles,
        pid: u32,
        totals: &HostTotals,
        scrape: &mut Scrape,
    ) -> Option<()> {
        let stat = files.read(&format!("{pid}/stat")).ok()?;
        let (short_name, stat) = split_stat(&stat)?;
        let command_line = files.read(&format!("{pid}/cmdline")).unwrap_or_default();
        let command = command_line.split('\0').next()?;
        let name = command
            .rsplit('/')
            .next()
            .filter(|name| short_name.len() == NAME_BYTES_MAX && name.starts_with(short_name))
            .unwrap_or(short_name);
        let start = stat.float(START_TICKS) / TICKS_PER_SECOND;
        if !self.filter.keeps(name) || self.uptime - start < self.delay.as_secs_f64() {
            return None;
        }

        let status = files.counters(&format!("{pid}/status")).ok()?;
        let owner = status.get("Uid").and_then(|uid| totals.users.get(&uid));
        let resource = scrape.resource(&[
            ("process.executable.name", name),
            ("process.command", command),
            (
                "process.command_line",
                command_line.replace('\0', " ").trim_end(),
            ),
            ("process.owner", owner.map_or("", String::as_str)),
        ]);
        resource.set_typed(int_attribute("process.pid", pid.into()));
        resource.set_typed(int_attribute(
            "process.parent_pid",
            stat.float(PARENT) as i64,
        ));
        resource.start_time = files
            .boot_time()
            .map(|boot| boot.saturating_add((start * 1e9) as u64));

        resource.record("process.uptime", self.uptime - start, &[]);
        resource.record(
            "process.memory.utilization",
            status.or_zero("VmRSS") as f64 / totals.memory * 100.0,
            &[],
        );
        resource.record_group("status", &[], |key| Some(status.or_zero(key).into()));
        resource.record_group("stat", &[], |key| stat.field(key));

        for (state, column) in CPU_TICKS {
            let key = (pid, stat.float(START_TICKS) as u64, state);
            let seconds = stat.float(column) / TICKS_PER_SECOND;
            resource.record("process.cpu.time", seconds, &[("state", state)]);
            if let Some(before) = totals.previous.get(&key) {
                resource.record(
                    "process.cpu.utilization",
                    (seconds - before) / totals.capacity,
                    &[("state", state)],
                );
            }
            self.times.insert(key, seconds);
        }
        record_optional_files(files, pid, resource);
        Some(())
    }
}

fn record_optional_files(files: &HostFiles, pid: u32, resource: &mut ScrapedResource) {
    let directory = files.paths.proc.join(pid.to_string());
    if let Ok(path) = fs::read_link(directory.join("exe")) {
        resource.set("process.executable.path", &path.to_string_lossy());
    }
    resource.set(
        "process.cgroup",
        files
            .read(&format!("{pid}/cgroup"))
            .unwrap_or_default()
            .trim_end(),
    );
    let io = files.counters(&format!("{pid}/io")).unwrap_or_default();
    resource.record_group("io", &[], |key| io.field(key));
    if resource.is_enabled("process.open_file_descriptors")
        && let Ok(entries) = fs::read_dir(directory.join("fd"))
    {
        resource.record("process.open_file_descriptors", entries.count(), &[]);
    }
}

/// Returns the name, which can contain spaces and parentheses, and the columns after it.
fn split_stat(stat: &str) -> Option<(&str, Columns<'_>)> {
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    Some((name, Columns::new(rest)))
}

fn user_names(files: &HostFiles) -> HashMap<u64, String> {
    let passwd = fs::read_to_string(files.paths.root.join("etc/passwd")).unwrap_or_default();
    let users = passwd.lines().rev().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?.to_owned();
        Some((fields.nth(1)?.parse::<u64>().ok()?, name))
    });
    users.collect()
}

pub(super) fn read_counts(files: &HostFiles, scrape: &mut Scrape) -> Result<(), ReadError> {
    let kernel = files.counters("stat")?;
    let mut counts = BTreeMap::from([
        ("running", kernel.or_zero("procs_running")),
        ("blocked", kernel.or_zero("procs_blocked")),
    ]);
    for pid in files.pids()? {
        let stat = files.read(&format!("{pid}/stat")).unwrap_or_default();
        let status = match split_stat(&stat).map(|(_, columns)| columns.text(STATE)) {
            None | Some("R" | "D") => continue,
            Some("S") => "sleeping",
            Some("I") => "idle",
            Some("T" | "t") => "stopped",
            Some("Z") => "zombies",
            Some(_) => "unknown",
        };
        *counts.entry(status).or_default() += 1;
    }
    let resource = scrape.resource(&[]);
    resource.record("system.processes.created", kernel.or_zero("processes"), &[]);
    for (status, count) in counts {
        resource.record("system.processes.count", count, &[("status", status)]);
    }
    Ok(())
}
