//! What delivery has to know of a family of payloads: how requests become one, how one is cut, and who is in it.
//!
//! Everything else on the way out is the same for all of them. Items are counted from the front of a
//! request, from 0.

use std::{num::NonZeroU64, time::Duration};

use bytes::Bytes;
use protos::{Grain, Metric, Signal, loki, prometheus};
use xxhash_rust::xxh64::xxh64;

use super::bisect::item_order::{Run, SplitBoundary};
use crate::batch;

/// The families of payloads that are delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Family {
    /// OTLP.
    #[default]
    Otlp,
    /// Prometheus series.
    Prometheus,
    /// Loki's streams.
    Loki,
    /// Profiles for Pyroscope.
    Pyroscope,
}

/// The family of a queue's payloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadFormat {
    /// OTLP requests of a signal, encoded.
    Otlp(Signal),
    /// Write requests as Corten keeps them.
    Prometheus,
    /// Loki's push requests, encoded.
    Loki,
    /// Profiles, each in a request of its own that is sent as it is.
    Profile,
}

/// Whether fresh data may be sent before what has piled up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Passing {
    /// The oldest goes first: destinations refuse what is older than what they have.
    Never,
    /// As long as the backlog is not older than this.
    Before(Duration),
    /// The destination does not mind.
    Always,
}

/// How far behind the newest line of a stream a line may be that Loki takes: half of
/// `max_chunk_age`, which is 2 h where nobody has set it. With a backlog that comes near to it fresh
/// logs do not go first, or what has piled up would be refused for good. Half of it is left for
/// sending the backlog.
const LOGS_BEHIND_MAX: Duration = Duration::from_secs(30 * 60);

/// How old a profile may be that Pyroscope takes, unless it is told otherwise: half of an hour, for the
/// same reason.
const PROFILES_BEHIND_MAX: Duration = Duration::from_secs(30 * 60);

impl PayloadFormat {
    /// The form of what a queue for this signal holds.
    pub(super) fn of(family: Family, signal: batch::Signal) -> Self {
        match (family, signal.otlp()) {
            (Family::Otlp, Some(signal)) => Self::Otlp(signal),
            (Family::Prometheus, _) => Self::Prometheus,
            (Family::Loki, _) => Self::Loki,
            (Family::Pyroscope, _) | (Family::Otlp, None) => Self::Profile,
        }
    }

    /// Whether fresh data may pass a backlog, as the destinations of this family need it. OTLP metrics
    /// become series of which Mimir takes samples in order alone, unless it is told otherwise.
    pub(super) fn passing(self) -> Passing {
        match self {
            Self::Otlp(Signal::Metrics) | Self::Prometheus | Self::Loki => Passing::Never,
            Self::Otlp(Signal::Logs) => Passing::Before(LOGS_BEHIND_MAX),
            Self::Otlp(Signal::Traces) => Passing::Always,
            Self::Profile => Passing::Before(PROFILES_BEHIND_MAX),
        }
    }

    /// What must arrive in the order in which it came, as numbers: two requests that have one in common
    /// are not under way at once. Nothing where order is of no importance.
    pub(super) fn order(self, body: &Bytes) -> Vec<u64> {
        match self {
            Self::Otlp(_) | Self::Profile => Vec::new(),
            Self::Prometheus => prometheus::series_hashes(body).collect(),
            Self::Loki => loki::streams(body)
                .map(|stream| xxh64(stream.labels(), 0))
                .collect(),
        }
    }

    /// Whether order matters.
    pub(super) fn is_ordered(self) -> bool {
        matches!(self, Self::Prometheus | Self::Loki)
    }

    /// Whether requests behind each other are one with everything in them.
    pub(super) fn is_joined_as_it_is(self) -> bool {
        matches!(self, Self::Otlp(_) | Self::Prometheus)
    }

