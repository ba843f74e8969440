//! Reads the procfs files of a process or thread.

use std::{
    fs, io,
    ops::{Add, AddAssign},
    path::Path,
};

use crate::files::read_text;

/// Identifies a process. The start time distinguishes reused PIDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ProcessId {
    pub(super) pid: u32,
    /// Start time, in clock ticks since boot.
    pub(super) started: u64,
}

/// The cumulative counters of a process or thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProcessCounts {
    pub(super) user_ticks: u64,
    pub(super) system_ticks: u64,
    pub(super) read_bytes: u64,
    pub(super) written_bytes: u64,
    pub(super) major_faults: u64,
    pub(super) minor_faults: u64,
    /// Voluntary context switches.
    pub(super) voluntary_switches: u64,
    /// Involuntary context switches.
    pub(super) other_switches: u64,
}

impl ProcessCounts {
    /// The increase since `before`.
    pub(super) fn since(self, before: Self) -> Self {
        self.with(before, u64::saturating_sub)
    }

    fn with(self, other: Self, action: fn(u64, u64) -> u64) -> Self {
        Self {
            user_ticks: action(self.user_ticks, other.user_ticks),
            system_ticks: action(self.system_ticks, other.system_ticks),
            read_bytes: action(self.read_bytes, other.read_bytes),
            written_bytes: action(self.written_bytes, other.written_bytes),
            major_faults: action(self.major_faults, other.major_faults),
            minor_faults: action(self.minor_faults, other.minor_faults),
            voluntary_switches: action(self.voluntary_switches, other.voluntary_switches),
            other_switches: action(self.other_switches, other.other_switches),
        }
    }
}

impl Add for ProcessCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.with(other, u64::saturating_add)
    }
}

impl AddAssign for ProcessCounts {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// The contents of a `stat` file.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ProcessStat {
    pub(super) comm: String,
    pub(super) state: ProcessState,
    pub(super) parent: u32,
    pub(super) threads: u64,
    /// Start time, in clock ticks since boot.
    pub(super) started: u64,
    pub(super) virtual_bytes: u64,
    pub(super) resident_pages: u64,
    /// Only the counters that `stat` contains are set.
    counts: ProcessCounts,
}

/// The scheduling state of a process or thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ProcessState {
    Running,
    Sleeping,
    Waiting,
    Zombie,
    Other,
}

impl ProcessState {
    /// All states and their label values.
    pub(super) const ALL: [(Self, &'static str); 5] = [
        (Self::Running, "Running"),
        (Self::Sleeping, "Sleeping"),
        (Self::Waiting, "Waiting"),
        (Self::Zombie, "Zombie"),
        (Self::Other, "Other"),
    ];
}

impl ProcessStat {
    /// The name is in parentheses, and can itself contain parentheses and spaces.
    fn parse(text: &str) -> Option<Self> {
        let (before, strip_name_prefix) = text.rsplit_once(')')?;
        let (_, comm) = before.split_once('(')?;
        let fields: Vec<&str> = strip_name_prefix.split_ascii_whitespace().collect();
        let number = |index: usize| -> Option<u64> { fields.get(index)?.parse().ok() };
        Some(Self {
            comm: comm.to_owned(),
            state: match *fields.first()? {
                "R" => ProcessState::Running,
                "S" => ProcessState::Sleeping,
                "D" => ProcessState::Waiting,
                "Z" => ProcessState::Zombie,
                _ => ProcessState::Other,
            },
            parent: fields.get(1)?.parse().ok()?,
            counts: ProcessCounts {
                minor_faults: number(7)?,
                major_faults: number(9)?,
                user_ticks: number(11)?,
                system_ticks: number(12)?,
                ..ProcessCounts::default()
            },
            threads: number(17)?,
            started: number(19)?,
            virtual_bytes: number(20)?,
            resident_pages: number(21)?,
        })
    }

    /// Reads `stat` from the directory of a process or thread.
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        let text = read_text(&directory.join("stat"))?;
        Self::parse(&text).ok_or_else(|| format_error("stat", &text))
    }
}

/// A file of `name: value` lines, such as `status` or `io`.
pub(super) struct StatusFile(String);

impl StatusFile {
    pub(super) fn read(directory: &Path, file: &str) -> io::Result<Self> {
        read_text(&directory.join(file)).map(Self)
    }

