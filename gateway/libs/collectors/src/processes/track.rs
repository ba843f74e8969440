//! Tracks processes between scans.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use super::{
    ProcessAttributes, ProcessOptions,
    read::{self, ProcessCounts, ProcessId, ProcessStat, ProcessState, ResourceUsage, StatusFile},
};
use crate::files::{count, page_size, read_text};

/// Clock ticks per second: `USER_HZ`, which is the same on all Linux architectures.
pub(super) const TICKS: f64 = 100.0;

/// Limit on the parent chain, which PID reuse during a scan could turn into a cycle.
const ANCESTORS_MAX: usize = 1000;

/// The processes seen in earlier scans.
#[derive(Debug)]
pub(super) struct ProcessTracker {
    /// Unix time at which tracking started. All usage of a younger process counts.
    started_at: f64,
    tracked: HashMap<ProcessId, TrackedProcess>,
    /// Unmatched processes, with the name they had.
    unmatched: HashMap<ProcessId, String>,
}

/// A process that belongs to a group.
#[derive(Debug)]
struct TrackedProcess {
    group: String,
    /// Its counters at the last scan, or `None` before the first.
    counts: Option<ProcessCounts>,
    /// The counters of its threads, if it has several.
    threads: HashMap<ProcessId, ProcessCounts>,
}

/// The results of a scan.
pub(super) struct ScanResult {
    pub(super) processes: Vec<ProcessSample>,
    /// Existing processes that could not be read.
    pub(super) unreadable: u64,
    /// Processes that could be read only in part.
    pub(super) partial: u64,
}

/// The usage of a process that belongs to a group.
#[derive(Debug)]
pub(super) struct ProcessSample {
    pub(super) group: String,
    /// The increase since the last scan.
    pub(super) added: ProcessCounts,
    /// Start time as a Unix time.
    pub(super) started: f64,
    pub(super) thread_count: u64,
    pub(super) resident_bytes: f64,
    pub(super) virtual_bytes: u64,
    pub(super) swapped_bytes: u64,
    pub(super) proportional_bytes: u64,
    pub(super) proportional_swapped_bytes: u64,
    pub(super) open_files: u64,
    /// Ratio of open file descriptors to their limit.
    pub(super) open_files_ratio: f64,
    /// The states of the process and each of its threads.
    pub(super) states: Vec<ProcessState>,
    /// The kernel functions they are blocked in.
    pub(super) wait_in: Vec<String>,
    /// Its threads, if it has several.
    pub(super) threads: Vec<ThreadSample>,
}

/// The usage of a thread.
#[derive(Debug)]
pub(super) struct ThreadSample {
    pub(super) name: String,
    /// The increase since the last scan.
    pub(super) added: ProcessCounts,
}

/// A process that had no group at the last scan.
struct CandidateProcess {
    id: ProcessId,
    parent: u32,
    comm: String,
    group: Option<String>,
}

