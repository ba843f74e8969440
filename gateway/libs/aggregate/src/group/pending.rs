//! The samples of a group that wait to be applied in timestamp order.
//!
//! An input has two or three of them, so they are encoded in about eight bytes each: varints for the
//! input with flags, the differences of both times from the previous sample, and the value.

use protos::{prometheus::STALE_NAN, write};
use serde::{Deserialize, Serialize};

use super::reserve_in_steps;

/// A NaN that stands for a counter's start time. Counters with NaN values are never queued.
const START_NAN: u64 = STALE_NAN + 1;

const IS_FLOAT: u64 = 1;
const HAS_REPLICA: u64 = 2;
const HAS_HISTOGRAM: u64 = 4;
const FLAG_BITS: u32 = 3;

/// The largest encoding of a sample, without its histogram.
const SAMPLE_BYTES_MAX: usize = 42;

#[derive(Clone, Copy, Debug)]
pub(super) struct PendingSample<'a> {
    pub(super) input: usize,
    pub(super) time: i64,
    /// When the first node accepted it.
    pub(super) accepted_at: i64,
    pub(super) replica: u16,
    /// For a native histogram, its count.
    pub(super) value: f64,
    pub(super) histogram: Option<&'a [u8]>,
}

impl PendingSample<'_> {
    /// Records that this sample's counter was zero at `time`. That sorts after a sample at the same
    /// time, which overrides it.
    pub(super) fn start_marker(self, time: i64) -> Self {
        Self {
            time,
            replica: u16::MAX,
            value: f64::from_bits(START_NAN),
            histogram: None,
            ..self
        }
    }

    pub(super) fn order(&self) -> (i64, u16) {
        (self.time, self.replica)
    }

    pub(super) fn is_start(&self) -> bool {
        self.value.to_bits() == START_NAN
    }

    pub(super) fn is_stale(&self) -> bool {
        self.value.to_bits() == STALE_NAN
    }
}

/// A sample's timestamp, and how much later it was accepted.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct SampleTimes {
    time: i64,
    lag: i64,
}

/// In order of arrival.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingSamples {
    #[serde(with = "serde_bytes")]
    encoded: Vec<u8>,
    last: SampleTimes,
    oldest_time: Option<i64>,
}

/// The end of a list of pending samples.
pub(super) struct EncodedTail<'a> {
    /// The number of samples before it.
    pub(super) position: usize,
    encoded: &'a [u8],
    last: SampleTimes,
    oldest_time: i64,
}

impl PendingSamples {
    #[inline]
    pub(super) fn push(&mut self, sample: PendingSample<'_>) {
        let out = &mut self.encoded;
        let needed = SAMPLE_BYTES_MAX + sample.histogram.map_or(0, <[u8]>::len);
        reserve_in_steps(out, needed);

        let integer = sample.value as u32;
        let is_float = f64::from(integer).to_bits() != sample.value.to_bits();
        let flags = u64::from(is_float) * IS_FLOAT
            + u64::from(sample.replica != 0) * HAS_REPLICA
            + u64::from(sample.histogram.is_some()) * HAS_HISTOGRAM;
        write::number(out, (sample.input as u64) << FLAG_BITS | flags);

        let lag = sample.accepted_at.wrapping_sub(sample.time);
        write_difference(out, sample.time, &mut self.last.time);
        write_difference(out, lag, &mut self.last.lag);

        if is_float {
            out.extend_from_slice(&sample.value.to_le_bytes());
        } else {
            write::number(out, integer.into());
        }
        if sample.replica != 0 {
            out.extend_from_slice(&sample.replica.to_le_bytes());
        }
        if let Some(histogram) = sample.histogram {
            write::number(out, histogram.len() as u64);
            out.extend_from_slice(histogram);
        }
        self.oldest_time = Some(sample.time.min(self.oldest_time.unwrap_or(i64::MAX)));
    }

    pub(super) fn oldest_time(&self) -> Option<i64> {
        self.oldest_time
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = PendingSample<'_>> {
        SampleDecoder {
            encoded: &self.encoded,
            last: SampleTimes::default(),
        }
    }

    /// See [`Group::prefetch`](super::Group::prefetch).
    #[inline]
    pub(super) fn prefetch(&self) -> u64 {
        self.encoded.last().copied().map_or(0, u64::from) ^ self.last.time.cast_unsigned()
    }

