//! Adds up the processes of a group.

use std::collections::{BTreeMap, HashMap};

use super::{
    Options,
    read::{Counts, State},
    track::{Process, TICKS},
};
use crate::{files::count, page::Page};

/// All groups, by name.
#[derive(Debug, Default)]
pub(super) struct Groups(BTreeMap<String, Group>);

/// A group: what it has used since the beginning, and what it is now.
#[derive(Debug, Default)]
struct Group {
    counts: Counts,
    threads: BTreeMap<String, Threads>,
    now: Now,
}

/// What is true only while its processes run.
#[derive(Debug, Default)]
struct Now {
    processes: u64,
    threads: u64,
    resident_bytes: f64,
    virtual_bytes: u64,
    swapped_bytes: u64,
    proportional_bytes: u64,
    proportional_swapped_bytes: u64,
    open_files: u64,
    open_files_ratio: f64,
    /// In seconds since 1970.
    oldest: Option<f64>,
    states: HashMap<State, u64>,
    wait_in: BTreeMap<String, u64>,
}

/// The threads of one name.
#[derive(Clone, Copy, Debug, Default)]
struct Threads {
    number: u64,
    counts: Counts,
}

impl Groups {
    /// Takes in what a look has found.
    pub(super) fn update(&mut self, processes: &[Process], forget_empty: bool) {
        for group in self.0.values_mut() {
            group.now = Now::default();
            for threads in group.threads.values_mut() {
                threads.number = 0;
            }
        }
        for process in processes {
            match self.0.get_mut(&process.group) {
                Some(group) => group.add(process),
                None => self
                    .0
                    .entry(process.group.clone())
                    .or_default()
                    .add(process),
            }
        }
        for group in self.0.values_mut() {
            // There can be any number of names in the long run.
            group.threads.retain(|_, threads| threads.number > 0);
        }
        if forget_empty {
            self.0.retain(|_, group| group.now.processes > 0);
        }
    }

    pub(super) fn show(&self, page: &mut Page, options: &Options) {
        for (name, group) in &self.0 {
            group.show(name, page, options);
        }
    }
}

impl Group {
    fn add(&mut self, process: &Process) {
        self.counts += process.added;
        let now = &mut self.now;
        now.processes += 1;
        now.threads += process.thread_count;
        now.resident_bytes += process.resident_bytes;
        now.virtual_bytes += process.virtual_bytes;
        now.swapped_bytes += process.swapped_bytes;
        now.proportional_bytes += process.proportional_bytes;
        now.proportional_swapped_bytes += process.proportional_swapped_bytes;
        now.open_files += process.open_files;
        now.open_files_ratio = now.open_files_ratio.max(process.open_files_ratio);
        let oldest = now.oldest.unwrap_or(process.started);
        now.oldest = Some(oldest.min(process.started));
        for state in &process.states {
            *now.states.entry(*state).or_default() += 1;
        }
        for place in &process.wait_in {
            *now.wait_in.entry(place.clone()).or_default() += 1;
        }
        for thread in &process.threads {
            let threads = self.threads.entry(thread.name.clone()).or_default();
            threads.number += 1;
            threads.counts += thread.added;
        }
    }