impl ProcessTracker {
    pub(super) fn new() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        Self {
            started_at: now.unwrap_or_default().as_secs_f64(),
            tracked: HashMap::new(),
            unmatched: HashMap::new(),
        }
    }

    /// Reads all processes that belong to a group.
    ///
    /// # Errors
    /// Fails if procfs cannot be read.
    pub(super) fn scan(&mut self, options: &ProcessOptions) -> io::Result<ScanResult> {
        let stat = read_text(&options.proc.join("stat"))?;
        let booted = stat.lines().find_map(|line| line.strip_prefix("btime "));
        let booted: f64 = booted
            .and_then(|seconds| seconds.trim().parse().ok())
            .unwrap_or_default();

        let mut scan = ScanResult {
            processes: Vec::new(),
            unreadable: 0,
            partial: 0,
        };
        self.find(options, booted, &mut scan)?;

        let page_size = page_size();
        let ids: Vec<ProcessId> = self.tracked.keys().copied().collect();
        for id in ids {
            let started = booted + id.started as f64 / TICKS;
            let Some(tracked) = self.tracked.get_mut(&id) else {
                continue;
            };
            match tracked.read(options, id, started >= self.started_at) {
                Ok((mut process, is_partial)) => {
                    process.started = started;
                    process.resident_bytes *= page_size;
                    scan.processes.push(process);
                    scan.partial += u64::from(is_partial);
                }
                Err(error) => {
                    self.tracked.remove(&id);
                    scan.unreadable += u64::from(!is_gone(&error));
                }
            }
        }
        Ok(scan)
    }

    /// Lists the processes and assigns new ones to groups.
    fn find(
        &mut self,
        options: &ProcessOptions,
        booted: f64,
        scan: &mut ScanResult,
    ) -> io::Result<()> {
        let mut present = HashSet::new();
        let mut by_pid = HashMap::new();
        let mut candidates = Vec::new();
        let mut users = None;

        for pid in read::list_ids(&options.proc)? {
            let directory = options.proc.join(pid.to_string());
            let stat = match ProcessStat::read(&directory) {
                Ok(stat) => stat,
                Err(error) => {
                    scan.unreadable += u64::from(!is_gone(&error));
                    continue;
                }
            };
            let id = ProcessId {
                pid,
                started: stat.started,
            };
            present.insert(id);
            by_pid.insert(pid, id);
            // A changed name means that the process called exec.
            if self.tracked.contains_key(&id) || self.unmatched.get(&id) == Some(&stat.comm) {
                continue;
            }
            let users = users.get_or_insert_with(|| fs::read_to_string("/etc/passwd"));
            let users = users.as_deref().unwrap_or_default();
            let started = booted + stat.started as f64 / TICKS;
            let parent = stat.parent;
            let comm = stat.comm.clone();
            match read_attributes(&directory, pid, stat, started, users) {
                Ok(attributes) => candidates.push(CandidateProcess {
                    id,
                    parent,
                    comm,
                    group: options
                        .matchers
                        .iter()
                        .find_map(|matcher| matcher.group(&attributes)),
                }),
                Err(error) => scan.unreadable += u64::from(!is_gone(&error)),
            }
        }

        self.tracked.retain(|id, _| present.contains(id));
        self.unmatched.retain(|id, _| present.contains(id));
        self.add_candidates(options, candidates, &by_pid);
        Ok(())
    }

    /// Starts tracking the candidates that match directly or through an ancestor.
    fn add_candidates(
        &mut self,
        options: &ProcessOptions,
        candidates: Vec<CandidateProcess>,
        by_pid: &HashMap<u32, ProcessId>,
    ) {
        let parents: HashMap<ProcessId, (u32, Option<String>)> = candidates
            .iter()
            .map(|one| (one.id, (one.parent, one.group.clone())))
            .collect();
        let inherited =
            |mut parent: u32, tracked: &HashMap<ProcessId, TrackedProcess>| -> Option<String> {
                for _ in 0..ANCESTORS_MAX {
                    let id = by_pid.get(&parent)?;
                    if let Some(tracked) = tracked.get(id) {
                        return Some(tracked.group.clone());
                    }
                    match parents.get(id)? {
                        (_, Some(group)) => return Some(group.clone()),
                        (next, None) => parent = *next,
                    }
                }
                None
            };
        for one in candidates {
            let group = match one.group {
                None if options.children => inherited(one.parent, &self.tracked),
                group => group,
            };
            match group {
                Some(group) => {
                    let tracked = TrackedProcess {
                        group,
                        counts: None,
                        threads: HashMap::new(),
                    };
                    self.unmatched.remove(&one.id);
                    self.tracked.insert(one.id, tracked);
                }
                // Without child tracking, rechecking is cheap, so the result is not cached.
                None if options.recheck || !options.children => {}
                None => drop(self.unmatched.insert(one.id, one.comm)),
            }
        }
    }
}

