//! What the processors of this machine work on.
//!
//! A clock on each CPU takes samples, as `perf` has it: what the kernel does, and the registers and a piece of
//! the stack of the process. From these its frames are unwound by what its binaries say about them, or by frame
//! pointers. Equal stacks are counted, and get names when they are taken.

mod binaries;
mod clocks;
mod demangle;
mod elf;
mod generated;
mod go;
mod kernel;
mod process;
mod record;
mod symbols;
mod tally;
mod unwind;

use std::{io, sync::Arc, time::Duration};

pub use binaries::Binary;
pub use demangle::Demangle;

use clocks::Clocks;
use tally::Tally;

/// What takes samples.
pub struct Profiler {
    clocks: Clocks,
    tally: Tally,
}

/// What was taken.
#[derive(Debug)]
pub struct Taken {
    /// The places that stacks consist of.
    pub frames: Vec<Frame>,
    /// What each process did.
    pub profiles: Vec<Profile>,
    /// Samples that found no room.
    pub lost: u64,
    /// Samples of processes that cannot be seen from the PID namespace that this process is in.
    pub outside: u64,
}

/// What a process did.
#[derive(Debug)]
pub struct Profile {
    /// Its number.
    pub pid: u32,
    /// The container that it is in.
    pub container: Option<Arc<str>>,
    /// Its stacks.
    pub stacks: Vec<Stack>,
}

/// A stack that was seen.
#[derive(Debug)]
pub struct Stack {
    /// Places among the frames, the innermost first.
    pub frames: Arc<[u32]>,
    /// The name of the thread, if it was asked for.
    pub thread: Option<Arc<str>>,
    /// How often it was seen.
    pub samples: u64,
}

/// A place in code.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Its address; in a binary, as that has it.
    pub address: u64,
    /// The name of the function, if it is known.
    pub function: Option<Arc<str>>,
    /// From where the code is.
    pub origin: Origin,
}

/// From where code is.
#[derive(Clone, Debug)]
pub enum Origin {
    /// The kernel.
    Kernel,
    /// A program or a library.
    Binary(Arc<Binary>),
    /// The process made it, or nobody knows.
    Unknown,
}

impl Profiler {
    /// Begins to take so many samples in a second, on each CPU that works. `with_threads` asks for the names of
    /// threads.
    ///
    /// # Errors
    /// If the system does not let us.
    pub fn start(rate: u32, with_threads: bool) -> io::Result<Self> {
        Ok(Self {
            clocks: Clocks::of_cpus(rate.max(1))?,
            tally: Tally::new(with_threads),
        })
    }

    /// Begins to take so many samples in a second of each thread of this process that works. That may be allowed
    /// where the machine may not be looked at.
    ///
    /// # Errors
    /// If the system does not let us.
    pub fn start_own(rate: u32) -> io::Result<Self> {
        Ok(Self {
            clocks: Clocks::of_threads(rate.max(1))?,
            tally: Tally::new(true),
        })
    }

    /// How long may pass from one `read` to the next before samples find no room.
    pub fn pause(&self) -> Duration {
        self.clocks.pause()
    }

    /// Reads what has come. `is_wanted` says of which processes stacks are kept, by their number and their
    /// container; of others nothing is looked at.
    pub fn read(&mut self, is_wanted: impl Fn(u32, Option<&str>) -> bool) {
        self.clocks
            .read(|record| self.tally.add(record, &is_wanted));
        self.tally.settle();
    }

    /// Gives names to what was seen since the last time, and begins anew.
    pub fn take(&mut self) -> Taken {
        // A CPU that cannot be followed now will be the next time.
        let _ = self.clocks.follow();
        self.tally.take()
    }
}
