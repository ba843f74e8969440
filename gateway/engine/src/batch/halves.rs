//! Splits a payload that was refused as too large.

use std::sync::Arc;

use super::{LokiPayload, MetricUnit, Payload};

impl Payload {
    /// Splits the payload into two of about equal numbers of items, in order. Returns `None` if it
    /// is one item or one `unit` of metrics, or if its family cannot be split.
    pub fn halves(&self, unit: MetricUnit) -> Option<Vec<Self>> {
        let halves = match self {
            Self::Loki(loki) if loki.entries() > 1 => {
                let mut lines = loki.streams().iter().flat_map(|stream| {
                    let labels = Arc::new(stream.labels.clone());
                    let entries = stream.entries.iter();
                    entries.map(move |entry| (labels.clone(), entry.clone()))
                });
                let half = usize::try_from(loki.entries().div_ceil(2)).ok()?;
                let first = LokiPayload::gather(lines.by_ref().take(half));
                return Some(vec![first.into(), LokiPayload::gather(lines).into()]);
            }
            Self::Otlp(otlp) if otlp.signal() == protos::Signal::Metrics => unit.halve(otlp)?,
            Self::Otlp(otlp) if otlp.items() > 1 => otlp.halves()?,
            _ => return None,
        };
        Some(halves.into_iter().map(Self::Otlp).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Labels, LokiEntry};

    #[test]
    fn halving_keeps_every_line_in_order() {
        let lines = |payload: &Payload| -> Vec<i64> {
            let streams = payload.loki().unwrap().streams().iter();
            streams
                .flat_map(|stream| &stream.entries)
                .map(|entry| entry.timestamp_nanoseconds)
                .collect()
        };
        let payload = |count: i64| {
            let entry = |timestamp_nanoseconds| LokiEntry {
                timestamp_nanoseconds,
                ..LokiEntry::default()
            };
            let labels = Arc::new(Labels::default());
            Payload::from(LokiPayload::gather(
                (0..count).map(|time| (labels.clone(), entry(time))),
            ))
        };
        let halves = payload(5).halves(MetricUnit::Point).unwrap();
        assert_eq!(
            halves.iter().map(lines).collect::<Vec<_>>(),
            [vec![0, 1, 2], vec![3, 4]]
        );
        assert!(payload(1).halves(MetricUnit::Point).is_none());
    }
}
