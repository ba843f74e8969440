//! The periods between steps of the wall clock, and their stored form.
//!
//! Within one boot of a host, steady time advances with the host's uptime, also while the WAL is
//! closed. It stands still between two boots: a long power-off looks like a clock that was wrong.

use super::{ClockReading, RecordTime};
use crate::format::fields::{FieldReader, FieldWriter};

/// The most running time that a power cut removes from the age of queued data.
pub(super) const SAVE_INTERVAL_MS: u64 = 10 * 60 * 1000;

/// The most periods to keep. Older records count from the start of the oldest one.
const PERIODS_MAX: usize = 256;

/// The steady time at which a history begins. It leaves room for any older time from another node.
const FIRST_MS: i64 = 1 << 48;

const MAGIC: &[u8] = b"corten clock 1\n";

/// A span of steady time in which the wall clock was not set. A step happens at an unknown moment
/// between two readings, so its periods overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClockPeriod {
    /// The first record that was written in it.
    first_sequence: u64,
    start_ms: i64,
    /// `i64::MAX` for the current period.
    end_ms: i64,
    /// Wall-clock time minus steady time.
    offset_ms: i64,
    /// Whether it began with a boot, so that the change of the offset includes downtime.
    follows_boot: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClockHistory {
    boot_id: Vec<u8>,
    /// The steady time at which the host's uptime was zero.
    boot_ms: i64,
    /// The steady time of the last check for a step or, after decoding, of the save.
    observed_ms: i64,
    /// Oldest first, and never empty.
    periods: Vec<ClockPeriod>,
}

impl ClockHistory {
    pub(super) fn new(boot_id: Vec<u8>, reading: ClockReading, next_sequence: u64) -> Self {
        let mut history = Self {
            boot_id,
            boot_ms: FIRST_MS - reading.uptime_ms,
            observed_ms: FIRST_MS,
            periods: Vec::new(),
        };
        history.begin_period(reading, next_sequence, true);
        history
    }

    /// Continues a decoded history in a new process.
    pub(super) fn resume(&mut self, boot_id: Vec<u8>, reading: ClockReading, next_sequence: u64) {
        // Sequences that were lost to corruption are assigned again.
        for period in &mut self.periods {
            period.first_sequence = period.first_sequence.min(next_sequence);
        }

        let is_same_boot = !boot_id.is_empty()
            && boot_id == self.boot_id
            && self.boot_ms + reading.uptime_ms >= self.observed_ms;
        if is_same_boot {
            self.observe(reading, next_sequence);
        } else {
            self.boot_id = boot_id;
            self.boot_ms = self.observed_ms - reading.uptime_ms;
            self.begin_period(reading, next_sequence, true);
        }
    }

    /// Returns the size of the step since the last call, if there was one.
    pub(super) fn observe(&mut self, reading: ClockReading, next_sequence: u64) -> Option<i64> {
        let now_ms = self.boot_ms + reading.uptime_ms;
        let step_ms = reading.wall_ms - now_ms - self.periods.last()?.offset_ms;
        let is_step = step_ms.abs() >= ClockReading::STEP_MS_MIN;
        if is_step {
            self.begin_period(reading, next_sequence, false);
        }
        self.observed_ms = now_ms;
        is_step.then_some(step_ms)
    }

    fn begin_period(&mut self, reading: ClockReading, first_sequence: u64, follows_boot: bool) {
        let now_ms = self.boot_ms + reading.uptime_ms;
        if let Some(previous) = self.periods.last_mut() {
            previous.end_ms = now_ms;
        }
        if self.periods.len() >= PERIODS_MAX {
            self.periods.remove(0);
        }
        self.periods.push(ClockPeriod {
            first_sequence,
            start_ms: self.observed_ms,
            end_ms: i64::MAX,
            offset_ms: reading.wall_ms - now_ms,
            follows_boot,
        });
    }

    pub(super) fn now_ms(&self, reading: ClockReading) -> u64 {
        unsigned(self.boot_ms + reading.uptime_ms)
    }

    pub(super) fn steady_ms(&self, time: RecordTime) -> u64 {
        unsigned(match self.find_period(time) {
            Some(index) => {
                let period = &self.periods[index];
                period.steady_ms(time).min(period.end_ms)
            }
            None => self.periods[0].start_ms,
        })
    }

    /// Steps after a later boot are not added, because they correct another error.
    pub(super) fn corrected_ms(&self, time: RecordTime) -> u64 {
        let steps_ms = self.find_period(time).and_then(|index| {
            let later = self.periods[index + 1..].iter();
            let last = later.take_while(|period| !period.follows_boot).last()?;
            Some(last.offset_ms - self.periods[index].offset_ms)
        });
        time.wall_ms.saturating_add_signed(steps_ms.unwrap_or(0))
    }

    /// The period in which the clock showed a time, or `None` if its record predates the history.
    ///
    /// A record that moves between queues keeps its time, so that may be from an earlier period. If
    /// the clock never showed it, it is from another node, whose clock is assumed to agree.
    fn find_period(&self, time: RecordTime) -> Option<usize> {
        let count = self
            .periods
            .partition_point(|period| period.first_sequence <= time.sequence);
        let has_shown = |period: &ClockPeriod| {
            // After a power cut, the end is that of the last save.
            let end_ms = period
                .end_ms
                .min(self.observed_ms)
                .saturating_add_unsigned(SAVE_INTERVAL_MS);
            (period.start_ms - ClockReading::STEP_MS_MIN..=end_ms).contains(&period.steady_ms(time))
        };
        let shown_in = self.periods[..count].iter().rposition(has_shown);
        shown_in.or(count.checked_sub(1))
    }

    pub(super) fn encode(&self, reading: ClockReading) -> Vec<u8> {
        let mut writer = FieldWriter(MAGIC.to_vec());
        writer.bytes(&self.boot_id);
        writer.u64(self.boot_ms.cast_unsigned());
        writer.u64(self.now_ms(reading));
        for period in &self.periods {
            writer.u64(period.first_sequence);
            for time in [period.start_ms, period.end_ms, period.offset_ms] {
                writer.u64(time.cast_unsigned());
            }
            writer.u32(period.follows_boot.into());
        }

        let checksum = crc32c::crc32c(&writer.0);
        writer.u32(checksum);
        writer.0
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk::<4>()?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return None;
        }

        let mut reader = FieldReader(content.strip_prefix(MAGIC)?);
        let mut history = Self {
            boot_id: reader.bytes()?.to_vec(),
            boot_ms: reader.u64()?.cast_signed(),
            observed_ms: reader.u64()?.cast_signed(),
            periods: Vec::new(),
        };
        while !reader.0.is_empty() {
            history.periods.push(ClockPeriod {
                first_sequence: reader.u64()?,
                start_ms: reader.u64()?.cast_signed(),
                end_ms: reader.u64()?.cast_signed(),
                offset_ms: reader.u64()?.cast_signed(),
                follows_boot: reader.u32()? != 0,
            });
        }
        (!history.periods.is_empty()).then_some(history)
    }
}

impl ClockPeriod {
    fn steady_ms(&self, time: RecordTime) -> i64 {
        time.wall_ms.cast_signed().saturating_sub(self.offset_ms)
    }
}

fn unsigned(time_ms: i64) -> u64 {
    time_ms.max(0).cast_unsigned()
}
