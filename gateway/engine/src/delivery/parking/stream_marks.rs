//! The log streams that travel in requests of their own.
//!
//! Loki's ingester reports only the result of a request's last stream. It discards the lines of the
//! others with a 204 if they are over a limit, so a stream that may be over one must be sent alone.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::time::Instant;

/// Loki's default `per_stream_rate_limit`, in bytes per second.
const STREAM_RATE: f64 = (3 << 20) as f64;

/// A stream is fast once it is this far ahead of that rate. Loki's default burst allows five seconds.
const LEAD_MAX: Duration = Duration::from_secs(1);
const BURST: Duration = Duration::from_secs(5);

/// At this many marks, the older half is forgotten. A stream that ends before it succeeds leaves its mark.
const MARKS_MAX: usize = 1 << 16;

/// Why the response to a shared request cannot be trusted for a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::delivery) enum StreamMark {
    /// It is being sent faster than Loki's default limit.
    Fast,
    /// Loki has named it as over its rate limit.
    Throttled,
    /// Loki has named it as over the limit on streams.
    Refused,
    /// It was parked for that limit without being named, so it may be valid. Its new lines share requests,
    /// which delays nothing, and are parked as well. Loki discards the duplicates.
    Suspected,
}

/// The marked streams of one tenant, by their origin. It allocates nothing until it is used.
#[derive(Debug, Default)]
pub(in crate::delivery) struct StreamMarks(Mutex<Option<Box<MarkState>>>);

#[derive(Debug, Default)]
struct MarkState {
    /// Each mark, with the revision that set it.
    marks: HashMap<u64, (StreamMark, u64)>,
    revision: u64,
    /// The marked streams whose last request has succeeded.
    delivered: HashSet<u64>,
    total: RateLead,
    leads: HashMap<u64, RateLead>,
}

/// The time by which the bytes sent so far would have been sent at [`STREAM_RATE`].
#[derive(Clone, Copy, Debug, Default)]
struct RateLead(Option<Instant>);

impl RateLead {
    /// Adds sent bytes, and returns whether they are fast.
    fn add(&mut self, bytes: u64, now: Instant) -> bool {
        let start = self.0.map_or(now, |end| end.max(now));
        let end = start + Duration::from_secs_f64(bytes as f64 / STREAM_RATE);
        self.0 = Some(end.min(now + BURST));
        end > now + LEAD_MAX
    }

    fn is_ahead(self, now: Instant) -> bool {
        self.0 > Some(now)
    }
}

impl MarkState {
    fn mark(&mut self, stream: u64, mark: StreamMark) {
        self.delivered.remove(&stream);
        if self
            .marks
            .get(&stream)
            .is_some_and(|(known, _)| *known == mark)
        {
            return;
        }
        if self.marks.len() >= MARKS_MAX {
            let oldest = self.revision - MARKS_MAX as u64 / 2;
            self.marks.retain(|_, (_, revision)| *revision > oldest);
            self.delivered
                .retain(|stream| self.marks.contains_key(stream));
        }
        self.revision += 1;
        self.marks.insert(stream, (mark, self.revision));
    }
}

