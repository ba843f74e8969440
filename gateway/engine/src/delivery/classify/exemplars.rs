//! Handles a remote write response that reports a rejected exemplar or rejected metadata.
//!
//! The endpoint has stored the valid samples, but it reports only its first error, which may hide
//! rejected samples. A second request with only samples reveals them.

use std::collections::HashMap;

use protos::prometheus::{Parts, SeriesWriter, Written, series};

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
    fn only_the_newest_sample_of_each_series_remains() {
        let [a, b] = ["a", "b"].map(|name| {
            let mut labels = LabelSet::new();
            let mut encoded = Vec::new();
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