    /// One request with everything in these, in their order.
    pub(super) fn merge(self, bodies: &[Bytes]) -> Bytes {
        match self {
            Self::Otlp(_) | Self::Prometheus | Self::Profile => protos::merge(bodies),
            Self::Loki => loki::merge(bodies).into(),
        }
    }

    /// Whether a backend refuses what is older than what it has of the same series: then what is left of a
    /// refused request must arrive before anything newer, and what is there already is refused when it comes
    /// again.
    pub(super) fn has_series(self) -> bool {
        matches!(self, Self::Prometheus)
    }

    /// The signal, as far as backends' words differ by it.
    pub(super) fn signal(self) -> Signal {
        match self {
            Self::Otlp(signal) => signal,
            Self::Prometheus => Signal::Metrics,
            Self::Loki => Signal::Logs,
            Self::Profile => Signal::Traces,
        }
    }

    /// The request with those items of another that are wanted, and what is around them.
    pub(super) fn select(self, body: &Bytes, wanted: impl Fn(u64) -> bool) -> Bytes {
        match self {
            Self::Otlp(signal) => {
                let mut item = 0;
                let parts = protos::split(signal, body, Grain::Item, |_| {
                    item += 1;
                    u64::from(wanted(item - 1))
                });
                let wanted = parts.into_iter().find(|part| part.bucket == 1);
                wanted.map_or_else(Bytes::new, |part| part.body)
            }
            Self::Prometheus => prometheus::select(body, wanted).into(),
            Self::Loki => loki::select(body, wanted).into(),
            Self::Profile => body.clone(),
        }
    }

    /// Of each sample its series, its time and its value, as a number. Nothing where order is of no importance.
    pub(super) fn moments(self, body: &Bytes) -> Vec<(u64, i64, u64)> {
        if !self.has_series() {
            return Vec::new();
        }
        let of = |series: prometheus::SeriesView<'_>| {
            let identity = xxh64(series.labels().encoded(), 0);
            let samples = series
                .samples()
                .map(|one| (one.timestamp, one.value.to_bits()));
            let histograms = series.histograms();
            let histograms = histograms.map(|one| (one.timestamp(), xxh64(one.encoded(), 0)));
            let moments = samples.chain(histograms);
            moments
                .map(|(time, value)| (identity, time, value))
                .collect::<Vec<_>>()
        };
        prometheus::series(body).flat_map(of).collect()
    }

    /// The items of a request in runs of one origin.
    pub(super) fn runs(self, body: &Bytes) -> Vec<Run> {
        let run = |identity: &[u8], items, joint| Run {
            identity: xxh64(identity, 0),
            items,
            joint,
        };
        match self {
            Self::Otlp(signal) => {
                let mut runs = Vec::new();
                for resource in protos::resources(body) {
                    let mut joint = SplitBoundary::Origin;
                    for scope in resource.scopes() {
                        let items = scope.entries().map(|entry| match signal {
                            Signal::Logs | Signal::Traces => 1,
                            Signal::Metrics => Metric::new(entry).count_points(),
                        });
                        runs.push(run(resource.identity(), items.sum(), joint));
                        joint = SplitBoundary::Part;
                    }
                }
                runs
            }
            Self::Prometheus => prometheus::series(body)
                .map(|series| {
                    run(
                        series.labels().encoded(),
                        series.items(),
                        SplitBoundary::Origin,
                    )
                })
                .collect(),
            Self::Loki => loki::streams(body)
                .map(|stream| {
                    let items = stream.entries().count() as u64;
                    run(stream.labels(), items, SplitBoundary::Origin)
                })
                .collect(),
            Self::Profile => vec![run(b"", 1, SplitBoundary::Origin)],
        }
    }

    /// Where to cut a request into pieces of at most so many bytes, as far as that is possible.
    pub(super) fn joints(self, body: &Bytes, bytes_max: NonZeroU64) -> Vec<u64> {
        let bytes_max = usize::try_from(bytes_max.get()).unwrap_or(usize::MAX);
        let parts = match self {
            Self::Otlp(signal) => protos::split_bytes(signal, body, bytes_max),
            Self::Prometheus => return prometheus::joints(body, bytes_max),
            Self::Loki => return loki::joints(body, bytes_max),
            Self::Profile => return Vec::new(),
        };
        let mut ends = sums(parts.iter().map(|part| part.items));
        ends.pop();
        ends
    }
}

