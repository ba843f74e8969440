//! What the kernel tells of a process and of its threads.

use std::{
    fs, io,
    ops::{Add, AddAssign},
    path::Path,
};

use crate::files::text;

/// A process: numbers are given again, but not at the same moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Id {
    pub(super) pid: u32,
    /// Ticks from the machine's start to the process's.
    pub(super) started: u64,
}

/// What only grows while a process or a thread lives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) user_ticks: u64,
    pub(super) system_ticks: u64,
    pub(super) read_bytes: u64,
    pub(super) written_bytes: u64,
    pub(super) major_faults: u64,
    pub(super) minor_faults: u64,
    /// Times that it had to wait for something.
    pub(super) voluntary_switches: u64,
    /// Times that others had their turn.
    pub(super) other_switches: u64,
}

impl Counts {
    /// What was added since `before`.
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

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.with(other, u64::saturating_add)
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// A `stat`, of a process or of a thread.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stat {
    pub(super) comm: String,
    pub(super) state: State,
    pub(super) parent: u32,
    pub(super) threads: u64,
    /// Ticks from the machine's start.
    pub(super) started: u64,
    pub(super) virtual_bytes: u64,
    pub(super) resident_pages: u64,
    /// Those that stand in this file.
    counts: Counts,
}

/// What a process or a thread is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum State {
    Running,
    Sleeping,
    Waiting,
    Zombie,
    Other,
}

impl State {
    /// All, as they are called in metrics.
    pub(super) const ALL: [(Self, &'static str); 5] = [
        (Self::Running, "Running"),
        (Self::Sleeping, "Sleeping"),
        (Self::Waiting, "Waiting"),
        (Self::Zombie, "Zombie"),
        (Self::Other, "Other"),
    ];
}

impl Stat {
    /// The name stands in brackets, and may have brackets and spaces in it.
    fn parse(text: &str) -> Option<Self> {
        let (before, behind) = text.rsplit_once(')')?;
        let (_, comm) = before.split_once('(')?;
        let fields: Vec<&str> = behind.split_ascii_whitespace().collect();
        let number = |index: usize| -> Option<u64> { fields.get(index)?.parse().ok() };
        Some(Self {
            comm: comm.to_owned(),
            state: match *fields.first()? {
                "R" => State::Running,
                "S" => State::Sleeping,
                "D" => State::Waiting,
                "Z" => State::Zombie,
                _ => State::Other,
            },
            parent: fields.get(1)?.parse().ok()?,
            counts: Counts {
                minor_faults: number(7)?,
                major_faults: number(9)?,
                user_ticks: number(11)?,
                system_ticks: number(12)?,
                ..Counts::default()
            },
            threads: number(17)?,
            started: number(19)?,
            virtual_bytes: number(20)?,
            resident_pages: number(21)?,
        })
    }

    /// Reads the one in the folder of a process or a thread.
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        let text = text(&folder.join("stat"))?;
        Self::parse(&text).ok_or_else(|| unknown("stat", &text))
    }
}

/// A file of lines with a name and a value, as `status` and `io` are.
pub(super) struct Lines(String);

impl Lines {
    pub(super) fn read(folder: &Path, file: &str) -> io::Result<Self> {
        text(&folder.join(file)).map(Self)
    }

    /// What stands behind `name` and a colon.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let mut lines = self.0.lines();
        lines.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
    }

    /// The first number there; none is 0.
    pub(super) fn number(&self, name: &str) -> u64 {
        let first = self
            .get(name)
            .and_then(|value| value.split_whitespace().next());
        first
            .and_then(|number| number.parse().ok())
            .unwrap_or_default()
    }

    /// The number of kilobytes there, as bytes.
    pub(super) fn bytes(&self, name: &str) -> u64 {
        self.number(name).saturating_mul(1024)
    }
}

/// What a process or a thread uses and does.
#[derive(Clone, Debug)]
pub(super) struct Usage {
    pub(super) stat: Stat,
    pub(super) counts: Counts,
    pub(super) swapped_bytes: u64,
    /// In which function of the kernel it waits.
    pub(super) waits_in: Option<String>,
    /// Whether something could not be read, mostly because the process is another user's.
    pub(super) is_partial: bool,
}

impl Usage {
    /// Reads it in the folder of a process or a thread.
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        let stat = Stat::read(folder)?;
        let status = Lines::read(folder, "status")?;
        let mut counts = Counts {
            voluntary_switches: status.number("voluntary_ctxt_switches"),
            other_switches: status.number("nonvoluntary_ctxt_switches"),
            ..stat.counts
        };
        let io = Lines::read(folder, "io");
        if let Ok(io) = &io {
            counts.read_bytes = io.number("read_bytes");
            counts.written_bytes = io.number("write_bytes");
        }
        let waits_in = text(&folder.join("wchan"));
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

/// How many files a process has open.
pub(super) fn open_files(folder: &Path) -> io::Result<u64> {
    let folder = folder.join("fd");
    // Since Linux 6.2 this is the number; before, it is 0.
    match fs::metadata(&folder)?.len() {
        0 => Ok(fs::read_dir(&folder)?.count() as u64),
        known => Ok(known),
    }
}

/// How many files a process may have open: infinitely many where there is no limit.
pub(super) fn open_files_max(folder: &Path) -> io::Result<f64> {
    let limits = text(&folder.join("limits"))?;
    let mut lines = limits.lines();
    let limit = lines.find_map(|line| line.strip_prefix("Max open files"));
    let soft = limit.and_then(|limit| limit.split_whitespace().next());
    match soft {
        Some("unlimited") => Ok(f64::INFINITY),
        soft => soft
            .and_then(|soft| soft.parse().ok())
            .ok_or_else(|| unknown("limits", &limits)),
    }
}

/// Memory and swapped memory of a process, of which each that shares it has a part.
pub(super) fn proportional_bytes(folder: &Path) -> io::Result<(u64, u64)> {
    let mappings = match text(&folder.join("smaps_rollup")) {
        // Before Linux 4.14 nobody adds them up.
        Err(error) if error.kind() == io::ErrorKind::NotFound => text(&folder.join("smaps"))?,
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

/// The numbers of the processes or threads in a folder.
pub(super) fn numbers(folder: &Path) -> io::Result<Vec<u32>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        found.extend(name.to_str().and_then(|name| name.parse::<u32>().ok()));
    }
    Ok(found)
}

fn unknown(file: &str, text: &str) -> io::Error {
    let why = format!("{file} is in an unknown form: {:?}", text.lines().next());
    io::Error::new(io::ErrorKind::InvalidData, why)
}