    /// Decodes all samples into an empty list, and returns the last ones, whose encoding does not
    /// change when those up to `watermark` are removed.
    pub(super) fn decode<'a>(
        &'a self,
        watermark: i64,
        samples: &mut Vec<PendingSample<'a>>,
    ) -> EncodedTail<'a> {
        let mut decoder = SampleDecoder {
            encoded: &self.encoded,
            last: SampleTimes::default(),
        };
        let mut tail = EncodedTail {
            position: 0,
            encoded: &self.encoded,
            last: self.last,
            oldest_time: i64::MAX,
        };

        let mut follows_due = false;
        while let Some(sample) = decoder.next() {
            samples.push(sample);
            let is_due = sample.time <= watermark;
            if is_due || follows_due {
                tail.position = samples.len();
                tail.encoded = decoder.encoded;
                tail.oldest_time = i64::MAX;
            } else {
                tail.oldest_time = tail.oldest_time.min(sample.time);
            }
            follows_due = is_due;
        }
        tail
    }

    /// The sample that preceded the tail must be the last one that was pushed.
    pub(super) fn append_tail(&mut self, tail: &EncodedTail<'_>) {
        if tail.encoded.is_empty() {
            return;
        }

        reserve_in_steps(&mut self.encoded, tail.encoded.len());
        self.encoded.extend_from_slice(tail.encoded);
        self.last = tail.last;
        self.oldest_time = Some(tail.oldest_time.min(self.oldest_time.unwrap_or(i64::MAX)));
    }

    /// Removes all samples, and keeps the capacity.
    pub(super) fn take(&mut self) -> Self {
        let samples = self.clone();
        self.encoded.clear();
        self.last = SampleTimes::default();
        self.oldest_time = None;
        samples
    }

    pub(super) fn renumber_inputs(&mut self, new_positions: &[u32]) {
        let samples = self.take();
        for sample in samples.iter() {
            self.push(PendingSample {
                input: new_positions[sample.input] as usize,
                ..sample
            });
        }
    }

    /// Frees the capacity that a backlog has left.
    pub(super) fn shrink(&mut self) {
        self.encoded.shrink_to(2 * self.encoded.len());
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        self.encoded.len()
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.encoded.capacity()
    }
}

/// Writes the zigzag-encoded difference from `previous`, and updates that.
#[inline]
fn write_difference(out: &mut Vec<u8>, value: i64, previous: &mut i64) {
    let difference = value.wrapping_sub(std::mem::replace(previous, value));
    write::number(
        out,
        ((difference << 1) ^ (difference >> 63)).cast_unsigned(),
    );
}

struct SampleDecoder<'a> {
    encoded: &'a [u8],
    last: SampleTimes,
}

impl SampleDecoder<'_> {
    #[inline(always)]
    fn read_number(&mut self) -> Option<u64> {
        // Many counters take three bytes, for which the general reader makes a call.
        if let [
            low @ 0x80..=0xff,
            middle @ 0x80..=0xff,
            high @ 0..=0x7f,
            rest @ ..,
        ] = self.encoded
        {
            self.encoded = rest;
            return Some(
                u64::from(low & 0x7f) | (u64::from(middle & 0x7f) << 7) | (u64::from(*high) << 14),
            );
        }

        let (number, length) = write::read_number(self.encoded, 0)?;
        self.encoded = &self.encoded[length..];
        Some(number)
    }

    #[inline(always)]
    fn read_difference(&mut self) -> Option<i64> {
        let zigzag = self.read_number()?;
        Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    fn read_array<const LENGTH: usize>(&mut self) -> Option<[u8; LENGTH]> {
        self.encoded.split_off(..LENGTH)?.try_into().ok()
    }
}

impl<'a> Iterator for SampleDecoder<'a> {
    type Item = PendingSample<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<PendingSample<'a>> {
        let header = self.read_number()?;
        self.last.time = self.read_difference()?.wrapping_add(self.last.time);
        self.last.lag = self.read_difference()?.wrapping_add(self.last.lag);
        let value = match header & IS_FLOAT {
            0 => f64::from(self.read_number()? as u32),
            _ => f64::from_le_bytes(self.read_array()?),
        };

        let mut sample = PendingSample {
            input: (header >> FLAG_BITS) as usize,
            time: self.last.time,
            accepted_at: self.last.time.wrapping_add(self.last.lag),
            replica: 0,
            value,
            histogram: None,
        };
        if header & HAS_REPLICA != 0 {
            sample.replica = u16::from_le_bytes(self.read_array()?);
        }
        if header & HAS_HISTOGRAM != 0 {
            let length = self.read_number()? as usize;
            sample.histogram = Some(self.encoded.split_off(..length)?);
        }
        Some(sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push_all(pending: &mut PendingSamples, times: impl IntoIterator<Item = i64>) {
        for time in times {
            pending.push(PendingSample {
                input: time as usize,
                time,
                accepted_at: time * time,
                replica: 0,
                value: (time * 20_000) as f64,
                histogram: None,
            });
        }
    }

    #[test]
    fn copying_the_tail_equals_encoding_it_again() {
        let times = [2, 1, 5, 3, 8, 9, 6, 7];
        let mut all = PendingSamples::default();
        push_all(&mut all, times);

        for watermark in 0..10 {
            let is_kept = |time: &i64| *time > watermark;
            let mut expected = PendingSamples::default();
            push_all(&mut expected, times.into_iter().filter(is_kept));

            let mut samples = Vec::new();
            let tail = all.decode(watermark, &mut samples);
            let mut actual = PendingSamples::default();
            for sample in &samples[..tail.position] {
                if is_kept(&sample.time) {
                    actual.push(*sample);
                }
            }
            actual.append_tail(&tail);
            assert_eq!(format!("{actual:?}"), format!("{expected:?}"));
        }
    }
}