/// The sum up to and including each number.
fn sums(numbers: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut sum = 0;
    let add = |number| {
        sum += number;
        sum
    };
    numbers.map(add).collect()
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        ExportLogsServiceRequest, Message,
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    };

    use super::*;

    const FORM: PayloadFormat = PayloadFormat::Otlp(Signal::Logs);

    /// Records in scopes in resources: how many in each.
    fn logs(resources: &[&[u64]]) -> Bytes {
        let mut number = 0;
        let mut scope = |records: &u64| ScopeLogs {
            log_records: (0..*records)
                .map(|_| {
                    number += 1;
                    LogRecord {
                        time_unix_nano: number - 1,
                        ..LogRecord::default()
                    }
                })
                .collect(),
            ..ScopeLogs::default()
        };
        let resource_logs = resources
            .iter()
            .map(|scopes| ResourceLogs {
                scope_logs: scopes.iter().map(&mut scope).collect(),
                ..ResourceLogs::default()
            })
            .collect();
        let request = ExportLogsServiceRequest { resource_logs };
        request.encode_to_vec().into()
    }

    fn numbers(body: &Bytes) -> Vec<u64> {
        let request = ExportLogsServiceRequest::decode(body.clone()).unwrap();
        let resources = request.resource_logs.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_logs);
        let records = scopes.flat_map(|scope| scope.log_records);
        records.map(|record| record.time_unix_nano).collect()
    }

    #[test]
    fn only_what_needs_no_order_may_be_passed() {
        for (family, signal, expected) in [
            (Family::Otlp, Signal::Traces, Passing::Always),
            (Family::Otlp, Signal::Logs, Passing::Before(LOGS_BEHIND_MAX)),
            (Family::Otlp, Signal::Metrics, Passing::Never),
            (Family::Prometheus, Signal::Metrics, Passing::Never),
        ] {
            let form = PayloadFormat::of(family, signal.into());
            assert_eq!(form.passing(), expected, "{form:?}");
            assert!(!form.is_ordered() || expected == Passing::Never);
        }
    }

    #[test]
    fn what_is_selected_is_there_and_nothing_else() {
        let body = logs(&[&[3, 1], &[2]]);
        for start in 0..6 {
            for end in start + 1..=6 {
                let cut = FORM.select(&body, |item| (start..end).contains(&item));
                assert_eq!(numbers(&cut), (start..end).collect::<Vec<_>>());
            }
        }
        let odd = FORM.select(&body, |item| item % 2 == 1);
        assert_eq!(numbers(&odd), [1, 3, 5]);
    }

    #[test]
    fn a_run_is_a_scope_of_a_resource() {
        let runs = FORM.runs(&logs(&[&[3, 1], &[2]]));
        let found: Vec<_> = runs.iter().map(|run| (run.items, run.joint)).collect();
        let expected = [
            (3, SplitBoundary::Origin),
            (1, SplitBoundary::Part),
            (2, SplitBoundary::Origin),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn pieces_are_cut_by_bytes() {
        let body = logs(&[&[100]]);
        let half = NonZeroU64::new(body.len() as u64 / 2).unwrap();
        let joints = FORM.joints(&body, half);
        assert!(
            matches!(joints[..], [at] | [at, _] if (30..70).contains(&at)),
            "{joints:?}"
        );
        let singly = FORM.joints(&logs(&[&[3]]), NonZeroU64::MIN);
        assert_eq!(singly, [1, 2]);
    }
}
