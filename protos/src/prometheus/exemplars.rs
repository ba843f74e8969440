//! Joins exemplar-only series with their samples.
//!
//! Prometheus sends a sample and its exemplar as two series with the same labels. Remote write 2.0
//! forbids series without samples, and converters expect exemplars next to their sample.

use hashbrown::HashMap;

use super::SeriesView;
use super::edit::labels_len;
use super::histogram::write_bytes;
use crate::field::{self, Fields, Value};

/// A series and the exemplars to add to it.
struct JoinedSeries<'a> {
    series: SeriesView<'a>,
    exemplars: Vec<&'a [u8]>,
}

/// Moves exemplars to the preceding series with the same labels, or else the next one. Exemplars
/// without such a series are kept separately. Returns `None` if nothing changed.
pub(super) fn join_exemplars(body: &[u8]) -> Option<Vec<u8>> {
    if !super::series(body).any(is_exemplar_only) {
        return None;
    }
    let mut all: Vec<JoinedSeries<'_>> = Vec::new();
    // By labels: the index of each series with samples, and exemplars still waiting for one.
    let mut indexes: HashMap<&[u8], usize> = HashMap::new();
    let mut waiting: HashMap<&[u8], Vec<SeriesView<'_>>> = HashMap::new();
    let mut is_changed = false;

    for series in super::series(body) {
        let labels = series.labels().encoded();
        if !is_exemplar_only(series) {
            indexes.insert(labels, all.len());
            let waited = waiting.remove(labels).unwrap_or_default();
            is_changed |= !waited.is_empty();
            all.push(JoinedSeries {
                series,
                exemplars: waited.into_iter().flat_map(encoded_exemplars).collect(),
            });
        } else if let Some(joined) = indexes.get(labels).and_then(|index| all.get_mut(*index)) {
            joined.exemplars.extend(encoded_exemplars(series));
            is_changed = true;
        } else {
            waiting.entry(labels).or_default().push(series);
        }
    }

    if !is_changed {
        return None;
    }

    let mut out = Vec::with_capacity(body.len());
    for joined in all {
        joined.write(&mut out);
    }
    let others = super::series(body).filter(|series| {
        is_exemplar_only(*series) && waiting.contains_key(series.labels().encoded())
    });
    for series in others {
        write_bytes(&mut out, 1, series.message);
    }
    for field in Fields::new(body).filter(|field| field.number != 1) {
        out.extend_from_slice(field.raw);
    }
    Some(out)
}

/// Whether a series has exemplars and nothing else.
fn is_exemplar_only(series: SeriesView<'_>) -> bool {
    let parts = Fields::new(&series.message[labels_len(series.message)..]);
    // Usually a sample comes first and ends the search.
    let mut parts = parts.filter(|field| matches!(field.number, 2..=4));
    parts.next().is_some_and(|first| first.number == 3) && parts.all(|part| part.number == 3)
}

fn encoded_exemplars(series: SeriesView<'_>) -> impl Iterator<Item = &[u8]> {
    field::all(series.message, 3)
}

impl JoinedSeries<'_> {
    fn write(mut self, out: &mut Vec<u8>) {
        if self.exemplars.is_empty() {
            return write_bytes(out, 1, self.series.message);
        }
        self.exemplars.extend(encoded_exemplars(self.series));
        // Prometheus rejects out-of-order exemplars.
        self.exemplars
            .sort_by_key(|exemplar| field::varint(exemplar, 3) as i64);
        let mut series = Vec::with_capacity(self.series.message.len() * 2);
        for field in Fields::new(self.series.message) {
            if !matches!((field.number, field.value), (3, Value::Bytes(_))) {
                series.extend_from_slice(field.raw);
            }
        }
        for exemplar in self.exemplars {
            write_bytes(&mut series, 3, exemplar);
        }
        write_bytes(out, 1, &series);
    }
}