impl TrackedProcess {
    /// Reads the process, and returns whether the read was partial. All usage of a young process
    /// counts as new.
    fn read(
        &mut self,
        options: &ProcessOptions,
        id: ProcessId,
        is_young: bool,
    ) -> io::Result<(ProcessSample, bool)> {
        let directory = options.proc.join(id.pid.to_string());
        let ResourceUsage {
            stat,
            mut counts,
            swapped_bytes,
            waits_in,
            mut is_partial,
        } = ResourceUsage::read(&directory)?;

        let open_files_max = read::open_files_max(&directory)?;
        let mut or_none = |number: io::Result<u64>| {
            is_partial |= number.is_err();
            number.unwrap_or_default()
        };
        let open_files = or_none(read::open_files(&directory));
        let mut proportional = (0, 0);
        if options.shared_memory {
            let read = read::proportional_bytes(&directory);
            proportional.1 = read.as_ref().map_or(0, |(_, swapped)| *swapped);
            proportional.0 = or_none(read.map(|(bytes, _)| bytes));
        }

        let mut states = vec![stat.state];
        let mut wait_in = Vec::from_iter(waits_in);
        let mut threads = Vec::new();
        let mut known = HashMap::new();
        if stat.threads > 1 {
            // The process's own file has only the main thread's context switches.
            counts.voluntary_switches = 0;
            counts.other_switches = 0;
            for (thread, usage) in read_threads(&directory)? {
                counts.voluntary_switches += usage.counts.voluntary_switches;
                counts.other_switches += usage.counts.other_switches;
                states.push(usage.stat.state);
                wait_in.extend(usage.waits_in);
                // An unknown thread of a known process is new, except the main thread, which has
                // the process's ID.
                let is_new = match self.counts {
                    Some(_) => thread != id,
                    None => is_young,
                };
                let before = match self.threads.get(&thread) {
                    Some(before) => *before,
                    None if is_new => ProcessCounts::default(),
                    None => usage.counts,
                };
                known.insert(thread, usage.counts);
                threads.push(ThreadSample {
                    name: usage.stat.comm,
                    added: usage.counts.since(before),
                });
            }
        }
        self.threads = known;

        let before = match self.counts {
            Some(before) => before,
            None if is_young => ProcessCounts::default(),
            None => counts,
        };
        self.counts = Some(counts);

        let process = ProcessSample {
            group: self.group.clone(),
            added: counts.since(before),
            started: 0.0,
            thread_count: stat.threads,
            resident_bytes: count(stat.resident_pages),
            virtual_bytes: stat.virtual_bytes,
            swapped_bytes,
            proportional_bytes: proportional.0,
            proportional_swapped_bytes: proportional.1,
            open_files,
            open_files_ratio: count(open_files) / open_files_max,
            states,
            wait_in,
            threads,
        };
        Ok((process, is_partial))
    }
}

/// Reads the threads of a process, skipping those that have exited.
fn read_threads(directory: &Path) -> io::Result<Vec<(ProcessId, ResourceUsage)>> {
    let directory = directory.join("task");
    let mut found = Vec::new();
    for pid in read::list_ids(&directory)? {
        if let Ok(usage) = ResourceUsage::read(&directory.join(pid.to_string())) {
            let started = usage.stat.started;
            found.push((ProcessId { pid, started }, usage));
        }
    }
    Ok(found)
}

/// Reads the attributes that matchers use.
fn read_attributes(
    directory: &Path,
    pid: u32,
    stat: ProcessStat,
    started: f64,
    users: &str,
) -> io::Result<ProcessAttributes> {
    let command_line = read_text(&directory.join("cmdline"))?;
    let command_line = command_line.trim_end_matches('\0');
    let arguments = match command_line {
        "" => Vec::new(),
        line => line.split('\0').map(str::to_owned).collect(),
    };
    let status = StatusFile::read(directory, "status")?;
    let ids = status.get("Uid").unwrap_or_default();
    let user = ids.split_whitespace().nth(1).unwrap_or_default();
    // Not every kernel has cgroups.
    let groups = read_text(&directory.join("cgroup")).unwrap_or_default();
    let groups = groups.lines().filter_map(|line| line.splitn(3, ':').nth(2));
    Ok(ProcessAttributes {
        comm: stat.comm,
        arguments,
        control_groups: groups.map(str::to_owned).collect(),
        user: user_name(users, user).unwrap_or(user).to_owned(),
        pid,
        started,
    })
}

/// Looks up a user ID in the contents of `/etc/passwd`.
fn user_name<'a>(users: &'a str, id: &str) -> Option<&'a str> {
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == id).then_some(name)
    })
}

/// Whether an error only means that the process has exited.
fn is_gone(error: &io::Error) -> bool {
    const NO_SUCH_PROCESS: i32 = 3;
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(NO_SUCH_PROCESS)
}
