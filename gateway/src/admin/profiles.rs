//! Serves profiles of this process at Go's `/debug/pprof` paths, for `go tool pprof` and Pyroscope.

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

/// The default duration of a CPU profile, as in Go, and the maximum. Longer profiles add no
/// information.
const SECONDS: u64 = 30;
const SECONDS_MAX: u64 = 600;

/// The index page.
const INDEX: &str = "<!doctype html><html lang=\"en\"><title>Profiles of this process</title><h1>Profiles of \
     this process</h1><p><a href=\"profile?seconds=30\">profile</a>: CPU profile over the given \
     number of seconds, for <code>go tool pprof</code> or Pyroscope.</p><p><a \
     href=\"heap\">heap</a>: memory in use, and allocations since the process \
     started.</p></html>";

/// Allows one profile at a time, because two would measure each other.
static BUSY: Mutex<()> = Mutex::const_new(());

/// Returns the routes. Like `/metrics`, they are not under the UI prefix.
pub(super) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/debug/pprof/", get(serve_index))
        .route("/debug/pprof/profile", get(serve_cpu_profile))
        .route("/debug/pprof/heap", get(serve_heap_profile))
        .route("/debug/pprof/allocs", get(serve_heap_profile))
}

async fn serve_index() -> Html<&'static str> {
    Html(INDEX)
}

#[derive(Deserialize)]
struct ProfileParameters {
    seconds: Option<String>,
}

/// Stops the profiler when the request is dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

async fn serve_cpu_profile(Query(parameters): Query<ProfileParameters>) -> Response {
    // As in Go, an invalid number means the default.
    let seconds = parameters.seconds.and_then(|text| text.parse().ok());
    let seconds = seconds.filter(|seconds| *seconds > 0).unwrap_or(SECONDS);
    if seconds > SECONDS_MAX {
        let text = format!("seconds must be at most {SECONDS_MAX}\n");
        return (StatusCode::BAD_REQUEST, text).into_response();
    }
    let Ok(busy) = BUSY.try_lock() else {
        let text = "another profile is in progress; retry when it has finished\n";
        return (StatusCode::CONFLICT, text).into_response();
    };

    let is_wanted = Arc::new(AtomicBool::new(true));
    let _waiting = CancelOnDrop(is_wanted.clone());
    let profiling = engine::task::run_blocking(move || {
        // Held until profiling ends, even if the client disconnects.
        let _busy = busy;
        let duration = Duration::from_secs(seconds);
        App::profile(duration, || is_wanted.load(Ordering::Relaxed))
    });
    match profiling.await.unwrap_or_else(|error| Err(error.into())) {
        Ok(profile) => compressed_response(&profile),
        Err(error) => (StatusCode::NOT_IMPLEMENTED, format!("{error}\n")).into_response(),
    }
}

/// Responds with a gzip-compressed profile, as Go does.
fn compressed_response(profile: &[u8]) -> Response {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    match encoder.write_all(profile).and_then(|()| encoder.finish()) {
        Ok(compressed) => attachment_response(compressed),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

fn attachment_response(compressed: Vec<u8>) -> Response {
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"profile\""),
    ];
    (headers, compressed).into_response()
}

/// Serves the allocator's samples of memory in use and of allocations.
async fn serve_heap_profile() -> Response {
    let rate = env::var(PPROF_SAMPLE_RATE_ENV).ok();
    if rate
        .and_then(|rate| rate.parse::<NonZeroUsize>().ok())
        .is_none()
    {
        let text = format!(
            "heap sampling is disabled: start Corten with the environment variable \
             {PPROF_SAMPLE_RATE_ENV}={DEFAULT_PPROF_SAMPLE_RATE}, the number of bytes between \
             samples\n"
        );
        return (StatusCode::NOT_IMPLEMENTED, text).into_response();
    }

    // Symbolization reads the executable.
    let generated = engine::task::run_blocking(pprof_alloc::generate_pprof).await;
    match generated.unwrap_or_else(|error| Err(error.into())) {
        Ok(compressed) => attachment_response(compressed),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}
