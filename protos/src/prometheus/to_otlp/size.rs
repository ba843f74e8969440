//! Estimates the memory of a conversion before it runs.

use std::{
    collections::HashSet,
    hash::{BuildHasher, Hash, RandomState},
};

use super::{ConversionOptions, Origin, SCOPE_PREFIX, SeriesKey, buckets, request_metadata};
use crate::prometheus::{SeriesView, series};

/// The builders and the fixed fields of each level, including spare capacity.
const RESOURCE_BYTES: usize = 1024;
const SCOPE_BYTES: usize = 768;
const METRIC_BYTES: usize = 512;
const POINT_BYTES: usize = 128;

/// The map entry of a resource attribute from `target_info`.
const INFO_LABEL_BYTES: usize = 128;

/// The encoded size of an attribute and of an exemplar, without their strings.
const ATTRIBUTE_BYTES: usize = 8;
const EXEMPLAR_BYTES: usize = 24;

/// The number of resource attributes that can repeat the label `instance`.
const INSTANCE_ATTRIBUTES: usize = 3;

/// Encoded bytes are copied into the enclosing messages, which grow by doubling.
const COPIES: usize = 3;

/// Estimates the memory that [`convert`](super::convert) needs, in bytes. Every data point repeats the
/// labels of its series, and every resource repeats the descriptions of its metrics.
pub fn converted_size(body: &[u8], origin: &Origin, options: ConversionOptions<'_>) -> usize {
    let metadata = request_metadata(body);
    let discovered = origin
        .labels
        .iter()
        .filter(|(name, _)| Origin::needs_meta_label(name));
    let discovered_bytes: usize = discovered
        .map(|(name, value)| name.len() + value.len())
        .sum();

    let mut seen = SeenKeys::default();
    let mut previous = None;
    let mut bytes = body.len() + metadata.memory_size();
    for series in series(body) {
        let key = SeriesKey::from_labels(series.labels());
        bytes = bytes.saturating_add(points_size(series, key.name));

        let target = (key.job, key.instance);
        let labels = key
            .scope_labels
            .into_iter()
            .flat_map(|labels| labels.iter());
        let attributes: Vec<_> = labels
            .filter(|(name, _)| name.starts_with(SCOPE_PREFIX))
            .collect();
        let metric = (target, key.scope, attributes, key.name);
        // The series of a metric are usually adjacent.
        if previous.as_ref() == Some(&metric) {
            continue;
        }

        if seen.insert(&metric) {
            let family = origin.families.find_for_series(key.name);
            let family = family.or_else(|| options.find_metadata(key.name));
            let family = family.or_else(|| metadata.find_for_series(key.name));
            let texts = family.map_or(0, |(_, family)| family.help.len() + family.unit.len());
            bytes = bytes.saturating_add(METRIC_BYTES + COPIES * texts);
            if seen.insert(&(target, key.scope, &metric.2)) {
                bytes = bytes.saturating_add(SCOPE_BYTES);
            }
            if seen.insert(&target) {
                let texts = discovered_bytes + INSTANCE_ATTRIBUTES * key.instance.len();
                bytes = bytes.saturating_add(RESOURCE_BYTES + COPIES * texts);
            }
        }
        previous = Some(metric);
    }
    bytes
}

/// The memory for the data points of a series, or for the attributes that it adds to its resource.
fn points_size(series: SeriesView<'_>, name: &str) -> usize {
    let labels = series.labels();
    let point = POINT_BYTES + COPIES * attributes_size(labels.iter());
    if name == "target_info" {
        return point + INFO_LABEL_BYTES * labels.iter().count();
    }

    let histograms = series
        .histograms()
        .map(|histogram| buckets::encoded_size_max(histogram.encoded()));
    let exemplars = series
        .exemplars()
        .map(|exemplar| EXEMPLAR_BYTES + attributes_size(exemplar.labels()));
    let parts = histograms.chain(exemplars).fold(0, usize::saturating_add);
    let points = (series.items() as usize).saturating_mul(point);
    points.saturating_add(parts.saturating_mul(COPIES))
}

