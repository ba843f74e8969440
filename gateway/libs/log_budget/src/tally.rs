//! The bytes of a batch by service and second, which is all that a tenant within its budget needs.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use crate::seconds::INTERVAL_SECONDS_MAX;

const NANOSECONDS: i64 = 1_000_000_000;

/// How much of a service's lines in one second fits its fair share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServiceAllowance {
    /// The fraction of the bytes.
    pub(crate) fraction: f64,
    /// This node's part of the share, in bytes per second.
    pub(crate) share: f64,
    /// The whole share. A node can get all lines of a second, whatever its average part is.
    pub(crate) level: f64,
    /// What the other nodes have left of these seconds, as a multiple of `share`. It affects only the
    /// heaviest patterns.
    pub(crate) remaining_part: f64,
}

/// Consecutive lines of one service and second.
#[derive(Debug)]
pub(crate) struct LineRun {
    pub(crate) service: u64,
    /// The service's name in [`LineTally::names`].
    pub(crate) name: Range<usize>,
    pub(crate) second: i64,
    /// The positions of the lines in the batch.
    pub(crate) lines: Range<usize>,
    pub(crate) bytes: u64,
    /// Whether earlier batches of the service had newer lines.
    pub(crate) is_behind: bool,
    /// Set if the lines may be thinned.
    pub(crate) allowance: Option<ServiceAllowance>,
    /// The bytes that the lines took from the shares of their seconds.
    pub(crate) received: f64,
    /// The bytes by which they lowered the service's balance.
    pub(crate) spent: f64,
    /// The seconds of the budget that were booked as kept.
    pub(crate) booked: f64,
}

impl LineRun {
    /// Whether `next` belongs to the same service, and to about the same time.
    pub(crate) fn is_continued_by(&self, next: &Self) -> bool {
        self.service == next.service && (next.second - self.second).abs() <= INTERVAL_SECONDS_MAX
    }
}

/// The lines of one tenant in a batch.
#[derive(Debug)]
pub struct LineTally {
    /// The second of the batch's arrival.
    pub(crate) arrival: i64,
    pub(crate) runs: Vec<LineRun>,
    pub(crate) names: String,
    pub(crate) lines: usize,
    service: u64,
    name: Range<usize>,
}

impl LineTally {
    /// Starts a batch that arrives at `now`, in Unix nanoseconds.
    pub fn new(now: i64) -> Self {
        Self {
            arrival: now / NANOSECONDS,
            runs: Vec::new(),
            names: String::new(),
            lines: 0,
            service: 0,
            name: 0..0,
        }
    }

    /// Sets the service of the next lines.
    pub fn set_service(&mut self, name: &str) {
        /// Enough for display. The whole name identifies the service.
        const NAME_BYTES_MAX: usize = 200;

        let service = xxh3_64(name.as_bytes());
        if service != self.service {
            let start = self.names.len();
            self.names += &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
            self.name = start..self.names.len();
            self.service = service;
        }
    }

    /// Adds the next line. Both times are in Unix nanoseconds, or 0 if they are unknown.
    #[inline]
    pub fn add(&mut self, time: i64, observed_time: i64, bytes: usize) {
        let position = self.lines;
        self.lines += 1;

        let past_second = |time: i64| {
            Some(time / NANOSECONDS).filter(|second| time != 0 && *second <= self.arrival)
        };
        let second = past_second(time)
            .or_else(|| past_second(observed_time))
            .unwrap_or(self.arrival);

        let bytes = charged_bytes(bytes);
        match self.runs.last_mut() {
            Some(run)
                if (run.service, run.second, run.lines.end) == (self.service, second, position) =>
            {
                run.lines.end += 1;
                run.bytes += bytes;
            }
            _ => self.runs.push(LineRun {
                service: self.service,
                name: self.name.clone(),
                second,
                lines: position..position + 1,
                bytes,
                is_behind: false,
                allowance: None,
                received: 0.0,
                spent: 0.0,
                booked: 0.0,
            }),
        }
    }

    /// The memory that it needs, which is large only if services or seconds alternate.
    pub fn memory_size(&self) -> usize {
        self.runs.capacity() * (size_of::<LineRun>() + size_of::<[i64; 3]>())
            + self.names.capacity()
    }

    /// The number of lines that may be thinned, once the batch is counted.
    pub fn candidate_count(&self) -> usize {
        self.thinned_runs().map(|run| run.lines.len()).sum()
    }

    pub(crate) fn thinned_runs(&self) -> impl Iterator<Item = &LineRun> {
        self.runs.iter().filter(|run| run.allowance.is_some())
    }
}

/// An empty line is not free.
pub(crate) fn charged_bytes(bytes: usize) -> u64 {
    bytes.max(1) as u64
}
