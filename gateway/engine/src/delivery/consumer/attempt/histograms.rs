//! Keeps a backend that rejects native histograms from costing float samples or disk space.
//!
//! Such a backend rejects the histograms of every request, so they are separated without a budget, and
//! dead letters that hold nothing else are capped. An exponential histogram of OTLP counts as a native one.

use std::{collections::HashSet, sync::atomic::Ordering};

use super::{halving::SecondHalf, progress::RequestProgress, request_sender::RequestSender};
use crate::delivery::{
    PayloadFormat, Rejection, classify::rejections::without_label_values,
    consumer::window::merged_request::MergedRequest, payload_format::Sample,
};

/// The reasons with which a backend may reject a sample because it is a histogram. The others, such
/// as its age, would apply to a float sample too.
const REASONS: [&str; 5] = [
    "unsupported",
    "invalid",
    "refused",
    "failed",
    "partial_success",
];

impl RequestSender {
    /// Gives native histograms requests of their own if the backend has rejected some. Mimir reports only
    /// the first error, so a histogram could hide a rejected float sample.
    pub(super) fn separate_histograms(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) {
        if !self.slot.pair.rejects_histograms.load(Ordering::Relaxed) {
            return;
        }
        let items: Vec<u64> = (0..request.items()).collect();
        let Some(SecondHalf(later)) = RequestHistograms::new(request).second_half(&items) else {
            return;
        };
        request.ensure_order(progress);
        for part in progress.extract_pending(usize::MAX, |item, _| later.contains(&item)) {
            progress.put_back(part);
        }
    }
}

/// Tells the native histograms of a request from its other items.
pub(super) struct RequestHistograms<'a> {
    format: PayloadFormat,
    samples: &'a [Sample],
}

impl<'a> RequestHistograms<'a> {
    pub(super) fn new(request: &'a MergedRequest) -> Self {
        Self {
            format: request.payload_format,
            samples: request.samples(),
        }
    }

    pub(super) fn contains(&self, item: u64) -> bool {
        let sample = self.samples.get(item as usize);
        sample.is_some_and(|sample| sample.is_histogram)
    }

    pub(super) fn contains_all(&self, items: &[u64]) -> bool {
        items.iter().all(|item| self.contains(*item))
    }

    /// Separates the two types as far as the order of each series allows. Returns `None` if the items
    /// are all of one type.
    pub(super) fn second_half(&self, items: &[u64]) -> Option<SecondHalf> {
        [true, false].into_iter().find_map(|is_histogram| {
            let mut begun = HashSet::new();
            let is_later = |item: &u64| {
                self.samples.get(*item as usize).is_some_and(|sample| {
                    if sample.is_histogram == is_histogram {
                        begun.insert(sample.series);
                    }
                    begun.contains(&sample.series)
                })
            };
            let later: HashSet<u64> = items.iter().copied().filter(is_later).collect();
            (1..items.len())
                .contains(&later.len())
                .then_some(SecondHalf(later))
        })
    }

    /// Whether these rejected items are all histograms that may have been rejected as such.
    pub(super) fn are_rejected(&self, reason: &str, items: &[u64]) -> bool {
        REASONS.contains(&reason) && self.contains_all(items)
    }

    /// Whether histograms are all that the backend reports as rejected among these items. It may have
    /// rejected others too.
    pub(super) fn explain(&self, rejection: &Rejection, items: &[u64]) -> bool {
        let histograms = items.iter().filter(|item| self.contains(**item)).count() as u64;
        let is_counted =
            self.format == PayloadFormat::Prometheus && rejection.rejected == Some(histograms);
        histograms > 0
            && REASONS.contains(&rejection.reason)
            && rejection.rejected.is_none_or(|count| count <= histograms)
            && (is_counted || is_about_histograms(&rejection.full_message))
    }
}

/// Whether every line of an error message has the word, other than as part of a name.
pub(super) fn is_about_histograms(message: &str) -> bool {
    let message = without_label_values(message.trim()).to_ascii_lowercase();
    message.split('\n').all(|line| {
        let mut words =
            line.split(|character: char| !character.is_alphanumeric() && character != '_');
        words.any(|word| matches!(word, "histogram" | "histograms"))
    })
}

#[cfg(test)]
mod tests {
    use protos::prometheus::SeriesWriter;

    use super::*;

    /// Samples by the name of their series, in upper case for a histogram.
    fn request(names: &str) -> RequestHistograms<'static> {
        let mut writer = SeriesWriter::new();
        for (time, name) in (0..).zip(names.bytes()) {
            let labels = [0x0a, 3, 0x0a, 1, name.to_ascii_lowercase()];
            if name.is_ascii_uppercase() {
                writer
                    .begin(&labels)
                    .histogram(&[0x20, 0], time, None)
                    .finish();
            } else {
                writer.sample(&labels, 1.0, time, None);
            }
        }
        let format = PayloadFormat::Prometheus;
        let samples = format.samples(&writer.take().0.into()).leak();
        RequestHistograms { format, samples }
    }

    #[test]
    fn separation_keeps_each_series_in_order() {
        for (names, expected) in [
            ("AbCd", Some(&[0, 2][..])),
            ("aAab", Some(&[1, 2])),
            ("AaAB", Some(&[1, 2])),
            ("AB", None),
            ("ab", None),
        ] {
            let items: Vec<u64> = (0..names.len() as u64).collect();
            let half = request(names).second_half(&items).map(|half| half.0);
            let expected: Option<HashSet<u64>> =
                expected.map(|items| items.iter().copied().collect());
            assert_eq!(half, expected, "{names}");
        }
    }

    #[test]
    fn partly_stored_request_is_explained_by_the_error_or_the_count() {
        let buckets = "too many buckets (err-mimir-max-native-histogram-buckets)";
        for (names, reason, rejected, error, expected) in [
            ("AbC", "invalid", None, buckets, true),
            ("AbC", "partial_success", Some(2), "", true),
            ("AbC", "partial_success", Some(1), "", false),
            ("AbC", "invalid", Some(3), buckets, false),
            ("AbC", "out_of_order", Some(2), "out of order sample", false),
            ("AbC", "invalid", None, "bad series rpc_histogram", false),
            ("AbC", "invalid", None, "bad histogram\nbad label", false),
            ("abc", "invalid", None, buckets, false),
        ] {
            let rejection = Rejection {
                reason,
                rejected,
                full_message: error.to_owned(),
                ..Rejection::default()
            };
            let is_explained = request(names).explain(&rejection, &[0, 1, 2]);
            assert_eq!(is_explained, expected, "{names} {rejected:?} {error}");
        }
    }
}
