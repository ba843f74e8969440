//! Applies the limits that an error states to its request, to count the items that exceed them.
//!
//! Mimir and Cortex report only the first invalid series, whether it is the only one or one of all.

use bytes::Bytes;
use decoders::loki_labels::parse_labels;
use protos::{Metric, Signal, loki, prometheus};

use crate::delivery::{
    bisect::error_parser::{RejectionRules, count_named_lines},
    payload_format::PayloadFormat,
};

/// What a limit measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitKind {
    Labels,
    /// The labels of a series whose name ends in `_info`.
    InfoLabels,
    NameBytes,
    ValueBytes,
    /// The bytes of all names and values of a series.
    LabelBytes,
    /// A size of a log line, which [`RejectionRules`] checks.
    Line,
    /// The labels of an exemplar, whose sample is stored.
    Exemplar,
}

/// The text that identifies each limit in a normalized error, and the text before its value.
const LIMITS: [(&str, &str, LimitKind); 13] = {
    use LimitKind::{Exemplar, InfoLabels, LabelBytes, Labels, Line, NameBytes, ValueBytes};
    [
        // Mimir.
        ("a series whose number of labels", "limit: ", Labels),
        ("info series whose number of labels", "limit: ", InfoLabels),
        ("whose label value length of", "limit of ", ValueBytes),
        ("whose attribute value length of", "limit of ", ValueBytes),
        ("an exemplar where the size of", "limit of ", Exemplar),
        // Cortex.
        ("series has too many labels (", "limit: ", Labels),
        ("label name too long for metric (", "limit: ", NameBytes),
        ("label value too long for metric (", "limit: ", ValueBytes),
        ("labels size bytes exceeded for", "limit: ", LabelBytes),
        // Loki.
        ("label names, ", "limit ", Labels),
        ("max entry size", "'", Line),
        ("structured metadata too large", "limit: '", Line),
        ("too many structured metadata", "limit: '", Line),
    ]
};

/// The resource attributes that become the `job` and `instance` labels.
const TARGET_ATTRIBUTES: [&str; 2] = ["service.name", "service.instance.id"];

/// The limits of the errors in one message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StatedLimits(Vec<(LimitKind, usize)>);

impl StatedLimits {
    /// Parses a normalized message. Returns `None` unless each of its errors states a limit.
    pub(super) fn read(message: &str) -> Option<Self> {
        // This semicolon does not separate two errors.
        let message = message.replace("label names; ", "label names, ");
        let errors = message.split(['\n', ';']);
        let errors = errors.filter(|error| !error.trim().is_empty());
        let limits: Vec<_> = errors.map(read_limit).collect::<Option<_>>()?;
        (!limits.is_empty()).then_some(Self(limits))
    }

    /// The number of items in `body` that exceed a limit. `None` if they cannot be counted.
    pub(super) fn count_offenders(
        &self,
        format: PayloadFormat,
        body: &Bytes,
        error: &str,
    ) -> Option<u64> {
        match format {
            PayloadFormat::Prometheus => {
                let offenders = prometheus::series(body).filter(|series| {
                    let labels = series.labels().iter_bytes();
                    let sizes = labels.map(|(name, value)| (name.len(), value.len()));
                    self.is_exceeded(series.labels().get("__name__"), sizes)
                });
                Some(offenders.map(prometheus::SeriesView::items).sum())
            }
            PayloadFormat::Otlp(Signal::Metrics) => Some(self.count_points(body)),
            PayloadFormat::Loki | PayloadFormat::Otlp(Signal::Logs) => {
                let named = RejectionRules::read(format, error).matching_items(format, body);
                let reported = count_named_lines(error, 0).unwrap_or(0);
                let in_streams = match format {
                    PayloadFormat::Loki => self.count_lines_of_streams(body),
                    _ => 0,
                };
                Some((named.len() as u64).max(reported).max(in_streams))
            }
            PayloadFormat::Otlp(_) | PayloadFormat::OtlpProfiles | PayloadFormat::Profile => None,
        }
    }

    fn count_lines_of_streams(&self, body: &Bytes) -> u64 {
        let offenders = loki::streams(body).filter(|stream| {
            let text = String::from_utf8_lossy(stream.labels());
            let labels = parse_labels(&text).unwrap_or_default();
            let sizes = labels.iter().map(|(name, value)| (name.len(), value.len()));
            self.is_exceeded("", sizes)
        });
        let lines = offenders.map(|stream| stream.entries().count() as u64);
        lines.sum()
    }

