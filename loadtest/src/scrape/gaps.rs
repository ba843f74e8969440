//! Measures the gaps between scrapes of each target, across all nodes.

use std::{fmt, net::IpAddr, time::Duration};

use tokio::time::Instant;

/// One scrape of a target.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScrapeEvent {
    pub(super) at: Instant,
    pub(super) by: IpAddr,
}

/// Scrape gaps over a period, in units of the scrape interval.
#[derive(Clone, Debug)]
pub(crate) struct ScrapeGaps {
    /// The gaps between consecutive scrapes of each target, sorted.
    gaps: Vec<f64>,
    /// The longest gap, including one that is still open.
    pub(crate) longest: f64,
    /// The number of targets scraped by more than one node.
    pub(crate) moved: usize,
}

impl ScrapeGaps {
    /// Computes the gaps between `since` and `until` for targets scraped every `interval`.
    pub(super) fn new<'a>(
        targets: impl Iterator<Item = &'a [ScrapeEvent]>,
        interval: Duration,
        since: Instant,
        until: Instant,
    ) -> Self {
        let intervals = |time: Duration| time.div_duration_f64(interval);
        let mut result = Self {
            gaps: Vec::new(),
            longest: 0.0,
            moved: 0,
        };
        for scrapes in targets {
            let begin = scrapes.partition_point(|scrapes| scrapes.at < since);
            let (before, within) = scrapes.split_at(begin);
            let mut last = before.last().map_or(since, |scrapes| scrapes.at);
            for scrapes in within {
                result.gaps.push(intervals(scrapes.at - last));
                last = scrapes.at;
            }
            result.longest = result.longest.max(intervals(until - last));
            result.moved += usize::from(within.windows(2).any(|pair| pair[0].by != pair[1].by));
        }
        result.gaps.sort_by(f64::total_cmp);
        let longest = result.gaps.last().copied().unwrap_or_default();
        result.longest = result.longest.max(longest);
        result
    }

    fn median(&self) -> f64 {
        let middle = self.gaps.get(self.gaps.len() / 2);
        middle.copied().unwrap_or_default()
    }

    /// Returns the number of gaps shorter than half an interval.
    fn early(&self) -> usize {
        self.gaps.partition_point(|gap| *gap < 0.5)
    }
}

impl fmt::Display for ScrapeGaps {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "targets were scraped {} times, with a median gap of {:.2} intervals and a maximum \
             of {:.2}; {} gaps were under half an interval; {} targets moved",
            self.gaps.len(),
            self.median(),
            self.longest,
            self.early(),
            self.moved
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_are_detected_at_any_position() {
        let start = Instant::now();
        let gaps = |seconds: &[(u64, u8)]| {
            let scrapes: Vec<ScrapeEvent> = seconds
                .iter()
                .map(|(at, by)| ScrapeEvent {
                    at: start + Duration::from_secs(*at),
                    by: [10, 0, 0, *by].into(),
                })
                .collect();
            let at = |seconds| start + Duration::from_secs(seconds);
            let interval = Duration::from_secs(10);
            let gaps = ScrapeGaps::new([&scrapes[..]].into_iter(), interval, at(10), at(60));
            (gaps.longest, gaps.early(), gaps.moved)
        };
        let regular = [(5, 1), (15, 1), (25, 1), (35, 1), (45, 1), (55, 1)];
        assert_eq!(gaps(&regular), (1.0, 0, 0));
        // The target moves, and both nodes scrape it for a moment.
        let moved = [(5, 1), (15, 1), (25, 1), (28, 2), (38, 2), (48, 2), (58, 2)];
        assert_eq!(gaps(&moved), (1.0, 1, 1));
        assert_eq!(gaps(&[(5, 1), (30, 1), (45, 1), (55, 1)]), (2.5, 0, 0));
        assert_eq!(gaps(&[(5, 1), (15, 1), (25, 1)]), (3.5, 0, 0));
        assert_eq!(gaps(&[]), (5.0, 0, 0));
    }
}
