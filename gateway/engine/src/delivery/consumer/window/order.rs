//! The series, streams and timestamps of a request, which decide what may pass it.

use std::time::Duration;

use hashbrown::HashMap;
use protos::{LogRecord, Signal};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    batch::{OtlpFrame, index_cache, log_times::record_timestamp, otlp_series},
    delivery::payload_format::PayloadFormat,
};

/// How far timestamps may be ahead of the pending data that they pass. Backends accept data that is
/// up to an hour behind.
pub(crate) const LEAD_MAX: Duration = Duration::from_secs(30 * 60);

/// A sample's age is measured from the newest sample of any series, so all share this scope.
const ALL_SERIES: u64 = 0;

/// Reads each frame of a request at most once, and only on demand, because usually nothing passes
/// it. An unreadable frame is skipped; it will not be sent.
#[derive(Debug)]
pub(super) struct OrderKeys {
    format: PayloadFormat,
    frames: Vec<OtlpFrame>,
    /// The number of frames whose hashes have been taken, and whose timestamps have been read.
    hashed_frames: usize,
    timed_frames: usize,
    times: TimeRanges,
}

/// The oldest and newest timestamp of all samples, or of each resource of OTLP logs, as times since
/// the Unix epoch.
#[derive(Debug, Default)]
struct TimeRanges(HashMap<u64, (Duration, Duration)>);

impl OrderKeys {
    pub(crate) fn new(format: PayloadFormat) -> Self {
        Self {
            format,
            frames: Vec::new(),
            hashed_frames: 0,
            timed_frames: 0,
            times: TimeRanges::default(),
        }
    }

    pub(crate) fn push(&mut self, frame: &OtlpFrame) {
        if self.format.needs_order() {
            self.frames.push(frame.clone());
        }
    }

    /// Adds a frame whose hashes the caller already has. Those of all others must have been taken.
    pub(super) fn push_hashed(&mut self, frame: &OtlpFrame) {
        self.push(frame);
        self.hashed_frames = self.frames.len();
    }

    /// The hashes of the series or streams that were added since the last call.
    pub(super) fn take_hashes(&mut self) -> Vec<u64> {
        let mut hashes = Vec::new();
        for frame in &self.frames[self.hashed_frames..] {
            if self.format == PayloadFormat::Prometheus {
                if let Some(index) = index_cache::get_or_read(frame) {
                    hashes.extend_from_slice(&index.hashes);
                }
            } else if let Ok(body) = frame.plain() {
                hashes.extend(self.format.order(&body));
            }
        }
        self.hashed_frames = self.frames.len();
        hashes
    }

    /// Whether the backend might reject the earlier data as too old if this arrived first.
    pub(super) fn is_far_ahead_of(&mut self, earlier: &mut Self) -> bool {
        self.read_times();
        earlier.read_times();
        self.times.0.iter().any(|(scope, (_, newest))| {
            let range = earlier.times.0.get(scope);
            range.is_some_and(|(oldest, _)| newest.saturating_sub(*oldest) > LEAD_MAX)
        })
    }

    /// The oldest timestamp, or the maximum if there is none.
    pub(super) fn oldest_time(&mut self) -> Duration {
        self.read_times();
        let oldest = self.times.0.values().map(|(oldest, _)| *oldest).min();
        oldest.unwrap_or(Duration::MAX)
    }

    /// Frees the frames and keeps their timestamps. The hashes must have been taken.
    pub(super) fn release_frames(&mut self) {
        self.read_times();
        self.frames = Vec::new();
        self.hashed_frames = 0;
        self.timed_frames = 0;
    }

    fn read_times(&mut self) {
        for frame in &self.frames[self.timed_frames..] {
            self.times.add_frame(self.format, frame);
        }
        self.timed_frames = self.frames.len();
    }
}

impl TimeRanges {
    fn add_frame(&mut self, format: PayloadFormat, frame: &OtlpFrame) {
        let body = || frame.plain().unwrap_or_default();
        match format {
            PayloadFormat::Prometheus => {
                let read = || Some(index_cache::get_or_read(frame)?.summary);
                if let Some(summary) = index_cache::summary(frame).or_else(read) {
                    for time in summary.earliest.into_iter().chain(summary.latest) {
                        self.add(ALL_SERIES, Duration::from_millis(time.max(0) as u64));
                    }
                }
            }
            PayloadFormat::Otlp(Signal::Metrics) => {
                for (_, times) in otlp_series::time_ranges(&body()) {
                    self.add(ALL_SERIES, Duration::from_nanos(*times.start()));
                    self.add(ALL_SERIES, Duration::from_nanos(*times.end()));
                }
            }
            PayloadFormat::Otlp(Signal::Logs) => {
                for resource in protos::resources(&body()) {
                    let identity = xxh3_64(resource.identity());
                    let records = resource.scopes().flat_map(|scope| scope.entries());
                    for time in records.map(LogRecord::new).filter_map(record_timestamp) {
                        self.add(identity, Duration::from_nanos(time));
                    }
                }
            }
            _ => {}
        }
    }

    fn add(&mut self, scope: u64, time: Duration) {
        let (oldest, newest) = self.0.entry(scope).or_insert((time, time));
        *oldest = time.min(*oldest);
        *newest = time.max(*newest);
    }
}
