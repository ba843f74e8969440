//! Counts the samples in remote write 1.0 requests.

use prost::Message;

use crate::{compress, sink::RequestCounts};

/// The prefix of the targets' metric names. Series that a system adds are not counted.
const PREFIX: &str = "load_";

/// The Prometheus staleness marker.
const ENDED: u64 = 0x7ff0_0000_0000_0002;

/// The fields of `prometheus.WriteRequest` that are needed for counting.
#[derive(Clone, PartialEq, Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    series: Vec<Series>,
}

#[derive(Clone, PartialEq, Message)]
struct Series {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(double, tag = "1")]
    value: f64,
}

/// Counts the targets' samples and staleness markers in a request.
pub(crate) fn count(body: &[u8]) -> Option<RequestCounts> {
    let plain = compress::unsnap(body)?;
    let request = WriteRequest::decode(&plain[..]).ok()?;
    let of_targets = |series: &&Series| {
        let name = series.labels.iter().find(|label| label.name == "__name__");
        name.is_some_and(|name| name.value.starts_with(PREFIX))
    };
    let series = request.series.iter().filter(of_targets);
    let mut found = RequestCounts::default();
    for sample in series.flat_map(|series| &series.samples) {
        found.items += u64::from(!sample.value.is_nan());
        found.ends += u64::from(sample.value.to_bits() == ENDED);
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_target_samples_are_counted() {
        let series = |name: &str, values: &[f64]| Series {
            labels: vec![Label {
                name: "__name__".to_owned(),
                value: name.to_owned(),
            }],
            samples: values
                .iter()
                .map(|value| Sample { value: *value })
                .collect(),
        };
        let request = WriteRequest {
            series: vec![
                series("load_a", &[1.0, f64::NAN, 2.0]),
                series("load_b", &[f64::from_bits(ENDED)]),
                series("up", &[1.0, f64::from_bits(ENDED)]),
            ],
        };
        let body = snap::raw::Encoder::new()
            .compress_vec(&request.encode_to_vec())
            .unwrap();
        assert_eq!(count(&body), Some(RequestCounts { items: 2, ends: 1 }));
        assert_eq!(count(b"rubbish"), None);
    }
}
