//! CPU profiling of Corten itself, independent of the configuration.

use std::{io::ErrorKind, process, thread::sleep, time::Duration};

use engine::graph::ComponentError;
use profiler::{DemangleMode, Profiler};
use protos::pprof::Times;
use support::clock;
use tokio::time::Instant;

use super::profiles::{RenderOptions, encode_all};

/// Samples per second on each busy thread, as in Go's profiler.
const RATE: u32 = 100;

/// Rendering options for Corten's own profiles.
const LOOK: RenderOptions = RenderOptions {
    demangle: DemangleMode::Simplified,
    with_names: true,
    with_addresses: false,
    with_kernel: true,
    with_pids: false,
    threads_are_labels: true,
    threads_are_frames: false,
};

/// Profiles this process for `duration`, blocking the calling thread, and returns pprof data. Stops
/// early if `is_wanted` returns false.
///
/// # Errors
/// If sampling is unavailable. The message explains the fix.
pub fn profile(
    duration: Duration,
    is_wanted: impl Fn() -> bool,
) -> Result<Vec<u8>, ComponentError> {
    let begun = Instant::now();
    let taken_at = clock::nanoseconds();
    let mut profiler = Profiler::start_own(RATE).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => format!(
            "permission denied to profile this process: {error}. Set the sysctl kernel.perf_event_paranoid to 2 or less, or give \
             it the capability PERFMON; in a container the seccomp profile has to allow perf_event_open"
        ),
        _ => format!("failed to profile this process: {error}. The kernel must support perf events"),
    })?;
    let pause = profiler.pause();
    let own = process::id();
    while begun.elapsed() < duration && is_wanted() {
        sleep(pause.min(duration.saturating_sub(begun.elapsed())));
        profiler.read(|pid, _| pid == own);
    }
    let times = Times {
        taken: taken_at,
        duration: begun.elapsed().as_nanos() as u64,
        period: 0,
    };
    let period = Duration::from_secs(1) / RATE;
    Ok(encode_all(&profiler.take(), LOOK, times, period))
}
