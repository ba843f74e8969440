//! Small time series charts of up to one hour.

use std::{fmt::Write, time::Duration};

use maud::{Markup, html};

use crate::units;

/// The chart's size in SVG units. It is stretched to fit its container.
const WIDTH: f64 = 120.0;
const HEIGHT: f64 = 28.0;

/// Maximum number of points per chart. More would not be visible.
const POINTS_MAX: usize = 60;

/// The possible time ranges of a chart, in seconds.
const SPANS: [u64; 6] = [60, 120, 300, 900, 1800, 3600];

/// Values at equal intervals, oldest first.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct TimeSeries(pub Vec<f64>);

/// A chart's time range and the number of values per point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChartRange {
    pub(crate) seconds: u64,
    points: usize,
    values: usize,
}

impl ChartRange {
    /// Returns the shortest time range that covers this many values.
    pub(crate) fn covering(values: usize, interval: Duration) -> Self {
        let interval = interval.as_secs().max(1);
        let known = values as u64 * interval;
        let seconds = SPANS.into_iter().find(|span| known <= *span);
        let seconds = seconds.unwrap_or(SPANS[SPANS.len() - 1]);
        let all = usize::try_from(seconds / interval).unwrap_or(POINTS_MAX);
        let values = all.div_ceil(POINTS_MAX).max(1);
        Self {
            seconds,
            points: (all / values).max(2),
            values,
        }
    }
}

impl TimeSeries {
    /// Converts readings of a counter to per-second rates, each averaged over `window` intervals.
    pub fn rate(counter: &[u64], interval: Duration, window: usize) -> Self {
        let rate = |end: usize| {
            let start = end.saturating_sub(window.max(1));
            let increase = counter[end].saturating_sub(counter[start]) as f64;
            increase / (interval.as_secs_f64() * (end - start) as f64)
        };
        Self((1..counter.len()).map(rate).collect())
    }

    /// Returns a rate window, in intervals, for a counter that grows in bursts such as scrapes. It
    /// covers at least `min` intervals and a whole number of at least two typical gaps between
    /// bursts, so that a steady source has a steady rate.
    pub fn window_for(counter: &[u64], min: usize) -> usize {
        let bursts: Vec<usize> = (1..counter.len())
            .filter(|at| counter[*at] > counter[at - 1])
            .collect();
        let mut gaps: Vec<usize> = bursts.windows(2).map(|pair| pair[1] - pair[0]).collect();
        gaps.sort();
        // The upper quartile, so that a burst that straddles two readings does not shorten the gap.
        let gap = gaps.get(gaps.len() * 3 / 4).copied().unwrap_or(1);
        min.div_ceil(gap).max(2) * gap
    }

    /// Returns the latest value.
    pub fn last(&self) -> f64 {
        self.0.last().copied().unwrap_or_default()
    }

    /// Returns the mean of all values.
    pub(crate) fn mean(&self) -> f64 {
        self.0.iter().sum::<f64>() / self.0.len().max(1) as f64
    }

    /// Downsamples the values, oldest first. Each point is a maximum, so that short spikes stay
    /// visible.
    fn points(&self, span: ChartRange) -> Vec<f64> {
        let known = self.0.rchunks(span.values).take(span.points);
        let points = known.map(|values| values.iter().copied().fold(0.0, f64::max));
        let mut points: Vec<f64> = points.collect();
        points.reverse();
        points
    }

    /// Renders the chart with a y axis from 0 to `top`.
    pub(crate) fn draw(&self, span: ChartRange, top: f64, description: &str) -> Markup {
        let points = self.points(span);
        let highest = points.iter().copied().fold(0.0, f64::max);
        let step = WIDTH / (span.points - 1) as f64;
        let first = WIDTH - step * points.len().saturating_sub(1) as f64;

        let mut line = String::new();
        for (number, value) in points.iter().enumerate() {
            let x = first + step * number as f64;
            let share = value / top.max(f64::MIN_POSITIVE);
            let y = HEIGHT - 1.0 - share * (HEIGHT - 3.0);
            let letter = if number == 0 { 'M' } else { ' ' };
            let _ = write!(line, "{letter}{} {}", tenths(x), tenths(y));
        }

        let area = format!("{line}V{HEIGHT}H{}z", tenths(first));
        let label = format!("{description}, maximum {}", units::short(highest));
        html! {
            span.axis aria-hidden="true" { (units::short(top)) }
            svg.chart viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label=(label) {
                title { (label) }
                @if points.len() > 1 && highest > 0.0 {
                    path.area d=(area) {}
                    path.line d=(line) {}
                } @else {
                    path.line d={ "M0 " (HEIGHT - 1.0) "H" (WIDTH) } {}
                }
            }
            span.axis aria-hidden="true" {
                span { "−" (units::duration(Duration::from_secs(span.seconds))) }
                span { "now" }
            }
        }
    }

    /// Returns the chart's maximum.
    pub(crate) fn top(&self, span: ChartRange) -> f64 {
        self.points(span).into_iter().fold(0.0, f64::max)
    }
}

/// Rounds to one decimal place.
pub(crate) fn tenths(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);

    #[test]
    fn time_range_covers_available_values() {
        for (values, seconds, points) in [(0, 60, 6), (30, 300, 30), (31, 900, 45), (999, 3600, 60)]
        {
            let span = ChartRange::covering(values, INTERVAL);
            assert_eq!((span.seconds, span.points), (seconds, points), "{values}");
        }
    }

    #[test]
    fn periodic_scrapes_have_a_steady_rate() {
        for period in [1, 6, 30] {
            let counter: Vec<u64> = (0..200).map(|at| at / period * period * 100).collect();
            let rates = TimeSeries::rate(&counter, INTERVAL, TimeSeries::window_for(&counter, 12));
            assert!(
                rates.0[60..].iter().all(|rate| *rate == 10.0),
                "{period}: {rates:?}"
            );
        }
    }

    #[test]
    fn rate_falls_to_zero_after_the_window() {
        let counter: Vec<u64> = (0..40).map(|at| at.min(20)).collect();
        let rates = TimeSeries::rate(&counter, INTERVAL, TimeSeries::window_for(&counter, 12));
        assert_eq!(rates.last(), 0.0);
    }

    #[test]
    fn short_spikes_survive_downsampling() {
        let mut values = vec![1.0; 360];
        values[100] = 90.0;
        let history = TimeSeries(values);
        let span = ChartRange::covering(360, INTERVAL);
        assert_eq!(history.top(span), 90.0);
        assert_eq!(history.points(span).len(), 60);
        let drawn = history.draw(span, 90.0, "lines").into_string();
        assert!(drawn.contains("lines, maximum 90"), "{drawn}");
        assert!(
            TimeSeries::default()
                .draw(span, 0.0, "x")
                .into_string()
                .contains("H120")
        );
    }
}
