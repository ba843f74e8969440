//! Relabels or drops the series of a request without decoding their samples.

use std::sync::Arc;

use super::accept::count_v1;
use super::{LabelBuffers, LabelEditor, Labels, Written};
use crate::field::{self, Fields, Value};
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
    let mut written = Written::default();
    let edited = rewrite_series(body, |series, editor| {
        let (labels, rest) = series.split_at(labels_len(series));
        match decide(Labels::new(labels)) {
            Edit::Keep => {}
            Edit::Drop => return false,
            Edit::Relabel(new) => editor.splice(0..labels.len(), |out| out.extend_from_slice(&new)),
        }
        written += count_v1(rest);
        true
    })?;
    written.metadata = field::all(&edited, 3).count() as u64;
    Some((edited, written))
}

/// Like [`edit`], but reads only the labels that `keep` uses, and allocates nothing per series.
/// `written` must be the counts of `body`.
pub fn edit_labels(
    body: &[u8],
    mut written: Written,
    mut keep: impl FnMut(&mut LabelEditor<'_>) -> bool,
) -> Option<(Vec<u8>, Written)> {
    let mut dropped = Written::default();
    let edited = rewrite_series(body, |series, editor| {
        let is_kept = keep(editor);
        if !is_kept {
            dropped += count_v1(&series[labels_len(series)..]);
        }
        is_kept
    })?;
    written.samples = written.samples.saturating_sub(dropped.samples);
    written.histograms = written.histograms.saturating_sub(dropped.histograms);
    written.starts = written.starts.saturating_sub(dropped.starts);
    written.exemplars = written.exemplars.saturating_sub(dropped.exemplars);
    Some((edited, written))
}

/// Passes each series and its editor to `keep`. Consecutive unchanged fields are copied together.
fn rewrite_series(
    body: &[u8],
    mut keep: impl FnMut(&[u8], &mut LabelEditor<'_>) -> bool,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut buffers = LabelBuffers::default();
    let mut fields = Fields::new(body);
    let mut copied = 0;

    while let Some(field) = fields.next() {
        let (1, Value::Bytes(series)) = (field.number, field.value) else {
            continue;
        };
        let mut editor = LabelEditor::for_series(series, &mut buffers);
        let is_kept = keep(series, &mut editor);
        let edited = editor.finish();
        if is_kept && std::ptr::eq(edited, series) {
            continue;
        }

        if copied == 0 {
            // The margin is for added labels.
            out.reserve(body.len() + body.len() / 4);
        }
        out.extend_from_slice(&body[copied..fields.offset() - field.raw.len()]);
        copied = fields.offset();
        if is_kept {
            out.push(0x0a);
            varint::write(&mut out, edited.len() as u64);
            out.extend_from_slice(edited);
        }
    }

    (copied > 0).then(|| {
        out.extend_from_slice(&body[copied..]);
        out.shrink_to(2 * out.len());
        out
    })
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

        assert_eq!(edit_labels(&body, written, |_| true), None);
        let in_place = edit_labels(&body, written, |labels| {
            if labels.get(b"__name__") == b"c" {
                labels.set(b"__name__", b"other");
            }
            labels.get(b"__name__") != b"b"
        });
        assert_eq!(in_place, Some((edited.clone(), remaining)));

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
