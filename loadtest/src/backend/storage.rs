//! The rules by which real backends decide which items to store.
//!
//! | Signal | Model | Rule |
//! |---|---|---|
//! | Metrics over gRPC | Mimir | A sample must be newer than the last of its series. The other samples of the request are stored. |
//! | Metrics over HTTP | Prometheus | The same, but one rejected sample rolls back the request. |
//! | Logs | Loki | An entry may be up to an hour behind its stream. The other entries are stored. |
//! | Traces | Tempo | Any order is accepted. |
//!
//! A repeat of the last sample of a series is accepted and ignored, unless its value differs.

use std::collections::HashMap;

use crate::{Signal, client::OtlpProtocol, delivery::Entry, number::ItemNumber};

/// Half of Loki's default `max_chunk_age`, in milliseconds.
const LOKI_WINDOW: u64 = 60 * 60 * 1000;

/// The newest entry of every series and stream.
pub(super) struct Storage {
    protocol: OtlpProtocol,
    /// Whether samples are accepted in any order, as with `out_of_order_time_window`.
    pub(super) accepts_late_samples: bool,
    /// By tenant and series.
    newest: HashMap<Option<String>, HashMap<u64, Entry>>,
}

/// The result of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Appended {
    pub(super) stored: Vec<ItemNumber>,
    /// The number of entries that broke a rule.
    pub(super) rejected: u64,
    /// The backend's error for the first of them.
    pub(super) error: Option<&'static str>,
}

impl Storage {
    pub(super) fn new(protocol: OtlpProtocol) -> Self {
        Self {
            protocol,
            accepts_late_samples: false,
            newest: HashMap::new(),
        }
    }

    /// Stores the entries of one request that the rules allow.
    pub(super) fn append(
        &mut self,
        signal: Signal,
        tenant: Option<&str>,
        entries: &[Entry],
    ) -> Appended {
        let is_prometheus = signal == Signal::Metrics && self.protocol == OtlpProtocol::Http;
        let window = match signal {
            Signal::Logs => LOKI_WINDOW,
            Signal::Metrics if !self.accepts_late_samples => 0,
            Signal::Metrics | Signal::Traces => u64::MAX,
        };
        let committed = self.newest.entry(tenant.map(Into::into)).or_default();
        let mut uncommitted = HashMap::new();
        let mut appended = Appended::default();

        for entry in entries {
            let newest = uncommitted.get(&entry.series);
            let newest = newest.or_else(|| committed.get(&entry.series)).copied();
            let behind = newest.and_then(|newest: Entry| newest.time.checked_sub(entry.time));
            let error = match behind {
                Some(0) if signal == Signal::Metrics => {
                    if newest.is_some_and(|newest| newest.value == entry.value) {
                        continue;
                    }
                    duplicate_error(is_prometheus)
                }
                Some(behind) if behind > window => order_error(signal, is_prometheus),
                _ => {
                    if behind.is_none() {
                        uncommitted.insert(entry.series, *entry);
                    }
                    appended.stored.push(entry.number);
                    continue;
                }
            };
            appended.rejected += 1;
            appended.error.get_or_insert(error);
        }

        if is_prometheus && appended.error.is_some() {
            appended.stored.clear();
        } else {
            committed.extend(uncommitted);
        }
        appended
    }
}

fn duplicate_error(is_prometheus: bool) -> &'static str {
    if is_prometheus {
        "duplicate sample for timestamp"
    } else {
        "the series has another value at this timestamp (err-mimir-sample-duplicate-timestamp)"
    }
}

fn order_error(signal: Signal, is_prometheus: bool) -> &'static str {
    match signal {
        Signal::Metrics if is_prometheus => "out of order sample",
        Signal::Metrics => "the series has a newer sample (err-mimir-sample-out-of-order)",
        Signal::Logs | Signal::Traces => "entry too far behind",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 10 * LOKI_WINDOW;

    /// Appends entries, each a series, a time and a value. Returns the indexes of the stored ones.
    fn append_entries(
        storage: &mut Storage,
        signal: Signal,
        entries: &[(u64, u64, u64)],
    ) -> (Vec<u64>, &'static str) {
        let entry = |(&(series, time, value), sequence): (&(u64, u64, u64), u64)| Entry {
            number: ItemNumber {
                run: 1,
                stream: 0,
                sequence,
            },
            series,
            time,
            value,
        };
        let entries: Vec<Entry> = entries.iter().zip(0..).map(entry).collect();
        let appended = storage.append(signal, None, &entries);
        let stored = appended.stored.iter().map(|number| number.sequence);
        (stored.collect(), appended.error.unwrap_or_default())
    }

    #[test]
    fn each_backend_applies_its_rules() {
        use OtlpProtocol::{Grpc, Http};
        use Signal::{Logs, Metrics, Traces};
        // Series 1 has the value 7 at `NOW`. The request has this time and value, and a new series.
        type Case = (OtlpProtocol, Signal, u64, u64, &'static [u64], &'static str);
        let cases: [Case; 9] = [
            (Grpc, Metrics, NOW + 1, 7, &[0, 1], ""),
            (Grpc, Metrics, NOW, 7, &[1], ""),
            (Grpc, Metrics, NOW, 8, &[1], "duplicate-timestamp"),
            (Grpc, Metrics, NOW - 1, 7, &[1], "sample-out-of-order"),
            (Http, Metrics, NOW, 8, &[], "duplicate sample"),
            (Http, Metrics, NOW - 1, 7, &[], "out of order sample"),
            (Http, Logs, NOW - LOKI_WINDOW, 7, &[0, 1], ""),
            (Http, Logs, NOW - LOKI_WINDOW - 1, 7, &[1], "too far behind"),
            (Http, Traces, 0, 7, &[0, 1], ""),
        ];
        for (protocol, signal, time, value, expected, phrase) in cases {
            let mut storage = Storage::new(protocol);
            append_entries(&mut storage, signal, &[(1, NOW, 7)]);
            let (stored, error) =
                append_entries(&mut storage, signal, &[(1, time, value), (2, 0, 0)]);
            let case = format!("{protocol} {signal} {time} {value}: {error}");
            assert_eq!(stored, expected, "{case}");
            assert!(error.contains(phrase), "{case}");
            assert_eq!(error.is_empty(), phrase.is_empty(), "{case}");
        }
    }

    #[test]
    fn rollback_leaves_no_trace_and_a_window_accepts_late_samples() {
        let mut storage = Storage::new(OtlpProtocol::Http);
        let swapped = [(1, 9, 0), (1, 8, 0)];
        assert!(
            append_entries(&mut storage, Signal::Metrics, &swapped)
                .0
                .is_empty()
        );
        assert_eq!(
            append_entries(&mut storage, Signal::Metrics, &[(1, 5, 0)]).0,
            [0]
        );
        storage.accepts_late_samples = true;
        assert_eq!(
            append_entries(&mut storage, Signal::Metrics, &swapped).0,
            [0, 1]
        );
    }
}
