//! A sampling CPU profiler for the whole host.
//!
//! As with `perf`, a timer on each CPU samples the kernel call chain and the process's registers
//! and stack. User frames are unwound with the binaries' unwind tables or with frame pointers.
//! Identical stacks are counted, and symbolized when the profiles are collected.

mod aggregator;
mod binaries;
mod demangle;
mod elf;
mod go;
mod kernel;
mod perf_events;
mod perf_map;
mod process;
mod record;
mod symbols;
mod unwind;

use std::{io, sync::Arc, time::Duration};

pub use binaries::BinaryImage;
pub use demangle::DemangleMode;

use aggregator::SampleAggregator;
use perf_events::PerfEvents;

/// A running profiler.
pub struct Profiler {
    perf_events: PerfEvents,
    aggregator: SampleAggregator,
}

/// The profiles of one collection interval.
#[derive(Debug)]
pub struct ProfileSnapshot {
    /// The frames that the stacks refer to.
    pub frames: Vec<StackFrame>,
    /// One profile per process.
    pub profiles: Vec<ProcessProfile>,
    /// Number of samples dropped because a buffer was full.
    pub lost: u64,
    /// Number of samples from processes outside this process's PID namespace.
    pub outside: u64,
}

/// The samples of one process.
#[derive(Debug)]
pub struct ProcessProfile {
    /// The process ID.
    pub pid: u32,
    /// The ID of its container.
    pub container: Option<Arc<str>>,
    /// The distinct stacks that were sampled.
    pub stacks: Vec<StackTrace>,
}

/// A sampled stack.
#[derive(Debug)]
pub struct StackTrace {
    /// Indexes into the frames, innermost first.
    pub frames: Arc<[u32]>,
    /// The thread name, if requested.
    pub thread: Option<Arc<str>>,
    /// Number of samples with this stack.
    pub samples: u64,
}

/// A code location.
#[derive(Clone, Debug)]
pub struct StackFrame {
    /// The address. For a binary, its own virtual address.
    pub address: u64,
    /// The function name, if known.
    pub function: Option<Arc<str>>,
    /// Where the code comes from.
    pub origin: FrameOrigin,
}

/// The origin of a frame's code.
#[derive(Clone, Debug)]
pub enum FrameOrigin {
    /// The kernel.
    Kernel,
    /// An executable or shared library.
    Binary(Arc<BinaryImage>),
    /// JIT-compiled or unknown code.
    Unknown,
}

impl ProfileSnapshot {
    /// Returns the cause and fix if all samples were from other PID namespaces.
    pub fn namespace_problem(&self) -> Option<&'static str> {
        (self.outside > 0 && self.profiles.is_empty()).then_some(
            "the sampled processes are in another PID namespace: run in the host PID namespace \
             (hostPID: true in Kubernetes, --pid=host in Docker)",
        )
    }
}

/// Explains why sampling failed to start and how to fix it.
pub fn explain_start_error(error: &io::Error) -> String {
    let context = "failed to start CPU sampling";
    match error.kind() {
        io::ErrorKind::PermissionDenied => format!(
            "{context}: {error}. Run as root, or with the capabilities PERFMON and SYS_PTRACE, and with a seccomp \
             profile that allows perf_event_open; or set the sysctl kernel.perf_event_paranoid to 0"
        ),
        _ => format!("{context}: {error}. The kernel must support perf events"),
    }
}

impl Profiler {
    /// Starts sampling each busy CPU `rate` times per second. `with_threads` records thread names.
    ///
    /// # Errors
    /// If the kernel refuses to open perf events.
    pub fn start(rate: u32, with_threads: bool) -> io::Result<Self> {
        Ok(Self {
            perf_events: PerfEvents::of_cpus(rate.max(1))?,
            aggregator: SampleAggregator::new(with_threads),
        })
    }

    /// Starts sampling each busy thread of this process `rate` times per second. This needs fewer
    /// privileges than profiling the host.
    ///
    /// # Errors
    /// If the kernel refuses to open perf events.
    pub fn start_own(rate: u32) -> io::Result<Self> {
        Ok(Self {
            perf_events: PerfEvents::of_threads(rate.max(1))?,
            aggregator: SampleAggregator::new(true),
        })
    }

    /// Returns how often to call `read` so that no samples are lost.
    pub fn pause(&self) -> Duration {
        self.perf_events.pause()
    }

    /// Processes pending samples. `is_wanted` selects processes by PID and container ID; others are
    /// not inspected.
    pub fn read(&mut self, is_wanted: impl Fn(u32, Option<&str>) -> bool) {
        self.perf_events
            .read(|record| self.aggregator.add(record, &is_wanted));
        self.aggregator.settle();
    }

    /// Symbolizes and returns the stacks sampled since the last call.
    pub fn take(&mut self) -> ProfileSnapshot {
        // A failure is retried at the next call.
        let _ = self.perf_events.follow();
        self.aggregator.take()
    }
}
