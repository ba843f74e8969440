//! Profiles of this process at the paths where programs in Go have them, for `go tool pprof` and for Pyroscope.

use std::{
    env,
    io::Write,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    extract::Query,
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{Html, IntoResponse, Response},
    routing::get,
};
use flate2::{Compression, write::GzEncoder};
use pprof_alloc::{DEFAULT_PPROF_SAMPLE_RATE, PPROF_SAMPLE_RATE_ENV};
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::app::App;

/// How long a profile is if nobody says it, as in Go, and at most: longer ones say nothing more.
const SECONDS: u64 = 30;
const SECONDS_MAX: u64 = 600;

/// What there is, for people.
const INDEX: &str = "<!doctype html><html lang=\"en\"><title>Profiles of this process</title>\
                     <h1>Profiles of this process</h1>\
                     <p><a href=\"profile?seconds=30\">profile</a>: what it works on, for as many seconds as you say. \
                     <code>go tool pprof</code> and Pyroscope read it.</p>\
                     <p><a href=\"heap\">heap</a>: who holds memory, and who has asked for some since the start.</p></html>";

/// One profile is taken at a time: two would see each other's work.
static BUSY: Mutex<()> = Mutex::const_new(());

/// Their routes. They are not below the prefix of the pages, as metrics are not.
pub(super) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/debug/pprof/", get(index))
        .route("/debug/pprof/profile", get(profile))
        .route("/debug/pprof/heap", get(heap))
        .route("/debug/pprof/allocs", get(heap))
}

async fn index() -> Html<&'static str> {
    Html(INDEX)
}

#[derive(Deserialize)]
struct Wanted {
    seconds: Option<String>,
}

/// Tells who takes a profile that nobody waits for it any more.
struct Waiting(Arc<AtomicBool>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

async fn profile(Query(wanted): Query<Wanted>) -> Response {
    // What is no number is none, as in Go.
    let seconds = wanted.seconds.and_then(|text| text.parse().ok());
    let seconds = seconds.filter(|seconds| *seconds > 0).unwrap_or(SECONDS);
    if seconds > SECONDS_MAX {
        let text = format!("seconds: a profile takes {SECONDS_MAX} at most\n");
        return (StatusCode::BAD_REQUEST, text).into_response();
    }
    let Ok(busy) = BUSY.try_lock() else {
        let text = "another profile is being taken; try again when it is there\n";
        return (StatusCode::CONFLICT, text).into_response();
    };
    let is_wanted = Arc::new(AtomicBool::new(true));
    let _waiting = Waiting(is_wanted.clone());
    let taking = tokio::task::spawn_blocking(move || {
        // Held until it is over, also if nobody waits for it.
        let _busy = busy;
        let duration = Duration::from_secs(seconds);
        App::profile(duration, || is_wanted.load(Ordering::Relaxed))
    });
    match taking.await.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(profile) => packed(&profile),
        Err(why) => (StatusCode::NOT_IMPLEMENTED, format!("{why}\n")).into_response(),
    }
}

/// A profile as Go's programs send it.
fn packed(profile: &[u8]) -> Response {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    match packer.write_all(profile).and_then(|()| packer.finish()) {
        Ok(packed) => attachment(packed),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

fn attachment(packed: Vec<u8>) -> Response {
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"profile\""),
    ];
    (headers, packed).into_response()
}

/// Who holds memory and who has asked for some, by the samples that the allocator takes.
async fn heap() -> Response {
    let rate = env::var(PPROF_SAMPLE_RATE_ENV).ok();
    if rate
        .and_then(|rate| rate.parse::<NonZeroUsize>().ok())
        .is_none()
    {
        let text = format!(
            "this process takes no samples of its heap: start it with {PPROF_SAMPLE_RATE_ENV}={DEFAULT_PPROF_SAMPLE_RATE} \
             in its environment, for one sample in so many bytes\n"
        );
        return (StatusCode::NOT_IMPLEMENTED, text).into_response();
    }
    // Giving names to frames reads the program's file.
    let made = tokio::task::spawn_blocking(pprof_alloc::generate_pprof).await;
    match made.unwrap_or_else(|error| Err(error.into())) {
        Ok(packed) => attachment(packed),
        Err(why) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{why}\n")).into_response(),
    }
}
