//! Clocks that take samples into rings: one on each CPU of the machine, or one on each thread of this process.

use std::{collections::BTreeMap, fs, io, time::Duration};

use perf_event::{Builder, SampleFlag, Sampler, events::Software};

use crate::record::{self, REGISTERS, Record};

/// Bytes of the stack that are copied with each sample: enough for some hundred frames of most programs.
/// What is deeper is found by frame pointers, if there are any.
const STACK_BYTES: u32 = 32 << 10;

/// Bytes of a sample beside the stack: 127 addresses at most, and a few numbers.
const REST_BYTES: usize = 2 << 10;

/// Bytes of a CPU's ring. Of more than the largest, all users together may not have unless an
/// administrator allows it (`perf_event_mlock_kb`). A thread always has the smallest, for there are many.
const RING_BYTES_MIN: usize = 128 << 10;
const RING_BYTES_MAX: usize = 512 << 10;

/// For how long a ring should have room: others may keep a reader from its CPU.
const ROOM: Duration = Duration::from_millis(350);

/// So often the rings of threads are read before it is looked which threads there are.
const READS: u32 = 16;

/// Where the system says which CPUs it has at the moment, and which threads this process has.
const ONLINE: &str = "/sys/devices/system/cpu/online";
const THREADS: &str = "/proc/self/task";

/// The clocks.
pub(crate) struct Clocks {
    whose: Whose,
    /// Samples that each takes in a second.
    rate: u32,
    ring_bytes: usize,
    /// By the number of the CPU or the thread.
    samplers: BTreeMap<usize, Sampler>,
    reads: u32,
}

/// What each clock runs for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Whose {
    /// A CPU, whoever works on it.
    Cpus,
    /// A thread of this process, and what the kernel does for it if that may be seen.
    Threads { with_kernel: bool },
}

impl Clocks {
    /// Starts those of all CPUs.
    ///
    /// # Errors
    /// If the system does not let us.
    pub(crate) fn of_cpus(rate: u32) -> io::Result<Self> {
        let bytes = rate as usize * (STACK_BYTES as usize + REST_BYTES);
        let bytes = bytes * ROOM.as_millis() as usize / 1000;
        let ring_bytes = bytes.next_power_of_two();
        Self::start(
            Whose::Cpus,
            rate,
            ring_bytes.clamp(RING_BYTES_MIN, RING_BYTES_MAX),
        )
    }

    /// Starts those of this process's threads. Most systems let every process do that for itself, without a look
    /// into the kernel.
    ///
    /// # Errors
    /// If this one does not.
    pub(crate) fn of_threads(rate: u32) -> io::Result<Self> {
        let start = |with_kernel| Self::start(Whose::Threads { with_kernel }, rate, RING_BYTES_MIN);
        match start(true) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => start(false),
            started => started,
        }
    }

    fn start(whose: Whose, rate: u32, ring_bytes: usize) -> io::Result<Self> {
        let mut clocks = Self {
            whose,
            rate,
            ring_bytes,
            samplers: BTreeMap::new(),
            reads: 0,
        };
        clocks.follow()?;
        Ok(clocks)
    }

    /// How long a reader may pause: a quarter of the time for which the rings have room.
    pub(crate) fn pause(&self) -> Duration {
        let each = STACK_BYTES as usize + REST_BYTES;
        let samples = self.ring_bytes / each;
        Duration::from_secs(1) * samples as u32 / self.rate / 4
    }

    /// Starts the clocks of CPUs or threads that have come, and lets go of those that are gone.
    ///
    /// # Errors
    /// If the system does not let us. Of threads one that can be followed is enough: others have just ended, or
    /// there are more than there may be rings.
    pub(crate) fn follow(&mut self) -> io::Result<()> {
        let present = match self.whose {
            Whose::Cpus => parse(&fs::read_to_string(ONLINE)?),
            Whose::Threads { .. } => threads()?,
        };
        self.samplers.retain(|number, _| present.contains(number));
        let mut refused = None;
        for number in present {
            if self.samplers.contains_key(&number) {
                continue;
            }
            match self.sampler(number) {
                Ok(sampler) => drop(self.samplers.insert(number, sampler)),
                Err(error) if self.whose == Whose::Cpus => return Err(error),
                Err(error) => refused = Some(error),
            }
        }
        match refused {
            Some(error) if self.samplers.is_empty() => Err(error),
            _ => Ok(()),
        }
    }

    fn sampler(&self, number: usize) -> io::Result<Sampler> {
        let registers = REGISTERS.iter().fold(0, |mask, number| mask | 1 << number);
        let wanted = SampleFlag::TID
            | SampleFlag::CALLCHAIN
            | SampleFlag::REGS_USER
            | SampleFlag::STACK_USER;
        let mut builder = Builder::new(Software::CPU_CLOCK);
        match self.whose {
            Whose::Cpus => builder.any_pid().one_cpu(number).include_kernel(),
            Whose::Threads { with_kernel } => builder
                .observe_pid(i32::try_from(number).map_err(io::Error::other)?)
                .any_cpu()
                .exclude_kernel(!with_kernel)
                .exclude_callchain_kernel(!with_kernel),
        };
        let mut counter = builder
            .exclude_idle(true)
            .sample_period(1_000_000_000 / u64::from(self.rate))
            .sample(wanted)
            .sample_regs_user(registers)
            .sample_stack_user(STACK_BYTES)
            .comm(true)
            .comm_exec(true)
            .task(true)
            // Nobody waits for the ring: it is looked at when its time has come.
            .wakeup_watermark(self.ring_bytes)
            .build()?;
        counter.enable()?;
        counter.sampled(self.ring_bytes)
    }

    /// Takes what has come since the last time.
    pub(crate) fn read(&mut self, mut take: impl FnMut(Record<'_>)) {
        for sampler in self.samplers.values_mut() {
            while let Some(found) = sampler.next_record() {
                let bytes = found.to_contiguous();
                if let Some(record) = record::read(found.ty(), found.misc(), &bytes) {
                    take(record);
                }
            }
        }
        self.reads = self.reads.wrapping_add(1);
        if self.whose != Whose::Cpus && self.reads.is_multiple_of(READS) {
            // What cannot be followed now will be the next time.
            let _ = self.follow();
        }
    }
}

/// The numbers of this process's threads.
fn threads() -> io::Result<Vec<usize>> {
    let entries = fs::read_dir(THREADS)?.filter_map(Result::ok);
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(numbers.collect())
}

/// Reads a list like `0-3,8`.
fn parse(list: &str) -> Vec<usize> {
    let ranges = list.trim().split(',').filter_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse().ok()?..=last.parse().ok()?)
    });
    ranges.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_cpus_are_read() {
        assert_eq!(parse("0\n"), [0]);
        assert_eq!(parse("0-2,5,8-9\n"), [0, 1, 2, 5, 8, 9]);
        assert!(parse("").is_empty());
    }
}