    /// Returns the value of a field.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let mut lines = self.0.lines();
        lines.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
    }

    /// Returns the first number of a field, or 0.
    pub(super) fn number(&self, name: &str) -> u64 {
        let first = self
            .get(name)
            .and_then(|value| value.split_whitespace().next());
        first
            .and_then(|number| number.parse().ok())
            .unwrap_or_default()
    }

    /// Returns a field in kilobytes as bytes.
    pub(super) fn bytes(&self, name: &str) -> u64 {
        self.number(name).saturating_mul(1024)
    }
}

/// The resource usage and state of a process or thread.
#[derive(Clone, Debug)]
pub(super) struct ResourceUsage {
    pub(super) stat: ProcessStat,
    pub(super) counts: ProcessCounts,
    pub(super) swapped_bytes: u64,
    /// The kernel function it is blocked in.
    pub(super) waits_in: Option<String>,
    /// Whether some files could not be read, usually because another user owns the process.
    pub(super) is_partial: bool,
}

impl ResourceUsage {
    /// Reads the usage from the directory of a process or thread.
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        let stat = ProcessStat::read(directory)?;
        let status = StatusFile::read(directory, "status")?;
        let mut counts = ProcessCounts {
            voluntary_switches: status.number("voluntary_ctxt_switches"),
            other_switches: status.number("nonvoluntary_ctxt_switches"),
            ..stat.counts
        };
        let io = StatusFile::read(directory, "io");
        if let Ok(io) = &io {
            counts.read_bytes = io.number("read_bytes");
            counts.written_bytes = io.number("write_bytes");
        }
        let waits_in = read_text(&directory.join("wchan"));
        let is_partial = io.is_err() || waits_in.is_err();
        let waits_in = waits_in
            .ok()
            .filter(|name| !matches!(name.as_str(), "" | "0"));
        Ok(Self {
            stat,
            counts,
            swapped_bytes: status.bytes("VmSwap"),
            waits_in,
            is_partial,
        })
    }
}

/// Counts the open file descriptors of a process.
pub(super) fn open_files(directory: &Path) -> io::Result<u64> {
    let directory = directory.join("fd");
    // Since Linux 6.2 the directory size is the count. Before, it is 0.
    match fs::metadata(&directory)?.len() {
        0 => Ok(fs::read_dir(&directory)?.count() as u64),
        known => Ok(known),
    }
}

/// Returns the soft limit on open files, which is infinite if unlimited.
pub(super) fn open_files_max(directory: &Path) -> io::Result<f64> {
    let limits = read_text(&directory.join("limits"))?;
    let mut lines = limits.lines();
    let limit = lines.find_map(|line| line.strip_prefix("Max open files"));
    let soft = limit.and_then(|limit| limit.split_whitespace().next());
    match soft {
        Some("unlimited") => Ok(f64::INFINITY),
        soft => soft
            .and_then(|soft| soft.parse().ok())
            .ok_or_else(|| format_error("limits", &limits)),
    }
}

/// Returns the proportional set size and proportional swap of a process.
pub(super) fn proportional_bytes(directory: &Path) -> io::Result<(u64, u64)> {
    let mappings = match read_text(&directory.join("smaps_rollup")) {
        // `smaps_rollup` was added in Linux 4.14.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            read_text(&directory.join("smaps"))?
        }
        read => read?,
    };
    let sum = |name: &str| -> u64 {
        let sizes = mappings.lines().filter_map(|line| line.strip_prefix(name));
        let sizes = sizes.filter_map(|size| size.trim().strip_suffix("kB"));
        let kilobytes = sizes.filter_map(|size| size.trim().parse::<u64>().ok());
        kilobytes.sum::<u64>().saturating_mul(1024)
    };
    Ok((sum("Pss:"), sum("SwapPss:")))
}

/// Lists the process or thread IDs in a directory.
pub(super) fn list_ids(directory: &Path) -> io::Result<Vec<u32>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        ids.extend(name.to_str().and_then(|name| name.parse::<u32>().ok()));
    }
    Ok(ids)
}

fn format_error(file: &str, text: &str) -> io::Error {
    let message = format!("unexpected format of {file}: {:?}", text.lines().next());
    io::Error::new(io::ErrorKind::InvalidData, message)
}
