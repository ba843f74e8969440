//! Relabels or drops the series of a request without decoding their samples.

use std::sync::Arc;

use super::accept::count_v1;
use super::{Labels, Written};
use crate::field::{Fields, Value};
use crate::varint;

/// The action for a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Keep it unchanged.
    Keep,
    /// Drop it.
    Drop,
    /// Replace its labels with these encoded labels.
    Relabel(Arc<[u8]>),
}

/// Applies `decide` to each series of a request in the internal format. Returns `None` if nothing
/// changed. Metadata is always kept.
pub fn edit(body: &[u8], mut decide: impl FnMut(Labels<'_>) -> Edit) -> Option<(Vec<u8>, Written)> {
    let mut out: Option<Vec<u8>> = None;
    let mut written = Written::default();
    let mut fields = Fields::new(body);
    let mut at = 0;

    while let Some(field) = fields.next() {
        let start = std::mem::replace(&mut at, fields.offset());
        let (1, Value::Bytes(series)) = (field.number, field.value) else {
            written.metadata += u64::from(field.number == 3);
            if let Some(out) = &mut out {
                out.extend_from_slice(field.raw);
            }
            continue;
        };

        let end = labels_len(series);
        let edit = decide(Labels::new(&series[..end]));
        if edit != Edit::Drop {
            written += count_v1(series);
        }
        match edit {
            Edit::Keep => {
                if let Some(out) = &mut out {
                    out.extend_from_slice(field.raw);
                }
            }
            Edit::Drop => {
                out.get_or_insert_with(|| body[..start].to_vec());
            }
            Edit::Relabel(labels) => {
                let out = out.get_or_insert_with(|| body[..start].to_vec());
                write_series(out, &labels, &series[end..]);
            }
        }
    }
    out.map(|out| (out, written))
}

fn write_series(out: &mut Vec<u8>, labels: &[u8], rest: &[u8]) {
    out.push(0x0a);
    varint::write(out, (labels.len() + rest.len()) as u64);
    out.extend_from_slice(labels);
    out.extend_from_slice(rest);
}

/// Length of the label fields at the start of a series.
#[inline]
pub(super) fn labels_len(series: &[u8]) -> usize {
    /// The minimal encoding of the tag of field 1.
    const LABEL: u8 = 0x0a;
    let mut end = 0;
    while series.get(end) == Some(&LABEL)
        && let Some((length, at)) = varint::read(series, end + 1)
        && length <= (series.len() - at) as u64
    {
        end = at + length as usize;
    }
    match series.get(end) {
        Some(0x80..) => end + labels_len_of_long_keys(&series[end..]),
        _ => end,
    }
}

/// Slow path for tags with non-minimal encodings.
#[cold]
fn labels_len_of_long_keys(series: &[u8]) -> usize {
    let labels = Fields::new(series).take_while(|field| field.number == 1);
    labels.map(|label| label.raw.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::Message;
    use crate::prometheus::messages::v1::WriteRequest;
    use crate::prometheus::{LabelSet, Metadata, SeriesWriter};

    fn labels(name: &str) -> Vec<u8> {
        let mut encoded = Vec::new();
        let mut set: LabelSet = [("__name__", name), ("job", "x")].into_iter().collect();
        set.encode(&mut encoded).unwrap();
        encoded
    }

    #[test]
    fn labels_len_stops_at_first_other_field() {
        let label = [0x0a, 2, 0x0a, 0];
        let long = [0x8a, 0, 2, 0x0a, 0];
        let sample = [0x12, 0];
        for (parts, expected) in [
            (&[&label[..], &label, &sample][..], 8),
            (&[&label, &long, &label, &sample], 13),
            (&[&long], 5),
            (&[&sample], 0),
            (&[&label, &[0x0a, 9, 0]], 4),
            (&[], 0),
        ] {
            assert_eq!(labels_len(&parts.concat()), expected, "{parts:?}");
        }
    }

    #[test]
    fn series_are_kept_dropped_or_relabelled() {
        let mut writer = SeriesWriter::new();
        writer.metadata(&Metadata {
            family: "a",
            ..Metadata::default()
        });
        for (name, value) in [("a", 1.0), ("b", 2.0), ("c", 3.0)] {
            writer
                .begin(&labels(name))
                .sample(value, 5, None)
                .exemplar(&labels("e"), 1.0, 2)
                .finish();
        }
        let (body, written) = writer.take();

        assert_eq!(edit(&body, |_| Edit::Keep), None);
        let other: Arc<[u8]> = labels("other").into();
        let (edited, remaining) = edit(&body, |labels| match labels.get("__name__") {
            "a" => Edit::Keep,
            "b" => Edit::Drop,
            _ => Edit::Relabel(other.clone()),
        })
        .unwrap();
        assert_eq!(
            (remaining.samples, remaining.exemplars, remaining.metadata),
            (written.samples - 1, written.exemplars - 1, 1)
        );

        let before = WriteRequest::decode(&body[..]).unwrap();
        let after = WriteRequest::decode(&edited[..]).unwrap();
        assert_eq!(after.metadata, before.metadata);
        assert_eq!(after.timeseries[0], before.timeseries[0]);
        assert_eq!(after.timeseries[1].labels[0].value, "other");
        assert_eq!(after.timeseries[1].samples, before.timeseries[2].samples);
        assert_eq!(
            after.timeseries[1].exemplars,
            before.timeseries[2].exemplars
        );
        assert_eq!(after.timeseries.len(), 2);
    }
}