impl StreamMarks {
    fn state(&self) -> MappedMutexGuard<'_, MarkState> {
        MutexGuard::map(self.0.lock(), |state| &mut **state.get_or_insert_default())
    }

    /// A number that changes whenever a stream is marked. `None` if none is marked.
    pub(in crate::delivery) fn revision(&self) -> Option<u64> {
        let state = self.0.lock();
        let state = state.as_ref().filter(|state| !state.marks.is_empty());
        state.map(|state| state.revision)
    }

    /// Whether the backend accepts any of the marked streams.
    pub(in crate::delivery) fn has_delivered(&self) -> bool {
        self.0
            .lock()
            .as_ref()
            .is_some_and(|state| !state.delivered.is_empty())
    }

    /// The marks of those of these streams that have one.
    pub(in crate::delivery) fn find(
        &self,
        streams: impl Iterator<Item = u64>,
    ) -> HashMap<u64, StreamMark> {
        let state = self.state();
        streams
            .filter_map(|stream| Some((stream, state.marks.get(&stream)?.0)))
            .collect()
    }

    pub(in crate::delivery) fn mark(
        &self,
        streams: impl IntoIterator<Item = u64>,
        mark: StreamMark,
    ) {
        let mut state = self.state();
        for stream in streams {
            state.mark(stream, mark);
        }
    }

    /// Marks those of these streams as suspected that Loki has not refused.
    pub(in crate::delivery) fn suspect(&self, streams: impl IntoIterator<Item = u64>) {
        let mut state = self.state();
        for stream in streams {
            if !matches!(state.marks.get(&stream), Some((StreamMark::Refused, _))) {
                state.mark(stream, StreamMark::Suspected);
            }
        }
    }

    /// Records a request of this size, and marks its fast streams. `stream_sizes` is called only if all
    /// streams together are fast, so a quiet tenant's requests are not read.
    pub(in crate::delivery) fn record_sent(
        &self,
        bytes: u64,
        stream_sizes: impl FnOnce() -> Vec<(u64, u64)>,
    ) {
        let now = Instant::now();
        {
            let mut state = self.state();
            if !state.total.is_ahead(now) {
                state.leads = HashMap::new();
            }
            if !state.total.add(bytes, now) {
                return;
            }
        }

        let sizes = stream_sizes();
        let mut state = self.state();
        if state.leads.len() + sizes.len() > state.leads.capacity() {
            state.leads.retain(|_, lead| lead.is_ahead(now));
            let additional = state.leads.len() + sizes.len();
            state.leads.reserve(additional);
        }
        for (stream, bytes) in sizes {
            let is_fast = state.leads.entry(stream).or_default().add(bytes, now);
            if is_fast && !state.marks.contains_key(&stream) {
                state.mark(stream, StreamMark::Fast);
            }
        }
    }

    /// Records that a request with only this stream has succeeded.
    pub(in crate::delivery) fn record_delivered(&self, stream: u64) {
        let mut state = self.state();
        match state.marks.get(&stream) {
            // The stream now exists, so the limit on streams no longer concerns it.
            Some((StreamMark::Refused | StreamMark::Suspected, _)) => {
                _ = state.marks.remove(&stream)
            }
            Some(_) => _ = state.delivered.insert(stream),
            None => {}
        }
    }

    /// The marked streams that have succeeded, and have not been sent fast since.
    pub(super) fn recovered(&self) -> Vec<u64> {
        let now = Instant::now();
        let state = self.state();
        let is_fast = |stream: &u64| {
            let lead = state.leads.get(stream);
            lead.is_some_and(|lead| lead.is_ahead(now + LEAD_MAX / 2))
        };
        state
            .delivered
            .iter()
            .copied()
            .filter(|stream| !is_fast(stream))
            .collect()
    }

    /// Removes the marks of these streams, unless they have failed in the meantime.
    pub(super) fn unmark(&self, streams: impl Iterator<Item = u64>) {
        let mut state = self.state();
        for stream in streams {
            if state.delivered.remove(&stream) {
                state.marks.remove(&stream);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_stream_above_the_default_limit_is_marked_and_only_while_it_is() {
        let marks = StreamMarks::default();
        let sizes = || vec![(1, 250 << 10), (2, 500 << 10)];
        marks.record_sent(750 << 10, || panic!("a quiet tenant's request is read"));
        for _ in 0..100 {
            marks.record_sent(750 << 10, sizes);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(marks.find(1..3), [(2, StreamMark::Fast)].into());

        marks.record_delivered(2);
        assert!(marks.recovered().is_empty());
        tokio::time::sleep(BURST).await;
        marks.unmark(marks.recovered().into_iter());
        assert_eq!(marks.revision(), None);
    }

    #[test]
    fn oldest_marks_are_forgotten() {
        let marks = StreamMarks::default();
        let end = 3 * MARKS_MAX as u64;
        marks.mark(0..end, StreamMark::Refused);
        assert!(marks.find(0..end).len() <= MARKS_MAX);
        assert_eq!(marks.find(end - 1000..end).len(), 1000);
    }
}