    /// Counts the labels that every backend derives from a data point.
    fn count_points(&self, body: &Bytes) -> u64 {
        let size = |attribute: protos::Attribute<'_>| {
            (attribute.key.len(), attribute.value.to_text().len())
        };
        let mut offenders = 0;
        for resource in protos::resources(body) {
            let target = resource.attributes();
            let target = target.filter(|attribute| TARGET_ATTRIBUTES.contains(&attribute.key));
            let target: Vec<_> = target.map(size).collect();
            let metrics = resource.scopes().flat_map(|scope| scope.entries());
            for metric in metrics.map(Metric::new) {
                let name = ("__name__".len(), metric.name().len());
                for point in metric.points() {
                    let sizes = point.attributes().map(size).chain([name]);
                    let sizes = sizes.chain(target.iter().copied());
                    offenders += u64::from(self.is_exceeded(metric.name(), sizes));
                }
            }
        }
        offenders
    }

    /// Whether a series or stream with labels of these name and value lengths exceeds a limit.
    fn is_exceeded(&self, metric: &str, sizes: impl Iterator<Item = (usize, usize)>) -> bool {
        let (mut labels, mut name_bytes, mut value_bytes, mut bytes) = (0, 0, 0, 0);
        for (name, value) in sizes {
            labels += 1;
            name_bytes = name.max(name_bytes);
            value_bytes = value.max(value_bytes);
            bytes += name + value;
        }
        self.0.iter().any(|&(kind, limit)| match kind {
            LimitKind::Labels => labels > limit,
            LimitKind::InfoLabels => labels > limit && metric.ends_with("_info"),
            LimitKind::NameBytes => name_bytes > limit,
            LimitKind::ValueBytes => value_bytes > limit,
            LimitKind::LabelBytes => bytes > limit,
            LimitKind::Line | LimitKind::Exemplar => false,
        })
    }
}

fn read_limit(error: &str) -> Option<(LimitKind, usize)> {
    LIMITS.iter().find_map(|&(phrase, prefix, kind)| {
        let (_, rest) = error.split_once(phrase)?;
        let (_, rest) = rest.split_once(prefix)?;
        let mut numbers = rest.split(|character: char| !character.is_ascii_digit());
        Some((kind, numbers.next()?.parse().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use protos::prometheus::{LabelSet, SeriesWriter};

    use super::{super::model::normalize, *};

    fn count(format: PayloadFormat, body: &Bytes, error: &str) -> Option<u64> {
        StatedLimits::read(&normalize(error))?.count_offenders(format, body, error)
    }

    #[test]
    fn counts_the_samples_that_exceed_the_limits_of_mimir_and_cortex() {
        let mut writer = SeriesWriter::new();
        for pairs in [
            &[("__name__", "up")][..],
            &[("__name__", "up"), ("a", "0123456789")],
            &[("__name__", "up_info"), ("a", "b"), ("long_label", "b")],
        ] {
            let mut set: LabelSet = pairs.iter().copied().collect();
            let mut labels = Vec::new();
            set.encode(&mut labels).unwrap();
            writer.sample(&labels, 1.0, 5, None);
        }
        let body = writer.take().0.into();

        for (error, expected) in [
            (
                "a series whose number of labels exceeds the limit (actual: 2, limit: 1)",
                Some(2),
            ),
            (
                "a series whose number of labels exceeds the limit (actual: 31, limit: 30)",
                Some(0),
            ),
            (
                "an info series whose number of labels exceeds the limit (actual: 3, limit: 1)",
                Some(1),
            ),
            (
                "whose label value length of 10 exceeds the limit of 9, label: 'a'",
                Some(1),
            ),
            (
                "whose label value length exceeds the limit, value: 'limit of 9'",
                None,
            ),
            (
                "series has too many labels (actual: 3, limit: 2) series: 'up'",
                Some(1),
            ),
            (
                "label name too long for metric (actual: 10, limit: 8)",
                Some(1),
            ),
            (
                "label value too long for metric (actual: 10, limit: 6)",
                Some(2),
            ),
            (
                "labels size bytes exceeded for metric (actual: 21, limit: 20)",
                Some(2),
            ),
            (
                "series has too many labels (actual: 3, limit: 2); invalid name",
                None,
            ),
            ("", None),
        ] {
            assert_eq!(
                count(PayloadFormat::Prometheus, &body, error),
                expected,
                "{error}"
            );
        }
    }

    #[test]
    fn counts_the_lines_that_exceed_the_limits_of_loki() {
        let mut writer = loki::Writer::default();
        for labels in [r#"{a="1"}"#, r#"{a="1", b="2"}"#, r#"{a="1", b="3"}"#] {
            for line in ["x", "long"] {
                writer.entry(1, line, std::iter::empty());
            }
            writer.end_stream(labels);
        }
        let body = writer.finish().0.into();

        for (error, expected) in [
            (
                r#"entry for stream '{a="1", b="2"}' has 2 label names; limit 1"#,
                Some(4),
            ),
            ("max entry size '3' bytes exceeded", Some(3)),
            ("5 errors like: max entry size '9' bytes exceeded", Some(5)),
            (r#"stream '{a="1"}' has label value too long: '1'"#, None),
        ] {
            assert_eq!(
                count(PayloadFormat::Loki, &body, error),
                expected,
                "{error}"
            );
        }
    }
}
