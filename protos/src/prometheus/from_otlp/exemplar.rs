//! Converts OTLP exemplars to Prometheus exemplars.

use std::fmt::Write;

use super::name::label_name;
use crate::Attributes;
use crate::attribute::write_value;
use crate::field::{self, Fields, Value};
use crate::prometheus::LabelSet;

/// The OpenMetrics limit on the characters in an exemplar's labels, which Prometheus enforces.
const LABEL_CHARS_MAX: usize = 128;

/// An exemplar with encoded labels.
#[derive(Clone, Debug)]
pub(super) struct EncodedExemplar {
    pub(super) labels: Vec<u8>,
    pub(super) value: f64,
    /// Unix milliseconds.
    pub(super) time: i64,
}

/// Returns the exemplars in field `number` of a data point, sorted by time. The point's timestamp
/// is the default.
pub(super) fn read_all(
    point: &[u8],
    number: u32,
    time: i64,
    set: &mut LabelSet,
) -> Vec<EncodedExemplar> {
    let mut exemplars: Vec<EncodedExemplar> = field::all(point, number)
        .filter_map(|message| read_exemplar(message, time, set))
        .collect();
    exemplars.sort_by_key(|exemplar| exemplar.time);
    exemplars
}

fn read_exemplar(message: &[u8], point_time: i64, set: &mut LabelSet) -> Option<EncodedExemplar> {
    let mut value = 0.0;
    let mut time = 0;
    set.clear();
    for found in Fields::new(message) {
        match (found.number, found.value) {
            (2, Value::Fixed64(nanoseconds)) => time = (nanoseconds / 1_000_000) as i64,
            (3, Value::Fixed64(bits)) => value = f64::from_bits(bits),
            (6, Value::Fixed64(integer)) => value = integer as i64 as f64,
            (5, Value::Bytes(id)) => push_id_label(set, "trace_id", id),
            (4, Value::Bytes(id)) => push_id_label(set, "span_id", id),
            _ => {}
        }
    }
    add_attributes(message, set);
    let mut labels = Vec::new();
    set.encode(&mut labels).ok()?;
    let time = if time == 0 { point_time } else { time };
    Some(EncodedExemplar {
        labels,
        value,
        time,
    })
}

fn push_id_label(set: &mut LabelSet, name: &str, id: &[u8]) {
    if id.iter().all(|byte| *byte == 0) {
        return;
    }
    let mut text = String::with_capacity(2 * id.len());
    for byte in id {
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    set.set(name, &text);
}

/// Adds the filtered attributes if they all fit.
fn add_attributes(message: &[u8], set: &mut LabelSet) {
    let characters = |name: &str, value: &str| name.chars().count() + value.chars().count();
    let mut sum: usize = set
        .iter()
        .map(|(name, value)| characters(name, value))
        .sum();
    let before = set.clone();
    let mut text = String::new();
    for attribute in Attributes::new(message, 7) {
        text.clear();
        write_value(&mut text, &attribute.value);
        let name = label_name(attribute.key);
        sum += characters(&name, &text);
        if sum > LABEL_CHARS_MAX || name.is_empty() {
            *set = before;
            return;
        }
        if !set.contains(&name) {
            set.set(&name, &text);
        }
    }
}
