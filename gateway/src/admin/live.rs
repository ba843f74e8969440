//! Live debugging: streams the data that passes through a component, in the format of Alloy's web
//! API. The response never ends, and each message is followed by a delimiter.
//!
//! Subscribers never cause backpressure. They miss batches that arrive too fast, and oversized
//! batches are only counted.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::{
    body::{Body, Bytes},
    extract::{Path, Query, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use futures::{Stream, stream};
use serde::Deserialize;
use tokio::{
    sync::broadcast::error::RecvError,
    time::{Instant, sleep},
};

use super::live_filter::{FilterParameters, LiveFilter};
use crate::{app::App, batch::Batch, graph::Tap};

/// The delimiter after each message.
pub const MARK: &str = "|;|";

/// Maximum number of concurrent subscribers. Each one costs CPU time for decoding.
const SUBSCRIBERS_MAX: usize = 16;

/// Decoding for one subscriber may use one part in this many of a CPU, so that it does not affect a
/// loaded node.
const DECODING_PARTS: u32 = 64;

/// Decoding time allowed before throttling starts, enough for a few hundred batches.
const DECODING_BURST: Duration = Duration::from_millis(100);

/// Formats a batch, given the part of it that matches the filter.
pub(super) type BatchFormatter = fn(&Batch, Option<&Batch>) -> String;

static SUBSCRIBERS: AtomicUsize = AtomicUsize::new(0);

#[derive(Deserialize)]
pub(super) struct LiveParameters {
    /// The fraction of batches to show, from 0 to 1.
    #[serde(rename = "sampleProb")]
    sample: Option<String>,
}

pub(super) async fn watch(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    Query(parameters): Query<LiveParameters>,
    Query(filter): Query<FilterParameters>,
) -> Response {
    let Some(share) = parse_sample_ratio(parameters.sample.as_deref()) else {
        let reason = "Invalid sample probability: sampleProb must be a number from 0 to 1\n";
        return (StatusCode::BAD_REQUEST, reason).into_response();
    };
    let filter = match LiveFilter::new(&filter) {
        Ok(filter) => filter,
        Err(error) => return (StatusCode::BAD_REQUEST, format!("{error}\n")).into_response(),
    };
    let text: BatchFormatter = |_, matching| matching.map(App::describe).unwrap_or_default() + MARK;
    stream_component(app, id, share, filter, text).await
}

/// Streams the fraction `share` of a component's batches, each formatted by `text`.
pub(super) async fn stream_component(
    app: Arc<App>,
    id: String,
    share: f64,
    filter: LiveFilter,
    text: BatchFormatter,
) -> Response {
    let refuse = |status: StatusCode, reason: String| (status, reason).into_response();
    if !app.services().live_debugging().is_allowed() {
        let reason = "the live debugging service is disabled: set enabled = true in a livedebugging \
                      block\n";
        return refuse(StatusCode::FORBIDDEN, reason.to_owned());
    }

    let Some(port) = app.port(&id).await else {
        let detail = app.graph_of(&id).detail(&id).await;
        let reason = match detail.and_then(|detail| detail.view.modules.into_iter().next()) {
            Some(module) => {
                format!(
                    "{id:?} is a module: watch one of its components, whose IDs start with \
                     {module}/\n"
                )
            }
            None => format!("no component has the ID {id:?}\n"),
        };
        return refuse(StatusCode::NOT_FOUND, reason);
    };

    let Some(tap) = port.live() else {
        let reason = format!(
            "the component {id:?} does not support live debugging: no data flows through it\n"
        );
        return refuse(StatusCode::BAD_REQUEST, reason);
    };

    let Some(slot) = SubscriberSlot::acquire() else {
        let reason = format!(
            "the limit of {SUBSCRIBERS_MAX} live debugging sessions is reached; close one first\n"
        );
        return refuse(StatusCode::SERVICE_UNAVAILABLE, reason);
    };

    let live_subscriber = LiveSubscriber {
        app,
        id,
        tap,
        share,
        filter: Arc::new(filter),
        text,
        pace: DecodingThrottle(Instant::now()),
        has_missed: false,
        _slot: slot,
    };
    let content_type = [(CONTENT_TYPE, "text/plain; charset=utf-8")];
    (
        content_type,
        Body::from_stream(live_subscriber.into_chunks()),
    )
        .into_response()
}

pub(super) fn parse_sample_ratio(parameter: Option<&str>) -> Option<f64> {
    let share = match parameter {
        None | Some("") => 1.0,
        Some(text) => text.parse().ok()?,
    };
    (0.0..=1.0).contains(&share).then_some(share)
}

struct LiveSubscriber {
    app: Arc<App>,
    id: String,
    tap: Tap,
    share: f64,
    filter: Arc<LiveFilter>,
    text: BatchFormatter,
    pace: DecodingThrottle,
    has_missed: bool,
    _slot: SubscriberSlot,
}

impl LiveSubscriber {
    fn into_chunks(self) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
        stream::unfold(self, |mut live_subscriber| async move {
            let text = live_subscriber.next().await?;
            Some((Ok(text), live_subscriber))
        })
    }

    /// Returns the next message, or `None` once live debugging is disabled or the component is
    /// removed.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let live = self.app.services().live_debugging();
            let next = async {
                if let Some(pause) = self.pace.pause(Instant::now()) {
                    sleep(pause).await;
                }
                self.tap.recv().await
            };
            let batch = tokio::select! {
                batch = next => batch,
                () = live.forbidden() => return None,
            };

            match batch {
                Ok(batch) if rand::random::<f64>() < self.share => {
                    let (text, filter) = (self.text, self.filter.clone());
                    let start = Instant::now();
                    let text = engine::task::run_blocking(move || {
                        text(&batch, filter.apply(&batch).as_ref())
                    });
                    let text = text.await.ok()?;
                    self.pace.spend(start, start.elapsed());
                    return Some(text.into());
                }
                Ok(_) => {}
                Err(RecvError::Lagged(missed)) => {
                    if !std::mem::replace(&mut self.has_missed, true) {
                        let component = &*self.id;
                        tracing::warn!(
                            component,
                            missed,
                            "live debugging cannot keep up with the \
                            component; skipping batches"
                        );
                    }
                }
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

/// Throttles decoding. Holds the time at which the decoding done so far is within the CPU limit
/// again.
struct DecodingThrottle(Instant);

impl DecodingThrottle {
    fn spend(&mut self, start: Instant, elapsed: Duration) {
        self.0 = self.0.max(start) + elapsed * DECODING_PARTS;
    }

    /// Returns how long to wait before decoding the next batch.
    fn pause(&self, now: Instant) -> Option<Duration> {
        let ahead = self.0.saturating_duration_since(now);
        ahead.checked_sub(DECODING_BURST * DECODING_PARTS)
    }
}

/// A subscriber slot, released on drop.
struct SubscriberSlot;

impl SubscriberSlot {
    fn acquire() -> Option<Self> {
        let more = |count: usize| (count < SUBSCRIBERS_MAX).then_some(count + 1);
        SUBSCRIBERS
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .ok()
            .map(|_| Self)
    }
}

impl Drop for SubscriberSlot {
    fn drop(&mut self) {
        SUBSCRIBERS.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_is_throttled_after_a_burst() {
        let start = Instant::now();
        let each = Duration::from_millis(1);
        let mut pace = DecodingThrottle(start);
        let mut now = start;
        let mut batches = 0;
        while now < start + Duration::from_secs(64) {
            let pause = pace.pause(now);
            assert!(batches > 100 || pause.is_none(), "{batches}");
            now += pause.unwrap_or_default();
            pace.spend(now, each);
            now += each;
            batches += 1;
        }
        assert!((1100..=1102).contains(&batches), "{batches}");
        assert_eq!(pace.pause(now + Duration::from_secs(1)), None);
    }

    #[test]
    fn sample_probability_must_be_between_zero_and_one() {
        for (text, expected) in [
            (None, Some(1.0)),
            (Some(""), Some(1.0)),
            (Some("0.25"), Some(0.25)),
            (Some("1"), Some(1.0)),
            (Some("1.1"), None),
            (Some("-0.1"), None),
            (Some("NaN"), None),
            (Some("half"), None),
        ] {
            assert_eq!(parse_sample_ratio(text), expected, "{text:?}");
        }
    }
}