    fn show(&self, name: &str, page: &mut Page, options: &Options) {
        let group = ("groupname", name);
        let now = &self.now;
        for (metric, help, value) in [
            (
                "namedprocess_namegroup_num_procs",
                "Processes of a group.",
                count(now.processes),
            ),
            (
                "namedprocess_namegroup_num_threads",
                "Threads of a group.",
                count(now.threads),
            ),
            (
                "namedprocess_namegroup_open_filedesc",
                "Files that a group has open.",
                count(now.open_files),
            ),
            (
                "namedprocess_namegroup_worst_fd_ratio",
                "The part of the files that a process may open which it has open: the most in a group.",
                now.open_files_ratio,
            ),
        ] {
            page.gauge(metric, help, &[group], value);
        }
        if let Some(oldest) = now.oldest {
            let help = "When the oldest process of a group was started, in seconds since 1970.";
            let metric = "namedprocess_namegroup_oldest_start_time_seconds";
            page.gauge(metric, help, &[group], oldest.floor());
        }
        let mut memory = vec![
            ("resident", now.resident_bytes),
            ("virtual", count(now.virtual_bytes)),
            ("swapped", count(now.swapped_bytes)),
        ];
        if options.shared_memory {
            let swapped = count(now.proportional_swapped_bytes);
            memory.push(("proportionalResident", count(now.proportional_bytes)));
            memory.push(("proportionalSwapped", swapped));
        }
        for (kind, bytes) in memory {
            let help = "Memory of a group. Proportional: of what processes share, each has a part.";
            let labels = [group, ("memtype", kind)];
            page.gauge("namedprocess_namegroup_memory_bytes", help, &labels, bytes);
        }
        for (state, label) in State::ALL {
            let number = now.states.get(&state).copied().unwrap_or_default();
            let help = "What the processes of a group and their threads are doing.";
            let labels = [group, ("state", label)];
            page.gauge(
                "namedprocess_namegroup_states",
                help,
                &labels,
                count(number),
            );
        }
        for (place, number) in &now.wait_in {
            let help = "Threads that wait in a function of the kernel.";
            let labels = [group, ("wchan", place)];
            let metric = "namedprocess_namegroup_threads_wchan";
            page.gauge(metric, help, &labels, count(*number));
        }
        self.counts.show(&OF_GROUP, page, &[group]);
        if options.threads {
            for (thread, threads) in &self.threads {
                let labels = [group, ("threadname", thread)];
                let help = "Threads of a group that have one name.";
                let metric = "namedprocess_namegroup_thread_count";
                page.gauge(metric, help, &labels, count(threads.number));
                threads.counts.show(&OF_THREADS, page, &labels);
            }
        }
    }
}

/// How the counts of something are called.
struct Names {
    seconds: &'static str,
    read: (&'static str, Option<(&'static str, &'static str)>),
    written: (&'static str, Option<(&'static str, &'static str)>),
    major_faults: &'static str,
    minor_faults: &'static str,
    switches: &'static str,
}

const OF_GROUP: Names = Names {
    seconds: "namedprocess_namegroup_cpu_seconds_total",
    read: ("namedprocess_namegroup_read_bytes_total", None),
    written: ("namedprocess_namegroup_write_bytes_total", None),
    major_faults: "namedprocess_namegroup_major_page_faults_total",
    minor_faults: "namedprocess_namegroup_minor_page_faults_total",
    switches: "namedprocess_namegroup_context_switches_total",
};

const OF_THREADS: Names = Names {
    seconds: "namedprocess_namegroup_thread_cpu_seconds_total",
    read: (
        "namedprocess_namegroup_thread_io_bytes_total",
        Some(("iomode", "read")),
    ),
    written: (
        "namedprocess_namegroup_thread_io_bytes_total",
        Some(("iomode", "write")),
    ),
    major_faults: "namedprocess_namegroup_thread_major_page_faults_total",
    minor_faults: "namedprocess_namegroup_thread_minor_page_faults_total",
    switches: "namedprocess_namegroup_thread_context_switches_total",
};

impl Counts {
    fn show(&self, names: &Names, page: &mut Page, labels: &[(&str, &str)]) {
        let of_disks = "Bytes that were read from disks or written to them.";
        for (name, label, help, value) in [
            (
                names.seconds,
                Some(("mode", "user")),
                "Time of processors.",
                count(self.user_ticks) / TICKS,
            ),
            (
                names.seconds,
                Some(("mode", "system")),
                "Time of processors.",
                count(self.system_ticks) / TICKS,
            ),
            (names.read.0, names.read.1, of_disks, count(self.read_bytes)),
            (
                names.written.0,
                names.written.1,
                of_disks,
                count(self.written_bytes),
            ),
            (
                names.major_faults,
                None,
                "Pages of memory that had to be read from a disk.",
                count(self.major_faults),
            ),
            (
                names.minor_faults,
                None,
                "Pages of memory that were new, without a disk.",
                count(self.minor_faults),
            ),
            (
                names.switches,
                Some(("ctxswitchtype", "voluntary")),
                "Times that a processor went on to something else.",
                count(self.voluntary_switches),
            ),
            (
                names.switches,
                Some(("ctxswitchtype", "nonvoluntary")),
                "Times that a processor went on to something else.",
                count(self.other_switches),
            ),
        ] {
            let mut labels = labels.to_vec();
            labels.extend(label);
            page.counter(name, help, &labels, value);
        }
    }
}
