//! Generates realistic log lines and profiles: similar, but rarely identical.

use std::fmt::Write;

use prost::Message;
use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::{
    BodyEncoding, Error,
    protocols::{
        Label,
        loki::{LogEntry, LogStream, PushRequest, Timestamp},
        pyroscope::{
            PprofFunction, PprofLine, PprofLocation, PprofProfile, PprofSample, ProfilePushRequest,
            ProfileSeries, RawProfile, ValueType,
        },
    },
    sink::RequestCounts,
};

/// Lines per push request: about 1 MiB, as agents send.
pub(super) const LINES_OF_REQUEST: usize = 6000;

/// The number and depth of stacks in a profile, typical of 15 seconds of a busy Go service.
const STACKS: u64 = 300;
const DEPTH: u64 = 20;
const FUNCTIONS: u64 = 1200;

/// An endless, deterministic sequence of request log lines.
pub(super) struct LogLineGenerator(StdRng);

impl LogLineGenerator {
    pub(super) fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    /// Writes the next line to the end of `text`, without a line feed.
    pub(super) fn write(&mut self, text: &mut String) {
        let Self(random) = self;
        let level = ["info", "info", "info", "debug", "warn", "error"][random.random_range(0..6)];
        let method = ["GET", "GET", "POST", "PUT"][random.random_range(0..4)];
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            "2026-01-02T15:{:02}:{:02}.{:06}Z {level} handler.go:{} request handled method={method} \
             path=/api/v1/items/{} status={} duration={:.3}ms trace_id={:032x}",
            random.random_range(0..60),
            random.random_range(0..60),
            random.random_range(0..1_000_000),
            random.random_range(10..900),
            random.random_range(0..100_000),
            [200, 200, 200, 204, 404, 500][random.random_range(0..6)],
            random.random_range(0.1..900.0),
            random.random::<u128>(),
        );
    }
}

/// Returns a push request of [`LINES_OF_REQUEST`] lines and the total size of the lines.
pub(super) fn push_request(seed: u64) -> Result<(Vec<u8>, u64), Error> {
    let mut lines = LogLineGenerator::new(seed);
    let entries = (0..LINES_OF_REQUEST).map(|_| {
        let mut line = String::new();
        lines.write(&mut line);
        let timestamp = Some(Timestamp {
            seconds: 1_767_366_000,
            nanos: 0,
        });
        LogEntry { timestamp, line }
    });
    let stream = LogStream {
        labels: format!("{{job=\"load\", pod=\"load-{seed}\"}}"),
        entries: entries.collect(),
    };
    let bytes = stream.entries.iter().map(|entry| entry.line.len() as u64);
    let bytes = bytes.sum();
    let request = PushRequest {
        streams: vec![stream],
    };
    let body = snap::raw::Encoder::new()
        .compress_vec(&request.encode_to_vec())
        .map_err(|error| Error::new(format!("compress log lines: {error}")))?;
    Ok((body, bytes))
}

/// Counts the lines of a push request.
pub(super) fn count_lines(body: &[u8]) -> Option<RequestCounts> {
    let request = PushRequest::read(body)?;
    let lines = request.streams.iter().map(|stream| stream.entries.len());
    Some(item_counts(lines.sum()))
}

/// Returns a request with one CPU profile and the profile's uncompressed size.
pub(super) fn profile_request(seed: u64) -> Result<(Vec<u8>, u64), Error> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut texts: Vec<String> = ["", "samples", "count", "cpu", "nanoseconds"]
        .map(str::to_owned)
        .into();
    let first_name = texts.len() as u64;
    texts.extend(
        (0..FUNCTIONS)
            .map(|n| format!("example.com/shop/internal/part{}.(*Type{n}).Method", n % 40)),
    );

    let profile = PprofProfile {
        kinds: vec![
            ValueType { kind: 1, unit: 2 },
            ValueType { kind: 3, unit: 4 },
        ],
        samples: (0..STACKS)
            .map(|_| PprofSample {
                locations: (0..DEPTH)
                    .map(|_| random.random_range(1..=FUNCTIONS))
                    .collect(),
                values: vec![1, 10_000_000],
            })
            .collect(),
        locations: (1..=FUNCTIONS)
            .map(|id| PprofLocation {
                id,
                address: 0x40_0000 + id * 64,
                lines: vec![PprofLine {
                    function: id,
                    line: 10,
                }],
            })
            .collect(),
        functions: (1..=FUNCTIONS)
            .map(|id| PprofFunction {
                id,
                name: (first_name + id - 1) as i64,
            })
            .collect(),
        texts,
        time_nanos: 1_767_366_000_000_000_000 + seed as i64,
        duration_nanos: 15_000_000_000,
        period_kind: Some(ValueType { kind: 3, unit: 4 }),
        period: 10_000_000,
    };
    let plain = profile.encode_to_vec();

    let series = ProfileSeries {
        labels: vec![
            Label::new("__name__", "process_cpu"),
            Label::new("service_name", &format!("load-{}", seed % 100)),
        ],
        samples: vec![RawProfile {
            pprof: BodyEncoding::Gzip.compress(&plain)?,
        }],
    };
    let request = ProfilePushRequest {
        series: vec![series],
    };
    Ok((request.encode_to_vec(), plain.len() as u64))
}

/// Counts the profiles of a push request.
pub(super) fn count_profiles(body: &[u8]) -> Option<RequestCounts> {
    let request = ProfilePushRequest::read(body)?;
    let profiles = request.series.iter().map(|series| series.samples.len());
    Some(item_counts(profiles.sum()))
}

fn item_counts(items: usize) -> RequestCounts {
    RequestCounts {
        items: items as u64,
        ..RequestCounts::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_requests_can_be_counted() {
        let (body, bytes) = push_request(1).unwrap();
        assert_eq!(count_lines(&body), Some(item_counts(LINES_OF_REQUEST)));
        assert!(bytes > 100 * LINES_OF_REQUEST as u64);
        let (body, _) = profile_request(1).unwrap();
        assert_eq!(count_profiles(&body), Some(item_counts(1)));
        assert_eq!(
            count_profiles(&BodyEncoding::Gzip.compress(&body).unwrap()),
            Some(item_counts(1))
        );
        assert_eq!(count_lines(b"rubbish"), None);
    }
}
