//! Perf events that write samples to ring buffers: one per CPU, or one per thread of this process.

use std::{collections::BTreeMap, fs, io, time::Duration};

use perf_event::{Builder, SampleFlag, Sampler, events::Software};

use crate::record::{self, PerfRecord, REGISTERS};

/// Bytes of stack copied with each sample, enough for a few hundred frames in most programs. Deeper
/// frames are found by frame pointers, if present.
const STACK_BYTES: u32 = 32 << 10;

/// Size of a sample without the stack: up to 127 addresses and a few fields.
const REST_BYTES: usize = 2 << 10;

/// Size limits of a CPU's ring buffer. Larger buffers require raising `perf_event_mlock_kb`.
/// Threads always use the minimum, because there are many.
const RING_BYTES_MIN: usize = 128 << 10;
const RING_BYTES_MAX: usize = 512 << 10;

/// How much time a ring buffer should cover, since the reader may be descheduled.
const BUFFERED_TIME: Duration = Duration::from_millis(350);

/// Number of reads between rescans of this process's threads.
const READS: u32 = 16;

/// The paths that list the online CPUs and this process's threads.
const ONLINE: &str = "/sys/devices/system/cpu/online";
const THREADS: &str = "/proc/self/task";

/// A set of sampling perf events.
pub(crate) struct PerfEvents {
    scope: EventScope,
    /// Samples per second, per event.
    rate: u32,
    ring_bytes: usize,
    /// Keyed by CPU number or thread ID.
    samplers: BTreeMap<usize, Sampler>,
    reads: u32,
}

/// What each event is attached to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventScope {
    /// A CPU, whichever process runs on it.
    Cpus,
    /// A thread of this process, including its kernel time if permitted.
    Threads { with_kernel: bool },
}

impl PerfEvents {
    /// Starts sampling on all CPUs.
    ///
    /// # Errors
    /// If the kernel refuses to open the events.
    pub(crate) fn of_cpus(rate: u32) -> io::Result<Self> {
        let bytes = rate as usize * (STACK_BYTES as usize + REST_BYTES);
        let bytes = bytes * BUFFERED_TIME.as_millis() as usize / 1000;
        let ring_bytes = bytes.next_power_of_two();
        Self::start(
            EventScope::Cpus,
            rate,
            ring_bytes.clamp(RING_BYTES_MIN, RING_BYTES_MAX),
        )
    }

    /// Starts sampling this process's threads. Most systems permit that without privileges if
    /// kernel frames are excluded.
    ///
    /// # Errors
    /// If the kernel refuses to open the events.
    pub(crate) fn of_threads(rate: u32) -> io::Result<Self> {
        let start =
            |with_kernel| Self::start(EventScope::Threads { with_kernel }, rate, RING_BYTES_MIN);
        match start(true) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => start(false),
            started => started,
        }
    }

    fn start(scope: EventScope, rate: u32, ring_bytes: usize) -> io::Result<Self> {
        let mut perf_events = Self {
            scope,
            rate,
            ring_bytes,
            samplers: BTreeMap::new(),
            reads: 0,
        };
        perf_events.follow()?;
        Ok(perf_events)
    }

    /// Returns the read interval: a quarter of the time that the ring buffers cover.
    pub(crate) fn pause(&self) -> Duration {
        let each = STACK_BYTES as usize + REST_BYTES;
        let samples = self.ring_bytes / each;
        Duration::from_secs(1) * samples as u32 / self.rate / 4
    }

    /// Opens events for new CPUs or threads and closes those of departed ones.
    ///
    /// # Errors
    /// If the kernel refuses to open an event. For threads, one success is enough, because others
    /// may have just exited or exceeded the ring buffer limit.
    pub(crate) fn follow(&mut self) -> io::Result<()> {
        let present = match self.scope {
            EventScope::Cpus => parse_cpu_list(&fs::read_to_string(ONLINE)?),
            EventScope::Threads { .. } => list_threads()?,
        };
        self.samplers.retain(|number, _| present.contains(number));
        let mut refused = None;
        for number in present {
            if self.samplers.contains_key(&number) {
                continue;
            }
            match self.sampler(number) {
                Ok(sampler) => drop(self.samplers.insert(number, sampler)),
                Err(error) if self.scope == EventScope::Cpus => return Err(error),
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
        match self.scope {
            EventScope::Cpus => builder.any_pid().one_cpu(number).include_kernel(),
            EventScope::Threads { with_kernel } => builder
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
            // The buffer is polled on a timer, so avoid wakeups.
            .wakeup_watermark(self.ring_bytes)
            .build()?;
        counter.enable()?;
        counter.sampled(self.ring_bytes)
    }

    /// Passes on each record written since the last call.
    pub(crate) fn read(&mut self, mut take: impl FnMut(PerfRecord<'_>)) {
        for sampler in self.samplers.values_mut() {
            while let Some(found) = sampler.next_record() {
                let bytes = found.to_contiguous();
                if let Some(record) = record::parse_record(found.ty(), found.misc(), &bytes) {
                    take(record);
                }
            }
        }
        self.reads = self.reads.wrapping_add(1);
        if self.scope != EventScope::Cpus && self.reads.is_multiple_of(READS) {
            // A failure is retried at the next rescan.
            let _ = self.follow();
        }
    }
}

/// Returns the IDs of this process's threads.
fn list_threads() -> io::Result<Vec<usize>> {
    let entries = fs::read_dir(THREADS)?.filter_map(Result::ok);
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(numbers.collect())
}

/// Parses a CPU list such as `0-3,8`.
fn parse_cpu_list(list: &str) -> Vec<usize> {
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
    fn parses_cpu_lists() {
        assert_eq!(parse_cpu_list("0\n"), [0]);
        assert_eq!(parse_cpu_list("0-2,5,8-9\n"), [0, 1, 2, 5, 8, 9]);
        assert!(parse_cpu_list("").is_empty());
    }
}
