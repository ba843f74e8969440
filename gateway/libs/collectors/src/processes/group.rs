//! Aggregates processes into groups.

use std::collections::{BTreeMap, HashMap};

use super::{
    ProcessOptions,
    read::{ProcessCounts, ProcessState},
    track::{ProcessSample, TICKS},
};
use crate::{files::count, page::ExpositionWriter};

/// All groups, by name.
#[derive(Debug, Default)]
pub(super) struct ProcessGroups(BTreeMap<String, ProcessGroup>);

/// The cumulative counters and current gauges of a group.
#[derive(Debug, Default)]
struct ProcessGroup {
    counts: ProcessCounts,
    threads: BTreeMap<String, ThreadGroup>,
    now: GroupGauges,
}

/// Gauges over the group's running processes.
#[derive(Debug, Default)]
struct GroupGauges {
    processes: u64,
    threads: u64,
    resident_bytes: f64,
    virtual_bytes: u64,
    swapped_bytes: u64,
    proportional_bytes: u64,
    proportional_swapped_bytes: u64,
    open_files: u64,
    open_files_ratio: f64,
    /// Start of the oldest process, as a Unix time.
    oldest: Option<f64>,
    states: HashMap<ProcessState, u64>,
    wait_in: BTreeMap<String, u64>,
}

/// The threads that share a name.
#[derive(Clone, Copy, Debug, Default)]
struct ThreadGroup {
    number: u64,
    counts: ProcessCounts,
}

impl ProcessGroups {
    /// Updates the groups with the results of a scan.
    pub(super) fn update(&mut self, processes: &[ProcessSample], forget_empty: bool) {
        for group in self.0.values_mut() {
            group.now = GroupGauges::default();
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
            // Thread names are unbounded over time, so evict unused ones.
            group.threads.retain(|_, threads| threads.number > 0);
        }
        if forget_empty {
            self.0.retain(|_, group| group.now.processes > 0);
        }
    }

    pub(super) fn write_metrics(&self, page: &mut ExpositionWriter, options: &ProcessOptions) {
        for (name, group) in &self.0 {
            group.write_metrics(name, page, options);
        }
    }
}

impl ProcessGroup {
    fn add(&mut self, process: &ProcessSample) {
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
        for channel in &process.wait_in {
            *now.wait_in.entry(channel.clone()).or_default() += 1;
        }
        for thread in &process.threads {
            let threads = self.threads.entry(thread.name.clone()).or_default();
            threads.number += 1;
            threads.counts += thread.added;
        }
    }

    fn write_metrics(&self, name: &str, page: &mut ExpositionWriter, options: &ProcessOptions) {
        let group = ("groupname", name);
        let now = &self.now;
        for (metric, help, value) in [
            (
                "namedprocess_namegroup_num_procs",
                "Number of processes in the group.",
                count(now.processes),
            ),
            (
                "namedprocess_namegroup_num_threads",
                "Number of threads in the group.",
                count(now.threads),
            ),
            (
                "namedprocess_namegroup_open_filedesc",
                "Number of open file descriptors in the group.",
                count(now.open_files),
            ),
            (
                "namedprocess_namegroup_worst_fd_ratio",
                "Highest ratio of open file descriptors to their limit among the group's \
                 processes.",
                now.open_files_ratio,
            ),
        ] {
            page.gauge(metric, help, &[group], value);
        }
        if let Some(oldest) = now.oldest {
            let help = "Unix time at which the group's oldest process started.";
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
            let help = "Memory usage of the group, in bytes. Proportional values divide shared memory \
                 among its users.";
            let labels = [group, ("memtype", kind)];
            page.gauge("namedprocess_namegroup_memory_bytes", help, &labels, bytes);
        }

        for (state, label) in ProcessState::ALL {
            let number = now.states.get(&state).copied().unwrap_or_default();
            let help = "Number of processes and threads in each state.";
            let labels = [group, ("state", label)];
            page.gauge(
                "namedprocess_namegroup_states",
                help,
                &labels,
                count(number),
            );
        }
        for (channel, number) in &now.wait_in {
            let help = "Number of threads blocked in each kernel function.";
            let labels = [group, ("wchan", channel)];
            let metric = "namedprocess_namegroup_threads_wchan";
            page.gauge(metric, help, &labels, count(*number));
        }

        self.counts.write_metrics(&OF_GROUP, page, &[group]);
        if options.threads {
            for (thread, threads) in &self.threads {
                let labels = [group, ("threadname", thread)];
                let help = "Number of threads with this name.";
                let metric = "namedprocess_namegroup_thread_count";
                page.gauge(metric, help, &labels, count(threads.number));
                threads.counts.write_metrics(&OF_THREADS, page, &labels);
            }
        }
    }
}

/// Metric names for a set of counters.
struct CounterNames {
    seconds: &'static str,
    read: (&'static str, Option<(&'static str, &'static str)>),
    written: (&'static str, Option<(&'static str, &'static str)>),
    major_faults: &'static str,
    minor_faults: &'static str,
    switches: &'static str,
}

const OF_GROUP: CounterNames = CounterNames {
    seconds: "namedprocess_namegroup_cpu_seconds_total",
    read: ("namedprocess_namegroup_read_bytes_total", None),
    written: ("namedprocess_namegroup_write_bytes_total", None),
    major_faults: "namedprocess_namegroup_major_page_faults_total",
    minor_faults: "namedprocess_namegroup_minor_page_faults_total",
    switches: "namedprocess_namegroup_context_switches_total",
};

const OF_THREADS: CounterNames = CounterNames {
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

impl ProcessCounts {
    fn write_metrics(
        &self,
        names: &CounterNames,
        page: &mut ExpositionWriter,
        labels: &[(&str, &str)],
    ) {
        let disk_help = "Bytes read from or written to storage.";
        for (name, label, help, value) in [
            (
                names.seconds,
                Some(("mode", "user")),
                "CPU time used, in seconds.",
                count(self.user_ticks) / TICKS,
            ),
            (
                names.seconds,
                Some(("mode", "system")),
                "CPU time used, in seconds.",
                count(self.system_ticks) / TICKS,
            ),
            (
                names.read.0,
                names.read.1,
                disk_help,
                count(self.read_bytes),
            ),
            (
                names.written.0,
                names.written.1,
                disk_help,
                count(self.written_bytes),
            ),
            (
                names.major_faults,
                None,
                "Number of major page faults.",
                count(self.major_faults),
            ),
            (
                names.minor_faults,
                None,
                "Number of minor page faults.",
                count(self.minor_faults),
            ),
            (
                names.switches,
                Some(("ctxswitchtype", "voluntary")),
                "Number of context switches.",
                count(self.voluntary_switches),
            ),
            (
                names.switches,
                Some(("ctxswitchtype", "nonvoluntary")),
                "Number of context switches.",
                count(self.other_switches),
            ),
        ] {
            let mut labels = labels.to_vec();
            labels.extend(label);
            page.counter(name, help, &labels, value);
        }
    }
}