fn attributes_size<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> usize {
    labels
        .map(|(name, value)| ATTRIBUTE_BYTES + name.len() + value.len())
        .sum()
}

/// A set that keeps only hashes, because the estimate's own memory is not reserved.
#[derive(Default)]
struct SeenKeys {
    hasher: RandomState,
    hashes: HashSet<u64>,
}

impl SeenKeys {
    /// Returns whether the key is new.
    fn insert(&mut self, key: &impl Hash) -> bool {
        self.hashes.insert(self.hasher.hash_one(key))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::convert, *};
    use crate::prometheus::{
        LabelSet, Metadata, NAME, SeriesWriter,
        histogram::{write_bytes, write_varint},
    };

    fn encode_labels(pairs: &[(&str, &str)]) -> Vec<u8> {
        let mut set: LabelSet = pairs.iter().copied().collect();
        let mut encoded = Vec::new();
        set.encode(&mut encoded).unwrap();
        encoded
    }

    /// A request with one sample for each of 1,000 values of `label`.
    fn request_by(label: &str) -> SeriesWriter {
        let mut writer = SeriesWriter::new();
        for value in 0..1000 {
            let value = value.to_string();
            writer.sample(
                &encode_labels(&[(NAME, "m"), (label, &value)]),
                1.0,
                1,
                None,
            );
        }
        writer
    }

    /// Checks that the estimate covers the output, and returns both sizes.
    fn estimate_and_output(writer: &SeriesWriter) -> (usize, usize) {
        let origin = Origin::default();
        let estimate = converted_size(writer.bytes(), &origin, ConversionOptions::default());
        let output = convert(writer.bytes(), &origin, "1").body.len();
        assert!(estimate >= 2 * output, "{estimate} for {output} bytes");
        (estimate, output)
    }

    #[test]
    fn each_resource_and_scope_is_charged_once() {
        let estimate = |label| estimate_and_output(&request_by(label)).0;
        assert!(estimate("id") < 1000 * 300);
        assert!(estimate("otel_scope_id") > 1000 * (SCOPE_BYTES + METRIC_BYTES));
        assert!(estimate("instance") > 1000 * (RESOURCE_BYTES + SCOPE_BYTES + METRIC_BYTES));

        let mut interleaved = SeriesWriter::new();
        for instance in ["a", "b"].repeat(500) {
            let labels = encode_labels(&[(NAME, "m"), ("instance", instance)]);
            interleaved.sample(&labels, 1.0, 1, None);
        }
        assert!(estimate_and_output(&interleaved).0 < 1000 * 300);
    }

    #[test]
    fn help_is_charged_for_each_resource() {
        let mut writer = request_by("instance");
        writer.metadata(&Metadata {
            family: "m",
            help: &"h".repeat(5000),
            ..Metadata::default()
        });
        assert!(estimate_and_output(&writer).1 > 1000 * 5000);
    }

    #[test]
    fn gaps_between_buckets_are_charged() {
        let mut histogram = Vec::new();
        for offset in [0, 50_000] {
            let mut span = Vec::new();
            write_varint(&mut span, 1, 2 * offset);
            write_varint(&mut span, 2, 1);
            write_bytes(&mut histogram, 11, &span);
        }
        write_bytes(&mut histogram, 12, &[2, 0]);

        let mut writer = SeriesWriter::new();
        let labels = encode_labels(&[(NAME, "h")]);
        writer
            .begin(&labels)
            .histogram(&histogram, 1, None)
            .finish();
        assert!(estimate_and_output(&writer).1 > 50_000);
    }

    #[test]
    fn exemplars_are_not_repeated_for_each_histogram() {
        let mut writer = SeriesWriter::new();
        let labels = encode_labels(&[(NAME, "h")]);
        let mut parts = writer.begin(&labels);
        for time in 1..=100 {
            parts = parts.histogram(&[], time, None).exemplar(&[], 1.0, time);
        }
        parts.finish();
        assert!(estimate_and_output(&writer).1 < 100 * 100);
    }
}
