//! Reads the resource usage of a process from `/proc`.

use std::{fs, time::Duration};

/// The unit of `/proc/<pid>/stat`: a hundredth of a second on every Linux that Rust runs on.
const TICK: Duration = Duration::from_millis(10);

/// The cumulative resource usage of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// CPU time in user and kernel mode.
    pub cpu: Duration,
    /// Peak resident memory in bytes.
    pub resident_peak: u64,
    /// Its resident memory in bytes, when last read.
    pub resident: u64,
    /// Bytes that it caused to be written to storage.
    pub written: u64,
}

impl ResourceUsage {
    /// Reads the usage of process `pid`. Values that cannot be read, because the process has exited
    /// or the kernel does not report them, stay unchanged.
    pub(crate) fn update(&mut self, pid: u32) {
        let read = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}")).ok();
        if let Some(cpu) = read("stat").as_deref().and_then(parse_cpu_time) {
            self.cpu = cpu.max(self.cpu);
        }
        if let Some(status) = read("status") {
            if let Some(peak) = parse_field(&status, "VmHWM:") {
                self.resident_peak = self.resident_peak.max(peak * 1024);
            }
            if let Some(resident) = parse_field(&status, "VmRSS:") {
                self.resident = resident * 1024;
            }
        }
        if let Some(written) = read("io").and_then(|io| parse_field(&io, "write_bytes:")) {
            self.written = written.max(self.written);
        }
    }

    /// Combines the usage of two concurrent processes.
    pub(crate) fn and(&self, other: &Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            resident_peak: self.resident_peak + other.resident_peak,
            resident: self.resident + other.resident,
            written: self.written + other.written,
        }
    }

    /// Combines the usage before and after a restart.
    pub(crate) fn followed_by(&self, next: &Self) -> Self {
        Self {
            cpu: self.cpu + next.cpu,
            resident_peak: self.resident_peak.max(next.resident_peak),
            resident: next.resident,
            written: self.written + next.written,
        }
    }
}

/// The state of the process `pid` as a letter, such as `R` for running and `T` for stopped; none
/// if there is no such process.
pub(crate) fn state(pid: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat[stat.rfind(')')? + 1..].trim_start().chars().next()
}

/// The open files and threads of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandleCounts {
    /// Open files, including sockets.
    pub files: u64,
    /// Threads.
    pub threads: u64,
}

impl HandleCounts {
    /// Returns the current counts for process `pid`, or zeros if it does not exist.
    pub fn read(pid: u32) -> Self {
        let files = fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count) as u64;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let threads = parse_field(&status, "Threads:").unwrap_or_default();
        Self { files, threads }
    }
}

/// Returns user plus system time. Fields are counted from the last parenthesis, because the command
/// name before them can contain any character.
fn parse_cpu_time(stat: &str) -> Option<Duration> {
    let fields = &stat[stat.rfind(')')? + 1..];
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: u32 = fields.next()?.parse().ok()?;
    let system: u32 = fields.next()?.parse().ok()?;
    Some(TICK * user.checked_add(system)?)
}

fn parse_field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_read() {
        let stat = "42 (a) b (c)) S 1 42 42 0 -1 4194560 1 2 3 4 150 25 9 9 20 0 1 0 5 6 7 8";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1750)));
        assert_eq!(parse_cpu_time("42 (cut"), None);
        assert_eq!(
            parse_field("VmPeak:  9 kB\nVmHWM:\t   123 kB\n", "VmHWM:"),
            Some(123)
        );
        assert_eq!(parse_field("VmPeak:  9 kB\n", "VmHWM:"), None);
    }

    #[test]
    fn files_and_threads_are_counted() {
        let before = HandleCounts::read(std::process::id());
        assert!(before.files > 0 && before.threads > 0);
        let _file = fs::File::open("/proc/self/stat").unwrap();
        assert!(HandleCounts::read(std::process::id()).files > 0);
        assert_eq!(HandleCounts::read(u32::MAX), HandleCounts::default());
    }

    #[test]
    fn exited_process_keeps_its_last_usage() {
        let mut usage = ResourceUsage::default();
        usage.update(std::process::id());
        assert!(usage.resident > 0 && usage.resident_peak >= usage.resident);
        let before = usage;
        usage.update(u32::MAX);
        assert_eq!(usage, before);
    }
}
