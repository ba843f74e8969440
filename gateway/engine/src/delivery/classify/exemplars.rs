//! Handles a remote write response that reports a rejected exemplar.
//!
//! The endpoint has stored the valid samples, but it reports only its first error, which may hide
//! rejected samples. A second request without exemplars reveals them.

use std::collections::HashMap;

use protos::prometheus::{Parts, SeriesWriter, Written, series};

/// Whether an error message is about an exemplar.
pub(super) fn is_about_exemplars(words: &str) -> bool {
    let words = words.to_ascii_lowercase();
    if let Some((_, id)) = words.split_once("err-mimir-") {
        return id.starts_with("exemplar");
    }
    // The message may quote a series, whose name or labels can contain anything.
    let mut tokens = words.split(|c: char| !(c.is_alphanumeric() || "_\"'/".contains(c)));
    tokens.any(|token| matches!(token, "exemplar" | "exemplars")) && !words.contains("sample")
}

/// Returns the newest sample of each series in a request, without exemplars. An endpoint accepts a
/// repeat of those, and rejects a repeat of any older sample.
pub fn newest_samples(request: &[u8]) -> (Vec<u8>, Written) {
    let mut newest = HashMap::new();
    for series in series(request) {
        if let (_, Some(latest)) = series.survey() {
            let time = newest.entry(series.labels().encoded()).or_insert(latest);
            *time = latest.max(*time);
        }
    }
    let mut writer = SeriesWriter::new();
    for series in series(request) {
        let labels = series.labels().encoded();
        if let Some(&earliest) = newest.get(labels) {
            let parts = Parts {
                exemplars: false,
                earliest,
                ..Parts::ALL
            };
            writer.copy(labels, series, parts);
        }
    }
    writer.take()
}

#[cfg(test)]
mod tests {
    use protos::prometheus::LabelSet;

    use super::*;

    #[test]
    fn exemplar_errors_are_told_from_sample_errors() {
        assert!(is_about_exemplars("out of order exemplar"));
        assert!(is_about_exemplars(
            "no labels (err-mimir-exemplar-labels-missing)"
        ));
        for series_error in [
            "series: 'exemplar' (err-mimir-label-value-too-long)",
            "label name too long for metric: prometheus_tsdb_exemplar_max",
            "duplicate label name: up{kind=\"exemplar\"}",
        ] {
            assert!(!is_about_exemplars(series_error), "{series_error}");
        }
        assert!(!is_about_exemplars(
            "out of order sample, duplicate exemplar"
        ));
    }

    #[test]
    fn only_the_newest_sample_of_each_series_is_kept() {
        let [a, b] = ["a", "b"].map(|name| {
            let (mut labels, mut encoded) = (LabelSet::new(), Vec::new());
            labels.push("__name__", name);
            labels.encode(&mut encoded).unwrap();
            encoded
        });
        let mut writer = SeriesWriter::new();
        writer.sample(&a, 1.0, 10, None);
        let older = writer.begin(&b).sample(2.0, 5, None);
        older.sample(3.0, 6, None).exemplar(&a, 3.0, 6).finish();
        writer.sample(&a, 4.0, 20, None);
        writer.begin(&a).exemplar(&b, 4.0, 20).finish();

        let (body, written) = newest_samples(&writer.take().0);
        let times = series(&body).flat_map(|series| series.samples());
        let times: Vec<i64> = times.map(|sample| sample.timestamp).collect();
        assert_eq!((times, written.exemplars), (vec![6, 20], 0));
    }
}
