//! When the records of a queue arrived, without reading them.
//!
//! Their stored times are from a wall clock, possibly of another node, and would not begin the wait
//! again after a restart.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// The precision of arrivals. The records of one interval share their lookups and commits.
const MARK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ArrivalTimes {
    /// The end of the queue at each time, oldest first.
    marks: VecDeque<(wal::Position, Instant)>,
    next_mark: Instant,
    /// Older arrivals need not be told apart.
    age_max: Duration,
}

impl ArrivalTimes {
    pub(super) fn new(age_max: Duration) -> Self {
        Self {
            marks: VecDeque::new(),
            next_mark: Instant::now(),
            age_max,
        }
    }

    /// When [`Self::mark`] must be called next, while the queue has records.
    pub(super) fn next_mark(&self) -> Instant {
        self.next_mark
    }

    /// Records that everything before `end` has arrived, unless the last mark is recent.
    pub(super) fn mark(&mut self, end: wal::Position, now: Instant) {
        if now < self.next_mark {
            return;
        }
        self.next_mark = now + MARK_INTERVAL;
        while let Some((_, at)) = self.marks.get(1)
            && now - *at >= self.age_max
        {
            self.marks.pop_front();
        }
        self.marks.push_back((end, now));
    }

    /// The first mark after a record, if there is one yet. Positions must not decrease.
    pub(super) fn arrival(&mut self, position: wal::Position) -> Option<Instant> {
        while self.marks.front().is_some_and(|(end, _)| *end <= position) {
            self.marks.pop_front();
        }
        self.marks.front().map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_arrive_at_the_next_mark_and_old_marks_are_merged() {
        let mut arrivals = ArrivalTimes::new(Duration::from_secs(10));
        let start = arrivals.next_mark();
        let at = |second| start + Duration::from_secs(second);
        for second in 0..100 {
            let end = wal::Position::from_sequence(second * 10);
            arrivals.mark(end, at(second));
            arrivals.mark(end, at(second));
        }
        assert_eq!(arrivals.marks.len(), 11);

        for (sequence, second) in [(5, Some(89)), (949, Some(95)), (950, Some(96)), (990, None)] {
            let arrival = arrivals.arrival(wal::Position::from_sequence(sequence));
            assert_eq!(arrival, second.map(at));
        }
    }
}
